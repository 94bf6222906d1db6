//! Length limits and expiry.

use courant_wire::amqp::Basic;
use courant_wire::amqp::method::id;
use serde_json::json;

use super::program::{Program, headers, start};

#[test]
fn only_ready_messages_count_toward_the_length() {
    for overflow in ["drop-head", "reject-publish"] {
        let (_broker, mut it) = start();
        it.queue("q", &json!({"x-max-length": 1, "x-overflow": overflow}));
        assert!(it.send("q", "unacked"));
        it.get("q");
        it.send_with(("", "q"), &json!({"x-delay": 600_000}), "delayed");
        assert!(it.send("q", "ready"));
        assert_eq!(it.drain("q"), ["ready"]);
    }
}

#[test]
fn only_bodies_count_toward_the_bytes_also_after_a_restart() {
    let (mut broker, mut it) = start();
    it.queue("q", &json!({"x-max-length-bytes": 10, "x-overflow": "reject-publish"}));
    it.send_with(("", "q"), &json!({"padding": "x".repeat(500)}), "12345");
    broker.kill();
    let mut it = Program::on(&broker);
    assert!(it.send("q", "67890"));
    assert!(!it.send("q", "!"));
    assert_eq!(it.drain("q"), ["12345", "67890"]);
}

#[test]
fn a_requeued_message_is_dropped_if_the_queue_is_full() {
    let (_broker, mut it) = start();
    it.queue("q", &json!({"x-max-length": 1}));
    it.send("q", "a");
    let first = it.get("q");
    it.send("q", "b");
    it.reject(&first, true);
    assert_eq!(it.drain("q"), ["b"]);
}

#[test]
fn a_length_or_ttl_of_zero_delivers_to_waiting_consumers_only() {
    for (arguments, expiration) in [
        (json!({"x-max-length": 0}), None),
        (json!({"x-message-ttl": 0}), None),
        (json!({}), Some("0")),
    ] {
        let (_broker, mut it) = start();
        let basic = Basic { expiration, ..Basic::default() };
        it.queue("q", &arguments);
        assert_eq!(it.publish(("", "q"), basic, "unseen"), Ok(true));
        assert_eq!(it.ready("q"), 0);
        it.consume("q", true).unwrap();
        for _ in 0..50 {
            assert_eq!(it.publish(("", "q"), basic, "seen"), Ok(true));
        }
        assert_eq!(it.delivered(), ["seen"; 50], "{arguments}");
    }
}

#[test]
fn a_burst_for_a_waiting_consumer_is_not_rejected() {
    let (broker, mut it) = start();
    it.queue("q", &json!({"x-max-length": 1, "x-overflow": "reject-publish"}));
    it.consume("q", true).unwrap();
    let mut publisher = Program::on(&broker);
    for _ in 0..20 {
        publisher.amqp.publish(("", "q"), Basic::default(), b"m").unwrap();
    }
    while publisher.amqp.expect(id::ACK).unwrap().tag() < 20 {}
    assert_eq!((0..20).map(|_| it.delivery().body()).collect::<Vec<_>>(), ["m"; 20]);
}

#[test]
fn a_full_queue_does_not_keep_a_message_from_the_others() {
    for (arguments, is_acked) in [
        (json!({"x-max-length": 0, "x-overflow": "reject-publish"}), false),
        (json!({"x-max-length-bytes": 2, "x-overflow": "reject-publish"}), false),
        (json!({"x-max-length-bytes": 2}), true),
    ] {
        let (_broker, mut it) = start();
        it.queue("full", &arguments);
        it.queue("other", &json!({}));
        it.queue("source", &json!({"x-dead-letter-exchange": "amq.fanout"}));
        for queue in ["full", "other"] {
            it.bind("amq.fanout", queue, "", &json!({}));
        }
        assert_eq!(it.publish(("amq.fanout", ""), Basic::default(), "direct"), Ok(is_acked));
        it.send("source", "dead");
        it.kill("source");
        assert_eq!([it.get("other").body(), it.get("other").body()], ["direct", "dead"]);
        assert_eq!(it.ready("full"), 0);
    }
}

#[test]
fn reject_publish_dlx_nacks_and_dead_letters() {
    let (_broker, mut it) = start();
    let arguments = json!({"x-max-length": 1, "x-overflow": "reject-publish-dlx",
                           "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"});
    it.queue("q", &arguments);
    it.queues(&["dead"]);
    assert_eq!([it.send("q", "a"), it.send("q", "b")], [true, false]);
    let letter = it.get("dead");
    assert_eq!(
        (letter.body(), &headers(&letter)["x-first-death-reason"]),
        ("b".into(), &json!("maxlen"))
    );
    assert_eq!(it.drain("q"), ["a"]);
}

#[test]
fn an_expired_message_leaves_at_the_head_unless_it_is_dead_lettered() {
    let (_broker, mut it) = start();
    it.queues(&["q", "dead"]);
    it.queue("wait", &json!({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}));
    for queue in ["q", "wait"] {
        it.send(queue, "live");
        it.publish(("", queue), Basic { expiration: Some("0"), ..Basic::default() }, "old")
            .unwrap();
    }
    assert_eq!(it.get("dead").body(), "old");
    assert_eq!(it.ready("q"), 2);
    assert_eq!((it.get("q").body(), it.ready("q")), ("live".into(), 0));
}
