//! The unary methods.

use courant_e2e::broker::grpc::well_known::Struct;
use courant_e2e::broker::grpc::well_known::value::Kind;
use pb::declare_request::{self, Object};

use super::*;

fn fields(entries: &[(&str, Kind)]) -> Struct {
    let entries = entries.iter().map(|(name, kind)| ((*name).to_owned(), kind.clone().into()));
    Struct { fields: entries.collect() }
}

fn declare(client: &Grpc, object: Object) -> Result<String, Status> {
    let request = pb::DeclareRequest { object: Some(object) };
    client.call("Declare", &request).map(|response: pb::DeclareResponse| response.queue)
}

fn queue(name: &str, settings: &[(&str, Kind)]) -> Object {
    Object::Queue(declare_request::Queue {
        name: name.to_owned(),
        settings: Some(fields(settings)),
    })
}

#[test]
fn a_publish_and_a_purge_in_literal_bytes() {
    let (site, client) = start();
    let mut call = client.open("Publish");
    call.send_bytes(b"\0\0\0\0\x12\x0a\x07\x1a\x05hello\x12\x07queue:q".to_vec());
    call.close();
    let response = call.receive_bytes().unwrap();
    call.end().is(OK, "");
    let [delivered] = &site.text(ADMIN).drain("q").unwrap()[..] else { panic!("one message") };
    assert_eq!(delivered.body, b"hello");
    let id = delivered.handle.unwrap().id.to_string();
    let length = u8::try_from(id.len()).unwrap();
    let head = [0, 0, 0, 0, length + 8, 0x0a, length + 6, 0x0a, length];
    assert_eq!(response, [&head, id.as_bytes(), b"\x10\x03\x18\x01"].concat());

    publish(&client, "queue:q", &["a", "b"]);
    let mut call = client.open("Purge");
    call.send_bytes(b"\0\0\0\0\x03\x0a\x01q".to_vec());
    call.close();
    assert_eq!(call.receive_bytes().unwrap(), b"\0\0\0\0\x02\x08\x02");
}

#[test]
fn each_message_of_a_batch_has_its_own_outcome() {
    let (_site, client) = start();
    let to = |to: &str| pb::NewMessage { to: to.to_owned(), ..message("x") };
    let keyed = pb::NewMessage { dedup_key: "k".to_owned(), ..message("once") };
    let transient = pb::NewMessage { transient: true, ..message("fast") };
    let messages = vec![to("q"), keyed.clone(), to("queue:none"), to("?"), keyed, transient];
    let request = pb::PublishRequest { messages, ..batch("queue:q", &[]) };
    let outcomes = try_publish(&client, &request).unwrap();
    assert_eq!(errors(&outcomes), ["bad-option", "", "no-such-queue", "bad-option", "", ""]);
    let detail = &outcomes[2].error.as_ref().unwrap().detail;
    assert_eq!(detail, "queue none does not exist; create it with the Declare method");
    assert_eq!(outcomes[4], pb::Outcome { duplicate: true, ..outcomes[1].clone() });
    assert_eq!(outcomes[1].confirm(), pb::ConfirmLevel::Committed);
    assert_eq!(outcomes[5].confirm(), pb::ConfirmLevel::Memory);
    assert_eq!(texts(&claim(&client, "q", 10)), ["once", "fast"]);

    let confirm = pb::ConfirmLevel::Written.into();
    let request = pb::PublishRequest { confirm, ..batch("queue:q", &["x"]) };
    assert_eq!(try_publish(&client, &request).unwrap()[0].confirm, confirm);
}

#[test]
fn claims_are_acked_nacked_rejected_and_extended_over_any_connection() {
    let (site, client) = start();
    site.declare("DECLARE queue:dead\nDECLARE queue:w dead_letter:queue:dead");
    publish(&client, "queue:w", &["ack", "nack", "later", "reject", "extend"]);
    let claimed = claim(&client, "w", 10);
    drop(client);
    let client = connect(&site, ADMIN);
    let one = |index: usize| ("w".to_owned(), ids(&claimed[index..=index]));

    let (queue, mut ids) = one(0);
    ids.push("not an ID".to_owned());
    let acked: pb::AckResponse = client.call("Ack", &pb::AckRequest { queue, ids }).unwrap();
    let [failure] = &acked.failures[..] else { panic!("{acked:?}") };
    assert_eq!((&*failure.id, failure.error.as_ref().unwrap().number), ("not an ID", 107));
    for (index, delay_ms) in [(1, None), (2, Some(3_600_000))] {
        let (queue, ids) = one(index);
        let request = pb::NackRequest { queue, ids, delay_ms, ..Default::default() };
        assert_eq!(client.call("Nack", &request), Ok(pb::NackResponse::default()));
    }
    let ((queue, ids), reason) = (one(3), "no address".to_owned());
    let request = pb::RejectRequest { queue, ids, reason };
    assert_eq!(client.call("Reject", &request), Ok(pb::RejectResponse::default()));
    assert_eq!(counts(&site, "w"), [1, 1, 1]);
    let again = claim(&client, "w", 10);
    assert_eq!((texts(&again), again[0].attempt, again[0].redelivered), (vec!["nack"], 2, true));

    let (queue, ids) = one(4);
    let request = pb::ExtendRequest { queue, ids, lease_ms: 100 };
    assert_eq!(client.call("Extend", &request), Ok(pb::ExtendResponse::default()));
    let wait = |queue: &str| {
        let request =
            pb::ClaimRequest { queue: queue.into(), timeout_ms: 30_000, max: 0, lease_ms: 0 };
        client.call::<pb::ClaimResponse>("Claim", &request).unwrap().messages
    };
    assert_eq!(texts(&wait("w")), ["extend"]);
    assert!(format!("{:?}", wait("dead")).contains("no address"));
}

