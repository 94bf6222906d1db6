//! The output formats of messages and confirms, one per line.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use courant_client::{Confirm, Header, Message, Property, Returned, Value};
use courant_wire::property::{Scalar, TABLE};
use courant_wire::text::{DestinationKind, HeaderForm};

use crate::cli::destination::Destination;
use crate::cli::item::Item;
use crate::visible;

/// How a message is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// The body.
    Body,
    /// The handle, a tab, the body.
    Handle,
    /// A JSON object.
    Json,
}

impl Form {
    /// Appends a message and its line end.
    pub(crate) fn message(self, out: &mut Vec<u8>, from: &Destination, message: &Message) {
        match self {
            Self::Body => out.extend_from_slice(message.payload()),
            Self::Handle => {
                if let Some(handle) = message.handle() {
                    out.extend_from_slice(handle.to_string().as_bytes());
                }
                out.push(b'\t');
                out.extend_from_slice(message.payload());
            }
            Self::Json => json_message(out, from, &Seen::of(message)),
        }
        out.push(b'\n');
    }
}

/// Appends the confirm of one message as JSON, with its line end.
pub(crate) fn json_confirm(out: &mut Vec<u8>, destination: &str, confirm: &Confirm) {
    out.extend_from_slice(b"{\"destination\":");
    json_string(out, destination);
    out.extend_from_slice(b",\"msg_id\":");
    json_text(out, confirm.id.map(|id| id.to_string()).as_deref());
    out.extend_from_slice(b",\"level\":");
    json_string(out, confirm.level.name());
    out.extend_from_slice(b",\"queues\":");
    json_number(out, u64::from(confirm.queues));
    out.extend_from_slice(b"}\n");
}

/// What JSON shows of a message.
#[derive(Clone, Debug, Default)]
struct Seen<'a> {
    handle: Option<String>,
    attempt: u16,
    redelivered: Option<&'static str>,
    exchange: &'a [u8],
    key: &'a [u8],
    properties: Vec<Property<'a>>,
    body: &'a [u8],
}

impl<'a> Seen<'a> {
    fn of(message: &'a Message) -> Self {
        let redelivered = match (message.attempt(), message.may_be_repeated()) {
            (2.., _) => Some("yes"),
            (_, true) => Some("maybe"),
            (_, false) => None,
        };
        Self {
            handle: message.handle().map(|handle| handle.to_string()),
            attempt: message.attempt(),
            redelivered,
            exchange: message.exchange(),
            key: message.key(),
            properties: message.properties().iter().collect(),
            body: message.payload(),
        }
    }
}

fn json_message(out: &mut Vec<u8>, from: &Destination, seen: &Seen<'_>) {
    if from.is_pattern() && !seen.key.is_empty() {
        // The key says which of the topics it was.
        let topic = Destination { kind: DestinationKind::Topic, name: lossy(seen.key) };
        let seen = Seen { key: &[], ..seen.clone() };
        return json_members(out, &topic, &seen);
    }
    json_members(out, from, seen);
}

fn json_members(out: &mut Vec<u8>, from: &Destination, seen: &Seen<'_>) {
    out.extend_from_slice(b"{\"destination\":");
    json_string(out, &from.to_string());
    out.extend_from_slice(b",\"msg_id\":");
    json_text(out, seen.handle.as_deref());
    out.extend_from_slice(b",\"attempt\":");
    json_number(out, u64::from(seen.attempt));
    json_properties(out, from, seen);
    out.extend_from_slice(b",\"headers\":");
    json_headers(out, &seen.properties);
    json_body(out, seen.body);
    out.push(b'}');
}

/// Appends a returned message as JSON, with its line end.
pub(crate) fn json_return(
    out: &mut Vec<u8>,
    destination: &str,
    key: Option<&str>,
    returned: &Returned,
) {
    out.extend_from_slice(b"{\"returned\":");
    json_string(out, destination);
    for (name, value) in [("key", key), ("reason", Some(returned.reason.as_str()))] {
        if let Some(value) = value {
            out.extend_from_slice(format!(",\"{name}\":").as_bytes());
            json_string(out, value);
        }
    }
    json_body(out, &returned.payload);
    out.extend_from_slice(b"}\n");
}

