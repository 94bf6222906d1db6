//! Malformed and oversized requests, and clients that do not read.

use courant_e2e::broker::until;

use super::*;

#[test]
fn a_malformed_request_ends_only_its_own_call() {
    let (site, client) = start();
    let mut healthy = consume(&client, "queue:q", 0);
    for method in ["Publish", "PublishStream", "Consume", "Subscribe", "Commit", "Stats"] {
        for (bytes, code, reason) in [
            (&b"\0\0"[..], INTERNAL, "BAD_FRAME"),
            (b"\0\0\0\0\x09abc", INTERNAL, "BAD_FRAME"),
            (b"\0\0\0\0\x02\x0a\x7f", INTERNAL, "BAD_FRAME"),
            (b"\x07\0\0\0\0", INTERNAL, "BAD_FRAME"),
            (b"\x01\0\0\0\0", INTERNAL, "BAD_FRAME"),
            (b"\0\x01\x10\0\x01", RESOURCE_EXHAUSTED, "FRAME_TOO_LARGE"),
            (b"\0\xff\xff\xff\xff", RESOURCE_EXHAUSTED, "FRAME_TOO_LARGE"),
        ] {
            let mut call = client.open(method);
            call.send_bytes(bytes.to_vec());
            call.close();
            call.end().is(code, reason);
        }
    }
    for method in ["Nothing", "other.Service/Method"] {
        client.request(method, &()).end().is(UNIMPLEMENTED, "UNKNOWN_VERB");
    }
    let mut twice = client.open("Publish");
    twice.send(&batch("queue:q", &["first"]));
    twice.send(&batch("queue:q", &["second"]));
    twice.end().is(UNIMPLEMENTED, "NOT_SUPPORTED");
    let mut empty = client.open("Publish");
    empty.close();
    empty.end().is(UNIMPLEMENTED, "NOT_SUPPORTED");

    // The batches before a malformed one get their outcomes.
    let mut call = client.open("PublishStream");
    call.send(&batch("queue:q", &["valid"]));
    call.send_bytes(b"\x07\0\0\0\0".to_vec());
    assert_eq!(errors(&call.receive::<pb::PublishResponse>().unwrap().outcomes), [""]);
    call.end().is(INTERNAL, "BAD_FRAME");
    assert_eq!(texts(&receive(&mut healthy, 1)), ["valid"]);
    assert_eq!(counts(&site, "q"), [0, 0, 1]);
}

#[test]
fn metadata_is_checked() {
    let (site, _client) = start();
    site.http(ADMIN).call("POST /courant.v1.BrokerService/Stats", "{}").unwrap().is(415);
    for (name, value, code, reason) in [
        ("grpc-encoding", "snappy".to_owned(), UNIMPLEMENTED, "NOT_SUPPORTED"),
        ("x-large", "x".repeat(70_000), RESOURCE_EXHAUSTED, "HEADERS_TOO_LARGE"),
    ] {
        let mut client = connect(&site, ADMIN);
        client.metadata.push((name, value));
        let mut call = client.open("Stats");
        call.send_bytes(b"\x01\0\0\0\0".to_vec());
        call.end().is(code, reason);
    }
}

#[test]
fn the_broker_ends_a_call_at_its_deadline() {
    let (site, client) = start();
    let mut hurried = connect(&site, ADMIN);
    hurried.metadata.push(("grpc-timeout", "200m".to_owned()));
    let wait = pb::ClaimRequest { queue: "q".into(), timeout_ms: 20_000, ..Default::default() };
    hurried.request("Claim", &wait).end().is(DEADLINE_EXCEEDED, "COMMAND_TIMEOUT");
    consume(&hurried, "queue:q", 0).end().is(DEADLINE_EXCEEDED, "COMMAND_TIMEOUT");
    publish(&client, "queue:q", &["later"]);
    hurried.metadata.last_mut().unwrap().1 = "0n".to_owned();
    hurried.request("Claim", &wait).end().is(DEADLINE_EXCEEDED, "COMMAND_TIMEOUT");
    until("the message can be claimed", || claim(&client, "q", 1).len() == 1);
}

