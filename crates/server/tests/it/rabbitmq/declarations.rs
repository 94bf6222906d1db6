//! Declarations, bindings and the permissions that they need.

use courant_e2e::broker::site::{Site, all_on, user};
use courant_e2e::broker::until;
use courant_wire::amqp::{Basic, MethodId};
use serde_json::json;

use super::program::{DURABLE, PASSIVE, Program, start};

const EXCLUSIVE: u8 = 4;
const REPLY_TO: &str = "amq.rabbitmq.reply-to";

#[test]
fn declarations_need_no_more_permissions_than_in_rabbitmq() {
    let owner = user("owner", "configure = ['app.*']\npublish = ['app.*']\nconsume = ['app.*']");
    let site = Site::start(&(owner + &user("writer", "publish = ['app.*']")));
    let mut it = Program::with(site.amqp("owner"));
    it.queues(&["app.q"]);
    it.exchange("app.main", "direct", 0, &json!({"alternate-exchange": "app.rest"})).unwrap();
    it.exchange("app.rest", "fanout", 0, &json!({})).unwrap();
    it.bind("app.rest", "app.q", "", &json!({}));
    assert_eq!(it.exchange("app.x", "direct", 0, &json!({"alternate-exchange": "bank"})), Err(403));
    let mut writer = Program::with(site.amqp("writer"));
    assert_eq!(writer.exchange("app.main", "", PASSIVE, &json!({})), Ok(()));
    assert_eq!(writer.publish(("app.main", "k"), Basic::default(), "m"), Ok(true));
    assert_eq!(writer.ready("app.q"), 1);
    assert_eq!(writer.declare("bank", PASSIVE, &json!({})), Err(403));
}

#[test]
fn direct_reply_to_is_a_pseudo_queue() {
    let site = Site::start(&(user("client", "publish = ['*']") + &user("server", &all_on("'*'"))));
    let (mut client, mut server) =
        (Program::with(site.amqp("client")), Program::with(site.amqp("server")));
    server.queues(&["rpc"]);
    let request = Basic { reply_to: Some(REPLY_TO), ..Basic::default() };
    for bits in [0, PASSIVE] {
        assert_eq!(client.declare(REPLY_TO, bits, &json!({})), Ok((0, 1)));
    }
    assert_eq!(client.publish(("", "rpc"), request, "early"), Err(406));
    for _ in 0..2 {
        client.consume(REPLY_TO, true).unwrap();
        client.publish(("", "rpc"), request, "ping").unwrap();
        let received = server.get("rpc");
        server.ack(&received);
        let address = received.basic().reply_to.unwrap().to_owned();
        assert!(address.starts_with("amq.rabbitmq.reply-to."), "{address}");
        for bits in [0, PASSIVE] {
            assert_eq!(server.declare(&address, bits, &json!({})), Ok((0, 1)));
        }
        assert!(server.send(&address, "pong"));
        assert_eq!(client.delivery().body(), "pong");
        client.cancel();
        assert_eq!(server.declare(&address, PASSIVE, &json!({})), Err(404));
    }
}

#[test]
fn redeclarations_are_compared() {
    let (mut broker, mut it) = start();
    it.exchange("durable", "direct", DURABLE, &json!({})).unwrap();
    it.exchange("transient", "direct", 0, &json!({"alternate-exchange": "other"})).unwrap();
    it.queues(&["q"]);
    broker.restart();
    let mut it = Program::on(&broker);
    assert_eq!(it.exchange("durable", "direct", 0, &json!({})), Err(406));
    assert_eq!(it.exchange("durable", "direct", DURABLE, &json!({})), Ok(()));
    let alternate = json!({"alternate-exchange": "other"});
    assert_eq!(it.exchange("transient", "direct", DURABLE, &alternate), Err(406));
    assert_eq!(it.exchange("transient", "direct", 0, &json!({})), Err(406));
    assert_eq!(it.exchange("transient", "direct", 0, &alternate), Ok(()));
    assert_eq!(it.declare("q", DURABLE | EXCLUSIVE, &json!({})), Err(405));
}

#[test]
fn a_queue_with_only_unacked_messages_is_empty() {
    let (_broker, mut it) = start();
    it.queues(&["q"]);
    it.send("q", "m");
    let delete =
        |it: &mut Program| it.call(MethodId(50, 40), |it| it.u16(0).short(b"q").u8(2)).map(drop);
    assert_eq!(delete(&mut it), Err(406));
    it.get("q");
    assert_eq!(delete(&mut it), Ok(()));
}

#[test]
fn a_passive_declaration_renews_a_queue() {
    let (_broker, mut it) = start();
    it.queue("renewed", &json!({"x-expires": 2000}));
    let clock = json!({
        "x-message-ttl": 2500,
        "x-dead-letter-exchange": "",
        "x-dead-letter-routing-key": "renewed",
    });
    it.queue("clock", &clock);
    it.send("clock", "tick");
    until("the queue has outlived its first period", || it.ready("renewed") == 1);
    // It may be gone again before the reply is written.
    assert_ne!(it.declare("short", 0, &json!({"x-expires": 10})), Err(406));
}

#[test]
fn bindings_that_differ_only_in_arguments_are_separate() {
    let (mut broker, mut it) = start();
    it.queues(&["q"]);
    let variants = [
        ("amq.direct", [("k", json!({})), ("k", json!({"a": 1}))]),
        ("amq.headers", [("one", json!({})), ("two", json!({}))]),
    ];
    for (exchange, bindings) in &variants {
        for (key, arguments) in bindings {
            it.bind(exchange, "q", key, arguments);
        }
    }
    broker.restart();
    let mut it = Program::on(&broker);
    for (exchange, bindings) in &variants {
        for ((key, arguments), left) in bindings.iter().zip([1, 0]) {
            it.unbind(exchange, "q", key, arguments);
            it.unbind(exchange, "q", key, arguments);
            it.send_with((exchange, "k"), &json!({}), "m");
            assert_eq!(it.drain("q").len(), left, "{exchange}");
        }
    }
}

#[test]
fn a_headers_binding_compares_lists_and_tables() {
    let (_broker, mut it) = start();
    it.queues(&["q"]);
    it.bind("amq.headers", "q", "", &json!({"h": [1, {"a": "b"}]}));
    for (value, body) in
        [(json!("text"), "no"), (json!([1]), "no"), (json!([1, {"a": "b"}]), "yes")]
    {
        it.send_with(("amq.headers", ""), &json!({"h": value}), body);
    }
    assert_eq!(it.drain("q"), ["yes"]);
}

#[test]
fn every_exchange_sees_all_routing_keys() {
    let (_broker, mut it) = start();
    it.queues(&["q", "rest"]);
    it.exchange("x0", "direct", 0, &json!({})).unwrap();
    it.exchange("x1", "direct", 0, &json!({"alternate-exchange": "amq.fanout"})).unwrap();
    it.bind("x1", "x0", "a.b", &json!({}));
    it.bind("x0", "q", "b", &json!({}));
    it.bind("amq.fanout", "rest", "", &json!({}));
    it.send_with(("x1", "b"), &json!({"CC": ["a.b"]}), "m");
    assert_eq!((it.ready("q"), it.ready("rest")), (1, 0));
}

#[test]
fn a_missing_exchange_is_reported_before_a_missing_reply_consumer() {
    let (_broker, mut it) = start();
    let request = Basic { reply_to: Some(REPLY_TO), ..Basic::default() };
    assert_eq!(it.publish(("missing", ""), request, "m"), Err(404));
}
