//! Dispatch, prefetch limits and transactions.

use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, MethodId};
use serde_json::json;

use super::program::{PASSIVE, Program, headers, start};

const TX_SELECT: MethodId = MethodId(90, 10);
const TX_COMMIT: MethodId = MethodId(90, 20);
const TX_ROLLBACK: MethodId = MethodId(90, 30);

fn begin_transactions(it: &mut Program) {
    it.reopen(false);
    it.call(TX_SELECT, |it| it).unwrap();
}

#[test]
fn idle_workers_share_a_burst_evenly() {
    let (broker, mut it) = start();
    it.queues(&["q"]);
    let mut workers: Vec<_> = (0..4).map(|_| Program::on(&broker)).collect();
    for worker in &mut workers {
        worker.qos(4, false);
        worker.consume("q", false).unwrap();
    }
    begin_transactions(&mut it);
    for _ in 0..8 {
        it.amqp.publish(("", "q"), Basic::default(), b"task").unwrap();
    }
    it.call(TX_COMMIT, |it| it).unwrap();
    assert_eq!(workers.iter_mut().map(|it| it.delivered().len()).collect::<Vec<_>>(), [2; 4]);
}

#[test]
fn priorities_above_31_differ_also_after_a_restart() {
    let (mut broker, mut it) = start();
    it.queue("q", &json!({"x-max-priority": 255}));
    for priority in [40, 200, 100] {
        let basic = Basic { priority: Some(priority), ..Basic::default() };
        it.publish(("", "q"), basic, &priority.to_string()).unwrap();
    }
    broker.restart();
    assert_eq!(Program::on(&broker).drain("q"), ["200", "100", "40"]);
}

#[test]
fn a_queue_can_set_the_consumer_timeout() {
    let (_broker, mut it) = start();
    it.queue("q", &json!({"x-consumer-timeout": 100}));
    it.send("q", "m");
    it.consume("q", false).unwrap();
    it.delivery();
    assert_eq!(headers(&it.delivery()), json!({"x-delivery-count": 1}));
}

#[test]
fn the_next_single_active_consumer_takes_over_at_once() {
    let (broker, mut it) = start();
    it.queue("q", &json!({"x-single-active-consumer": true}));
    it.consume("q", false).unwrap();
    let mut next = Program::on(&broker);
    next.consume("q", false).unwrap();
    it.send("q", "held");
    it.cancel();
    it.send("q", "next");
    assert_eq!(next.delivered(), ["next"]);
}

#[test]
fn a_channel_limit_counts_held_messages_until_a_consumer_limit_replaces_it() {
    let (_broker, mut it) = start();
    it.queues(&["q"]);
    for body in ["a", "b", "c", "d"] {
        it.send("q", body);
    }
    let held = it.get("q");
    it.qos(2, true);
    it.consume("q", false).unwrap();
    assert_eq!(it.delivered(), ["b"]);
    it.ack(&held);
    assert_eq!(it.delivered(), ["c"]);
    it.qos(1, false);
    assert_eq!(it.delivered(), ["d"]);
}

#[test]
fn recover_is_not_transactional_and_redelivers_after_its_reply() {
    let (_broker, mut it) = start();
    it.queues(&["q"]);
    it.send("q", "acked");
    it.send("q", "open");
    begin_transactions(&mut it);
    it.consume("q", false).unwrap();
    let (acked, _) = (it.delivery(), it.delivery());
    it.ack(&acked);
    it.amqp.say(1, MethodId(60, 110), |it| it.u8(1)).unwrap();
    it.amqp.expect(id::RECOVER_OK).unwrap();
    assert_eq!(it.delivered(), ["open"]);
    it.call(TX_ROLLBACK, |it| it).unwrap();
    it.ack(&acked);
    it.call(TX_COMMIT, |it| it).unwrap();
    it.reopen(true);
    assert_eq!(it.drain("q"), ["open"]);
}

