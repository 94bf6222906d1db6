//! Publishes every property of the table through every interface that has it, with the same result.

use courant_e2e::broker::grpc::{Grpc, pb};
use courant_e2e::broker::site::{ADMIN, PASSWORD, Site};
use courant_e2e::broker::until;
use courant_e2e::client::field;
use courant_e2e::mqtt::{packet, text};
use courant_wire::amqp::{Basic, Field, Table, TableWriter};
use courant_wire::binary::Tag;
use courant_wire::mqtt::PacketKind;
use courant_wire::property::{Carrier, Form, Row, TABLE};
use serde_json::json;

/// A priority that is larger than the limit.
const PRIORITY: u64 = 300;
const HOUR_MS: u64 = 3_600_000;
/// A time in 2070.
const LATER_MS: u64 = 3_160_000_000_000;

/// Publishes a property to a queue. Returns false if the interface does not have it.
type Interface = fn(&Site, &str, &Row) -> bool;

fn number(row: &Row) -> u64 {
    match (row.tag, row.form) {
        (Tag::TimeToLive, _) => 1,
        (_, Form::Duration) => HOUR_MS,
        (_, Form::Priority) => PRIORITY,
        _ => LATER_MS,
    }
}

/// Returns the value of a property as text. `unit` follows a duration.
fn value(row: &Row, unit: &str) -> String {
    match (row.tag, row.form) {
        (Tag::ReplyTo, _) => "queue:replies".to_owned(),
        (Tag::UserId, _) => ADMIN.to_owned(),
        (_, Form::Text | Form::Bytes) => "some-value".to_owned(),
        (_, Form::Duration) => format!("{}{unit}", number(row)),
        (_, Form::Time | Form::Priority) => number(row).to_string(),
    }
}

fn over_text(site: &Site, queue: &str, row: &Row) -> bool {
    let head = format!("queue:{queue} {}:{}", row.text, value(row, ""));
    row.tag != Tag::UserId && site.text(ADMIN).publish(&head, b"x").is_ok()
}

/// The command uses the binary protocol.
fn over_cli(site: &Site, queue: &str, row: &Row) -> bool {
    let flag = format!("--{}", row.json.replace('_', "-"));
    if !site.done("pub --help").contains(&format!("{flag} <")) {
        return false;
    }
    let login = format!("COURANT_USER={ADMIN} COURANT_PASSWORD='{PASSWORD}'");
    let command = format!("{login} courant pub queue:{queue} x {flag} {}", value(row, "ms"));
    site.shell(&command).success().unwrap();
    true
}

fn in_http_header(site: &Site, queue: &str, row: &Row) -> bool {
    let Some(header) = row.header else { return false };
    let request = format!("POST /v1/queues/{queue}/messages\n{header}: {}", value(row, "ms"));
    site.http(ADMIN).call(&request, "x").unwrap().is(200);
    true
}

fn in_json(site: &Site, queue: &str, row: &Row) -> bool {
    if row.header.is_none() {
        return false;
    }
    let is_number = matches!(row.form, Form::Time | Form::Priority);
    let value = if is_number { json!(number(row)) } else { json!(value(row, "ms")) };
    let message = json!({"to": format!("queue:{queue}"), "properties": {row.json: value}});
    let body = json!({"messages": [message]}).to_string();
    site.http(ADMIN).call("POST /v1/publish", body).unwrap().is(200);
    true
}

fn over_grpc(site: &Site, queue: &str, row: &Row) -> bool {
    let (mut message, mut all) = (pb::NewMessage::default(), pb::Properties::default());
    let (text, number) = (value(row, ""), number(row));
    match row.tag {
        Tag::Header | Tag::UserId => return false,
        Tag::ContentType => all.content_type = text,
        Tag::ContentEncoding => all.content_encoding = text,
        Tag::CorrelationId => all.correlation_id = text.into(),
        Tag::ReplyTo => all.reply_to = text,
        Tag::Timestamp => all.timestamp_ms = Some(number),
        Tag::AppId => all.app_id = text,
        Tag::TimeToLive => message.ttl_ms = Some(number),
        Tag::Priority => all.priority = number.try_into().ok(),
        Tag::OrderingKey => all.ordering_key = text,
        Tag::Delay => message.schedule = Some(pb::new_message::Schedule::DelayMs(number)),
        Tag::DeliverAt => message.schedule = Some(pb::new_message::Schedule::DeliverAtMs(number)),
        Tag::DedupKey => message.dedup_key = text,
    }
    (message.to, message.properties) = (format!("queue:{queue}"), Some(all));
    let request = pb::PublishRequest { messages: vec![message], ..Default::default() };
    let client = Grpc::connect(site.addresses().http).login(ADMIN);
    client.call::<pb::PublishResponse>("Publish", &request).unwrap();
    true
}

