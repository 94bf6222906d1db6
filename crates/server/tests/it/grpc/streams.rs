//! The streaming methods.

use std::time::Duration;

use courant_e2e::broker::until;

use super::*;

#[test]
fn pipelined_batches_are_confirmed_in_order_and_survive_a_kill() {
    let (mut site, client) = start();
    let all: Vec<_> = (0..2000).map(|number| number.to_string()).collect();
    let all: Vec<_> = all.iter().map(String::as_str).collect();
    let mut call = client.open("PublishStream");
    for (index, part) in all.chunks(20).enumerate() {
        call.send(&batch("queue:q", part));
        // These need no commit, but their responses must not overtake.
        call.send(&batch("queue:none", &all[..index % 3]));
    }
    call.close();
    for index in 0..100 {
        let mut next = || call.receive::<pb::PublishStreamResponse>().unwrap().outcomes;
        assert_eq!(errors(&next()), [""; 20]);
        assert_eq!(errors(&next()), vec!["no-such-queue"; index % 3]);
    }
    assert_eq!(call.receive_bytes(), Err(Status::default()));

    site.kill();
    let mut call = consume(&connect(&site, ADMIN), "queue:q", 2000);
    let (mut received, mut responses) = (Vec::new(), 0);
    while received.len() < all.len() {
        received.extend(call.receive::<pb::ConsumeResponse>().unwrap().messages);
        responses += 1;
    }
    assert_eq!(texts(&received), all);
    assert!(responses < 200, "{responses} responses are not batches");
    ack(&mut call, &received);
    call.close();
    call.end().is(OK, "");
    site.kill();
    assert_eq!(counts(&site, "q"), [0, 0, 0]);
}

#[test]
fn a_consumer_acks_nacks_rejects_extends_and_raises_its_prefetch() {
    let (site, client) = start();
    publish(&client, "queue:q", &["a", "b", "c", "d", "e"]);
    let mut call = consume(&client, "queue:q", 1);
    let first: pb::ConsumeResponse = call.receive().unwrap();
    assert_eq!(first, pb::ConsumeResponse { started: true, ..Default::default() });
    let a = receive(&mut call, 1);
    assert_eq!((counts(&site, "q"), a[0].attempt, a[0].redelivered), ([4, 0, 1], 1, false));
    send(&mut call, Command::Prefetch(consume_request::Prefetch { more: 9 }));
    let rest = receive(&mut call, 4);
    assert_eq!(texts(&rest), ["b", "c", "d", "e"]);

    let nack = |messages, delay_ms, snooze| {
        let (ids, reason) = (ids(messages), "busy".to_owned());
        Command::Nack(consume_request::Nack { ids, delay_ms, reason, snooze })
    };
    send(&mut call, nack(&a, None, false));
    let again = receive(&mut call, 1);
    assert_eq!((texts(&again), again[0].attempt), (vec!["a"], 2));
    ack(&mut call, &again);
    send(&mut call, nack(&rest[..1], Some(3_600_000), true));
    let reject = consume_request::Reject { ids: ids(&rest[1..2]), reason: String::new() };
    send(&mut call, Command::Reject(reject));
    let extend = consume_request::Extend { ids: ids(&rest[2..3]), lease_ms: 100 };
    send(&mut call, Command::Extend(extend));
    assert_eq!(texts(&receive(&mut call, 1)), ["d"]);

    ack(&mut call, &a);
    let failures = call.receive::<pb::ConsumeResponse>().unwrap().failures;
    assert_eq!(
        (&failures[0].id, &*failures[0].error.as_ref().unwrap().name),
        (&a[0].id, "not-open")
    );
    call.close();
    call.end().is(OK, "");
    assert_eq!(counts(&site, "q"), [2, 1, 0]);
}

#[test]
fn a_canceled_call_and_a_lost_connection_requeue_their_messages() {
    let (site, client) = start();
    publish(&client, "queue:q", &["a", "b"]);
    let mut call = consume(&client, "queue:q", 0);
    receive(&mut call, 2);
    assert_eq!(site.count("courant_connections{protocol=\"grpc\"}"), 1);
    let listed = site.http(ADMIN).call("GET /v1/sessions", "").unwrap().body;
    assert!(listed.contains("\"grpc\""), "{listed}");
    drop(call);
    let mut call = consume(&client, "queue:q", 0);
    assert!(receive(&mut call, 2).iter().all(|message| message.redelivered));
    let live = subscribe(&client, "topic:t.*");
    drop((call, live, client));
    until("the calls end", || site.count("courant_connections{protocol=\"grpc\"}") == 0);
    assert_eq!(counts(&site, "q"), [2, 0, 0]);
}

