//! The text protocol and HTTP. The tests of `courant-protocols` cover the binary protocol.

use super::{Shards, name_on};
use courant_e2e::client::{Incoming, field};
use courant_e2e::http::Http;
use serde_json::json;

#[test]
fn each_pipelined_command_runs_once() {
    let shards = Shards::start(1);
    let (mut client, queue) = (shards.client(), name_on("jobs", 2));
    client.line(&format!("DECLARE queue:{queue}")).unwrap();
    let to = format!("PUB queue:{queue}");
    let commands = format!(
        "{to} h:a=b 1\n1\n{to} 1\n2\n{to} key:%ff 1\nx\n{to} 1\n3\n{to} h:a=b 1\n4\n{to} 1\n5\n"
    );
    client.send(commands.as_bytes()).unwrap();
    let replies = [(); 6].map(|()| matches!(client.reply().unwrap(), Incoming::Ok(_)));
    assert_eq!(replies, [true, true, false, true, true, true]);
    assert_eq!(shards.drain(&queue), ["1", "2", "3", "4", "5"]);
}

#[test]
fn acks_report_the_results_of_other_shards() {
    let shards = Shards::start(1);
    let (mut client, queues) = (shards.client(), [1, 2, 3].map(|shard| name_on("jobs", shard)));
    let mut acks = Vec::new();
    for queue in &queues {
        client.lines(&format!("DECLARE queue:{queue}\nSUB queue:{queue}")).unwrap();
        let [first, second] = [(); 2].map(|()| {
            client.publish(&format!("queue:{queue}"), b"job").unwrap();
            client.message().unwrap().handle.unwrap()
        });
        acks.push(format!("ACK upto:{second} confirm:synced\nACK msg_id:{first}\n"));
    }
    client.send(acks.concat().as_bytes()).unwrap();
    for _ in &queues {
        assert!(matches!(client.reply().unwrap(), Incoming::Ok(_)));
        assert!(matches!(client.reply().unwrap(), Incoming::Err(it) if it.name == "not-open"));
    }
    for queue in &queues {
        let counts = client.line(&format!("STATS queue:{queue}")).unwrap();
        assert_eq!([field(&counts, "ready"), field(&counts, "open")], [Some("0"); 2]);
    }
}

#[test]
fn a_transaction_across_shards_changes_nothing() {
    let shards = Shards::start(1);
    let (mut client, queues) = (shards.client(), [2, 3].map(|shard| name_on("jobs", shard)));
    let [first, second] = &queues;
    client.lines(&format!("DECLARE queue:{first}\nDECLARE queue:{second}\nBEGIN")).unwrap();
    for queue in &queues {
        client.put(&format!("queue:{queue}"), b"lost").unwrap();
    }
    assert_eq!(client.refused("COMMIT").unwrap().name, "cross-shard");

    client.publish(&format!("queue:{first}"), b"job").unwrap();
    let mut http = Http::connect(shards.http.local_addr()).unwrap();
    http.headers.push_str("Content-Type: application/json\r\n");
    let claimed = http.call(&format!("POST /v1/queues/{first}/claim"), "").unwrap().is(200);
    let mut commit = |to: &str| {
        let messages = json!([{"to": format!("queue:{to}"), "payload": "done"}]);
        let body = json!({"ack": [claimed["messages"][0]["id"]], "messages": messages});
        http.call(&format!("POST /v1/queues/{first}/commit"), body.to_string()).unwrap()
    };
    let problem = commit(second).is(409);
    assert!(problem["detail"].as_str().unwrap().contains("common prefix"), "{problem}");
    commit(first).is(200);
    assert_eq!(shards.drain(first), ["done"]);
    assert!(shards.drain(second).is_empty());
}
