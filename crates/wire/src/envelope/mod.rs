//! A whole message as a value that can be stored or sent elsewhere: its properties and its payload.
//!
//! An [`Envelope`] has three encodings, which `docs/reference/protocols/envelope.md` specifies:
//! JSON, `MessagePack` (through serde), and the compact binary form of a DELIVER frame.
//!
//! ```
//! use courant_wire::envelope::Envelope;
//!
//! let message = Envelope { priority: Some(3), payload: b"hi".to_vec(), ..Envelope::default() };
//! assert_eq!(message.to_json(), br#"{"priority":3,"payload":"hi"}"#);
//! assert_eq!(Envelope::from_binary(&message.to_binary())?, message);
//! # Ok::<(), courant_wire::envelope::EnvelopeError>(())
//! ```

mod base64;
mod map;

use crate::binary::body::{Body, push_str32};
use crate::binary::{Header, Properties, Property, Value};
use crate::ordered::Ordered;

/// The properties and the payload of a message. Times and durations are in milliseconds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Envelope {
    /// The MIME type of the payload.
    pub content_type: Option<String>,
    /// The encoding of the payload, such as `gzip`.
    pub content_encoding: Option<String>,
    /// An identifier that matches a reply to its request.
    pub correlation_id: Option<Vec<u8>>,
    /// The destination for a reply.
    pub reply_to: Option<String>,
    /// A timestamp set by the publisher.
    pub timestamp: Option<u64>,
    /// The name of the publishing application.
    pub app_id: Option<String>,
    /// The publishing user, which only the broker sets.
    pub user_id: Option<String>,
    /// The time to live.
    pub ttl: Option<u64>,
    /// The priority.
    pub priority: Option<u8>,
    /// Messages with the same ordering key are processed one at a time.
    pub ordering_key: Option<Vec<u8>>,
    /// The delay before the first delivery.
    pub delay: Option<u64>,
    /// The earliest delivery time.
    pub deliver_at: Option<u64>,
    /// The deduplication key.
    pub dedup_key: Option<Vec<u8>>,
    /// The headers, in order.
    pub headers: Ordered<HeaderValue>,
    /// The payload.
    pub payload: Vec<u8>,
}

/// The value of a header.
#[derive(Debug, Clone, PartialEq)]
pub enum HeaderValue {
    /// No value.
    Null,
    /// A Boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// Text.
    Text(String),
    /// Bytes.
    Bytes(Vec<u8>),
    /// A timestamp, in Unix milliseconds.
    Time(u64),
}

/// The reason why bytes are not an encoded message.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EnvelopeError {
    /// The lengths in the binary form do not match the size of the input.
    #[error("the encoded message is truncated or has trailing bytes")]
    Malformed,
    /// The input is not JSON, or a field has the wrong type.
    #[error("the encoded message is not valid: {0}")]
    Json(#[from] serde_json::Error),
}

impl Envelope {
    /// Copies the properties and the payload of a frame.
    pub fn new(properties: Properties<'_>, payload: &[u8]) -> Self {
        let mut envelope = Self { payload: payload.to_vec(), ..Self::default() };
        properties.iter().for_each(|property| envelope.set(property));
        envelope
    }

    /// Sets a property, or appends a header.
    pub fn set(&mut self, property: Property<'_>) {
        match property {
            Property::ContentType(text) => self.content_type = Some(text.to_owned()),
            Property::ContentEncoding(text) => self.content_encoding = Some(text.to_owned()),
            Property::Header(Header { name, value }) => {
                self.headers.0.push((name.to_owned(), value.into()));
            }
            Property::CorrelationId(bytes) => self.correlation_id = Some(bytes.to_vec()),
            Property::ReplyTo(text) => self.reply_to = Some(text.to_owned()),
            Property::Timestamp(time) => self.timestamp = Some(time),
            Property::AppId(text) => self.app_id = Some(text.to_owned()),
            Property::UserId(text) => self.user_id = Some(text.to_owned()),
            Property::TimeToLive(ms) => self.ttl = Some(ms),
            Property::Priority(priority) => self.priority = Some(priority),
            Property::OrderingKey(bytes) => self.ordering_key = Some(bytes.to_vec()),
            Property::Delay(ms) => self.delay = Some(ms),
            Property::DeliverAt(time) => self.deliver_at = Some(time),
            Property::DedupKey(bytes) => self.dedup_key = Some(bytes.to_vec()),
        }
    }

    /// Returns the headers in order, and then the other properties in the order of their tags.
    pub fn properties(&self) -> impl Iterator<Item = Property<'_>> {
        let headers = self.headers.iter();
        let headers =
            headers.map(|(name, value)| Property::Header(Header { name, value: value.as_value() }));
        let others = [
            self.content_type.as_deref().map(Property::ContentType),
            self.content_encoding.as_deref().map(Property::ContentEncoding),
            self.correlation_id.as_deref().map(Property::CorrelationId),
            self.reply_to.as_deref().map(Property::ReplyTo),
            self.timestamp.map(Property::Timestamp),
            self.app_id.as_deref().map(Property::AppId),
            self.user_id.as_deref().map(Property::UserId),
            self.ttl.map(Property::TimeToLive),
            self.priority.map(Property::Priority),
            self.ordering_key.as_deref().map(Property::OrderingKey),
            self.delay.map(Property::Delay),
            self.deliver_at.map(Property::DeliverAt),
            self.dedup_key.as_deref().map(Property::DedupKey),
        ];
        headers.chain(others.into_iter().flatten())
    }

    /// Encodes the message in the compact binary form.
    pub fn to_binary(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.payload.len() + 8);
        push_str32(&mut out, |out| self.properties().for_each(|property| property.write(out)));
        push_str32(&mut out, |out| out.extend_from_slice(&self.payload));
        out
    }

    /// Decodes the compact binary form. Unknown properties are skipped.
    pub fn from_binary(bytes: &[u8]) -> Result<Self, EnvelopeError> {
        let mut body = Body::new(bytes);
        let (properties, payload) = (body.str32().and_then(Properties::of_server), body.str32());
        match (properties, payload) {
            (Some(properties), Some(payload)) if body.is_empty() => {
                Ok(Self::new(properties, payload))
            }
            _ => Err(EnvelopeError::Malformed),
        }
    }

    /// Encodes the message as JSON.
    pub fn to_json(&self) -> Vec<u8> {
        // All keys are strings, so this cannot fail.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Decodes JSON. Unknown fields are ignored.
    pub fn from_json(json: &[u8]) -> Result<Self, EnvelopeError> {
        Ok(serde_json::from_slice(json)?)
    }
}

impl HeaderValue {
    /// Borrows the value.
    pub fn as_value(&self) -> Value<'_> {
        match self {
            Self::Null => Value::Null,
            Self::Bool(value) => Value::Bool(*value),
            Self::Int(value) => Value::Int(*value),
            Self::Float(value) => Value::Float(*value),
            Self::Text(value) => Value::Text(value),
            Self::Bytes(value) => Value::Bytes(value),
            Self::Time(value) => Value::Time(*value),
        }
    }
}

impl From<Value<'_>> for HeaderValue {
    fn from(value: Value<'_>) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(value),
            Value::Int(value) => Self::Int(value),
            Value::Float(value) => Self::Float(value),
            Value::Text(value) => Self::Text(value.to_owned()),
            Value::Bytes(value) => Self::Bytes(value.to_vec()),
            Value::Time(value) => Self::Time(value),
        }
    }
}