/// Appends a message of a `LIST messages` as JSON, with its line end. The members have the same
/// form as those of a delivered message.
pub(crate) fn json_peeked(out: &mut Vec<u8>, from: &Destination, item: &Item) {
    out.extend_from_slice(b"{\"destination\":");
    json_string(out, &from.to_string());
    for key in ["msg_id", "state"] {
        out.extend_from_slice(format!(",\"{key}\":").as_bytes());
        json_text(out, item.get(key));
    }
    for key in ["deliveries", "failed"] {
        out.extend_from_slice(format!(",\"{key}\":").as_bytes());
        json_number(out, item.get(key).and_then(|count| count.parse().ok()).unwrap_or(0));
    }
    let is_direct = item.get("exchange").is_none() && item.get("key") == Some(&from.name);
    let names = field_names().filter(|name| !is_direct || *name != "key");
    write_properties(out, names.filter_map(|name| Some((name, item.get(name)?.to_owned()))));
    let headers = item.iter().filter_map(|(key, header)| {
        let (name, value) = header.split_once('=')?;
        let is_header = HeaderForm::ALL.iter().any(|form| form.key() == key);
        is_header.then_some(Property::Header(Header { name, value: Value::Text(value) }))
    });
    out.extend_from_slice(b",\"headers\":");
    json_headers(out, &headers.collect::<Vec<_>>());
    json_body(out, &item.payload);
    out.extend_from_slice(b"}\n");
}

fn json_body(out: &mut Vec<u8>, body: &[u8]) {
    if let Ok(body) = std::str::from_utf8(body) {
        out.extend_from_slice(b",\"body\":");
        json_string(out, body);
    } else {
        out.extend_from_slice(b",\"body_base64\":\"");
        out.extend_from_slice(BASE64.encode(body).as_bytes());
        out.push(b'"');
    }
}

/// Appends the properties, and the exchange and key unless the message was published directly.
fn json_properties(out: &mut Vec<u8>, from: &Destination, seen: &Seen<'_>) {
    let (exchange, key) = (lossy(seen.exchange), lossy(seen.key));
    let is_plain = match from.kind {
        DestinationKind::Queue => exchange.is_empty() && key == from.name,
        _ => exchange == from.name && key.is_empty(),
    };
    let place = [("exchange", exchange), ("key", key)];
    let place = place.into_iter().filter(|(_, value)| !is_plain && !value.is_empty());
    let redelivered = seen.redelivered.map(|word| ("redelivered", word.into()));
    let mut fields: Vec<(&str, String)> = redelivered.into_iter().chain(place).collect();
    fields.extend(seen.properties.iter().filter_map(shown));
    // In the order of the text protocol.
    fields.sort_by_key(|(name, _)| field_names().position(|known| known == *name));
    write_properties(out, fields);
}

/// Appends the `properties` member, unless there are no fields.
fn write_properties<'a>(out: &mut Vec<u8>, fields: impl IntoIterator<Item = (&'a str, String)>) {
    let mut separator: &[u8] = b",\"properties\":{";
    for (name, value) in fields {
        out.extend_from_slice(separator);
        json_string(out, name);
        out.push(b':');
        json_string(out, &value);
        separator = b",";
    }
    if separator == b"," {
        out.push(b'}');
    }
}

/// Returns the names of a message's fields, in the order of the text protocol.
fn field_names() -> impl Iterator<Item = &'static str> {
    ["redelivered", "exchange", "key"].into_iter().chain(TABLE.iter().map(|row| row.text))
}

/// Returns a property other than a header, with its name in the text protocol.
fn shown(property: &Property<'_>) -> Option<(&'static str, String)> {
    let row = TABLE.iter().find(|row| row.tag == property.tag())?;
    Some((row.text, Scalar::of(*property)?.to_text().into_owned()))
}

/// A header that is given once is a string, one that is repeated is an array of them.
fn json_headers(out: &mut Vec<u8>, properties: &[Property<'_>]) {
    let headers = properties.iter().filter_map(|property| match property {
        Property::Header(Header { name, value }) => Some((*name, value_text(value))),
        _ => None,
    });
    let headers: Vec<(&str, String)> = headers.collect();
    out.push(b'{');
    let mut separator: &[u8] = b"";
    for (at, (name, value)) in headers.iter().enumerate() {
        if headers[..at].iter().any(|(earlier, _)| earlier == name) {
            continue;
        }
        out.extend_from_slice(separator);
        separator = b",";
        json_string(out, name);
        out.push(b':');
        let mut later = headers[at + 1..].iter().filter(|(other, _)| other == name).peekable();
        if later.peek().is_none() {
            json_string(out, value);
            continue;
        }
        out.push(b'[');
        json_string(out, value);
        for (_, value) in later {
            out.push(b',');
            json_string(out, value);
        }
        out.push(b']');
    }
    out.push(b'}');
}

/// A value in the words of the text protocol.
fn value_text(value: &Value<'_>) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(value) => if *value { "yes" } else { "no" }.to_owned(),
        Value::Int(value) => value.to_string(),
        Value::Float(value) => value.to_string(),
        Value::Text(value) => (*value).to_owned(),
        Value::Bytes(value) => lossy(value),
        Value::Time(value) => value.to_string(),
    }
}

