//! The ADMIN frame, with requests and answers as literal JSON.

use super::client::{Client, PATIENCE, QUEUE, open, to};
use courant_wire::admin::Answer;
use courant_wire::binary::{Verdict, request};
use serde_json::{Value, json};

async fn reply(client: &mut Client, json: &str) -> String {
    client.says(|out| request::admin(out, 9, json.as_bytes())).await;
    client.told().await
}

async fn ask(client: &mut Client, request: Value) -> Value {
    let reply = reply(client, &request.to_string()).await;
    let json = reply.strip_prefix("OK 9 0 ").unwrap_or_else(|| panic!("{request}: {reply}"));
    let typed: Answer = serde_json::from_str(json).unwrap();
    assert_eq!(serde_json::to_string(&typed).unwrap(), json);
    serde_json::from_str(json).unwrap()
}

async fn list(client: &mut Client, what: &str, of: Option<&str>) -> Vec<Value> {
    let page = ask(client, json!({"op": "list", "what": what, "of": of})).await;
    assert_eq!((&page["type"], &page["next"]), (&json!(what), &Value::Null));
    page["items"].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_declared_listed_and_deleted() {
    let (_broker, listening) = open().await;
    let client = &mut Client::new(&listening).await;
    let declare = json!({"op": "declare_queue", "name": "a b", "settings": {"retry_delay": "2s"}});
    assert_eq!(ask(client, declare).await, json!({"type": "named", "name": "a b"}));
    let rule = json!({"headers": {"n": 1}, "match": "any"});
    for request in [
        json!({"op": "change_queue", "name": "a b", "settings": {"max_length": 5}}),
        json!({"op": "declare_exchange", "name": "x", "type": "headers"}),
        json!({"op": "declare_topic", "name": "t"}),
        json!({"op": "declare_namespace", "name": "shop"}),
        json!({"op": "bind", "from": "exchange:x", "to": "queue:a b", "rule": rule}),
        json!({"op": "set_policy", "name": "p", "pattern": "^a", "settings": {"max_bytes": 9}}),
        json!({"op": "set_schedule", "name": "s", "cron": "0 0 1 1 *", "to": "topic:t",
               "message": {"payload": "tick"}}),
        json!({"op": "run_schedule", "name": "s"}),
    ] {
        assert_eq!(ask(client, request).await, json!({"type": "done"}));
    }
    let subscriber = json!({"op": "declare_subscriber", "topic": "t", "name": "s"});
    assert_eq!(ask(client, subscriber).await["name"], "t/s");
    let queue = ask(client, json!({"op": "show", "target": "queue:a b"})).await;
    assert_eq!(queue["policies"]["retry_delay"], 2000);
    assert_eq!(queue["applied"]["sources"], json!({"max_bytes": "policy"}));
    let binding = json!({"from": "x", "to": "queue:a b", "rule": rule});
    assert_eq!(list(client, "bindings", Some("exchange:x")).await, [binding]);
    for (what, count) in [("queues", 2), ("policies", 1), ("namespaces", 2), ("sessions", 1)] {
        assert_eq!(list(client, what, None).await.len(), count, "{what}");
    }
    let page = ask(client, json!({"op": "list", "what": "schedules", "offset": 1})).await;
    assert_eq!(page["items"][0]["message"], json!({"payload": "ick"}));
    let page = ask(client, json!({"op": "list", "what": "queues", "count": 1})).await;
    let page = ask(client, json!({"op": "list", "what": "queues", "after": page["next"]})).await;
    assert_eq!(page["items"][0]["name"], "t/s");
    assert_eq!(ask(client, json!({"op": "overview"})).await["status"], "ok");
    assert!(ask(client, json!({"op": "stats"})).await["counters"]["published"].is_u64());
    let found = ask(client, json!({"op": "explain", "target": "topic:t"})).await;
    assert!(found["findings"][0]["sentence"].is_string());
    for request in [
        json!({"op": "unbind", "from": "exchange:x", "to": "queue:a b", "rule": rule}),
        json!({"op": "delete_policy", "name": "p"}),
        json!({"op": "delete_schedule", "name": "s"}),
        json!({"op": "delete", "target": "topic:t", "subscriber": "s"}),
        json!({"op": "delete", "target": "queue:a b", "if_empty": true}),
    ] {
        assert_eq!(ask(client, request).await, json!({"type": "done"}));
    }
    assert!(list(client, "queues", None).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_request_leaves_the_connection_open() {
    let (_broker, listening) = open().await;
    let client = &mut Client::new(&listening).await;
    let large = format!(r#"{{"op":"purge","queue":"{}"}}"#, "q".repeat(1 << 20));
    for (json, number) in [
        ("", 103),
        (&large[..], 103),
        (r#"{"op":"explode"}"#, 103),
        (r#"{"op":"show","target":"orders"}"#, 103),
        (r#"{"op":"show","target":"queue:q","subscriber":"s"}"#, 103),
        (r#"{"op":"list","what":"queues","count":0}"#, 103),
        (r#"{"op":"list","what":"queues","offset":0}"#, 103),
        (r#"{"op":"declare_queue","name":"q","settings":{"colour":1}}"#, 103),
        (r#"{"op":"declare_queue","name":"q","settings":{"visibility":1}}"#, 208),
        (r#"{"op":"redrive","queue":"q","rate":0}"#, 103),
        (r#"{"op":"redrive","queue":"q","to":"queue:other"}"#, 103),
        (r#"{"op":"remove","queue":"q","ids":["lost"]}"#, 107),
        (r#"{"op":"purge","queue":"q"}"#, 201),
    ] {
        let reply = reply(client, json).await;
        assert!(reply.starts_with(&format!("REFUSED 9:0+0 {number} Nothing")), "{reply}");
    }
}

/// Waits until a queue has this many ready messages.
async fn until_ready(client: &mut Client, queue: &str, count: u64) {
    let ready = format!(r#""ready":{count},"#);
    let show = json!({"op": "show", "target": format!("queue:{queue}")}).to_string();
    let wait = async {
        while !reply(client, &show).await.contains(&ready) {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, wait).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_can_be_awaited_or_outlive_its_connection() {
    let (_broker, listening) = open().await;
    let mut client = Client::new(&listening).await;
    client.line("DECLARE queue:q max_attempts:1").await;
    client.line("DECLARE queue:other").await;
    client.publishes(2, to(QUEUE, "q", ""), &["a", "b", "c", "d"]).await;
    client.hears(&["CONFIRM"]).await;
    client.subscribes(1, QUEUE, "q", false).await;
    client.hears(&["DELIVER 1 a b c d"]).await;
    let handles = client.handles.clone();
    client.settles(0, Verdict::Reject, &handles).await;
    client.says(|out| request::unsubscribe(out, 0, 1)).await;
    until_ready(&mut client, "q/dead", 4).await;

    let preview = json!({"op": "redrive", "queue": "q/dead", "cause": "rejected", "dry_run": true});
    let to = json!([{"to": "queue:q", "messages": 4}]);
    assert_eq!(
        ask(&mut client, preview).await,
        json!({"type": "redriven", "messages": 4, "to": to})
    );
    let first = list(&mut client, "messages", Some("queue:q/dead")).await.remove(0);
    assert_eq!(first["message"]["payload"], "a");
    let mut awaited = json!({"op": "redrive", "queue": "q/dead", "wait": true, "rate": 1});
    awaited["ids"] = json!(vec!["1"; 61]);
    assert!(reply(&mut client, &awaited.to_string()).await.contains("more than 60 seconds"));
    (awaited["ids"], awaited["rate"]) = (json!([first["id"], "zzzzzz"]), json!(100));
    awaited["to"] = json!("queue:other");
    let moved = ask(&mut client, awaited).await;
    assert_eq!((&moved["moved"], &moved["refused"][0]["id"]), (&json!(1), &json!("zzzzzz")));
    until_ready(&mut client, "other", 1).await;

    let started = ask(&mut client, json!({"op": "redrive", "queue": "q/dead", "rate": 5})).await;
    assert!(started["worker"].is_u64(), "{started}");
    drop(client);
    until_ready(&mut Client::new(&listening).await, "q", 3).await;
}
