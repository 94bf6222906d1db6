//! HTTP, WebSocket, event-stream and gRPC clients, through leader changes.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use courant_e2e::broker::grpc::pb::consume_request::{Ack, Command, Start};
use courant_e2e::broker::grpc::{Grpc, pb};
use courant_e2e::broker::site::PASSWORD;
use courant_e2e::broker::until;
use courant_e2e::cluster::{Cluster, Node};
use courant_e2e::http::Http;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{Message, WebSocket};

use super::{PATIENCE, SetOnDrop, all_grow, amqp, cluster_with, counts, long_drain, websocket};
use crate::identity::{ROOT, root};

/// The payload that follows the last number.
const END: &str = "end";
/// The events after which any broker ends a stream, so that the reconnect acks them.
const EVENTS_PER_STREAM: u64 = 1000;

struct Socket(WebSocket<TcpStream>);

impl Socket {
    fn open(node: &Node) -> Self {
        Self(websocket::open(node, "/v1/ws"))
    }

    fn send(&mut self, request: &Value) {
        self.0.send(Message::text(request.to_string())).unwrap();
    }

    /// Returns the next object of a type. Only `ok` may precede it.
    fn next(&mut self, kind: &str) -> Value {
        loop {
            let Message::Text(text) = self.0.read().unwrap() else { continue };
            let object: Value = serde_json::from_str(&text).unwrap();
            if object["type"] == kind {
                return object;
            }
            assert_eq!(object["type"], "ok", "{object}");
        }
    }

    fn subscribe(&mut self, queue: &str) {
        let to = format!("queue:{queue}");
        self.send(&json!({"type": "subscribe", "subscription": "s", "to": to, "prefetch": 10}));
    }
}

fn http(node: &Node) -> Http {
    let http = node.http().unwrap();
    http.set_timeout(PATIENCE).unwrap();
    http
}

/// Publishes numbers without deduplication keys, over one protocol after another.
fn publish(mut http: Http, mut socket: Socket, grpc: &Grpc, is_over: &AtomicBool) {
    let mut stream = grpc.open("PublishStream");
    for number in 1_u64.. {
        let text = if is_over.load(SeqCst) { END.to_owned() } else { number.to_string() };
        let message = pb::NewMessage { payload: text.clone().into(), ..Default::default() };
        let (to, messages) = ("topic:numbers".to_owned(), vec![message]);
        let batch = pb::PublishRequest { to, messages, ..Default::default() };
        match number % 4 {
            0 => drop(http.call("POST /v1/topics/numbers/messages", &text).unwrap().is(200)),
            1 => {
                socket.send(
                    &json!({"type": "publish", "message": {"to": batch.to, "payload": text}}),
                );
                socket.next("published");
            }
            2 => {
                let response: pb::PublishResponse = grpc.call("Publish", &batch).unwrap();
                assert_eq!(response.outcomes[0].error, None);
            }
            _ => {
                stream.send(&batch);
                let response: pb::PublishStreamResponse = stream.receive().unwrap();
                assert_eq!(response.outcomes[0].error, None);
            }
        }
        if text == END {
            return;
        }
    }
}

/// Expects each number once and in order. `next` acks some messages, and returns their payloads.
fn expect_numbers(received: &AtomicU64, mut next: impl FnMut() -> Vec<String>) {
    for text in std::iter::repeat_with(&mut next).flatten().take_while(|it| it != END) {
        assert_eq!(text, (received.fetch_add(1, SeqCst) + 1).to_string());
    }
}

fn payload(message: &Value) -> String {
    assert_eq!(message["attempt"], 1, "{message}");
    message["payload"].as_str().unwrap().to_owned()
}

fn claim(mut http: Http, queue: &str, received: &AtomicU64) {
    let mut call = |action: &str, body: String| {
        http.call(&format!("POST /v1/queues/{queue}/{action}"), body).unwrap().is(200)
    };
    expect_numbers(received, || {
        let claimed = call("claim?max=10&timeout=10s", String::new());
        let messages = claimed["messages"].as_array().unwrap();
        let ids: Vec<_> = messages.iter().map(|it| &it["id"]).collect();
        if !ids.is_empty() {
            assert_eq!(call("settle", json!({"ack": ids}).to_string())["settled"], ids.len());
        }
        messages.iter().map(payload).collect()
    });
}

fn consume_socket(socket: &mut Socket, queue: &str, received: &AtomicU64) {
    socket.subscribe(queue);
    expect_numbers(received, || {
        let message = socket.next("message");
        socket.send(&json!({"type": "ack", "ids": [message["id"]]}));
        vec![payload(&message)]
    });
}

