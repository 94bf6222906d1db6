//! A job can be canceled, found by its key and looked up after a restart.

use std::time::Duration;

use courant_e2e::broker::{Broker, until};
use courant_e2e::client::{Client, field};
use courant_e2e::cluster::Cluster;
use serde_json::{Value, json};

fn publish(client: &mut Client, head: &str, body: &str) -> String {
    client.publish(head, body.as_bytes()).unwrap().to_string()
}

fn next_handle(client: &mut Client) -> String {
    client.message().unwrap().handle.unwrap().to_string()
}

fn claim(client: &mut Client, queue: &str) -> String {
    client.line(&format!("GET queue:{queue}")).unwrap();
    next_handle(client)
}

fn admin(broker: &Broker, request: &Value) -> Value {
    let address = broker.server().http_address().unwrap();
    let mut http = courant_e2e::http::Http::connect(address).unwrap();
    http.call("POST /v1/admin", request.to_string()).unwrap().body.parse().unwrap()
}

fn status(broker: &Broker, id: &str) -> Value {
    broker.json(&format!("status {id} --json")).remove(0)
}

fn count(client: &mut Client, queue: &str, name: &str) -> String {
    field(&client.line(&format!("STATS queue:{queue}")).unwrap(), name).unwrap().to_owned()
}

/// Cancels the first job of a key while it runs, and checks that the second waits for `response`.
fn check_that_the_key_is_held(mut clients: [Client; 2], settings: &str, response: &str) {
    let ([worker, other], queue) = (&mut clients, response.to_lowercase());
    worker.line(&format!("DECLARE queue:{queue} {settings}")).unwrap();
    let first = publish(worker, &format!("queue:{queue} ordering:k"), "first");
    publish(worker, &format!("queue:{queue} ordering:k"), "second");
    worker.line(&format!("SUB queue:{queue}")).unwrap();
    let handle = next_handle(worker);
    other.send(format!("ADMIN {}\n", json!({"op": "cancel", "id": first})).as_bytes()).unwrap();
    while !other.raw_line().unwrap().starts_with(b"OK") {}
    worker.refused(&format!("EXTEND msg_id:{handle} req:1")).unwrap();
    assert_eq!([count(other, &queue, "ready"), count(other, &queue, "open")], ["1", "0"]);
    worker.refused(&format!("{response} msg_id:{handle} confirm:synced")).unwrap();
    assert_eq!(worker.message().unwrap().body, b"second");
}

#[test]
fn a_canceled_job_keeps_its_key_until_its_consumer_responds() {
    let broker = Broker::start();
    let fair = "fair_share:yes key_concurrency:1";
    for (settings, response) in [("", "ACK"), ("", "REJECT"), (fair, "NACK")] {
        check_that_the_key_is_held([broker.client(), broker.client()], settings, response);
    }
    let cluster = Cluster::sharded(3, 1);
    for (node, response) in ["ACK", "NACK", "REJECT"].into_iter().enumerate() {
        check_that_the_key_is_held([cluster.client(node), cluster.client(0)], "", response);
    }
}

#[test]
fn the_key_of_a_canceled_job_is_free_once_its_consumer_has_left() {
    let broker = Broker::start();
    let (mut worker, mut other) = (broker.client(), broker.client());
    worker.line("DECLARE queue:q").unwrap();
    let first = publish(&mut worker, "queue:q ordering:k", "first");
    publish(&mut worker, "queue:q ordering:k", "second");
    claim(&mut worker, "q");
    broker.done(&format!("cancel {first}"));
    other.refused("GET queue:q").unwrap();
    drop(worker);
    until("the key is free", || other.line("GET queue:q").is_ok());
    assert_eq!(other.message().unwrap().body, b"second");
}

#[test]
fn a_key_finds_its_job_and_a_cancel_frees_it() {
    let mut broker = Broker::start();
    let mut client = broker.client();
    client
        .lines("DECLARE queue:q\nDECLARE queue:other\nDECLARE queue:short dedup_window:1")
        .unwrap();
    let old = publish(&mut client, "queue:q dedup:k delay:3600000", "old");
    assert_eq!(status(&broker, "key:k")["copies"][0]["id"], old);
    broker.done("cancel key:k");
    assert_eq!(status(&broker, "key:k")["state"], "canceled");
    broker.kill();
    let mut client = broker.client();
    let new = publish(&mut client, "queue:q dedup:k", "new");
    assert_ne!(new, old);
    assert_eq!(publish(&mut client, "queue:q dedup:k", "duplicate"), new);
    let handle = claim(&mut client, "q");
    client.line(&format!("ACK msg_id:{handle} confirm:synced")).unwrap();
    assert_eq!(status(&broker, "key:k")["state"], "acked");
    assert_eq!(status(&broker, "key:missing")["state"], "unknown");

    publish(&mut client, "queue:other dedup:k", "other");
    broker.refused("cancel key:k", "several destinations");
    broker.done("cancel key:k --queue other");
    let late = publish(&mut client, "queue:short dedup:late", "late");
    assert_eq!(status(&broker, "key:late")["copies"][0]["id"], late);
    let handle = claim(&mut client, "short");
    client.lines(&format!("DECLARE queue:short/results\nBEGIN\nACK msg_id:{handle}")).unwrap();
    client.put(&format!("queue:short/results correlation_id:{late}"), b"42").unwrap();
    client.line("COMMIT").unwrap();
    assert_eq!(status(&broker, "key:late --queue short")["state"], "acked");
}

