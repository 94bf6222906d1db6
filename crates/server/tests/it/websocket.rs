//! The sockets of the HTTP door (`WebSocket`), through the real binary.

use courant_e2e::broker::until;
use courant_e2e::curl::Broker;
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

/// What a client waits for at most.
const WITHIN: Duration = Duration::from_secs(30);

struct Socket(WebSocketStream<MaybeTlsStream<TcpStream>>);

impl Socket {
    async fn open(broker: &Broker, path: &str) -> Self {
        let address = format!("{}{path}", broker.base().replace("http", "ws"));
        Self(connect_async(address).await.expect("a socket").0)
    }

    async fn say(&mut self, what: Value) {
        self.0.send(Message::text(what.to_string())).await.expect("sent");
    }

    async fn hear(&mut self) -> Value {
        let deadline = Instant::now() + WITHIN;
        loop {
            let said = timeout_at(deadline, self.0.next()).await.expect("in time");
            match said.expect("more").expect("no error") {
                Message::Text(text) => return serde_json::from_str(&text).expect("JSON"),
                Message::Close(frame) => panic!("closed: {frame:?}"),
                _ => {}
            }
        }
    }

    /// Says something that has to be answered at once.
    async fn ask(&mut self, what: Value) -> Value {
        self.say(what).await;
        self.hear().await
    }
}

fn declare(broker: &Broker, path: &str) {
    broker.curl(&["-X", "PUT", "-d", "{}", path]).is_empty(204);
}

#[tokio::test]
#[ignore = "needs curl"]
async fn many_subscriptions_on_one_socket() {
    let broker = Broker::start();
    declare(&broker, "/v1/queues/jobs");
    declare(&broker, "/v1/topics/news");
    let mut socket = Socket::open(&broker, "/v1/ws").await;
    let ok = |req: u32| json!({"type": "ok", "req": req});
    let mut said = json!({"type": "subscribe", "req": 1, "subscription": "a", "to": "queue:jobs"});
    said["credit"] = json!(1);
    assert_eq!(socket.ask(said).await, ok(1));
    let said = json!({"type": "subscribe", "req": 2, "subscription": "b", "to": "topic:news"});
    assert_eq!(socket.ask(said).await, ok(2));

    // Live messages come as they are published.
    let said = json!({"type": "publish", "message": {"to": "topic:news", "payload": "now"}});
    socket.say(said).await;
    let (first, second) = (socket.hear().await, socket.hear().await);
    let (message, published) =
        if first["type"] == "message" { (first, second) } else { (second, first) };
    assert_eq!((&message["subscription"], &message["payload"]), (&json!("b"), &json!("now")));
    assert_eq!((&published["type"], &published["queues"]), (&json!("published"), &json!(0)));

    // Deliveries of a queue come as far as the credit goes, and go on when they are settled.
    for payload in ["1", "2"] {
        let sent = broker.curl(&["-d", payload, "/v1/queues/jobs/messages"]);
        assert_eq!(sent.status, 200);
    }
    let first = socket.hear().await;
    assert_eq!((&first["subscription"], &first["payload"]), (&json!("a"), &json!("1")));
    socket.say(json!({"type": "ack", "req": 3, "ids": [first["id"]]})).await;
    let (one, other) = (socket.hear().await, socket.hear().await);
    let (second, answer) = if one["type"] == "message" { (one, other) } else { (other, one) };
    assert_eq!((&second["payload"], answer), (&json!("2"), ok(3)));
    assert_eq!(socket.ask(json!({"type": "ack", "req": 4, "ids": [second["id"]]})).await, ok(4));
    until("both are acknowledged", || {
        let queue = broker.curl(&["/v1/queues/jobs"]).is(200);
        queue["ready"] == 0 && queue["open"] == 0
    });

    // What is wrong is said, and the socket stays.
    let refused =
        socket.ask(json!({"type": "subscribe", "req": 4, "subscription": "c", "to": "queue:none"}));
    let refused = refused.await;
    assert_eq!((&refused["type"], &refused["req"]), (&json!("error"), &json!(4)));
    assert_eq!(refused["problem"]["name"], "no-such-queue");
    for odd in [json!({"type": "dance"}), json!([1]), json!({"type": "ack", "ids": ["x"]})] {
        assert_eq!(socket.ask(odd.clone()).await["type"], "error", "{odd}");
    }
    let said = json!({"type": "unsubscribe", "req": 5, "subscription": "b"});
    assert_eq!(socket.ask(said).await, ok(5));
    broker.curl(&["-X", "DELETE", "/v1/queues/jobs"]).is_empty(204);
    let ended = json!({"type": "ended", "subscription": "a", "reason": "queue-deleted"});
    assert_eq!(socket.hear().await, ended);
}

