//! Webhooks and the outbox relay on three nodes with three shards, through the loss of a node.

use courant_e2e::broker::site::{ADMIN, PASSWORD};
use courant_e2e::broker::{bodies, until};
use courant_e2e::campaign::outbox::App;
use courant_e2e::client::field;
use courant_e2e::cluster::Cluster;
use courant_e2e::scenario::webhook::endpoint::{Endpoint, Response};
use serde_json::{Value, json};

fn call(cluster: &Cluster, node: usize, request: &str, body: &Value, status: u16) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    cluster[node].call(request, &body).unwrap().is(status)
}

fn ready(cluster: &Cluster, node: usize, queue: &str) -> usize {
    let fields = cluster.client(node).line(&format!("STATS queue:{queue}"));
    fields.map_or(0, |it| field(&it, "ready").unwrap().parse().unwrap())
}

/// Uses a subscription on shard 1 for a queue on shard 2, through every node.
fn check_webhook(cluster: &Cluster, endpoint: &Endpoint) {
    let (name, other) = (cluster.name_on("hook", 1), cluster.name_on("spare", 0));
    let (queue, brief) = (cluster.name_on("work", 2), cluster.name_on("brief", 2));
    let (put, get) = (format!("PUT /v1/pushes/{name}"), format!("GET /v1/pushes/{name}"));
    let of = |queue: &str| json!({"from": format!("queue:{queue}"), "url": endpoint.url()});
    call(cluster, 0, &put, &of(&queue), 404);
    let declarations = format!(
        "DECLARE queue:{queue} max_attempts:2 retry_delay:1\nDECLARE queue:{brief} expires:600000"
    );
    cluster.client(0).lines(&declarations).unwrap();
    let denied = cluster[0].call(&put, &of(&brief).to_string()).unwrap();
    assert!(denied.body.contains("cross-shard"), "{denied:?}");
    let created = call(cluster, 0, &put, &of(&queue), 201);
    assert!(created["secret"].as_str().unwrap().starts_with("whsec_"), "{created}");
    let mut paused = of(&queue);
    paused["paused"] = true.into();
    call(cluster, 1, &format!("PUT /v1/pushes/{other}"), &paused, 201);

    for body in ["good", "bad"] {
        cluster.client(1).publish(&format!("queue:{queue}"), body.as_bytes()).unwrap();
    }
    until("the failing message is dead", || ready(cluster, 2, &format!("{queue}/dead")) == 1);
    let shown = call(cluster, 2, &get, &Value::Null, 200);
    assert_eq!((&shown["state"], &shown["counts"]["failed"]), (&json!("active"), &json!(2)));
    assert!(shown["secret"].is_null() && shown["problem"].is_null(), "{shown}");
    let first = call(cluster, 1, "GET /v1/pushes?count=1", &Value::Null, 200);
    assert_eq!((&first["items"][0]["name"], &first["next"]), (&json!(name), &json!(name)));
    let second = call(cluster, 2, &format!("GET /v1/pushes?after={name}"), &Value::Null, 200);
    assert_eq!(second["items"][0]["name"], other);
    assert!(second["items"][0]["problem"].is_null(), "{second}");
    let explained =
        cluster.done(0, &format!("explain {queue} --user {ADMIN} --password {PASSWORD}"));
    assert!(explained.contains(&name) && explained.contains(&other), "{explained}");
    call(cluster, 0, &format!("DELETE /v1/pushes/{other}"), &Value::Null, 204);
}

#[test]
fn webhooks_and_the_outbox_work_across_shards_and_survive_a_lost_node() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}", directory.path().join("shop.db").display());
    let mut app = App::with_outbox(&url).unwrap();
    let endpoint = Endpoint::start(|it| Response::status(if it.body == "bad" { 500 } else { 204 }));
    let configuration = format!(
        "push.allow = ['127.0.0.1']\n[[outboxes]]\nname = 'shop'\nurl = '{url}'\nuser = '{ADMIN}'\n"
    );
    let mut cluster = Cluster::sharded_with_users(3, 3, &configuration);
    check_webhook(&cluster, &endpoint);

    let exchange = cluster.name_on("events", 1);
    let queues = [0, 1, 2].map(|shard| cluster.name_on("orders", shard));
    let mut client = cluster.client(0);
    client.line(&format!("DECLARE exchange:{exchange} kind:fanout")).unwrap();
    for queue in &queues {
        client
            .lines(&format!("DECLARE queue:{queue}\nBIND exchange:{exchange} queue:{queue}"))
            .unwrap();
    }
    let all: Vec<_> = (0..100).map(|number| number.to_string()).collect();
    // The rows stay in the table after they have been published.
    let stuck = "BEFORE DELETE ON courant_outbox BEGIN SELECT RAISE(ABORT, 'not now'); END";
    app.run(&format!("CREATE TRIGGER stuck {stuck}")).unwrap();
    app.insert(&format!("exchange:{exchange}"), &all[..50]).unwrap();
    until("the first rows are published", || ready(&cluster, 0, &queues[2]) >= 50);

    // The relay runs on shard 0, and the queue of the webhook is on shard 2.
    let lost = cluster.leader_of(if std::env::var_os("SOAK_SEED").is_some() { 2 } else { 0 });
    cluster[lost].kill();
    app.insert(&format!("exchange:{exchange}"), &all[50..]).unwrap();
    app.insert(&format!("queue:{}", cluster.name_on("work", 2)), &["later"]).unwrap();
    app.insert(&format!("queue:{}", cluster.name_on("missing", 1)), &["never"]).unwrap();
    app.run("DROP TRIGGER stuck").unwrap();
    until("no row is pending", || app.pending() == Some(0));
    let errors = app.rows("SELECT error FROM courant_outbox").unwrap();
    assert!(errors.len() == 1 && errors[0].contains("does not exist"), "{errors:?}");
    let node = cluster.running()[0];
    for queue in &queues {
        assert_eq!(bodies(&cluster.client(node).drain(queue).unwrap()), all, "{queue}");
    }
    until("the webhook continues", || endpoint.requests().iter().any(|it| it.body == "later"));
}