#[test]
fn a_cancel_of_one_subscriber_frees_no_key_and_no_stranger_counts_as_a_copy() {
    let mut broker = Broker::start();
    let mut client = broker.client();
    client.lines("DECLARE exchange:x kind:fanout\nDECLARE queue:a\nDECLARE queue:b").unwrap();
    client.lines("BIND exchange:x queue:a\nBIND exchange:x queue:b").unwrap();
    let id = publish(&mut client, "exchange:x dedup:k", "job");
    publish(&mut client, &format!("exchange:x key:lab/results correlation_id:{id}"), "stranger");
    broker.done(&format!("cancel {id} --queue a"));
    assert_eq!(publish(&mut client, "exchange:x dedup:k", "job"), id);
    broker.kill();
    broker.done(&format!("cancel {id}"));
    let mut client = broker.client();
    assert_eq!([count(&mut client, "a", "ready"), count(&mut client, "b", "ready")], ["1", "1"]);
    assert_ne!(publish(&mut client, "exchange:x dedup:k", "job"), id);
}

#[test]
fn outcomes_results_and_details_outlast_restarts_and_need_no_scan() {
    let mut broker = Broker::launched(|it| it.http().segments(1 << 20));
    let mut client = broker.client();
    client.lines("DECLARE queue:q max_attempts:1\nDECLARE queue:q/results").unwrap();
    let [acked, dead, done, canceled] =
        ["a", "b", "c", "d"].map(|it| publish(&mut client, "queue:q", it));
    let handles = [(); 3].map(|()| claim(&mut client, "q"));
    client.line(&format!("ACK msg_id:{} confirm:synced", handles[0])).unwrap();
    let details = json!({"stack": "line\n".repeat(1000), "host": "web-1", "duration_ms": 12});
    let nack = json!({"nack": [handles[1]], "reason": format!("declined\u{1e}{details}")});
    let mut http =
        courant_e2e::http::Http::connect(broker.server().http_address().unwrap()).unwrap();
    assert_eq!(http.call("POST /v1/queues/q/settle", nack.to_string()).unwrap().status, 200);
    client.lines(&format!("BEGIN\nACK msg_id:{}", handles[2])).unwrap();
    client.put(&format!("queue:q/results correlation_id:{done}"), b"42").unwrap();
    client.line("COMMIT").unwrap();
    broker.done(&format!("cancel {canceled}"));
    until("it is dead", || status(&broker, &dead)["state"] == "dead");

    for is_in_snapshot in [false, true] {
        if is_in_snapshot {
            let filler = format!("{}\n", "x".repeat(1000)).repeat(10_000);
            broker.run_with("pub queue:q --lines", &filler).success().unwrap();
            until("a snapshot is written", || {
                broker.server().stderr().contains("snapshot written")
            });
        }
        broker.kill();
        let states =
            [&acked, &dead, &done, &canceled].map(|id| status(&broker, id)["state"].clone());
        assert_eq!(states, ["acked", "dead", "acked", "canceled"]);
        let result = admin(&broker, &json!({"op": "message_status", "id": done, "result": true}));
        assert_eq!(result["result"]["message"]["payload"], "42");
        let found = admin(&broker, &json!({"op": "find", "text": dead, "by": "id"}));
        assert_eq!(
            (&found["scanned"], &found["items"][0]["reason"]),
            (&json!(1), &json!("declined"))
        );
        let failure = &status(&broker, &dead)["failures"][0];
        assert_eq!((&failure["host"], &failure["duration_ms"]), (&json!("web-1"), &json!(12)));
        assert_eq!(failure["stack"].as_str().unwrap().len(), 4096);
    }
    let text = broker.done(&format!("status {dead}"));
    assert!(text.contains("Last failure on web-1 after 12 ms:\n  line\n"), "{text}");
}

#[test]
fn a_new_leader_knows_how_jobs_have_ended() {
    let mut cluster = Cluster::sharded(3, 1);
    let leader = cluster.leader();
    let mut client = cluster.client(leader);
    client.line("DECLARE queue:q").unwrap();
    let ids = ["a", "b", "c"].map(|it| publish(&mut client, "queue:q", it));
    let handles = [(); 2].map(|()| claim(&mut client, "q"));
    client.line(&format!("ACK msg_id:{} confirm:synced", handles.join(" msg_id:"))).unwrap();
    cluster.done(leader, &format!("cancel {}", ids[2]));
    cluster.kill_leader();
    let leader = cluster.leader();
    for (id, state) in ids.iter().zip(["acked", "acked", "canceled"]) {
        let said = cluster.done(leader, &format!("status {id}"));
        assert!(said.lines().next().unwrap().ends_with(state), "{said}");
    }
}

#[test]
fn an_http_claim_outlasts_a_clean_restart() {
    let mut broker = Broker::launched(|it| it.http().with("--drain", &"1ms"));
    let call = |broker: &Broker, path: &str, body: Value| -> Value {
        let address = broker.server().http_address().unwrap();
        let mut http = courant_e2e::http::Http::connect(address).unwrap();
        let answer = http.call(&format!("POST /v1/queues/q/{path}"), body.to_string()).unwrap();
        answer.body.parse().unwrap()
    };
    broker.done("pub queue:q job --declare");
    let id = call(&broker, "claim", json!({}))["messages"][0]["id"].clone();
    broker.terminate(Duration::from_secs(30));
    broker.start_again();
    assert_eq!(call(&broker, "claim", json!({}))["messages"], json!([]));
    for verdict in ["extend", "ack"] {
        assert_eq!(call(&broker, "settle", json!({verdict: [id]}))["settled"], 1, "{verdict}");
    }
}
