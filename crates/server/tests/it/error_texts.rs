//! Error messages name the right object and give the values that it really accepts.

use courant_e2e::broker::site::{ADMIN, Site, user};
use courant_e2e::client::ClientError;
use courant_wire::amqp::Field;

/// Publishes over the text protocol, and returns the error message.
fn rejection(site: &Site, user: &str, to: &str) -> String {
    match site.text(user).put(to, b"xx") {
        Err(ClientError::Refused(error)) => error.sentence,
        other => panic!("{to}: {other:?}"),
    }
}

#[test]
fn a_full_queue_is_not_confused_with_its_topic_or_exchange() {
    let site = Site::start("");
    site.declare(
        "DECLARE queue:full max_length:1 overflow:reject\nDECLARE queue:tiny max_message_bytes:1
         DECLARE topic:news\nDECLARE exchange:events kind:fanout\nDECLARE topic:large
         BIND topic:news queue:full\nBIND exchange:events queue:full\nBIND topic:large queue:tiny",
    );
    site.text(ADMIN).put("queue:full", b"x").unwrap();
    for (to, expected) in [
        ("queue:full", "queue full is full"),
        ("topic:news", "a queue bound to topic news is full"),
        ("exchange:events", "a queue bound to exchange events is full"),
        ("topic:large", "the message is too large for a queue bound to topic large"),
    ] {
        let text = rejection(&site, ADMIN, to);
        assert!(text.starts_with(expected), "{text}");
    }
}

#[test]
fn a_rabbitmq_argument_is_described_with_its_own_range() {
    let site = Site::start("");
    for (argument, value, expected) in [
        ("x-max-length", -1, "from 0 to "),
        ("x-max-length-bytes", -1, "from 0 to "),
        ("x-message-ttl", -1, "from 0 to "),
        ("x-expires", 0, "from 1 to "),
    ] {
        let mut amqp = site.amqp(ADMIN);
        let closed = amqp.declare("q", 2, |table| _ = table.add(argument, Field::Int(b'l', value)));
        let text = closed.unwrap().text();
        assert!(text.contains(expected), "{text}");
    }
    for command in [
        "DECLARE policy:p pattern:q max_length:many",
        "DECLARE policy:p pattern:q max_length:9999999999999999",
        "DECLARE queue:q queue_type:classic max_length:many",
    ] {
        let text = site.text(ADMIN).refused(command).unwrap().sentence;
        assert!(text.contains("from 0 to "), "{text}");
    }
    let native = site.text(ADMIN).refused("DECLARE queue:q max_length:0").unwrap().sentence;
    assert!(native.contains("from 1 to "), "{native}");
}

#[test]
fn a_denial_names_the_operation_the_user_and_the_fix() {
    let site = Site::start(&user("app", "consume = ['#']"));
    site.declare("DECLARE queue:orders");
    assert_eq!(
        rejection(&site, "app", "queue:orders"),
        "cannot publish to queue \"orders\" in namespace \"/\": user \"app\" lacks the publish \
         permission. Give the user a role whose publish patterns match the queue."
    );
}

#[test]
fn a_denial_does_not_name_an_operation_that_was_not_requested() {
    let site = Site::start(&user("viewer", "inspect = ['#']"));
    site.declare("DECLARE queue:orders");
    for (command, expected) in [
        ("PURGE queue:orders", "cannot access the messages of queue \"orders\""),
        ("DECLARE policy:p pattern:q max_length:1", "cannot configure namespace \"/\""),
    ] {
        let text = site.text("viewer").refused(command).unwrap().sentence;
        assert!(text.starts_with(expected), "{text}");
    }
}

#[test]
fn a_denied_namespace_is_named_with_the_user() {
    let site = Site::start(&user("tenant", "namespace = 'shop'\ninspect = ['#']"));
    let error = format!("{:#}", site.addresses().text("tenant").map(drop).unwrap_err());
    assert!(error.contains("cannot use namespace \"/\": user \"tenant\" has no"), "{error}");
}

#[test]
fn an_amqp_error_escapes_control_characters() {
    let site = Site::start("");
    for (name, escaped) in [("tab\t", r"tab\t"), ("nu\0l", r"nu\0l")] {
        let text = site.amqp(ADMIN).declare(name, 2, |_| ()).unwrap().text();
        assert!(text.contains(escaped) && !text.contains(char::is_control), "{text:?}");
    }
}
