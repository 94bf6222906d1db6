//! Converts messages from and to the JSON of the driver protocol.

use std::fmt::Write as _;

use courant_client::{CodecError, Header, Message, NewMessage, Property, Value as HeaderValue};
use serde_json::{Value, json};

use crate::{count, duration, set};

/// Larger payloads are checked instead of printed.
const HEX_BYTES_MAX: usize = 1024;

pub(crate) fn build(command: &Value) -> Result<NewMessage, CodecError> {
    let text = |key: &str| command[key].as_str();
    let mut message = if let Some(text) = text("text") {
        NewMessage::text(text)
    } else if let Some(value) = command.get("json") {
        NewMessage::json(value)?
    } else if let Some(value) = command.get("msgpack") {
        NewMessage::msgpack(value)?
    } else if let Some(hex) = text("hex") {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16);
        let bytes: Result<Vec<_>, _> = (0..hex.len()).step_by(2).map(byte).collect();
        NewMessage::new(bytes.map_err(|error| CodecError::decode("hex", error))?)
    } else {
        NewMessage::new(pattern(count(&command["size"]).unwrap_or(0)))
    };
    message = set(message, text("content_type"), NewMessage::content_type);
    message = set(message, count(&command["priority"]), NewMessage::priority);
    message = set(message, text("ordering").map(str::as_bytes), NewMessage::ordering_key);
    message = set(message, text("dedup").map(str::as_bytes), NewMessage::dedup_key);
    message = set(message, duration(&command["ttl_ms"]), NewMessage::time_to_live);
    message = set(message, duration(&command["delay_ms"]), NewMessage::delay);
    message = set(message, duration(&command["timeout_ms"]), NewMessage::timeout);
    let properties = [
        text("content_encoding").map(Property::ContentEncoding),
        text("correlation_id").map(|id| Property::CorrelationId(id.as_bytes())),
        text("reply_to").map(Property::ReplyTo),
        text("app_id").map(Property::AppId),
        command["timestamp"].as_u64().map(Property::Timestamp),
    ];
    let headers = command["headers"].as_object().into_iter().flatten().map(|(name, value)| {
        let value = match value {
            Value::String(text) => HeaderValue::Text(text),
            Value::Bool(value) => HeaderValue::Bool(*value),
            other => other.as_i64().map_or(HeaderValue::Null, HeaderValue::Int),
        };
        Property::Header(Header { name, value })
    });
    Ok(properties.into_iter().flatten().chain(headers).fold(message, NewMessage::with))
}

pub(crate) fn describe(message: &Message) -> Result<Value, CodecError> {
    let (id, payload) = (message.id().map(|id| id.to_string()), message.payload());
    let mut fields = json!({ "id": id, "attempt": message.attempt(), "size": payload.len() });
    let has_codec = |it: &str| ["text/", "json", "msgpack"].iter().any(|name| it.contains(name));
    if message.content_type().is_some_and(has_codec) {
        fields["data"] = message.data()?;
    } else if payload.len() > HEX_BYTES_MAX {
        fields["intact"] = (*payload == pattern(payload.len())).into();
    } else {
        let mut hex = String::new();
        for byte in payload {
            let _ = write!(hex, "{byte:02x}");
        }
        fields["hex"] = hex.into();
    }
    let lossy = |bytes| Value::from(String::from_utf8_lossy(bytes));
    for property in message.properties().iter() {
        match property {
            Property::ContentType(text) => fields["content_type"] = text.into(),
            Property::ContentEncoding(text) => fields["content_encoding"] = text.into(),
            Property::CorrelationId(id) => fields["correlation_id"] = lossy(id),
            Property::ReplyTo(text) => fields["reply_to"] = text.into(),
            Property::AppId(text) => fields["app_id"] = text.into(),
            Property::Timestamp(time) => fields["timestamp"] = time.into(),
            Property::Priority(priority) => fields["priority"] = priority.into(),
            Property::OrderingKey(key) => fields["ordering"] = lossy(key),
            Property::Header(Header { name, value }) => {
                fields["headers"][name] = match value {
                    HeaderValue::Text(text) => text.into(),
                    HeaderValue::Int(number) => number.into(),
                    HeaderValue::Bool(value) => value.into(),
                    _ => Value::Null,
                };
            }
            _ => {}
        }
    }
    Ok(fields)
}

/// Returns `size` bytes, of which byte `i` is `i % 251`.
fn pattern(size: usize) -> Vec<u8> {
    let mut bytes = (0..251).collect::<Vec<u8>>().repeat(size.div_ceil(251));
    bytes.truncate(size);
    bytes
}
