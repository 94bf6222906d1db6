//! Converts message properties between MQTT and the broker.

use super::problem::Problem;
use super::topic::{QUEUE, swap};
use courant::convert::input::check_headers;
use courant::convert::properties::{Describe, Draft, delivered_rows};
use courant::persistent::MqttExtension;
use courant::span::TRACEPARENT;
use courant::{ConfirmLevel, DestinationId, Header, Outgoing, Properties, Value};
use courant_wire::Limits;
use courant_wire::binary::Property;
use courant_wire::mqtt::property::{self, id};
use courant_wire::mqtt::request::is_topic;
use courant_wire::mqtt::{self, Publish};
use courant_wire::property::Carrier;
use std::borrow::Cow;

/// How far the clock of a cluster node usually lags behind that of the leader, at most.
const CLOCK_LAG_MS: u64 = 100;

/// Returns a published message without its properties.
#[inline]
pub(super) fn outgoing<'a>(to: DestinationId, publish: &Publish<'a>) -> Outgoing<'a> {
    let is_durable = publish.qos > 0;
    let level = if is_durable { ConfirmLevel::Committed } else { ConfirmLevel::Memory };
    Outgoing { to, properties: &Properties::NONE, payload: publish.payload, level, is_durable }
}

/// Fails if the user properties of a message exceed the limits of headers.
#[inline]
pub(super) fn check_properties(publish: &Publish<'_>) -> Result<(), Problem> {
    /// The size of a user property with an empty name and an empty value.
    const PAIR_BYTES_MIN: usize = 5;
    if publish.properties.bytes().len() <= PAIR_BYTES_MIN * Limits::DEFAULT.headers_max {
        return Ok(());
    }
    let headers = publish.properties.iter().filter_map(|(_, value)| match value {
        mqtt::Value::Pair(name, text) => Some(Header { name, value: Value::Text(text) }),
        _ => None,
    });
    check_headers(headers).map_err(|it| Problem { text: it.sentence, ..it.refusal.into() })
}

/// The properties of a published message, translated for the broker.
#[derive(Debug)]
pub(super) struct PublishProperties<'a> {
    properties: mqtt::Properties<'a>,
    extension: Vec<u8>,
    reply_to: Option<String>,
}

impl<'a> PublishProperties<'a> {
    /// Returns `None` if the message has only a topic and a payload.
    #[inline]
    pub(super) fn read(publish: &Publish<'a>) -> Option<Self> {
        Self::with_extension(publish, 0, "")
    }

    /// Returns the properties with which a message is retained.
    pub(super) fn retained(publish: &Publish<'a>) -> Option<Self> {
        let qos_0 = if publish.qos == 0 { MqttExtension::QOS_0 } else { 0 };
        Self::with_extension(publish, MqttExtension::STORED | qos_0, publish.topic)
    }

    #[inline]
    fn with_extension(publish: &Publish<'a>, mut flags: u8, topic: &str) -> Option<Self> {
        let properties = publish.properties;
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
        let response = properties.iter().find_map(|(it, value)| match value {
            mqtt::Value::Text(topic) if it == id::RESPONSE_TOPIC => Some(place_of(topic)),
            _ => None,
        });
        let extension =
            MqttExtension { flags, packet_id: publish.id, subscription_id: 0, topic }.encode();
        Some(Self { properties, extension, reply_to: response })
    }
}

impl Describe for PublishProperties<'_> {
    fn describe<'s>(&'s self, draft: &mut Draft<'s, '_>) {
        for (it, value) in self.properties.iter() {
            match value {
                mqtt::Value::Pair(name, text) => draft.add_header(name, Value::Text(text)),
                mqtt::Value::Text(text) if it == id::CONTENT_TYPE => {
                    draft.set(Property::ContentType(text));
                }
                mqtt::Value::Number(seconds) if it == id::MESSAGE_EXPIRY => {
                    draft.set(Property::TimeToLive(u64::from(seconds) * 1000));
                }
                mqtt::Value::Bytes(bytes) => draft.set(Property::CorrelationId(bytes)),
                _ => {}
            }
        }
        draft.set_from_headers(|row| row.mqtt);
        draft.set_some(self.reply_to.as_deref(), Property::ReplyTo);
        draft.set_extension(MqttExtension::PROTOCOL, &self.extension);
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
        // A node's clock can be slightly behind the leader's, which must not add a second.
        let left_s = deadline_ms.saturating_sub(now_ms + CLOCK_LAG_MS).div_ceil(1000);
        let left_s = u32::try_from(left_s).unwrap_or(u32::MAX).max((deadline_ms > now_ms).into());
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
    let carried = delivered_rows(said).filter_map(|(row, value)| match row.mqtt {
        Carrier::Header(name) | Carrier::DeliveryHeader(name) => Some((name, value.to_text())),
        Carrier::None | Carrier::Own(_) => None,
    });
    for (name, text) in carried.chain(said.trace.map(|trace| (TRACEPARENT, trace.into()))) {
        if !said.headers.iter().any(|header| header.name == name) {
            put_user(out, name, &text);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lagging_clock_adds_no_second_to_the_expiry_interval() {
        let properties = Properties { deadline_ms: Some(61_000), ..Properties::NONE };
        for (now_ms, left_s) in [(995, 60), (1000, 60), (1500, 60), (2000, 59), (60_950, 1)] {
            let mut out = Vec::new();
            write_properties(&mut out, &properties, now_ms);
            assert_eq!(out, [2, 0, 0, 0, left_s], "at {now_ms}");
        }
    }
}
