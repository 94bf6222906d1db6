//! The statements of the outbox and the inbox. `crates/server/tests` runs them on databases.

use std::time::{Duration, UNIX_EPOCH};

use courant_client::sql::{Dialect, Inbox, Outbox, Parameter, SqlError};
use courant_client::{Destination, NewMessage, Property};

#[test]
fn values_are_parameters_and_never_part_of_the_text() {
    let to = Destination::exchange("it's", b"a'b").unwrap();
    let message = NewMessage::new("');--")
        .header("h", "'")
        .priority(3)
        .deliver_at(UNIX_EPOCH + Duration::from_millis(1_709_251_199_007));
    let outbox = Outbox::new(Dialect::Postgres).table("app.events").unwrap();
    let statement = outbox.publish(&to, message).unwrap();
    assert_eq!(
        statement.sql,
        "INSERT INTO \"app\".\"events\" \
         (destination, routing_key, payload_bytes, headers, priority, deliver_at) \
         VALUES ($1, $2, $3, $4, $5::bigint, $6::text::timestamptz)"
    );
    let text = |text: &str| Parameter::Text(text.to_owned());
    let expected = [
        text("exchange:it's"),
        text("a'b"),
        Parameter::Bytes("');--".into()),
        text(r#"{"h":"'"}"#),
        Parameter::Integer(3),
        text("2024-02-29 23:59:59.007+00"),
    ];
    assert_eq!(statement.parameters, expected);
}

#[test]
fn delivery_times_follow_the_calendar() {
    let to = Destination::queue("q").unwrap();
    for (seconds, expected) in [
        (1, "1970-01-01 00:00:01.000"),
        (978_307_199, "2000-12-31 23:59:59.000"),
        (4_107_542_400, "2100-03-01 00:00:00.000"),
    ] {
        let message = NewMessage::new("").deliver_at(UNIX_EPOCH + Duration::from_secs(seconds));
        let statement = Outbox::new(Dialect::MySql).publish(&to, message).unwrap();
        assert_eq!(statement.parameters[1], Parameter::Text(expected.to_owned()));
    }
}

#[test]
fn invalid_tables_and_unsupported_properties_are_rejected() {
    let long = "x".repeat(64);
    for name in ["", "a b", "a;b", "a\"b", "a`b", "1a", "a.", ".a", "a.b.c", "é", long.as_str()] {
        assert!(matches!(Outbox::new(Dialect::Sqlite).table(name), Err(SqlError::Table(_))));
        assert!(matches!(Inbox::new(Dialect::MySql).table(name), Err(SqlError::Table(_))));
    }
    let (outbox, to) = (Outbox::new(Dialect::Sqlite), Destination::queue("q").unwrap());
    let empty = || NewMessage::new("");
    for message in [
        empty().with(Property::ReplyTo("queue:r")),
        empty().transient(),
        empty().mandatory(),
        empty().dedup_key(b"\xff"),
    ] {
        assert!(matches!(outbox.publish(&to, message), Err(SqlError::Unsupported(_))));
    }
    let inbox = Inbox::new(Dialect::MySql);
    assert_eq!(inbox.record_id("q", &"x".repeat(256)), Err(SqlError::Key));
}