#[test]
fn an_ended_claim_does_not_affect_a_later_one() {
    let (site, client) = start();
    let outcomes = try_publish(&client, &batch("queue:q", &["a", "b"])).unwrap();
    let failures = |method: &str, ids: &[String]| {
        // These methods have the same first two fields, and the same response.
        let request = pb::AckRequest { queue: "q".into(), ids: ids.to_vec() };
        let failures = client.call::<pb::AckResponse>(method, &request).unwrap().failures;
        failures.into_iter().map(|it| it.error.unwrap()).collect::<Vec<_>>()
    };
    let old = ids(&claim(&client, "q", 2));
    assert_eq!(failures("Nack", &old), []);
    assert_eq!(texts(&claim(&client, "q", 1)), ["a"]);
    for method in ["Ack", "Nack", "Reject", "Extend"] {
        let [error] = &failures(method, &old[..1])[..] else { panic!("{method} must fail") };
        assert!(error.number == 502 && error.detail.contains("current claim"), "{error:?}");
        assert_eq!(counts(&site, "q"), [1, 0, 1], "{method}");
    }
    // A bare ID applies to any delivery, and a late ack to a message that no consumer holds.
    assert_eq!(failures("Ack", &[outcomes[0].id.clone(), old[1].clone()]), []);
    assert_eq!(counts(&site, "q"), [0, 0, 0]);
}

#[test]
fn the_queue_is_required_except_in_a_commit_that_only_publishes() {
    let site = Site::start(&courant_e2e::broker::site::user("writer", "publish = ['#']"));
    site.declare("DECLARE queue:q");
    let (messages, to) = (vec![message("a"), message("b")], "queue:q".to_owned());
    let request = pb::CommitRequest { messages, to, ..Default::default() };
    let committed: pb::CommitResponse = connect(&site, "writer").call("Commit", &request).unwrap();
    assert_eq!(errors(&committed.outcomes), ["", ""]);
    let client = connect(&site, ADMIN);
    let missing = pb::CommitRequest { to: "queue:none".into(), ..request };
    assert!(client.call::<()>("Commit", &missing).unwrap_err().message.contains("queue none"));

    let ack = ids(&claim(&client, "q", 1));
    let request = pb::CommitRequest { ack: ack.clone(), ..Default::default() };
    let empty = ["Claim", "Ack", "Nack", "Reject", "Extend", "Purge"];
    let results = empty.map(|method| client.call::<()>(method, &()));
    for result in results.into_iter().chain([client.call("Commit", &request)]) {
        assert!(result.unwrap_err().message.contains("queue is required"));
    }
    let both = pb::CommitRequest { queue: "q".into(), reject: ack, ..request };
    client.call::<()>("Commit", &both).unwrap_err().is(INVALID_ARGUMENT, "BAD_OPTION");
    assert_eq!(counts(&site, "q"), [1, 0, 1]);
}

#[test]
fn a_commit_changes_everything_or_nothing() {
    let (site, client) = start();
    site.declare("DECLARE queue:out");
    publish(&client, "queue:q", &["in"]);
    let ack = ids(&claim(&client, "q", 1));
    let commit = |to: &str| {
        let (messages, to, queue) = (vec![message("out")], to.to_owned(), "q".to_owned());
        let request = pb::CommitRequest { messages, to, queue, ack: ack.clone(), reject: vec![] };
        client.call::<pb::CommitResponse>("Commit", &request)
    };
    commit("queue:none").unwrap_err().is(NOT_FOUND, "NO_SUCH_QUEUE");
    commit("none").unwrap_err().is(INVALID_ARGUMENT, "BAD_OPTION");
    assert_eq!(counts(&site, "q"), [0, 0, 1]);
    assert_eq!(errors(&commit("queue:out").unwrap().outcomes), [""]);
    commit("queue:out").unwrap_err().is(ABORTED, "NOT_OPEN");
    assert_eq!([counts(&site, "q"), counts(&site, "out")], [[0, 0, 0], [1, 0, 0]]);
}