#[test]
fn only_a_call_that_is_not_closed_cleanly_counts_a_failed_attempt() {
    let (site, client) = start();
    site.declare("DECLARE queue:w max_attempts:1");
    publish(&client, "queue:w", &["a", "b"]);
    let mut call = consume(&client, "queue:w", 0);
    receive(&mut call, 2);
    call.close();
    call.end().is(OK, "");
    assert_eq!(counts(&site, "w"), [2, 0, 0]);
    receive(&mut consume(&client, "queue:w", 1), 1);
    until("one is dead-lettered", || counts(&site, "w") == [1, 0, 0]);
    assert_eq!(texts(&claim(&client, "w", 2)), ["b"]);
}

#[test]
fn topics_reach_live_temporary_and_durable_subscribers() {
    let (site, client) = start();
    site.declare("DECLARE topic:t");
    let durable = || {
        let (to, subscriber) = ("topic:t".to_owned(), "s".to_owned());
        begin(&client, consume_request::Start { to, subscriber, ..Default::default() })
    };
    let (mut temporary, mut first) = (consume(&client, "topic:t", 0), durable());
    for call in [&mut temporary, &mut first] {
        assert!(call.receive::<pb::ConsumeResponse>().unwrap().started);
    }
    first.close();
    first.end().is(OK, "");
    let mut live = subscribe(&client, "topic:t");
    publish(&client, "topic:t", &["a", "b"]);
    for (call, has_id) in [(&mut live, false), (&mut temporary, true), (&mut durable(), true)] {
        let messages = receive(call, 2);
        assert_eq!((texts(&messages), &*messages[0].exchange), (vec!["a", "b"], "t"));
        assert_eq!(!messages[0].id.is_empty(), has_id);
    }
}

#[test]
fn deleting_the_queue_cancels_its_consumer() {
    let (site, client) = start();
    let mut call = consume(&client, "queue:q", 0);
    assert!(call.receive::<pb::ConsumeResponse>().unwrap().started);
    site.declare("DELETE queue:q");
    let cancel = call.receive::<pb::ConsumeResponse>().unwrap().cancel;
    assert_eq!(cancel.unwrap().reason, "queue-deleted");
    call.end().is(NOT_FOUND, "NO_SUCH_SUBSCRIPTION");
    consume(&client, "queue:q", 0).end().is(NOT_FOUND, "NO_SUCH_QUEUE");
}

#[test]
fn a_blocked_publisher_does_not_block_the_acks_on_its_connection() {
    let (site, client) = start();
    site.declare("DECLARE queue:small max_length:2 overflow:block");
    let payload = "x".repeat(100_000);
    let mut publisher = client.open("PublishStream");
    for _ in 0..30 {
        publisher.send(&batch("queue:small", &[&payload]));
    }
    until("the queue is full", || counts(&site, "small")[0] == 2);
    let mut consumer = consume(&client, "queue:small", 1);
    for _ in 0..30 {
        let message = receive(&mut consumer, 1);
        ack(&mut consumer, &message);
        assert_eq!(errors(&publisher.receive::<pb::PublishResponse>().unwrap().outcomes), [""]);
    }
}

#[test]
fn streams_end_when_the_broker_stops() {
    let (mut site, client) = start();
    site.declare("DECLARE topic:t");
    let mut publisher = client.open("PublishStream");
    publisher.send(&batch("queue:q", &["a"]));
    let mut consumer = consume(&client, "queue:q", 0);
    receive(&mut consumer, 1);
    let mut watch = client.request("grpc.health.v1.Health/Watch", &());
    assert_eq!(watch.receive_bytes().unwrap(), SERVING);
    let calls = [publisher, consumer, watch, subscribe(&client, "topic:t")];
    site.terminate(Duration::from_secs(30));
    for mut call in calls {
        call.end().is(UNAVAILABLE, "CLOSING");
    }
}