#[tokio::test]
#[ignore = "needs curl"]
async fn what_is_not_settled_goes_back_when_the_socket_closes() {
    let broker = Broker::start();
    declare(&broker, "/v1/queues/jobs");
    assert_eq!(broker.curl(&["-d", "x", "/v1/queues/jobs/messages"]).status, 200);
    let mut socket = Socket::open(&broker, "/v1/ws").await;
    socket.say(json!({"type": "subscribe", "subscription": "a", "to": "queue:jobs"})).await;
    let (first, second) = (socket.hear().await, socket.hear().await);
    assert!(first["payload"] == "x" || second["payload"] == "x", "{first} {second}");
    drop(socket);
    let claimed = broker.curl(&["-X", "POST", "/v1/queues/jobs/claim?timeout=10s"]).is(200);
    assert_eq!(claimed["messages"][0]["payload"], "x");
}

#[tokio::test]
#[ignore = "needs curl"]
async fn payloads_that_are_not_text_are_base64() {
    let broker = Broker::start();
    declare(&broker, "/v1/queues/q");
    let mut socket = Socket::open(&broker, "/v1/ws").await;
    let message = json!({"to": "queue:q", "payload_base64": "/wA="});
    assert_eq!(socket.ask(json!({"type": "publish", "message": message})).await["queues"], 1);
    let claimed = broker.curl(&["-X", "POST", "/v1/queues/q/claim"]).is(200);
    assert_eq!(claimed["messages"][0]["payload_base64"], "/wA=", "{claimed}");
}

#[tokio::test]
#[ignore = "needs curl"]
async fn the_socket_of_pub_sub() {
    let broker = Broker::start();
    for (path, data) in [
        ("/exchanges", json!({"name": "news", "type": "fanout"})),
        ("/queues", json!({"name": "all", "durable": true})),
        ("/bindings", json!({"exchange_name": "news", "queue_name": "all", "key": ""})),
    ] {
        broker.curl(&["-d", &data.to_string(), path]).is_empty(200);
    }
    let mut sockets = [Socket::open(&broker, "/ws").await, Socket::open(&broker, "/ws").await];
    for socket in &mut sockets {
        socket.say(json!({"type": "SUBSCRIBE", "payload": {"queue_name": "all"}})).await;
    }
    until("both listen", || {
        let sessions = broker.curl(&["/v1/sessions"]).is(200);
        let sessions = sessions["items"].as_array().expect("a list").clone();
        sessions.iter().filter(|session| session["subscriptions"] == 1).count() == 2
    });
    let message = json!({"exchange_name": "news", "key": "", "payload": {"a": 1}});
    broker.curl(&["-d", &message.to_string(), "/publish"]).is_empty(200);
    for socket in &mut sockets {
        let heard = socket.hear().await;
        assert_eq!((&heard["body"], &heard["TTL"]), (&json!({"a": 1}), &json!(0)));
        assert!(heard["unique_id"].is_string(), "{heard}");
    }
    assert_eq!(broker.curl(&["/v1/queues/all"]).is(200)["ready"], 1);
}

/// A browser cannot open a socket of its own: it speaks AMQP over this one.
#[tokio::test]
async fn amqp_over_a_socket() {
    let (broker, _) = Broker::with_amqp();
    let mut socket = Socket::open(&broker, "/amqp").await;
    let greeting = courant_wire::amqp::GREETING;
    // In two parts: messages have no meaning.
    for part in [&greeting[..3], &greeting[3..]] {
        socket.0.send(Message::binary(part.to_vec())).await.expect("sent");
    }
    let said = tokio::time::timeout(WITHIN, socket.0.next()).await.expect("in time");
    let said = said.expect("more").expect("no error").into_data();
    let method = courant_wire::amqp::Method::id(&said[7..]);
    assert_eq!(method, courant_wire::amqp::method::id::START, "{said:?}");
}

/// More than the pipe between the WebSocket and the adapter holds, in both directions.
#[tokio::test]
async fn mqtt_over_a_socket_carries_a_large_message_and_closes_cleanly() {
    use courant_e2e::mqtt::{packet, text};
    let broker = courant_e2e::broker::Broker::launched(|launch| launch.http().mqtt());
    let address = format!("ws://{}/mqtt", broker.server().http_address().unwrap());
    let mut socket = connect_async(address).await.unwrap().0;
    let publish = packet(0x30, &[&text("t"), &vec![7; 500_000]]);
    let connect = packet(0x10, &[&text("MQTT"), &[4, 2, 0, 0], &text("c")]);
    let subscribe = packet(0x82, &[&[0, 1], &text("t"), &[0]]);
    for part in [connect, subscribe, publish.clone()].concat().chunks(7_001) {
        socket.send(Message::binary(part.to_vec())).await.unwrap();
    }
    let expected = [&[0x20, 2, 0, 0, 0x90, 3, 0, 1, 0][..], &publish].concat();
    let (mut received, deadline) = (Vec::new(), Instant::now() + WITHIN);
    while received.len() < expected.len() {
        let message = timeout_at(deadline, socket.next()).await.unwrap().unwrap().unwrap();
        received.extend_from_slice(&message.into_data());
    }
    assert!(received == expected);
    socket.close(None).await.unwrap();
    let reply = timeout_at(deadline, socket.next()).await.unwrap();
    assert!(matches!(reply, Some(Ok(Message::Close(_)))), "{reply:?}");
}
