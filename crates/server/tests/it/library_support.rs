//! The features for client libraries and for clients that never declare, through the real binary.

use std::time::Duration;

use courant_e2e::broker::site::{ADMIN, Site, all_on, user};
use courant_e2e::broker::{Broker, until};
use courant_e2e::client::Client;
use courant_e2e::transcript::{Ids, Step, TRANSCRIPT};
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

const AUTO_DECLARE: &str = "[native]\nauto_declare = true\n";

fn call(site: &Site, request: &str, body: &Value) -> (u16, Value) {
    let answer = site.http(ADMIN).call(request, body.to_string()).unwrap();
    (answer.status, serde_json::from_str(&answer.body).unwrap_or_default())
}

/// Relayr's dialogue is the transcript of the text protocol without its DECLARE commands.
#[test]
fn the_dialogue_of_relayr_runs_with_one_option() {
    let broker = Broker::launched(|launch| launch.arguments(&["--native-auto-declare"]));
    let (mut client, mut ids) = (Client::raw(broker.address()).unwrap(), Ids::default());
    let (mut steps, mut handle) = (TRANSCRIPT.iter(), String::new());
    while let Some(step) = steps.next() {
        match step {
            Step::Client(line) if line.starts_with("DECLARE") => _ = steps.next(),
            Step::Client(line) => {
                client.send(format!("{}\n", line.replace("xyz789", &handle)).as_bytes()).unwrap();
            }
            Step::Server(expected) => {
                let line = String::from_utf8(client.raw_line().unwrap()).unwrap();
                ids.check(expected, line.trim_end()).unwrap();
                if let Some(id) = line.split(' ').find_map(|word| word.strip_prefix("msg_id:")) {
                    id.clone_into(&mut handle);
                }
            }
            Step::Elsewhere(body) => _ = broker.client().publish("topic:events", body.as_bytes()),
        }
    }
    assert_eq!(broker.client().drain("orders").unwrap().len(), 1);
}

#[test]
fn first_use_requires_the_permissions_to_configure_and_to_use() {
    let users = user("app", &all_on("'own'"))
        + &user("publisher", "publish = ['#']")
        + &user("planner", "configure = ['#']");
    let site = Site::start(&users);
    assert_eq!(site.text("app").refused("PUB queue:own 1\nx").unwrap().number, 201);
    site.reload(&(users + &user("added", "") + AUTO_DECLARE));
    let number = || site.text("publisher").refused("PUB queue:new 1\nx").unwrap().number;
    until("the option is in effect", || number() != 201);

    let mut publisher = site.text("publisher");
    for command in ["PUB queue:new 1\nx", "PUB topic:new h:a=b 1\nx"] {
        let refused = publisher.refused(command).unwrap();
        assert!(refused.number == 300 && refused.sentence.contains("configure"), "{refused:?}");
    }
    for command in ["PUB queue:new 1\nx", "SUB queue:new", "GET queue:new", "SUB topic:new"] {
        assert_eq!(site.text("planner").refused(command).unwrap().number, 300, "{command}");
    }
    // A pattern subscriber receives the messages of topics that do not exist.
    let mut watcher = site.text(ADMIN);
    watcher.line("SUB topic:*").unwrap();
    publisher.put("topic:new", b"x").unwrap();
    assert_eq!(watcher.message().unwrap().body, b"x");
    assert_eq!(watcher.refused("STATS queue:new").unwrap().number, 201);
    assert_eq!(watcher.refused("STATS topic:new").unwrap().number, 202);

    let mut app = site.text("app");
    app.line("BEGIN").unwrap();
    app.put("queue:own", b"x").unwrap();
    app.line("COMMIT").unwrap();
    assert_eq!(app.drain("own").unwrap().len(), 1);
}

