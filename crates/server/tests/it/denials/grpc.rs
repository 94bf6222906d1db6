//! gRPC.

use courant_e2e::broker::grpc::pb::consume_request::{Command, Start};
use courant_e2e::broker::grpc::pb::declare_request::{self, Object};
use courant_e2e::broker::grpc::{Grpc, Message, pb};

use super::{Filtered, ID, Needs, Outcome, Rule, assert_complete, check, site, source};

/// The method and its encoded request.
type Row = (Rule, (&'static str, Vec<u8>));

fn row(rule: Rule, method: &'static str, request: &impl Message) -> Row {
    (rule, (method, request.encode_to_vec()))
}

fn message_rows() -> Vec<Row> {
    let messages = || vec![pb::NewMessage::default()];
    let publish = |to: &str| pb::PublishRequest { to: to.into(), messages: messages(), confirm: 0 };
    let consume = |to: &str, subscriber: &str| {
        let start = Start { to: to.into(), subscriber: subscriber.into(), ..Default::default() };
        pb::ConsumeRequest { command: Some(Command::Start(start)) }
    };
    let commit = |queue: &str, messages| {
        let (queue, to) = (queue.to_owned(), "queue:secret".to_owned());
        pb::CommitRequest { messages, to, queue, ..Default::default() }
    };
    // The requests of these five methods begin with the same fields.
    let by_id = pb::AckRequest { queue: "secret".into(), ids: vec![ID.into()] };
    let live = pb::SubscribeRequest { to: "topic:secret-t".into(), ..Default::default() };
    vec![
        row(Needs("publish"), "Publish", &publish("queue:secret")),
        row(Needs("publish"), "Publish", &publish("exchange:secret-x")),
        row(Needs("publish"), "PublishStream", &publish("topic:secret-t")),
        row(Needs("publish"), "Commit", &commit("own", messages())),
        row(Needs("consume"), "Commit", &commit("secret", Vec::new())),
        row(Needs("consume"), "Consume", &consume("queue:secret", "")),
        row(Needs("consume"), "Consume", &consume("topic:secret-t", "")),
        row(Needs("consume"), "Consume", &consume("topic:secret-t", "s")),
        row(Needs("consume"), "Subscribe", &live),
        row(Needs("consume"), "Claim", &pb::AckRequest { ids: Vec::new(), ..by_id.clone() }),
        row(Needs("consume"), "Ack", &by_id),
        row(Needs("consume"), "Nack", &by_id),
        row(Needs("consume"), "Reject", &by_id),
        row(Needs("consume"), "Extend", &by_id),
    ]
}

fn admin_rows() -> Vec<Row> {
    let declare = |object| row(Needs("configure"), "Declare", &pb::DeclareRequest { object });
    let name = || "secret-new".to_owned();
    let rule = Some(pb::BindingRule { key: "other".into(), ..Default::default() });
    let (source, destination) = ("exchange:secret-x".to_owned(), "queue:secret".to_owned());
    let bind = pb::BindRequest { source, destination, rule };
    // A string encodes as a message whose first field has it.
    let target = "queue:secret".to_owned();
    vec![
        declare(Some(Object::Queue(declare_request::Queue { name: name(), settings: None }))),
        declare(Some(Object::Topic(declare_request::Topic { name: name() }))),
        row(Needs("configure"), "Bind", &bind),
        row(Needs("configure"), "Unbind", &bind),
        row(Needs("consume"), "Purge", &"secret".to_owned()),
        row(Filtered, "List", &"queues".to_owned()),
        row(Filtered, "List", &"exchanges".to_owned()),
        row(Needs("inspect"), "Stats", &()),
        row(Needs("inspect"), "Stats", &target),
        row(Needs("inspect"), "Explain", &target),
        row(Needs("configure"), "Delete", &target),
    ]
}

#[test]
fn methods() {
    let rows = [message_rows(), admin_rows()].concat();
    let proto = source("../proto/courant/v1/courant.proto");
    let methods =
        proto.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
    let with_row = rows.iter().map(|(_, (method, _))| (*method).to_owned());
    assert_complete(&methods.map(str::to_owned).collect(), with_row, "");

    let site = site();
    check(&site, &rows, |user, (method, request)| -> Outcome {
        let mut call = Grpc::connect(site.addresses().http).login(user).open(method);
        let length = u32::try_from(request.len()).unwrap().to_be_bytes();
        call.send_bytes([&[0][..], &length, request].concat());
        call.close();
        let response = call.receive_bytes().map_err(|status| status.message)?;
        let text = String::from_utf8_lossy(&response).into_owned();
        if text.contains("not-allowed") { Err(text) } else { Ok(text) }
    });
}
