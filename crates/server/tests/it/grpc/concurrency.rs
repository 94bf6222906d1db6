//! Many calls on one channel, compression, and consumers that work from their own buffer.

use std::io::Write as _;
use std::time::Duration;

use courant_e2e::broker::grpc::Message as _;
use courant_e2e::broker::until;
use courant_e2e::random::soak_seed;
use rustix::process::Signal;

use super::*;

#[test]
fn concurrent_large_publishes_all_finish() {
    let limit = "[limits]\nmemory_max_bytes = '600 MiB'";
    let site = Site::launched(limit, |launch| launch.capped(1 << 30, 1024));
    site.declare("DECLARE queue:q\nDECLARE topic:t");
    let client = connect(&site, ADMIN);
    let full = [("queue:q", 24, 15), ("queue:q", 100, 3)];
    for (to, count, mib) in if soak_seed().is_some() { &full[..] } else { &[("topic:t", 24, 15)] } {
        let request = batch(to, &[&"x".repeat(mib << 20)]).encode_to_vec();
        let mut calls: Vec<_> = (0..*count).map(|_| client.open("Publish")).collect();
        for call in &mut calls {
            call.send_bytes(
                [&[0][..], &u32::try_from(request.len()).unwrap().to_be_bytes()].concat(),
            );
        }
        publish(&client, "queue:q", &["small"]);
        // The calls that wait for memory send first.
        for call in calls.iter_mut().rev() {
            call.send_bytes(request.clone());
            call.close();
        }
        publish(&connect(&site, ADMIN), "queue:q", &[&"x".repeat(500_000)]);
        for mut call in calls {
            assert_eq!(errors(&call.receive::<pb::PublishResponse>().unwrap().outcomes), [""]);
        }
    }
}

#[test]
fn waiting_claims_leave_streams_for_a_publish() {
    let (site, client) = start();
    site.declare("DECLARE queue:empty");
    publish(&client, "queue:q", &["first"]);
    let claim =
        pb::ClaimRequest { queue: "empty".into(), timeout_ms: 300_000, ..Default::default() };
    let _waiting: Vec<_> = (0..300).map(|_| client.request("Claim", &claim)).collect();
    publish(&client, "queue:q", &["second"]);
}

#[test]
fn calls_that_expire_during_a_stall_do_not_end_the_channel() {
    let (site, client) = start();
    publish(&client, "queue:q", &["job"]);
    let mut consumer = consume(&client, "queue:q", 0);
    let job = receive(&mut consumer, 1);
    site.server().signal(Signal::STOP).unwrap();
    let expiring: Vec<_> = (0..100).map(|_| client.request("Stats", &())).collect();
    // The pauses let the client write the calls, and then their resets.
    std::thread::sleep(Duration::from_millis(100));
    drop(expiring);
    std::thread::sleep(Duration::from_millis(100));
    site.server().signal(Signal::CONT).unwrap();
    ack(&mut consumer, &job);
    publish(&client, "queue:q", &["next"]);
    assert_eq!(texts(&receive(&mut consumer, 1)), ["next"]);
}

#[test]
fn gzip_requests_are_decompressed_within_their_limit() {
    let (_site, mut client) = start();
    client.metadata.push(("grpc-encoding", "gzip".to_owned()));
    let payload = "0123456789".repeat(110_000);
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&batch("queue:q", &[&payload]).encode_to_vec()).unwrap();
    let packed = encoder.finish().unwrap();
    let call = |method, bytes: &[u8]| {
        let mut call = client.open(method);
        call.send_bytes(
            [&[1][..], &u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat(),
        );
        call.close();
        call.end()
    };
    call("Publish", &packed).is(OK, "");
    assert_eq!(texts(&claim(&client, "q", 1)), [&payload]);
    call("Stats", &packed).is(RESOURCE_EXHAUSTED, "MESSAGE_TOO_LARGE");
    assert_eq!(call("Publish", &packed[..100]).code, INVALID_ARGUMENT);
}

/// This outlasts the broker's patience with a client that reads nothing, so it is a soak test.
#[test]
fn a_consumer_that_acks_from_its_buffer_keeps_its_stream() {
    if soak_seed().is_none() {
        return;
    }
    let (site, client) = start();
    let start =
        consume_request::Start { to: "queue:q".into(), lease_ms: 100_000, ..Default::default() };
    let mut consumer = begin(&client, start);
    publish(&client, "queue:q", &["x".repeat(40_000).as_str(); 300]);
    for job in receive(&mut consumer, 8) {
        std::thread::sleep(Duration::from_secs(5));
        ack(&mut consumer, &[job]);
    }
    until("all acks are applied", || counts(&site, "q").iter().sum::<u64>() == 292);
}

#[test]
fn blocked_streams_are_limited_and_their_accepted_batches_finish() {
    // The smallest pool holds the windows of about 100 streams.
    let site = Site::start("[limits]\nmemory_max_bytes = '256 MiB'");
    site.declare("DECLARE queue:q max_length:1 overflow:block\nDECLARE queue:other");
    let client = connect(&site, ADMIN);
    publish(&client, "queue:q", &["full"]);
    let open = |_| {
        let mut call = client.open("PublishStream");
        call.send(&batch("queue:q", &["blocked"]));
        call.send(&batch("queue:other", &["ahead"]));
        call.close();
        call
    };
    let calls: Vec<_> = (0..200).map(open).collect();
    // A few requests of this size fit beside the windows.
    let (payload, mut blocked) = ("x".repeat(120 << 10), Vec::new());
    until("the pool is used up", || {
        blocked.push(client.request("Publish", &batch("queue:q", &[&payload])));
        let outcomes = try_publish(&client, &batch("queue:none", &[&payload])).unwrap();
        errors(&outcomes) == ["too-many-requests"]
    });
    publish(&client, "queue:other", &["small"]);
    site.http(ADMIN).call("PATCH /v1/queues/q", r#"{"max_length":1000}"#).unwrap().is(204);
    let mut finished = 0;
    for mut call in calls {
        assert_eq!(errors(&call.receive::<pb::PublishResponse>().unwrap().outcomes), [""]);
        match call.end() {
            status if status.code == OK => finished += 1,
            status => status.is(RESOURCE_EXHAUSTED, "TOO_MANY_REQUESTS"),
        }
    }
    assert!((80..200).contains(&finished), "{finished} streams finished");
    assert_eq!(counts(&site, "other"), [finished + 1, 0, 0]);
}

#[test]
fn open_reflection_streams_are_limited() {
    let (_site, client) = start();
    let method = "grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let mut open: Vec<_> = (0..200).map(|_| client.open(method)).collect();
    let code = || client.request(method, &()).end().code;
    until("the streams are used up", || {
        // The broker starts calls in any order, so the previous probe may have had the last stream.
        open.push(client.open(method));
        code() == RESOURCE_EXHAUSTED
    });
    drop(open);
    until("a stream is free", || code() != RESOURCE_EXHAUSTED);
}