#[test]
fn a_transaction_fails_at_once_for_a_missing_exchange() {
    let (_broker, mut it) = start();
    begin_transactions(&mut it);
    it.amqp.publish(("missing", ""), Basic::default(), b"m").unwrap();
    assert_eq!(it.reply().map(drop), Err(404));
}

#[test]
fn a_transaction_may_ack_a_message_of_a_deleted_queue() {
    let (_broker, mut it) = start();
    it.queues(&["q", "result"]);
    it.send("q", "m");
    begin_transactions(&mut it);
    let message = it.get("q");
    it.call(MethodId(50, 40), |it| it.u16(0).short(b"q").u8(0)).unwrap();
    it.ack(&message);
    it.amqp.publish(("", "result"), Basic::default(), b"r").unwrap();
    assert_eq!(it.call(TX_COMMIT, |it| it).map(drop), Ok(()));
    assert_eq!(it.declare("result", PASSIVE, &json!({})), Ok((1, 0)));
}

#[test]
fn a_message_in_a_transaction_is_routed_when_it_is_published() {
    let (broker, mut it) = start();
    it.queues(&["before", "deleted", "after"]);
    it.exchange("x", "fanout", 0, &json!({})).unwrap();
    it.bind("x", "before", "", &json!({}));
    it.bind("x", "deleted", "", &json!({}));
    begin_transactions(&mut it);
    it.amqp.publish(("x", ""), Basic::default(), b"m").unwrap();
    it.bind("x", "after", "", &json!({}));
    broker.done(&["unbind", "exchange:x", "queue:before"]);
    broker.done(&["delete", "queue:deleted"]);
    assert_eq!(it.call(TX_COMMIT, |it| it).map(drop), Ok(()));
    let ready = ["before", "after"].map(|queue| it.declare(queue, PASSIVE, &json!({})));
    assert_eq!(ready, [Ok((1, 0)), Ok((0, 0))]);
}

#[test]
fn a_transaction_counts_only_bodies_toward_a_limit() {
    let (_broker, mut it) = start();
    it.queue("q", &json!({"x-max-length-bytes": 4, "x-overflow": "reject-publish"}));
    begin_transactions(&mut it);
    for body in [b"m1", b"m2"] {
        it.amqp.publish(("", "q"), Basic::default(), body).unwrap();
    }
    assert_eq!(it.call(TX_COMMIT, |it| it).map(drop), Ok(()));
    assert_eq!(it.declare("q", PASSIVE, &json!({})), Ok((2, 0)));
}

#[test]
fn a_quorum_queue_ignores_exclusive_consumers_and_has_no_get_beside_a_single_active_one() {
    let (_broker, mut it) = start();
    it.queue("q", &json!({"x-queue-type": "quorum", "x-single-active-consumer": true}));
    let get = it.call(MethodId(60, 70), |it| it.u16(0).short(b"q").u8(0));
    assert_eq!(get.map(drop), Err(405));
    it.call(MethodId(60, 20), |it| it.u16(0).short(b"q").short(b"alone").u8(4).table(|_| ()))
        .unwrap();
    assert_eq!(it.consume("q", false), Ok(()));
}

#[test]
fn no_delivery_overtakes_the_reply_to_a_consume_behind_a_confirm() {
    let (_broker, mut it) = start();
    it.queues(&["q", "other"]);
    it.send("q", "m");
    let persistent = Basic { delivery_mode: Some(2), ..Basic::default() };
    for _ in 0..10 {
        for _ in 0..50 {
            it.amqp.publish(("", "other"), persistent, &[0; 10_000]).unwrap();
        }
        it.amqp
            .say(1, MethodId(60, 20), |it| it.u16(0).short(b"q").short(b"c").u8(0).table(|_| ()))
            .unwrap();
        let heard = std::iter::repeat_with(|| it.amqp.hear().unwrap().id);
        let heard: Vec<_> = heard.filter(|id| *id != MethodId(60, 80)).take(2).collect();
        assert_eq!(heard, [MethodId(60, 21), MethodId(60, 60)]);
        it.reopen(true);
    }
}