fn over_amqp(site: &Site, queue: &str, row: &Row) -> bool {
    let (text, mut basic, mut table) = (value(row, ""), Basic::default(), Vec::new());
    let mut header = |name| {
        TableWriter::write(&mut table, |it| _ = it.add(name, Field::Text(text.as_bytes())));
    };
    match (row.amqp, row.tag) {
        (Carrier::Header(name), _) => header(name),
        (_, Tag::Delay) => header("x-delay"),
        (_, Tag::ContentType) => basic.content_type = Some(&text),
        (_, Tag::ContentEncoding) => basic.content_encoding = Some(&text),
        (_, Tag::CorrelationId) => basic.correlation_id = Some(text.as_bytes()),
        (_, Tag::ReplyTo) => basic.reply_to = Some("replies"),
        (_, Tag::Timestamp) => basic.timestamp = Some(LATER_MS / 1000),
        (_, Tag::AppId) => basic.app_id = Some(&text),
        (_, Tag::UserId) => basic.user_id = Some(&text),
        (_, Tag::TimeToLive) => basic.expiration = Some(&text),
        (_, Tag::Priority) => basic.priority = Some(u8::MAX),
        (carrier, _) => {
            assert_eq!(carrier, Carrier::None);
            return false;
        }
    }
    basic.headers = table.get(4..).map(|fields| Table::new(fields).unwrap());
    let mut client = site.amqp(ADMIN);
    client.call(1, courant_wire::amqp::MethodId(85, 10), |it| it.u8(0)).unwrap();
    client.publish(("", queue), basic, b"x").unwrap();
    client.expect(courant_wire::amqp::method::id::ACK).unwrap();
    true
}

fn over_mqtt(site: &Site, queue: &str, row: &Row) -> bool {
    let value = text(&value(row, ""));
    let property = match (row.mqtt, row.tag) {
        (Carrier::Header(name), _) => [vec![0x26], text(name), value].concat(),
        (Carrier::None | Carrier::DeliveryHeader(_), _) => return false,
        (_, Tag::ContentType) => [vec![0x03], value].concat(),
        (_, Tag::CorrelationId) => [vec![0x09], value].concat(),
        (_, Tag::ReplyTo) => [vec![0x08], text("$queue/replies")].concat(),
        (_, Tag::TimeToLive) => vec![0x02, 0, 0, 0, 1],
        (_, tag) => panic!("no case for {tag}"),
    };
    let (topic, length) = (text(&format!("$queue/{queue}")), property.len().try_into().unwrap());
    let mut client = site.mqtt(ADMIN, "", 0);
    client.send(&packet(0x32, &[&topic, &[0, 1, length], &property, b"x"])).unwrap();
    client.expect(PacketKind::PubAck).unwrap();
    true
}

/// Checks the one message of a queue.
fn check(site: &Site, queue: &str, row: &Row) {
    let mut client = site.text(ADMIN);
    let mut count = |name| {
        let fields = client.line(&format!("STATS queue:{queue}")).unwrap();
        field(&fields, name).unwrap_or("0").to_owned()
    };
    match row.tag {
        Tag::TimeToLive => until(&format!("{queue} has expired"), || count("left_expired") == "1"),
        Tag::Delay | Tag::DeliverAt => {
            until(&format!("{queue} is delayed"), || count("delayed") == "1");
        }
        _ => {
            until(&format!("{queue} is ready"), || count("ready") == "1");
            client.send(format!("GET queue:{queue}\n").as_bytes()).unwrap();
            let line = String::from_utf8(client.raw_line().unwrap()).unwrap();
            let value = if row.form == Form::Priority { "255".to_owned() } else { value(row, "") };
            assert!(line.contains(&format!(" {}:{value} ", row.text)), "{line}");
        }
    }
}

#[test]
fn every_property_has_the_same_effect_through_every_interface() {
    let site = Site::start("");
    let interfaces: [(&str, Interface, usize); 7] = [
        ("text", over_text, 12),
        ("cli", over_cli, 8),
        ("header", in_http_header, 12),
        ("json", in_json, 12),
        ("grpc", over_grpc, 12),
        ("amqp", over_amqp, 12),
        ("mqtt", over_mqtt, 8),
    ];
    let mut admin = site.text(ADMIN);
    for (name, publish, count_min) in interfaces {
        let mut count = 0;
        for row in TABLE {
            let queue = format!("{name}-{}", row.json);
            admin.line(&format!("DECLARE queue:{queue}")).unwrap();
            if publish(&site, &queue, row) {
                check(&site, &queue, row);
                count += 1;
            }
        }
        assert!(count >= count_min, "{name} has only {count} properties");
    }
}