fn consume_grpc(grpc: &Grpc, queue: &str, received: &AtomicU64) {
    let request = |command| pb::ConsumeRequest { command: Some(command) };
    let start = Start { to: format!("queue:{queue}"), prefetch: 10, ..Default::default() };
    let mut call = grpc.open("Consume");
    call.send(&request(Command::Start(start)));
    expect_numbers(received, || {
        let pb::ConsumeResponse { messages, failures, .. } = call.receive().unwrap();
        assert_eq!(failures, []);
        call.send(&request(Command::Ack(Ack {
            ids: messages.iter().map(|it| it.id.clone()).collect(),
        })));
        messages.iter().map(|it| String::from_utf8(it.payload.to_vec()).unwrap()).collect()
    });
    call.close();
    call.end().is(0, "");
}

const EVENTS: &str = "GET /v1/topics/numbers/subscribers/browser/events";

fn follow_events(mut stream: Http, address: std::net::SocketAddr, received: &AtomicU64) {
    expect_numbers(received, || {
        let (id, text) = stream.event().unwrap();
        if (received.load(SeqCst) + 1).is_multiple_of(EVENTS_PER_STREAM) {
            stream = Http::connect(address).unwrap();
            stream.set_timeout(PATIENCE).unwrap();
            stream.headers += &["Last-Event-ID: ", &id, "\r\n"].concat();
            assert_eq!(stream.call(EVENTS, "").unwrap().status, 200);
        }
        vec![text]
    });
}

fn see_no_error_close_second_copy_or_lost_claim(shards: u16) {
    let mut cluster = cluster_with(shards);
    let [claims, socket, stream, slow] = [(1, "claims"), (2, "socket"), (3, "stream"), (4, "slow")]
        .map(|(shard, stem)| cluster.name_on(stem, shard % shards));
    let (mut admin, node) = (cluster.client(0), &cluster[0]);
    admin.lines(&format!("DECLARE topic:numbers\nDECLARE queue:{slow}")).unwrap();
    for queue in [&claims, &socket, &stream] {
        admin.lines(&format!("DECLARE queue:{queue}\nBIND topic:numbers queue:{queue}")).unwrap();
    }
    admin.publish(&format!("queue:{slow}"), b"job").unwrap();
    let held = node.call(&format!("POST /v1/queues/{slow}/claim?lease=1h"), "").unwrap().is(200);
    let [mut events, mut live, publishing, claiming] = [(); 4].map(|()| http(node));
    assert_eq!(events.call(EVENTS, "").unwrap().status, 200);
    assert_eq!(live.call("GET /v1/topics/numbers/events", "").unwrap().status, 200);
    let ([sending, mut consuming], address) =
        ([(); 2].map(|()| Socket::open(node)), node.addresses.http);
    let grpc = [(); 2].map(|()| Grpc::connect(address));
    let (is_over, received): (AtomicBool, [AtomicU64; 4]) = Default::default();
    std::thread::scope(|scope| {
        let _end = SetOnDrop(&is_over);
        scope.spawn(|| publish(publishing, sending, &grpc[0], &is_over));
        scope.spawn(|| claim(claiming, &claims, &received[0]));
        scope.spawn(|| consume_socket(&mut consuming, &socket, &received[1]));
        scope.spawn(|| consume_grpc(&grpc[1], &stream, &received[2]));
        scope.spawn(|| follow_events(events, address, &received[3]));
        // A live stream can miss messages, but stays open.
        scope.spawn(|| while live.event().unwrap().1 != END {});
        cluster.change_leaders(50, |_| {
            all_grow(&received, 12);
            assert_eq!(counts(&mut admin, &slow), ["0", "1"]);
        });
    });
    let ack = json!({"ack": [held["messages"][0]["id"]]}).to_string();
    let acked = cluster[2].call(&format!("POST /v1/queues/{slow}/settle"), &ack).unwrap().is(200);
    assert_eq!(acked["settled"], 1);
    for queue in [&claims, &socket, &stream, &slow] {
        until("all is acked", || counts(&mut admin, queue) == ["0", "0"]);
    }
    println!("{} messages", received[0].load(SeqCst));
}

#[test]
fn clients_see_no_error_close_second_copy_or_lost_claim() {
    see_no_error_close_second_copy_or_lost_claim(1);
}

#[test]
fn clients_of_six_shards_see_no_error_close_second_copy_or_lost_claim() {
    see_no_error_close_second_copy_or_lost_claim(6);
}