fn json_text(out: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => json_string(out, text),
        None => out.extend_from_slice(b"null"),
    }
}

fn json_string(out: &mut Vec<u8>, text: &str) {
    if !text.is_ascii() || text.contains('\x7f') {
        let json = serde_json::Value::from(text).to_string();
        out.extend_from_slice(visible::lines(&json).as_bytes());
        return;
    }
    // Writing a string into memory can't fail; an empty one would still be valid JSON.
    if serde_json::to_writer(&mut *out, text).is_err() {
        out.extend_from_slice(b"\"\"");
    }
}

fn json_number(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(number.to_string().as_bytes());
}

/// Replaces invalid UTF-8, which JSON cannot represent, with U+FFFD.
fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use courant_client::{Level, MessageId};

    use super::*;

    fn printed(destination: &str, seen: &Seen<'_>) -> String {
        let mut out = Vec::new();
        json_message(&mut out, &Destination::parse_any(destination).unwrap(), seen);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn json_has_the_members_that_are_documented() {
        let header = |name, value| Property::Header(Header { name, value });
        let seen = Seen {
            handle: Some("1.1".to_owned()),
            attempt: 2,
            redelivered: Some("yes"),
            key: b"a b",
            properties: vec![
                header("k", Value::Text("v w")),
                header("r", Value::Int(1)),
                Property::Timestamp(7),
                header("r", Value::Bool(true)),
                Property::AppId("shop"),
                header("a=b", Value::Null),
            ],
            body: b"say \"x",
            ..Seen::default()
        };
        assert_eq!(
            printed("queue:a b", &seen),
            "{\"destination\":\"queue:a%20b\",\"msg_id\":\"1.1\",\"attempt\":2,\
             \"properties\":{\"redelivered\":\"yes\",\"app_id\":\"shop\",\"timestamp\":\"7\"},\
             \"headers\":{\"k\":\"v w\",\"r\":[\"1\",\"yes\"],\"a=b\":\"\"},\
             \"body\":\"say \\\"x\"}"
        );
    }

    #[test]
    fn json_says_where_a_message_was_published_if_that_is_not_the_destination() {
        let properties = |destination, exchange: &str, key: &str| {
            let (exchange, key) = (exchange.as_bytes(), key.as_bytes());
            let seen = Seen { attempt: 1, exchange, key, ..Seen::default() };
            let printed: serde_json::Value =
                serde_json::from_str(&printed(destination, &seen)).unwrap();
            printed["properties"].to_string()
        };
        assert_eq!(properties("queue:q", "", "q"), "null");
        assert_eq!(properties("topic:t", "t", ""), "null");
        assert_eq!(properties("queue:q", "", ""), "null");
        assert_eq!(properties("queue:q", "x", "k"), "{\"exchange\":\"x\",\"key\":\"k\"}");
        assert_eq!(properties("topic:t", "t", "k"), "{\"exchange\":\"t\",\"key\":\"k\"}");
    }

    #[test]
    fn json_of_a_pattern_says_which_topic_it_was() {
        let seen = Seen { attempt: 1, key: b"sensors.a b", ..Seen::default() };
        let json: serde_json::Value =
            serde_json::from_str(&printed("topic:sensors.*", &seen)).unwrap();
        assert_eq!(json["destination"], "topic:sensors.a%20b", "{json}");
        assert_eq!(json.get("properties"), None, "{json}");
    }

    #[test]
    fn json_of_a_live_message_has_no_handle() {
        let seen = Seen { attempt: 1, body: b"\xff\x00", ..Seen::default() };
        let json: serde_json::Value = serde_json::from_str(&printed("topic:t", &seen)).unwrap();
        assert_eq!(
            json,
            serde_json::json!({"destination": "topic:t", "msg_id": null, "attempt": 1,
                "headers": {}, "body_base64": "/wA="})
        );
    }

    #[test]
    fn json_of_a_confirm_states_its_level() {
        let printed = |confirm| {
            let mut out = Vec::new();
            json_confirm(&mut out, "queue:a%20b", &confirm);
            String::from_utf8(out).unwrap()
        };
        let id = Some(MessageId { shard: 0, seq: 5 });
        let committed = printed(Confirm { id, level: Level::Committed, queues: 1 });
        assert!(committed.contains("\"level\":\"committed\",\"queues\":1}"), "{committed}");
        let nowhere = printed(Confirm { id: None, level: Level::Memory, queues: 0 });
        assert_eq!(
            nowhere,
            "{\"destination\":\"queue:a%20b\",\"msg_id\":null,\"level\":\"memory\",\
             \"queues\":0}\n"
        );
    }
}
