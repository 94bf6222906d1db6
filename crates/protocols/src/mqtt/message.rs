//! Converts message properties between MQTT and the broker.

use super::topic::{QUEUE, swap};
use crate::publish::Describe;
use courant::persistent::MqttExtension;
use courant::{Header, Properties, Value};
use courant_wire::mqtt::property::{self, id};
use courant_wire::mqtt::request::is_topic;
use courant_wire::mqtt::{self, Publish};
use std::borrow::Cow;

/// User properties that say what MQTT has no property for. `x-…` are named as in AMQP.
mod user {
    pub(super) const DELAY: &str = "x-delay";
    pub(super) const ORDERING_KEY: &str = "x-ordering-key";
    pub(super) const DEDUP_KEY: &str = "x-dedup-key";
    pub(super) const PRIORITY: &str = "x-priority";
    pub(super) const CONTENT_ENCODING: &str = "content-encoding";
    pub(super) const TIMESTAMP: &str = "timestamp";
    pub(super) const APP_ID: &str = "app-id";
    pub(super) const USER_ID: &str = "user-id";
    pub(super) const TRACE: &str = "traceparent";
}

/// What a publisher says of a message, on its way to the broker.
#[derive(Debug)]
pub(super) struct PublishProperties<'a> {
    properties: mqtt::Properties<'a>,
    own: Vec<u8>,
    reply_to: Option<String>,
    deadline_ms: Option<u64>,
    deliver_at_ms: Option<u64>,
}

impl<'a> PublishProperties<'a> {
    /// `None` if it says nothing beside topic and payload. `flags` are those of [`MqttExtension`]
    /// beside what the message says itself; with a topic it is a copy for one client.
    pub(super) fn read(
        publish: &Publish<'a>,
        (flags, topic): (u8, &str),
        now_ms: u64,
    ) -> Option<Self> {
        let properties = publish.properties;
        let mut flags = flags;
        if publish.qos == 2 {
            flags |= MqttExtension::QOS_2;
        }
        if publish.is_retained {
            flags |= MqttExtension::RETAIN;
        }
        if properties.bytes().is_empty() && flags == 0 {
            return None;
        }
        if properties.number(id::PAYLOAD_FORMAT) == Some(1) {
            flags |= MqttExtension::TEXT;
        }
        let expiry_ms = properties.number(id::MESSAGE_EXPIRY).map(|s| u64::from(s) * 1000);
        let response = properties.into_iter().find_map(|(it, value)| match value {
            mqtt::Value::Text(topic) if it == id::RESPONSE_TOPIC => Some(place_of(topic)),
            _ => None,
        });
        let own =
            MqttExtension { flags, packet_id: publish.id, subscription_id: 0, topic }.encode();
        let deadline_ms = expiry_ms.map(|ms| now_ms.saturating_add(ms));
        let delay_ms = user_property(properties, user::DELAY).and_then(|ms| ms.parse().ok());
        let deliver_at_ms = delay_ms.map(|ms: u64| now_ms.saturating_add(ms));
        Some(Self { properties, own, reply_to: response, deadline_ms, deliver_at_ms })
    }
}

fn user_property<'a>(properties: mqtt::Properties<'a>, wanted: &str) -> Option<&'a str> {
    properties.into_iter().find_map(|(_, value)| match value {
        mqtt::Value::Pair(name, text) if name == wanted => Some(text),
        _ => None,
    })
}

impl Describe for PublishProperties<'_> {
    fn headers<'s>(&'s self, out: &mut Vec<Header<'s>>) {
        out.extend(self.properties.into_iter().filter_map(|(_, value)| match value {
            mqtt::Value::Pair(name, text) => Some(Header { name, value: Value::Text(text) }),
            _ => None,
        }));
    }

    fn properties<'s>(&'s self, headers: &'s [Header<'s>]) -> Properties<'s> {
        let mut said = Properties {
            headers,
            reply_to: self.reply_to.as_deref(),
            deadline_ms: self.deadline_ms,
            deliver_at_ms: self.deliver_at_ms,
            ordering_key: user_property(self.properties, user::ORDERING_KEY).map(str::as_bytes),
            dedup_key: user_property(self.properties, user::DEDUP_KEY).map(str::as_bytes),
            priority: user_property(self.properties, user::PRIORITY)
                .and_then(|text| text.parse().ok()),
            extension: (!self.own.is_empty()).then_some((MqttExtension::PROTOCOL, &self.own[..])),
            ..Properties::default()
        };
        for (it, value) in self.properties {
            match value {
                mqtt::Value::Text(text) if it == id::CONTENT_TYPE => said.content_type = Some(text),
                mqtt::Value::Bytes(bytes) => said.correlation_id = Some(bytes),
                _ => {}
            }
        }
        said
    }
}

