//! The consistent hash exchange and the delayed message exchange.

use courant_wire::amqp::{Basic, MethodId};
use serde_json::json;

use super::program::{Program, headers, start};

#[test]
fn a_hash_exchange_hashes_the_named_header_or_property() {
    let (mut broker, mut it) = start();
    let kind = "x-consistent-hash";
    it.exchange("by-header", kind, 0, &json!({"hash-header": "user"})).unwrap();
    it.exchange("by-id", kind, 0, &json!({"hash-property": "message_id"})).unwrap();
    assert_eq!(it.exchange("bad", kind, 0, &json!({"hash-property": "type"})), Err(406));
    it.queues(&["a", "b"]);
    for (exchange, queue) in
        [("by-header", "a"), ("by-header", "b"), ("by-id", "a"), ("by-id", "b")]
    {
        it.bind(exchange, queue, "5000", &json!({}));
    }
    broker.kill();
    let mut it = Program::on(&broker);
    for exchange in ["by-header", "by-id"] {
        for number in 0..60 {
            let (value, key) = ((number % 30).to_string(), number.to_string());
            if exchange == "by-id" {
                let basic = Basic { message_id: Some(&value), ..Basic::default() };
                it.publish((exchange, &key), basic, &value).unwrap();
            } else {
                it.send_with((exchange, &key), &json!({"user": value}), &value);
            }
        }
        let (a, b) = (it.drain("a"), it.drain("b"));
        assert!(
            !a.is_empty() && !b.is_empty() && a.iter().all(|it| !b.contains(it)),
            "{a:?} {b:?}"
        );
    }
}

fn delayed_exchange(it: &mut Program) {
    it.exchange("later", "x-delayed-message", 0, &json!({"x-delayed-type": "fanout"})).unwrap();
}

#[test]
fn a_delayed_exchange_routes_a_message_when_it_is_due() {
    let (mut broker, mut it) = start();
    delayed_exchange(&mut it);
    it.queue("early", &json!({"x-max-length": 1, "x-message-ttl": 60_000}));
    it.bind("later", "early", "", &json!({}));
    it.send_with(("later", ""), &json!({"x-delay": 2000}), "m");
    it.call(MethodId(50, 30), |it| it.u16(0).short(b"early").u8(0)).unwrap();
    it.queues(&["late"]);
    it.bind("later", "late", "", &json!({}));
    broker.kill();
    let mut it = Program::on(&broker);
    for queue in ["early", "late"] {
        assert_eq!(headers(&it.get(queue)), json!({"x-delay": -2000}));
    }
}

#[test]
fn a_delay_may_be_text_or_a_float_and_longer_than_the_expiration() {
    let (_broker, mut it) = start();
    delayed_exchange(&mut it);
    it.queues(&["q"]);
    it.bind("later", "q", "", &json!({}));
    for delay in [json!("600000"), json!(600_000.5)] {
        it.send_with(("later", ""), &json!({"x-delay": delay}), "held");
    }
    assert_eq!(it.ready("q"), 0);
    it.consume("q", true).unwrap();
    let table = [&b"\x07x-delayI"[..], &700_i32.to_be_bytes()].concat();
    let headers = courant_wire::amqp::Table::new(&table).ok();
    let basic = Basic { headers, expiration: Some("600"), ..Basic::default() };
    assert_eq!(it.publish(("later", ""), basic, "short-lived"), Ok(true));
    assert_eq!(it.delivery().body(), "short-lived");
}

#[test]
fn a_delay_applies_once_on_a_plain_queue_and_again_in_a_delayed_dead_letter_exchange() {
    let (_broker, mut it) = start();
    delayed_exchange(&mut it);
    it.queue("q", &json!({"x-dead-letter-exchange": "later"}));
    it.queues(&["dead", "copy"]);
    it.bind("later", "dead", "", &json!({}));
    it.send_with(("", "q"), &json!({"x-delay": 300}), "m");
    let message = it.get("q");
    it.publish(("", "copy"), message.basic(), "m").unwrap();
    assert_eq!(it.ready("copy"), 1);
    let rejected = std::time::Instant::now();
    it.reject(&message, false);
    assert_eq!(headers(&it.get("dead"))["x-delay"], -300);
    assert!(rejected.elapsed().as_millis() >= 290);
}