#[test]
fn a_transient_queue_from_http_survives_a_transfer() {
    let mut cluster = Cluster::start(3);
    let (leader, node) = (cluster.leader(), cluster.follower());
    cluster[node].call("PUT /v1/queues/cache", r#"{"durable":false}"#).unwrap().is(204);
    cluster[node].call("POST /v1/queues/cache/messages", "kept").unwrap().is(200);
    let mut counting = amqp(&cluster[node]);
    counting.declare("cache", 1, |_| {}).unwrap();
    cluster.lead(3 - leader - node);
    assert_eq!(counting.get("cache").unwrap().unwrap().body(), "kept");
}

#[test]
fn a_stopping_leader_with_a_busy_websocket_worker_hides_no_other_queue() {
    stop_leader_with_a_busy_worker(Cluster::launched(3, long_drain));
    // A leader that does not keep its connections drains its worker before the transfer.
    let mut cluster = Cluster::launched(3, long_drain);
    let node = cluster.follower();
    cluster[node].forward_connections();
    cluster.restart(node);
    cluster.lead(node);
    stop_leader_with_a_busy_worker(cluster);
}

fn stop_leader_with_a_busy_worker(mut cluster: Cluster) {
    let (leader, node) = (cluster.leader(), cluster.follower());
    let mut admin = cluster.client(node);
    for queue in ["queue:jobs", "queue:other"] {
        admin.line(&format!("DECLARE {queue}")).unwrap();
        admin.publish(queue, b"job").unwrap();
    }
    let (mut worker, mut getting) = (Socket::open(&cluster[leader]), amqp(&cluster[node]));
    worker.subscribe("jobs");
    let job = worker.next("message");
    cluster[leader].signal(Signal::TERM).unwrap();
    until("the node fails readiness", || !cluster[leader].is_ready());
    assert!(getting.get("other").unwrap().is_some());
    worker.send(&json!({"type": "ack", "ids": [job["id"]]}));
    assert!(cluster[leader].wait_exit().unwrap().success());
    assert_eq!(counts(&mut cluster.client(node), "jobs"), ["0", "0"]);
}

#[test]
fn nodes_are_ready_while_the_new_leader_waits_for_a_silent_one() {
    let mut cluster = Cluster::start(3);
    let (leader, node) = (cluster.leader(), cluster.follower());
    cluster[leader].pause().unwrap();
    until("a node is ready although no leader serves", || {
        cluster[node].is_ready() && cluster.status(node)["leader"].is_null()
    });
}

#[test]
fn claims_take_no_place_in_the_session_limit_at_a_new_leader() {
    let mut cluster = Cluster::launched(3, |it| it.set("COURANT_LIMITS_SESSIONS_PER_USER_MAX", &5));
    let node = cluster.follower();
    cluster[node].call("PUT /v1/queues/jobs", "{}").unwrap().is(204);
    for _ in 0..10 {
        cluster[node].call("POST /v1/queues/jobs/messages", "job").unwrap().is(200);
        cluster[node].call("POST /v1/queues/jobs/claim?lease=1h", "").unwrap().is(200);
    }
    let mut client = cluster.client(node);
    cluster.kill_leader();
    assert_eq!(counts(&mut client, "jobs"), ["0", "10"]);
}

#[test]
fn a_claim_outlasts_its_user_and_its_node() {
    let mut cluster = Cluster::launched(3, |node| {
        (node.configuration, node.user) = (root(), Some(ROOT.to_owned()));
    });
    let (leader, node) = (cluster.leader(), cluster.follower());
    for (request, body) in [
        ("PUT /v1/queues/jobs", json!({})),
        ("POST /v1/queues/jobs/messages", json!("job")),
        ("PUT /v1/roles/worker", json!({"consume": ["jobs"]})),
        ("PUT /v1/users/ann", json!({"password": PASSWORD, "roles": ["worker"]})),
    ] {
        assert!(cluster[leader].call(request, &body.to_string()).unwrap().status < 300);
    }
    let mut ann = cluster[node].addresses.http("ann").unwrap();
    let claimed = ann.call("POST /v1/queues/jobs/claim?lease=1h", "").unwrap().is(200);
    // This request follows the end of the previous one on its way to the leader.
    ann.call("POST /v1/queues/jobs/claim", "").unwrap().is(200);
    assert!(cluster[leader].call("DELETE /v1/users/ann", "").unwrap().status < 300);
    cluster[node].kill();
    cluster.wait_status(leader, "the loss", |it| it["state"] == "degraded");
    let extend = json!({"extend": [claimed["messages"][0]["id"]]}).to_string();
    let extended = cluster[leader].call("POST /v1/queues/jobs/settle", &extend).unwrap().is(200);
    assert_eq!(extended["settled"], 1, "{extended}");
}