#[test]
fn invalid_commands_name_their_cause() {
    let (_site, client) = start();
    let start = || consume_request::Start { to: "queue:q".into(), ..Default::default() };
    let after_start = |command| {
        let mut call = begin(&client, start());
        call.send(&pb::ConsumeRequest { command });
        call
    };
    let many = consume_request::Ack { ids: vec![String::new(); 10_001] };
    let ack = pb::ConsumeRequest { command: Some(Command::Ack(consume_request::Ack::default())) };
    for (mut call, text) in [
        (client.request("Consume", &ack), "must be start"),
        (after_start(None), "has no command"),
        (after_start(Some(Command::Start(start()))), "cannot be repeated"),
        (after_start(Some(Command::Ack(many))), "10001 IDs"),
        (consume(&client, "queue:q", 65_536), "at most 65535"),
        (consume(&client, "q", 0), "Use queue:NAME"),
        (begin(&client, consume_request::Start { lease_ms: 99, ..start() }), "lease_ms"),
        (client.request("Subscribe", &"queue:q".to_owned()), "use Consume or Claim"),
        (client.request("Declare", &()), "has no object"),
        (client.request("Publish", &pb::PublishRequest { confirm: 9, ..batch("", &[]) }), "not 9"),
        (client.request("Publish", &batch("queue:q", &vec![""; 10_001])), "10001 messages"),
    ] {
        let status = call.end();
        status.is(INVALID_ARGUMENT, "BAD_OPTION");
        assert!(status.message.contains(text), "{text}: {status:?}");
    }
}

#[test]
fn a_message_of_16_mib_passes_and_larger_parts_do_not() {
    let (_site, client) = start();
    let payload = b"0123456789abcdef".repeat(1 << 20);
    let with_headers = |count: usize| {
        let headers = (0..count).map(|name| (name.to_string(), pb::HeaderValue::default()));
        let properties = pb::Properties { headers: headers.collect(), ..Default::default() };
        pb::NewMessage { properties: Some(properties), ..message("") }
    };
    let outcomes =
        |messages| try_publish(&client, &pb::PublishRequest { messages, ..batch("queue:q", &[]) });
    let messages = vec![
        message([&payload[..], b"!"].concat()),
        with_headers(257),
        pb::NewMessage { dedup_key: "k".repeat(5000), ..message("") },
        pb::NewMessage { to: format!("queue:{}", "q".repeat(5000)), ..message("") },
    ];
    let expected = ["message-too-large", "headers-too-large", "bad-option", "bad-name"];
    assert_eq!(errors(&outcomes(messages).unwrap()), expected);
    let status = outcomes(vec![with_headers(250); 401]).unwrap_err();
    assert!(status.message.contains("100250 headers"), "{status:?}");

    assert_eq!(errors(&outcomes(vec![message(&payload), message("small")]).unwrap()), ["", ""]);
    let received = receive(&mut consume(&client, "queue:q", 0), 2);
    assert!(received[0].payload == payload && received[1].payload == "small");
}

#[test]
fn clients_that_never_read_hold_little_and_delay_nobody() {
    let (site, client) = start();
    site.declare("DECLARE topic:t");
    let mut stalled = consume(&client, "queue:q", 65_535);
    let mut live = subscribe(&client, "topic:t");
    let payload = "x".repeat(64 << 10);
    for _ in 0..20 {
        publish(&client, "queue:q", &[payload.as_str(); 20]);
    }
    until("live messages are dropped", || {
        publish(&client, "topic:t", &[payload.as_str(); 20]);
        site.count("courant_live_dropped_slow_total") > 0
    });
    let [ready, _, unacked] = counts(&site, "q");
    assert!(ready >= 200 && ready + unacked == 400, "{unacked} messages wait for the consumer");
    // Another consumer on the same connection gets the others.
    receive(&mut consume(&client, "queue:q", 200), 200);

    if std::env::var_os("SOAK_SEED").is_some() {
        // The broker waits 30 seconds for a client that reads nothing.
        let is_closed = || site.count("courant_slow_closed_total") == 2;
        courant_e2e::watch::wait_until(std::time::Duration::from_mins(1), is_closed).unwrap();
        stalled.end().is(RESOURCE_EXHAUSTED, "SLOW_READER");
        live.end().is(RESOURCE_EXHAUSTED, "SLOW_READER");
        assert_eq!(counts(&site, "q"), [400, 0, 0]);
    }
}
