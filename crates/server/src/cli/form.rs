//! The output formats of messages and confirms, one per line.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use courant::OrderBy as _;
use courant_client::{Confirm, Header, Message, Property, Returned, Value};
use courant_wire::property::{Scalar, TABLE};
use courant_wire::text::{DestinationKind, HeaderForm};
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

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
    /// Returns the format that `--json` and `--manual-ack` select.
    pub(crate) fn of_flags(json: bool, manual_ack: bool) -> Self {
        match (json, manual_ack) {
            (true, _) => Self::Json,
            (false, true) => Self::Handle,
            (false, false) => Self::Body,
        }
    }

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
    let object = Object::new(out).member("destination", destination);
    let object = object.member("msg_id", confirm.id.map(|id| id.to_string()));
    object.member("level", confirm.level.name()).member("queues", confirm.queues).end();
    out.push(b'\n');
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
    let headers = seen.properties.iter().filter_map(|property| match property {
        Property::Header(Header { name, value }) => Some((*name, value_text(value))),
        _ => None,
    });
    Object::new(out)
        .member("destination", from.to_string())
        .member("msg_id", &seen.handle)
        .member("attempt", seen.attempt)
        .properties(properties(from, seen))
        .member("headers", Texts(headers.collect()))
        .body(seen.body)
        .end();
}

/// Appends a returned message as JSON, with its line end.
pub(crate) fn json_return(
    out: &mut Vec<u8>,
    destination: &str,
    key: Option<&str>,
    returned: &Returned,
) {
    let mut object = Object::new(out).member("returned", destination);
    if let Some(key) = key {
        object = object.member("key", key);
    }
    object.member("reason", &returned.reason).body(&returned.payload).end();
    out.push(b'\n');
}

/// Appends a message of a `LIST messages` as JSON, with its line end. The members have the same
/// form as those of a delivered message.
pub(crate) fn json_peeked(out: &mut Vec<u8>, from: &Destination, item: &Item) {
    let count = |key| item.get(key).and_then(|count| count.parse::<u64>().ok()).unwrap_or(0);
    let is_direct = item.get("exchange").is_none() && item.get("key") == Some(&from.name);
    let names = field_names().filter(|name| !is_direct || *name != "key");
    let headers = item.iter().filter_map(|(key, header)| {
        let (name, value) = header.split_once('=')?;
        HeaderForm::ALL.iter().any(|form| form.key() == key).then(|| (name, value.to_owned()))
    });
    Object::new(out)
        .member("destination", from.to_string())
        .member("msg_id", item.get("msg_id"))
        .member("state", item.get("state"))
        .member("deliveries", count("deliveries"))
        .member("failed", count("failed"))
        .properties(names.filter_map(|name| Some((name, item.get(name)?.to_owned()))).collect())
        .member("headers", Texts(headers.collect()))
        .body(&item.payload)
        .end();
    out.push(b'\n');
}

/// Returns the properties, and the exchange and key unless the message was published directly.
fn properties(from: &Destination, seen: &Seen<'_>) -> Vec<(&'static str, String)> {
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
    fields.order_by_key(|(name, _)| field_names().position(|known| known == *name));
    fields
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

/// Appends a JSON object, with its members in the order of the calls.
struct Object<'o> {
    out: &'o mut Vec<u8>,
    start: usize,
}

impl<'o> Object<'o> {
    fn new(out: &'o mut Vec<u8>) -> Self {
        Self { start: out.len(), out }
    }

    /// Appends a member. The name must not need escapes.
    fn member(self, name: &'static str, value: impl Serialize) -> Self {
        let separator = if self.out.len() == self.start { b'{' } else { b',' };
        self.out.extend_from_slice(&[separator, b'"']);
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
        // Writing strings and numbers to memory cannot fail.
        let _ = serde_json::to_writer(&mut *self.out, &value);
        self
    }

    /// Appends the `properties` member, unless there are no fields.
    fn properties(self, fields: Vec<(&str, String)>) -> Self {
        if fields.is_empty() { self } else { self.member("properties", Texts(fields)) }
    }

    fn body(self, body: &[u8]) -> Self {
        match std::str::from_utf8(body) {
            Ok(text) => self.member("body", text),
            Err(_) => self.member("body_base64", BASE64.encode(body)),
        }
    }

    /// Closes the object, and escapes the characters that could control a terminal.
    fn end(self) {
        self.out.push(b'}');
        let json = &self.out[self.start..];
        if !json.is_ascii() || json.contains(&0x7f) {
            let json = self.out.split_off(self.start);
            self.out.extend_from_slice(visible::lines(&String::from_utf8_lossy(&json)).as_bytes());
        }
    }
}

/// An object whose values are strings. The values of a repeated name become an array.
struct Texts<'a>(Vec<(&'a str, String)>);

impl Serialize for Texts<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (at, (name, value)) in self.0.iter().enumerate() {
            if self.0[..at].iter().any(|(earlier, _)| earlier == name) {
                continue;
            }
            let values = self.0[at..].iter().filter(|it| it.0 == *name).map(|it| &it.1);
            match values.clone().count() {
                1 => map.serialize_entry(name, value)?,
                _ => map.serialize_entry(name, &values.collect::<Vec<_>>())?,
            }
        }
        map.end()
    }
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
