//! The table of properties agrees with the codecs and with the manual.

use std::fmt::Write as _;

use courant_wire::binary::{Property, Tag};
use courant_wire::envelope::Envelope;
use courant_wire::property::{Carrier, Scalar, TABLE};
use courant_wire::text::Key;

#[test]
fn every_tag_has_a_row_whose_names_the_codecs_know() {
    for tag in Tag::ALL.into_iter().filter(|tag| *tag != Tag::Header) {
        let row = TABLE.iter().find(|row| row.tag == tag).unwrap();
        let property = row.parse(b"7").unwrap();
        assert_eq!((property.tag(), &*Scalar::of(property).unwrap().to_text()), (tag, "7"));
        assert_eq!(Key::parse(row.text.as_bytes()).is_some(), tag != Tag::UserId, "{tag}");
        let mut envelope = Envelope::default();
        envelope.set(property);
        let json: serde_json::Value = serde_json::from_slice(&envelope.to_json()).unwrap();
        assert!(json.get(row.json).is_some(), "{json} lacks {}", row.json);
    }
}

#[test]
fn a_priority_above_255_counts_as_255() {
    let row = TABLE.iter().find(|row| row.tag == Tag::Priority).unwrap();
    assert_eq!(row.parse(b"300"), Some(Property::Priority(255)));
    assert_eq!(row.parse(b"-1"), None);
}

#[test]
fn the_property_rows_of_the_manual_are_current() {
    const HEAD: &str = "| Property | Text | JSON | HTTP header | AMQP 0-9-1 | MQTT 5 | \
                        Outbox column |\n\
                        | --- | --- | --- | --- | --- | --- | --- |\n";
    let code = |name: Option<&str>| name.map_or_else(String::new, |name| format!("`{name}`"));
    let place = |carrier, header: &str| match carrier {
        Carrier::None => String::new(),
        Carrier::Own(text) => text.to_owned(),
        Carrier::Header(name) => format!("{header} `{name}`"),
        Carrier::DeliveryHeader(name) => format!("{header} `{name}`, in deliveries"),
    };
    let mut rows = String::new();
    for row in TABLE {
        let [text, json, header, sql] =
            [Some(row.text), Some(row.json), row.header, row.sql].map(code);
        let (amqp, mqtt) = (place(row.amqp, "Header"), place(row.mqtt, "User property"));
        let cells = [row.title, &text, &json, &header, &amqp, &mqtt, &sql];
        writeln!(rows, "| {} |", cells.join(" | ")).unwrap();
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/protocols/messages.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (before, rest) = page.split_once(HEAD).unwrap();
    let current = format!("{before}{HEAD}{rows}{}", &rest[rest.find("\n\n").unwrap() + 1..]);
    if std::env::var_os("COURANT_WRITE").is_some() {
        return std::fs::write(path, current).unwrap();
    }
    assert!(page == current, "run `cargo xtask fix` to write the rows of messages.md again");
}