/// The destination that a response topic is.
fn place_of(topic: &str) -> String {
    if let Some(queue) = topic.strip_prefix(QUEUE) {
        return format!("queue:{queue}");
    }
    format!("topic:{}", swapped(topic))
}

fn swapped(name: &str) -> String {
    let mut out = Vec::new();
    swap(name.as_bytes(), &mut out);
    String::from_utf8(out).unwrap_or_default()
}

/// The topic that stands for a destination.
fn response_topic(place: &str) -> Cow<'_, str> {
    match place.split_once(':') {
        Some(("topic", name)) => swapped(name).into(),
        Some(("queue", name)) => format!("{QUEUE}{name}").into(),
        _ => place.into(),
    }
}

/// Writes what a message says as properties of version 5.
pub(super) fn write_properties(out: &mut Vec<u8>, said: &Properties<'_>, now_ms: u64) {
    if MqttExtension::read(said).has(MqttExtension::TEXT) {
        property::put(out, id::PAYLOAD_FORMAT, mqtt::Value::Number(1));
    }
    if let Some(deadline_ms) = said.deadline_ms {
        let left_s = deadline_ms.saturating_sub(now_ms).div_ceil(1000);
        let left_s = u32::try_from(left_s).unwrap_or(u32::MAX);
        property::put(out, id::MESSAGE_EXPIRY, mqtt::Value::Number(left_s));
    }
    if let Some(text) = said.content_type.filter(|text| is_string(text)) {
        property::put(out, id::CONTENT_TYPE, mqtt::Value::Text(text));
    }
    if let Some(topic) = said.reply_to.map(response_topic).filter(|topic| is_topic(topic)) {
        property::put(out, id::RESPONSE_TOPIC, mqtt::Value::Text(&topic));
    }
    if let Some(bytes) = said.correlation_id {
        property::put(out, id::CORRELATION_DATA, mqtt::Value::Bytes(bytes));
    }
    for Header { name, value } in said.headers {
        put_user(out, name, &text_of(value));
    }
    let priority = said.priority.map(|priority| priority.to_string());
    let timestamp = said.timestamp_ms.map(|ms| ms.to_string());
    let ordering_key = said.ordering_key.map(String::from_utf8_lossy);
    let dedup_key = said.dedup_key.map(String::from_utf8_lossy);
    for (name, text) in [
        (user::CONTENT_ENCODING, said.content_encoding),
        (user::APP_ID, said.app_id),
        (user::USER_ID, said.user_id),
        (user::TRACE, said.trace),
        (user::PRIORITY, priority.as_deref()),
        (user::TIMESTAMP, timestamp.as_deref()),
        (user::ORDERING_KEY, ordering_key.as_deref()),
        (user::DEDUP_KEY, dedup_key.as_deref()),
    ] {
        let has = |name| said.headers.iter().any(|header| header.name == name);
        if let Some(text) = text.filter(|_| !has(name)) {
            put_user(out, name, text);
        }
    }
}

/// Returns true if MQTT allows this string. Other protocols also allow U+0000 and longer texts.
fn is_string(text: &str) -> bool {
    u16::try_from(text.len()).is_ok() && !text.contains('\0')
}

/// Writes a user property, unless MQTT cannot represent it.
fn put_user(out: &mut Vec<u8>, name: &str, text: &str) {
    if is_string(name) && is_string(text) {
        property::put(out, id::USER, mqtt::Value::Pair(name, text));
    }
}

/// The value of a header as text.
fn text_of<'a>(value: &Value<'a>) -> Cow<'a, str> {
    match value {
        Value::Null => "".into(),
        Value::Bool(is) => is.to_string().into(),
        Value::Int(number) => number.to_string().into(),
        Value::Float(number) => number.to_string().into(),
        Value::Text(text) => (*text).into(),
        Value::Bytes(bytes) => String::from_utf8_lossy(bytes),
        Value::Time(ms) => ms.to_string().into(),
    }
}