#[test]
fn text_and_http_have_the_fallback_delay() {
    let site = Site::start("");
    site.declare("DECLARE queue:plain\nDECLARE queue:own retry_delay:1");
    let mut text = site.text(ADMIN);
    for (queue, state) in [("plain", "delayed"), ("own", "ready")] {
        let path = format!("/v1/queues/{queue}");
        for payload in [b"1", b"2"] {
            text.put(&format!("queue:{queue}"), payload).unwrap();
        }
        let (_, claimed) = call(&site, &format!("POST {path}/claim"), &Value::Null);
        text.line(&format!("GET queue:{queue}")).unwrap();
        let handle = text.message().unwrap().handle.unwrap();

        let mut nack = json!({"nack": [claimed["messages"][0]["id"]], "fallback_delay": "1h"});
        assert_eq!(call(&site, &format!("POST {path}/settle"), &nack).1["settled"], 1);
        nack["delay"] = json!("1s");
        assert_eq!(call(&site, &format!("POST {path}/settle"), &nack).0, 400);
        let nack = format!("NACK msg_id:{handle} fallback_delay:3600000");
        assert_eq!(text.refused(&format!("{nack} delay:1")).unwrap().number, 103);
        text.line(&nack).unwrap();
        until(state, || call(&site, &format!("GET {path}"), &Value::Null).1[state] == 2);
    }
}

#[test]
fn a_reject_with_keep_discards_a_message_only_if_the_queue_asks_for_that() {
    let site = Site::start("");
    let cases = [
        ("explicit", "", false),
        ("none", "dead_letter:none", true),
        ("kept", "", true),
        ("transient", "durable:no", true),
    ];
    for (queue, settings, keep) in cases {
        site.declare(&format!("DECLARE queue:{queue} {settings}"));
        site.text(ADMIN).put(&format!("queue:{queue}"), b"{").unwrap();
        let (_, claimed) = call(&site, &format!("POST /v1/queues/{queue}/claim"), &Value::Null);
        let reject = json!({"reject": [claimed["messages"][0]["id"]], "keep": keep});
        assert_eq!(
            call(&site, &format!("POST /v1/queues/{queue}/settle"), &reject).1["settled"],
            1
        );
    }
    let dead = |queue| call(&site, &format!("GET /v1/queues/{queue}%2Fdead"), &Value::Null);
    until("both are kept", || dead("kept").1["ready"] == 1 && dead("transient").1["ready"] == 1);
    assert_eq!((dead("explicit").0, dead("none").0), (404, 404));
    let explained =
        call(&site, "POST /v1/admin", &json!({"op": "explain", "target": "queue:kept"}));
    assert!(explained.1.to_string().contains("holds 1 failed message"), "{explained:?}");
}

#[test]
fn the_admin_route_returns_the_objects_of_the_rest_routes() {
    let site = Site::start("");
    let admin = |request| call(&site, "POST /v1/admin", &request);
    let named = admin(json!({"op": "declare_queue", "name": "q"}));
    assert_eq!(named, (200, json!({"type": "named", "name": "q"})));
    let (_, mut queue) = call(&site, "GET /v1/queues/q", &Value::Null);
    queue["type"] = json!("queue");
    assert_eq!(admin(json!({"op": "show", "target": "queue:q"})), (200, queue));
    let settings = json!({"exclusive": true, "durable": false});
    for (request, number) in [
        (json!({"op": "explode"}), 103),
        (json!({"op": "declare_queue", "settings": settings}), 113),
        (json!({"op": "purge", "queue": "missing"}), 201),
    ] {
        assert_eq!(admin(request).1["number"], number);
    }
}

#[tokio::test]
async fn the_binary_protocol_runs_over_a_websocket() {
    let broker = Broker::launched(courant_e2e::server::Launch::http);
    let address = format!("ws://{}/courant", broker.server().http_address().unwrap());
    let (mut socket, _) = tokio_tungstenite::connect_async(address).await.unwrap();
    // CONNECT and ADMIN, with a message boundary inside each frame.
    let parts: [&[u8]; 3] = [
        b"\x05\0\0\0\x05\0\0",
        b"\0\x01\x01\x0e\0\0\0\x25\0\0\0\x02{\"op\":",
        b"\"declare_topic\",\"name\":\"t\"}",
    ];
    for part in parts {
        socket.send(Message::binary(part)).await.unwrap();
    }
    let expected =
        b"\x80\0\0\0\x08\0\0\0\x01\0\0\0\0\x80\0\0\0\x17\0\0\0\x02\0\0\0\0{\"type\":\"done\"}";
    let mut received = Vec::new();
    while received.len() < expected.len() {
        let next = tokio::time::timeout(Duration::from_secs(30), socket.next()).await.unwrap();
        if let Message::Binary(bytes) = next.unwrap().unwrap() {
            received.extend_from_slice(&bytes);
        }
    }
    assert_eq!(received, expected);
}
