//! Thousands of browsers at the HTTP door, some of which have stopped reading.

use courant_e2e::curl::Broker;
use courant_e2e::random::soak_seed;
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

/// The number of clients of each kind that do not read.
const STALLED: usize = 50;
/// What is published before anybody reads: for each of those that do not, 20 MB.
const FLOOD: usize = 5_000;
const FLOOD_BYTES: usize = 4_000;
/// What is published for the others.
const NEWS: usize = 50;
/// What the broker may keep of that, the publisher's request included; without a bound for those
/// who do not read it were 2 GB.
const GROWTH_MAX: u64 = 250 << 20;
const WITHIN: Duration = Duration::from_mins(1);

async fn connect(address: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(16 << 10).unwrap();
    socket.connect(address).await.unwrap()
}

/// A stream of events that has begun.
async fn events(address: SocketAddr) -> TcpStream {
    let mut stream = connect(address).await;
    let request = "GET /v1/topics/news/events HTTP/1.1\r\nHost: localhost\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 200 "), "{}", String::from_utf8_lossy(&head));
    stream
}

/// A socket whose subscription has begun.
async fn socket(address: SocketAddr) -> WebSocketStream<TcpStream> {
    let config = WebSocketConfig::default().read_buffer_size(8 << 10);
    let stream = connect(address).await;
    let opened = client_async_with_config("ws://localhost/v1/ws", stream, Some(config)).await;
    let mut socket = opened.unwrap().0;
    let said = json!({"type": "subscribe", "subscription": "news", "to": "topic:news"});
    socket.send(Message::text(said.to_string())).await.unwrap();
    let answer = socket.next().await.unwrap().unwrap();
    assert_eq!(answer.to_text().unwrap(), r#"{"type":"ok"}"#);
    socket
}

/// The number of a message, as it was published.
fn number(message: &str) -> u64 {
    let message: Value = serde_json::from_str(message).unwrap();
    message["payload"].as_str().unwrap().parse().unwrap()
}

/// The numbers of so many events.
async fn hear_events(mut stream: TcpStream) -> Vec<u64> {
    let (mut text, mut heard) = (Vec::new(), Vec::new());
    while heard.len() < NEWS {
        assert!(stream.read_buf(&mut text).await.unwrap() > 0, "it ended after {}", heard.len());
        while let Some(end) = text.iter().position(|sign| *sign == b'\n') {
            let line: Vec<u8> = text.drain(..=end).collect();
            if let Some(data) = std::str::from_utf8(&line).unwrap().strip_prefix("data: ") {
                heard.push(number(data));
            }
        }
    }
    heard
}

async fn hear_socket(mut socket: WebSocketStream<TcpStream>) -> Vec<u64> {
    let mut heard = Vec::new();
    while heard.len() < NEWS {
        if let Message::Text(text) = socket.next().await.unwrap().unwrap() {
            heard.push(number(&text));
        }
    }
    heard
}

fn publish(broker: &Broker, payloads: impl Iterator<Item = String>) {
    let messages: Vec<_> =
        payloads.map(|payload| json!({"to": "topic:news", "payload": payload})).collect();
    let file = broker.folder().join("messages.json");
    std::fs::write(&file, json!({ "messages": messages }).to_string()).unwrap();
    let data = format!("@{}", file.display());
    broker.curl(&["--data-binary", &data, "/v1/publish"]).is(200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs curl"]
async fn who_does_not_read_costs_no_memory_and_disturbs_nobody() {
    let broker = Broker::start();
    broker.curl(&["-X", "PUT", "/v1/topics/news"]).is(204);
    let address = broker.address();
    let mut stalled = (Vec::new(), Vec::new());
    for _ in 0..STALLED {
        stalled.0.push(events(address).await);
        stalled.1.push(socket(address).await);
    }
    let before = broker.server().resident_bytes().unwrap();
    // Even the short flood would take 400 MB if the broker buffered all of it.
    let flood = if soak_seed().is_some() { FLOOD } else { FLOOD / 5 };
    publish(&broker, (0..flood).map(|_| "x".repeat(FLOOD_BYTES)));
    let growth = broker.server().resident_bytes().unwrap().saturating_sub(before);
    assert!(growth < GROWTH_MAX, "{growth} bytes more");

    let count = if soak_seed().is_some() { 950 } else { 50 };
    let mut readers = tokio::task::JoinSet::new();
    for _ in 0..count {
        readers.spawn(hear_events(events(address).await));
        readers.spawn(hear_socket(socket(address).await));
    }
    for number in 0..NEWS {
        publish(&broker, std::iter::once(number.to_string()));
    }
    let all: Vec<u64> = (0..NEWS as u64).collect();
    let heard = tokio::time::timeout(WITHIN, readers.join_all()).await.expect("all in time");
    assert_eq!(heard.len(), 2 * count);
    assert!(heard.iter().all(|heard| *heard == all), "somebody missed something");
    drop(stalled);
}
