//! gRPC.

use super::{Shards, name_on};
use courant_e2e::broker::grpc::pb::consume_request::{Ack, Command, Start};
use courant_e2e::broker::grpc::{Grpc, pb};

#[test]
fn a_stream_consumes_from_another_shard_and_reports_failed_acks() {
    let shards = Shards::start(1);
    let to = format!("queue:{}", name_on("jobs", 2));
    shards.client().line(&format!("DECLARE {to}")).unwrap();
    let client = Grpc::connect(shards.http.local_addr());
    let messages = vec![pb::NewMessage::default()];
    let request = pb::PublishRequest { to: to.clone(), messages, ..Default::default() };
    let published: pb::PublishResponse = client.call("Publish", &request).unwrap();
    let mut call = client.open("Consume");
    let start = Command::Start(Start { to, ..Default::default() });
    call.send(&pb::ConsumeRequest { command: Some(start) });
    let mut responses = std::iter::repeat_with(|| call.receive::<pb::ConsumeResponse>().unwrap());
    let id = responses.find_map(|mut it| it.messages.pop()).unwrap().id;
    assert!(id.starts_with(&published.outcomes[0].id), "{id}");
    let ack = Command::Ack(Ack { ids: vec![id; 2] });
    call.send(&pb::ConsumeRequest { command: Some(ack) });
    let failures = call.receive::<pb::ConsumeResponse>().unwrap().failures;
    let names: Vec<_> = failures.iter().map(|it| &it.error.as_ref().unwrap().name).collect();
    assert_eq!(names, ["not-open"]);
}
