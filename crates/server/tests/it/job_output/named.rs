//! Clients that keep the order of their output and their acks themselves.

use courant_client::{Client, Login, Options, RequestError, Transaction};
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, user};
use serde_json::json;

use super::{ALARMS, PROMPTLY, length, set_alarm};

#[test]
fn only_a_consumer_that_names_the_full_queue_exceeds_its_limit() {
    let site = Site::start(&user("producer", "publish = ['jobs']"));
    site.declare("DECLARE queue:jobs max_length:1");
    site.declare("DECLARE queue:other");
    let (mut all, own) = ([site.http(ADMIN), site.http("producer")], "?job_queue=jobs");
    let cases = [(1, "", 1), (1, own, 1), (0, "?job_queue=other", 1), (0, own, 2), (0, "", 2)];
    for (client, query, count) in cases {
        let body = json!({"messages": [{"to": "queue:jobs", "payload": 1}]});
        all[client].call(&format!("POST /v1/publish{query}"), body.to_string()).unwrap().is(200);
        assert_eq!(length(&mut site.text(ADMIN), "jobs"), count, "{client} {query}");
    }
}

#[test]
fn a_commit_whose_lease_nothing_extends_does_not_wait_for_an_alarm() {
    let site = Site::start("");
    site.declare("DECLARE queue:jobs");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let login = Login::Password { user: ADMIN.into(), password: PASSWORD.into() };
        let options = Options::new(site.address().to_string()).login(login);
        let client = Client::connect(options).await.unwrap();
        let (jobs, mut transaction) = ("queue:jobs".parse().unwrap(), Transaction::new());
        client.publish(&jobs, "job").await.unwrap();
        transaction.publish(&jobs, "next").unwrap();
        transaction.ack(&client.claim(&jobs, 1).await.unwrap()[0]);
        set_alarm(&site, ALARMS[0]);
        let result = tokio::time::timeout(PROMPTLY, client.commit(transaction)).await.unwrap();
        assert!(matches!(result, Err(RequestError::Refused(it)) if it.number == 703));
    });
}