#[test]
fn objects_are_declared_bound_and_deleted() {
    let (site, client) = start();
    let settings = [
        ("max_attempts", Kind::NumberValue(5.0)),
        ("retry_delay", Kind::StringValue("10s".into())),
    ];
    assert_eq!(declare(&client, queue("a", &settings)).unwrap(), "a");
    let conflicting = queue("a", &[("max_attempts", Kind::NumberValue(6.0))]);
    declare(&client, conflicting).unwrap_err().is(ALREADY_EXISTS, "DECLARED_OTHERWISE");
    let exclusive = queue("b", &[("exclusive", Kind::BoolValue(true))]);
    declare(&client, exclusive).unwrap_err().is(UNIMPLEMENTED, "NOT_SUPPORTED");
    let soon = queue("b", &[("retry_delay", Kind::StringValue("soon".into()))]);
    assert!(declare(&client, soon).unwrap_err().message.contains(r#"such as "10s""#));
    assert_ne!(declare(&client, queue("", &[])).unwrap(), "");
    declare(&client, Object::Topic(declare_request::Topic { name: "t".into() })).unwrap();
    let subscriber =
        declare_request::Subscriber { topic: "t".into(), name: "s".into(), settings: None };
    assert_eq!(declare(&client, Object::Subscriber(subscriber)).unwrap(), "t/s");
    let mut exchange = declare_request::Exchange { name: "x".into(), ..Default::default() };
    exchange.set_type(pb::ExchangeType::Headers);
    declare(&client, Object::Exchange(exchange)).unwrap();

    let headers = Some(fields(&[("size", Kind::NumberValue(3.0))]));
    let rule = Some(pb::BindingRule { headers, ..Default::default() });
    let bind = pb::BindRequest { source: "exchange:x".into(), destination: "queue:a".into(), rule };
    client.call::<()>("Bind", &bind).unwrap();
    let mut request = batch("exchange:x", &["routed", "not routed"]);
    let size = pb::HeaderValue { kind: Some(pb::header_value::Kind::Integer(3)) };
    request.messages[0].properties.get_or_insert_default().headers.insert("size".into(), size);
    let queues = || try_publish(&client, &request).unwrap().iter().map(|it| it.queues).collect();
    let before: Vec<u32> = queues();
    let pb::BindRequest { source, destination, rule } = bind;
    client.call::<()>("Unbind", &pb::UnbindRequest { source, destination, rule }).unwrap();
    assert_eq!([before, queues()], [[1, 0], [0, 0]]);

    let delete = |if_empty| {
        let request =
            pb::DeleteRequest { target: "queue:a".into(), if_empty, ..Default::default() };
        client.call::<()>("Delete", &request)
    };
    delete(true).unwrap_err().is(FAILED_PRECONDITION, "QUEUE_NOT_EMPTY");
    delete(false).unwrap();
    assert_eq!(site.http(ADMIN).call("GET /v1/queues/a", "").unwrap().status, 404);
}

#[test]
fn lists_figures_and_explanations() {
    let (site, client) = start();
    site.declare("DECLARE queue:r");
    publish(&client, "queue:q", &["a", "b"]);
    let (mut request, mut names) = (pb::ListRequest { count: 1, ..Default::default() }, Vec::new());
    loop {
        let page: pb::ListResponse = client.call("List", &request).unwrap();
        names.extend(page.items.iter().map(|item| item.fields["name"].kind.clone().unwrap()));
        let Some(next) = page.next else { break };
        request.after = next;
    }
    assert_eq!(names, ["q", "r"].map(|name| Kind::StringValue(name.into())));
    let unknown = pb::ListRequest { what: "things".into(), ..Default::default() };
    assert!(client.call::<()>("List", &unknown).unwrap_err().message.contains("queues, exchanges"));

    let stats = |target: &str| {
        let request = pb::StatsRequest { target: target.into(), ..Default::default() };
        client.call::<pb::StatsResponse>("Stats", &request).unwrap()
    };
    assert_eq!(stats("").counters["published"], 2);
    assert_eq!(stats("queue:q").state.unwrap().fields["ready"].kind, Some(Kind::NumberValue(2.0)));

    let request = pb::ExplainRequest { target: "queue:q".into(), ..Default::default() };
    let explained: pb::ExplainResponse = client.call("Explain", &request).unwrap();
    assert!(explained.findings.iter().any(|it| it.sentence.contains("consumer")), "{explained:?}");
}

#[test]
fn metadata_selects_the_namespace() {
    let (site, mut client) = start();
    let namespace = declare_request::Namespace { name: "café".into() };
    declare(&client, Object::Namespace(namespace)).unwrap();
    publish(&client, "queue:q", &["default"]);
    client.metadata.push(("courant-namespace", "caf%C3%A9".to_owned()));
    assert_eq!(
        errors(&try_publish(&client, &batch("queue:q", &["x"])).unwrap()),
        ["no-such-queue"]
    );
    declare(&client, queue("q", &[])).unwrap();
    publish(&client, "queue:q", &["other"]);
    assert_eq!(texts(&claim(&client, "q", 10)), ["other"]);
    assert_eq!(counts(&site, "q"), [1, 0, 0]);
    client.metadata[1].1 = "none".to_owned();
    client.open("Consume").end().is(NOT_FOUND, "NO_SUCH_NAMESPACE");
}
