//! An operator's limits and deletions hold, and policies have a limited cost.

use courant_e2e::broker::site::{ADMIN, all_on, user};
use courant_e2e::broker::{Broker, until};
use courant_e2e::random::soak_seed;
use serde_json::json;

use super::as_written::api;
use super::management::{Api, start};
use crate::push_admin::Endpoint;

#[test]
fn a_deleted_vhost_is_gone_with_all_that_it_had() {
    let endpoint = Endpoint::start();
    let (mut site, mut api) = start(&endpoint.allowlist());
    api.run(
        r#"201 PUT /vhosts/t {"description":"old"}
           201 PUT /queues/t/q {"durable":true}
           201 POST /bindings/t/e/amq.direct/e/amq.fanout {}"#,
    );
    let push = json!({"from": "queue:q", "url": endpoint.url()}).to_string();
    api.0.call("PUT /v1/pushes/p?namespace=t", push).unwrap().is(201);
    api.run("204 DELETE /vhosts/t\n404 GET /vhosts/t\n404 DELETE /vhosts/t");
    site.kill();
    let mut api = Api(site.http(ADMIN));
    assert_eq!(api.get("/vhosts?columns=name"), json!([{"name": "/"}]));
    api.run("404 PUT /queues/t/q {}\n201 PUT /vhosts/t");
    assert_eq!(api.get("/bindings/t"), json!([]));
    assert_eq!(api.0.call("GET /v1/pushes?namespace=t", "").unwrap().is(200)["items"], json!([]));
}

#[test]
fn deleting_a_vhost_closes_its_connections() {
    let broker = Broker::launched(courant_e2e::server::Launch::http);
    let http = courant_e2e::http::Http::connect(broker.server().http_address().unwrap());
    let mut api = Api(http.unwrap());
    api.run("201 PUT /vhosts/t");
    let _subscriber = broker.begin("sub topic:a.# --namespace t");
    until("it has subscribed", || {
        api.0.call("GET /v1/subscriptions?namespace=t", "").unwrap().is(200)["items"] != json!([])
    });
    let name = api.get("/connections")[0]["name"].clone();
    api.run("204 DELETE /vhosts/t\n201 PUT /vhosts/t");
    until("it has ended", || api.get("/connections")[0]["name"] != name);
}

#[test]
fn a_repeated_request_completes_an_interrupted_deletion() {
    let mut broker = Broker::launched(courant_e2e::server::Launch::http);
    api(&broker).run("201 PUT /vhosts/t\n201 PUT /queues/t/q {\"durable\":true}");
    let _exit = broker.terminate(std::time::Duration::from_secs(30));
    // Stores the deletion, but leaves the contents.
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let embedded =
            courant::Broker::open(broker.data(), courant::Options::default()).await.unwrap();
        let admin = std::sync::Arc::new(courant::Principal::unrestricted("admin"));
        embedded.session_as("t", &admin).unwrap().session().delete_namespace().await.unwrap();
        embedded.close().await.unwrap();
    });
    broker.start_again();
    api(&broker).run("404 DELETE /vhosts/t\n201 PUT /vhosts/t\n404 GET /queues/t/q");
}

#[test]
fn a_denied_deletion_deletes_nothing() {
    let (site, mut admin) = start(&user("ann", &format!("namespace = 't'\n{}", all_on("'#'"))));
    admin.run(
        r#"201 PUT /vhosts/t
           201 PUT /operator-policies/t/cap {"pattern":".*","definition":{"max-length":5}}"#,
    );
    let mut ann = Api(site.http("ann"));
    ann.run("201 PUT /queues/t/q {}\n401 DELETE /vhosts/t\n200 GET /queues/t/q");
    admin.run("204 DELETE /operator-policies/t/cap");
    ann.run("204 DELETE /vhosts/t\n401 PUT /vhosts/other\n201 PUT /vhosts/t\n404 GET /queues/t/q");
}

#[test]
fn no_name_is_exempt_from_an_operator_limit() {
    let (site, mut api) = start("");
    site.declare("DECLARE queue:y/dead");
    site.declare("DECLARE policy:cap pattern:.* max_length:5 expires:600000 operator:yes");
    site.declare("DECLARE queue:");
    let mut client = site.text(ADMIN);
    for queue in api.get("/queues").as_array().unwrap() {
        let to = format!("queue:{}", queue["name"].as_str().unwrap());
        assert_eq!((0..7).filter(|_| client.publish(&to, b"m").is_ok()).count(), 5, "{to}");
    }
    assert_eq!(api.get("/vhosts/%2F")["messages"], 10);
}

#[test]
fn an_operator_policy_spares_mqtt_sessions() {
    let (site, _) = start("");
    drop(site.mqtt(ADMIN, "device", 6000));
    site.declare("DECLARE policy:cap pattern:.* max_length:5 message_ttl:1000 operator:yes");
    for queue in ["session", "state"] {
        let stats = site.text(ADMIN).line(&format!("STATS queue:$mqtt/{queue}/device")).unwrap();
        assert!(!format!("{stats:?}").contains("policy"), "{stats:?}");
    }
}

