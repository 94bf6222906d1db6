//! An envelope as a map, for JSON and `MessagePack`. They differ only in how they represent bytes.

use std::fmt;

use serde::de::{self, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Envelope, HeaderValue, base64};
use crate::ordered::Ordered;

/// The value of one field of an envelope.
#[derive(Serialize)]
#[serde(untagged)]
enum Field<'a> {
    Text(&'a str),
    Base64(String),
    Bytes(Bytes<'a>),
    Number(u64),
    Headers(&'a Ordered<HeaderValue>),
}

struct Bytes<'a>(&'a [u8]);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(self.0)
    }
}

type Entry<'a> = Option<(&'static str, Field<'a>)>;

fn text<'a>(key: &'static str, value: Option<&'a String>) -> Entry<'a> {
    Some((key, Field::Text(value?)))
}

fn number<'a>(key: &'static str, value: Option<u64>) -> Entry<'a> {
    Some((key, Field::Number(value?)))
}

/// In JSON, bytes that are not UTF-8 are written in base64 under the second key.
fn bytes<'a>([key, other]: [&'static str; 2], value: Option<&'a [u8]>, is_json: bool) -> Entry<'a> {
    let value = value?;
    if !is_json {
        return Some((key, Field::Bytes(Bytes(value))));
    }
    Some(match std::str::from_utf8(value) {
        Ok(text) => (key, Field::Text(text)),
        Err(_) => (other, Field::Base64(base64::encode(value))),
    })
}

impl Serialize for Envelope {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let json = to.is_human_readable();
        let entries = [
            text("content_type", self.content_type.as_ref()),
            text("content_encoding", self.content_encoding.as_ref()),
            bytes(
                ["correlation_id", "correlation_id_base64"],
                self.correlation_id.as_deref(),
                json,
            ),
            text("reply_to", self.reply_to.as_ref()),
            number("timestamp", self.timestamp),
            text("app_id", self.app_id.as_ref()),
            text("user_id", self.user_id.as_ref()),
            number("ttl", self.ttl),
            number("priority", self.priority.map(u64::from)),
            bytes(["ordering_key", "ordering_key_base64"], self.ordering_key.as_deref(), json),
            number("delay", self.delay),
            number("deliver_at", self.deliver_at),
            bytes(["dedup_key", "dedup_key_base64"], self.dedup_key.as_deref(), json),
            (!self.headers.is_empty()).then_some(("headers", Field::Headers(&self.headers))),
            bytes(["payload", "payload_base64"], Some(&self.payload), json),
        ];
        // MessagePack needs the number of entries in advance.
        let entries: Vec<_> = entries.into_iter().flatten().collect();
        to.collect_map(entries)
    }
}

impl<'de> Deserialize<'de> for Envelope {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(EnvelopeVisitor)
    }
}

struct EnvelopeVisitor;

impl<'de> Visitor<'de> for EnvelopeVisitor {
    type Value = Envelope;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a message")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Envelope, A::Error> {
        let mut it = Envelope::default();
        while let Some(key) = map.next_key::<String>()? {
            let map = &mut map;
            match key.as_str() {
                "content_type" => it.content_type = map.next_value()?,
                "content_encoding" => it.content_encoding = map.next_value()?,
                "reply_to" => it.reply_to = map.next_value()?,
                "timestamp" => it.timestamp = map.next_value()?,
                "app_id" => it.app_id = map.next_value()?,
                "user_id" => it.user_id = map.next_value()?,
                "ttl" => it.ttl = map.next_value()?,
                "priority" => it.priority = map.next_value()?,
                "delay" => it.delay = map.next_value()?,
                "deliver_at" => it.deliver_at = map.next_value()?,
                "headers" => it.headers = map.next_value::<Option<_>>()?.unwrap_or_default(),
                "correlation_id" | "correlation_id_base64" => {
                    it.correlation_id = next_bytes(map, &key)?;
                }
                "ordering_key" | "ordering_key_base64" => it.ordering_key = next_bytes(map, &key)?,
                "dedup_key" | "dedup_key_base64" => it.dedup_key = next_bytes(map, &key)?,
                "payload" | "payload_base64" => {
                    it.payload = next_bytes(map, &key)?.unwrap_or_default();
                }
                _ => _ = map.next_value::<IgnoredAny>()?,
            }
        }
        Ok(it)
    }
}

/// Reads text or bytes, or base64 if the key says so.
fn next_bytes<'de, A: MapAccess<'de>>(map: &mut A, key: &str) -> Result<Option<Vec<u8>>, A::Error> {
    let invalid = |expected| de::Error::custom(format_args!("{key} must be {expected}"));
    match (map.next_value()?, key.ends_with("base64")) {
        (HeaderValue::Null, _) => Ok(None),
        (HeaderValue::Text(text), true) => {
            base64::decode(&text).map(Some).ok_or_else(|| invalid("valid base64"))
        }
        (HeaderValue::Text(text), false) => Ok(Some(text.into_bytes())),
        (HeaderValue::Bytes(bytes), false) => Ok(Some(bytes)),
        _ => Err(invalid("a string")),
    }
}

impl Serialize for HeaderValue {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let is_json = to.is_human_readable();
        match self {
            Self::Null => to.serialize_none(),
            Self::Bool(value) => to.serialize_bool(*value),
            Self::Int(value) => to.serialize_i64(*value),
            Self::Float(value) if is_json && !value.is_finite() => {
                to.collect_map([("float", value.to_string())])
            }
            Self::Float(value) => to.serialize_f64(*value),
            Self::Text(value) => to.serialize_str(value),
            Self::Bytes(value) if is_json => to.collect_map([("base64", base64::encode(value))]),
            Self::Bytes(value) => to.serialize_bytes(value),
            Self::Time(value) => to.collect_map([("timestamp", value)]),
        }
    }
}

impl<'de> Deserialize<'de> for HeaderValue {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = HeaderValue;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("null, a Boolean, a number, a string, bytes or a timestamp")
    }

    fn visit_unit<E: de::Error>(self) -> Result<HeaderValue, E> {
        Ok(HeaderValue::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<HeaderValue, E> {
        Ok(HeaderValue::Null)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<HeaderValue, E> {
        Ok(HeaderValue::Bool(value))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<HeaderValue, E> {
        Ok(HeaderValue::Int(value))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<HeaderValue, E> {
        let too_large = |_| E::custom(format_args!("{value} is not a signed 64-bit integer"));
        i64::try_from(value).map(HeaderValue::Int).map_err(too_large)
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<HeaderValue, E> {
        Ok(HeaderValue::Float(value))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<HeaderValue, E> {
        Ok(HeaderValue::Text(value.to_owned()))
    }

    fn visit_bytes<E: de::Error>(self, value: &[u8]) -> Result<HeaderValue, E> {
        Ok(HeaderValue::Bytes(value.to_vec()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<HeaderValue, A::Error> {
        let value = match map.next_key::<String>()?.as_deref() {
            Some("base64") => base64::decode(&map.next_value::<String>()?).map(HeaderValue::Bytes),
            Some("timestamp") => Some(HeaderValue::Time(map.next_value()?)),
            Some("float") => map.next_value::<String>()?.parse().ok().map(HeaderValue::Float),
            _ => None,
        };
        match value {
            Some(value) if map.next_key::<IgnoredAny>()?.is_none() => Ok(value),
            _ => Err(de::Error::custom("expected one valid field: base64, timestamp or float")),
        }
    }
}
