//! The gRPC service of the real binary.

mod access;
mod cluster;
mod concurrency;
mod limits;
mod messages;
mod streams;
mod unary;

use courant_e2e::broker::grpc::pb::consume_request::{self, Command};
use courant_e2e::broker::grpc::{Call, Grpc, Status, pb};
use courant_e2e::broker::site::{ADMIN, Site};
use serde_json::Value;

const OK: i32 = 0;
const INVALID_ARGUMENT: i32 = 3;
const DEADLINE_EXCEEDED: i32 = 4;
const NOT_FOUND: i32 = 5;
const ALREADY_EXISTS: i32 = 6;
const PERMISSION_DENIED: i32 = 7;
const RESOURCE_EXHAUSTED: i32 = 8;
const FAILED_PRECONDITION: i32 = 9;
const ABORTED: i32 = 10;
const UNIMPLEMENTED: i32 = 12;
const INTERNAL: i32 = 13;
const UNAVAILABLE: i32 = 14;
const UNAUTHENTICATED: i32 = 16;

const CHECK: &str = "grpc.health.v1.Health/Check";
/// The encoded responses of the health service.
const SERVING: &[u8] = b"\0\0\0\0\x02\x08\x01";
const NOT_SERVING: &[u8] = b"\0\0\0\0\x02\x08\x02";

/// Starts a broker that has `queue:q`, and connects to it.
fn start() -> (Site, Grpc) {
    let site = Site::start("");
    site.declare("DECLARE queue:q");
    let client = connect(&site, ADMIN);
    (site, client)
}

fn connect(site: &Site, user: &str) -> Grpc {
    Grpc::connect(site.addresses().http).login(user)
}

fn message(payload: impl AsRef<[u8]>) -> pb::NewMessage {
    pb::NewMessage { payload: payload.as_ref().to_vec().into(), ..Default::default() }
}

fn batch(to: &str, payloads: &[&str]) -> pb::PublishRequest {
    let messages = payloads.iter().map(message).collect();
    pb::PublishRequest { to: to.to_owned(), messages, ..Default::default() }
}

fn try_publish(client: &Grpc, request: &pb::PublishRequest) -> Result<Vec<pb::Outcome>, Status> {
    client.call("Publish", request).map(|response: pb::PublishResponse| response.outcomes)
}

/// Publishes messages, which must be accepted.
fn publish(client: &Grpc, to: &str, payloads: &[&str]) {
    let outcomes = try_publish(client, &batch(to, payloads)).unwrap();
    assert_eq!(errors(&outcomes), vec![""; payloads.len()]);
}

/// Returns the error name of each outcome, which is empty for a success.
fn errors(outcomes: &[pb::Outcome]) -> Vec<&str> {
    outcomes.iter().map(|it| it.error.as_ref().map_or("", |error| &error.name)).collect()
}

fn claim(client: &Grpc, queue: &str, max: u32) -> Vec<pb::Delivery> {
    let request = pb::ClaimRequest { queue: queue.to_owned(), max, ..Default::default() };
    client.call::<pb::ClaimResponse>("Claim", &request).unwrap().messages
}

fn send(call: &mut Call, command: Command) {
    call.send(&pb::ConsumeRequest { command: Some(command) });
}

fn begin(client: &Grpc, start: consume_request::Start) -> Call {
    let mut call = client.open("Consume");
    send(&mut call, Command::Start(start));
    call
}

fn consume(client: &Grpc, to: &str, prefetch: u32) -> Call {
    begin(client, consume_request::Start { to: to.to_owned(), prefetch, ..Default::default() })
}

/// Starts a live subscription, and waits until it is active.
fn subscribe(client: &Grpc, to: &str) -> Call {
    let request = pb::SubscribeRequest { to: to.to_owned(), ..Default::default() };
    let mut call = client.request("Subscribe", &request);
    assert!(call.receive::<pb::SubscribeResponse>().unwrap().started);
    call
}

/// Receives exactly `count` messages from `Consume` or `Subscribe`.
fn receive(call: &mut Call, count: usize) -> Vec<pb::Delivery> {
    let mut all = Vec::new();
    while all.len() < count {
        let response: pb::ConsumeResponse = call.receive().unwrap();
        assert_eq!(response.failures, []);
        all.extend(response.messages);
    }
    assert_eq!(all.len(), count);
    all
}

fn ids(messages: &[pb::Delivery]) -> Vec<String> {
    messages.iter().map(|it| it.id.clone()).collect()
}

fn ack(call: &mut Call, messages: &[pb::Delivery]) {
    send(call, Command::Ack(consume_request::Ack { ids: ids(messages) }));
}

fn texts(messages: &[pb::Delivery]) -> Vec<&str> {
    messages.iter().map(|it| std::str::from_utf8(&it.payload).unwrap()).collect()
}

/// Returns the numbers of ready, delayed and unacked messages of a queue.
fn counts(site: &Site, queue: &str) -> [u64; 3] {
    let shown: Value =
        site.http(ADMIN).call(&format!("GET /v1/queues/{queue}"), "").unwrap().json();
    ["ready", "delayed", "open"].map(|name| shown[name].as_u64().unwrap())
}