#[test]
fn an_operator_policy_removes_no_dead_letters_unless_it_singles_them_out() {
    let mut broker = Broker::start();
    let mut client = broker.client();
    client.lines("DECLARE queue:a/dead\nDECLARE queue:b/dead overflow:drop-oldest").unwrap();
    let queues = ["queue:a/dead", "queue:b/dead"];
    for queue in queues.repeat(3) {
        client.publish(queue, b"m").unwrap();
    }
    broker.done(
        "policy set p .* max-length=1 overflow=drop-oldest expires=1h message-ttl=1h --operator",
    );
    broker.kill();
    for queue in queues {
        assert!(broker.client().publish(queue, b"m").is_err(), "{queue}");
        let shown = broker.json(&format!("show {queue} --json")).remove(0);
        assert_eq!(shown["ready"], 3, "{shown}");
        assert!(shown["expires"].is_null() && shown["message_ttl"].is_null(), "{shown}");
    }
    broker.done("policy set p /dead$ message-ttl=1h --operator");
    assert!(!broker.json("show queue:a/dead --json")[0]["message_ttl"].is_null());
}

#[test]
fn dead_letters_that_wait_do_not_outgrow_an_operator_limit() {
    let broker = Broker::start();
    broker.done("policy set cap .* max-length=2 --operator");
    let mut client = broker.client();
    client.line("DECLARE queue:q max_attempts:1").unwrap();
    let mut accepted = 0;
    until("the queue rejects a message", || {
        if client.publish("queue:q", b"m").is_err() {
            return true;
        }
        accepted += 1;
        client.line("GET queue:q").unwrap();
        let handle = client.message().unwrap().handle.unwrap();
        client.line(&format!("NACK msg_id:{handle} confirm:synced")).unwrap();
        false
    });
    assert!(accepted >= 4, "{accepted}");
    assert!(broker.done("explain q").contains("its dead letters wait"));

    let mut received = 0;
    until("a redrive returns all of them", || {
        broker.run("dlq redrive q");
        received += client.drain("q").unwrap().len();
        received == accepted
    });
    until("the queue accepts messages again", || client.publish("queue:q", b"m").is_ok());
}

#[test]
fn a_pattern_is_limited_as_a_whole() {
    let (_site, mut api) = start("");
    let pattern = (0..300).map(|n| format!(r"(?=\w+|{n})")).collect::<Vec<_>>().concat();
    let body = json!({"pattern": pattern, "definition": {"max-length": 1}});
    let error = api.call(400, &format!("PUT /policies/%2F/p {body}"));
    assert!(error["reason"].as_str().unwrap().contains("fewer lookarounds"), "{error}");
    let filter = "(%3F=%5Cw%2B%7Ca)".repeat(90);
    api.call(400, &format!("GET /queues?page=1&use_regex=true&name={filter}"));
}

#[test]
fn the_patterns_of_a_namespace_share_a_limit_that_spares_the_operator() {
    let (_site, mut api) = start("");
    let body = json!({"pattern": "(?!a.+)".repeat(100), "definition": {"max-length": 1}});
    let mut put = |n| api.0.call(&format!("PUT /api/policies/%2F/{n}"), body.to_string()).unwrap();
    assert!((1..40).contains(&(0..40).take_while(|n| put(*n).status == 201).count()));
    api.call(201, &format!("PUT /operator-policies/%2F/cap {body}"));
}

/// A soak runs this at full size, and checks the CPU time of the restart.
#[test]
fn many_policies_apply_to_their_queues_after_a_restart() {
    let (queues, policies) = if soak_seed().is_some() { (10_000, 200) } else { (40, 20) };
    let mut broker = Broker::start();
    let mut client = broker.client();
    for n in 0..queues {
        client.line(&format!("DECLARE queue:q{}-{n}", n % policies)).unwrap();
    }
    for n in 0..policies {
        client.line(&format!("DECLARE policy:p{n} pattern:^q{n}- max_length:{}", n + 1)).unwrap();
    }
    client.lines("DECLARE policy:p1 pattern:^q2- max_length:999\nDELETE policy:p3").unwrap();
    let limits = |broker: &Broker| {
        let show = |n| broker.json(&format!("show queue:q{n}-{n} --json")).remove(0);
        json!([1, 2, 3, 4].map(|n| show(n)["max_length"].take()))
    };
    assert_eq!(limits(&broker), json!([null, 999, null, 5]));
    broker.kill();
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", broker.server().pid())).unwrap();
    let ticks: u64 = stat.split(' ').skip(13).take(2).map(|it| it.parse::<u64>().unwrap()).sum();
    assert!(soak_seed().is_none() || ticks < 100, "{ticks}0 ms of CPU");
    assert_eq!(limits(&broker), json!([null, 999, null, 5]));
}
