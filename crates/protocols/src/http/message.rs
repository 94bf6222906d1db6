//! Converts messages to and from JSON.

use super::caller::BASE64;
use super::problem::Problem;
use super::schema;
use base64::Engine as _;
use courant::convert::id;
use courant::{
    BrowsedMessage, Header, Lease, LiveMessage, Message, MessageId, MessageState, Properties,
    Refusal, Selector, Value,
};
use courant_wire::Handle;
use serde::ser::{SerializeMap, Serializer};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// Returns the bytes of a payload: the text of a JSON string, or the JSON of any other value.
pub(crate) fn payload(text: Option<&RawValue>, base64: Option<&str>) -> Result<Vec<u8>, Problem> {
    match (text.map(RawValue::get), base64) {
        (Some(_), Some(_)) => {
            Err(Problem::bad("cannot set both payload and payload_base64; remove one of them"))
        }
        (None, Some(base64)) => BASE64
            .decode(base64)
            .map_err(|error| Problem::bad(format!("payload_base64 is not valid base64: {error}"))),
        (Some(text), None) if text.starts_with('"') => {
            let text: Result<String, _> = serde_json::from_str(text);
            text.map(String::into_bytes).map_err(|error| Problem::bad(error.to_string()))
        }
        (Some(text), None) => Ok(text.as_bytes().to_vec()),
        (None, None) => Ok(Vec::new()),
    }
}

/// A delivered message.
#[serde_with::skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Received<'a> {
    /// The ID to acknowledge the message with. It is absent for live messages, which need no ack.
    #[schema(value_type = Option<String>)]
    pub(crate) id: Option<Id>,
    /// The delivery attempt number, starting at 1.
    pub(crate) attempt: Option<u16>,
    /// `yes` if it has been delivered before, or `maybe` if that could have happened before a
    /// crash.
    pub(crate) redelivered: Option<&'static str>,
    /// The exchange or topic that the message was published to. It is absent if the message was
    /// published directly to a queue.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) exchange: &'a str,
    /// The routing key.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) key: &'a str,
    /// The payload, if it is valid UTF-8.
    pub(crate) payload: Option<&'a str>,
    /// The payload in base64, if it is not valid UTF-8.
    pub(crate) payload_base64: Option<String>,
    /// The MIME type of the payload.
    pub(crate) content_type: Option<&'a str>,
    /// The encoding of the payload, such as `gzip`.
    pub(crate) content_encoding: Option<&'a str>,
    /// An identifier that matches a reply to its request.
    pub(crate) correlation_id: Option<String>,
    /// The destination for a reply.
    pub(crate) reply_to: Option<&'a str>,
    /// The name of the publishing application.
    pub(crate) app_id: Option<&'a str>,
    /// A timestamp set by the publisher, in Unix milliseconds.
    pub(crate) timestamp: Option<u64>,
    /// The priority that the publisher set.
    pub(crate) priority: Option<u8>,
    /// The ordering key that the publisher set.
    pub(crate) ordering_key: Option<String>,
    #[serde(skip_serializing_if = "Headers::is_empty")]
    #[schema(schema_with = schema::headers)]
    pub(crate) headers: Headers<'a>,
}

/// A message ID with the optional lease of a delivery, serialized as text.
#[derive(Debug, Clone, Copy, derive_more::Display, serde_with::SerializeDisplay)]
pub(crate) struct Id(Handle);

impl Id {
    pub(crate) fn new(id: MessageId, lease: Lease) -> Self {
        Self(id::handle(id, lease))
    }

    /// Parses the `id` of a message.
    pub(crate) fn parse(text: &str) -> Result<Self, Problem> {
        let handle = Handle::parse(text.trim().as_bytes());
        handle.map(Self).map_err(|_| Problem::about(Refusal::BadHandle, text))
    }

    /// Returns the message ID and the lease, if there is one.
    pub(crate) fn parts(self) -> (MessageId, Option<Lease>) {
        (id::from_wire(self.0.id), self.0.lease.map(Lease))
    }

    /// Returns the delivery that it selects.
    pub(crate) fn selector(self) -> Selector {
        id::selector(self.0)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Text;

        impl serde::de::Visitor<'_> for Text {
            type Value = Id;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a message ID")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Id, E> {
                Id::parse(text).map_err(|problem| E::custom(problem.detail))
            }
        }

        from.deserialize_str(Text)
    }
}

/// Headers as a JSON object.
#[derive(Debug)]
pub(crate) struct Headers<'a>(&'a [Header<'a>], Option<Header<'a>>);

impl Headers<'_> {
    fn is_empty(&self) -> bool {
        self.0.is_empty() && self.1.is_none()
    }
}

impl Serialize for Headers<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        for Header { name, value } in self.0.iter().chain(&self.1) {
            match value {
                Value::Null => map.serialize_entry(name, &())?,
                Value::Bool(is_so) => map.serialize_entry(name, is_so)?,
                Value::Int(number) => map.serialize_entry(name, number)?,
                Value::Float(number) => map.serialize_entry(name, number)?,
                Value::Text(text) => map.serialize_entry(name, text)?,
                Value::Bytes(bytes) => map.serialize_entry(name, &BASE64.encode(bytes))?,
                Value::Time(ms) => map.serialize_entry(name, ms)?,
            }
        }
        map.end()
    }
}

impl<'a> Received<'a> {
    fn new(
        (exchange, key): (&'a [u8], &'a [u8]),
        payload: &'a [u8],
        said: &Properties<'a>,
    ) -> Self {
        let text = std::str::from_utf8(payload).ok();
        Self {
            id: None,
            attempt: None,
            redelivered: None,
            exchange: std::str::from_utf8(exchange).unwrap_or_default(),
            key: std::str::from_utf8(key).unwrap_or_default(),
            payload: text,
            payload_base64: text.is_none().then(|| BASE64.encode(payload)),
            content_type: said.content_type,
            content_encoding: said.content_encoding,
            correlation_id: said.correlation_id.map(|id| String::from_utf8_lossy(id).into_owned()),
            reply_to: said.reply_to,
            app_id: said.app_id,
            timestamp: said.timestamp_ms,
            priority: said.priority,
            ordering_key: said.ordering_key.map(|key| String::from_utf8_lossy(key).into_owned()),
            headers: Headers(said.headers, courant::convert::properties::trace_header(said)),
        }
    }
}

/// A message in a queue, with its delivery state.
#[serde_with::skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Waiting {
    /// The message ID.
    #[schema(value_type = String)]
    id: Id,
    /// `ready`, `delayed`, `blocked` (by an earlier message with the same ordering key),
    /// `delivered` (unacked) or `leaving` (being moved or dead-lettered).
    state: &'static str,
    /// The time at which a delayed message becomes ready, in Unix milliseconds.
    until: Option<u64>,
    /// When the message entered the queue, in milliseconds since 1970. For a queue that is not
    /// durable, this is an estimate.
    enqueued: Option<u64>,
    /// The priority that the publisher set.
    priority: Option<u8>,
    /// The number of times that the message was delivered.
    deliveries: u16,
    /// The number of failed delivery attempts.
    failed: u16,
    /// The reason that a consumer gave for the latest failure.
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    /// The user who published the message.
    #[serde(skip_serializing_if = "String::is_empty")]
    user: String,
    /// The client ID of the publisher.
    #[serde(skip_serializing_if = "String::is_empty")]
    client_id: String,
    /// The payload and properties.
    #[schema(value_type = Received)]
    message: serde_json::Value,
}

impl Waiting {
    pub(crate) fn new(message: &BrowsedMessage, enqueued: Option<u64>) -> Self {
        let mut room = Vec::new();
        let place = (message.exchange(), message.key());
        let properties = message.properties(&mut room);
        let received = Received::new(place, message.payload(), &properties);
        let (user, client_id) = message.publisher();
        let until = match message.state {
            MessageState::Delayed(until_ms) => Some(until_ms),
            _ => None,
        };
        Self {
            id: Id::new(message.id, Lease::NONE),
            state: message.state.as_str(),
            until,
            enqueued,
            priority: properties.priority,
            deliveries: message.deliveries,
            failed: message.failed,
            reason: message.reason.clone(),
            user: user.to_owned(),
            client_id: client_id.to_owned(),
            message: serde_json::to_value(received).unwrap_or_default(),
        }
    }
}

/// Passes the JSON representation of a delivered message to `show`.
pub(crate) fn received<T>(message: &Message<'_>, show: impl FnOnce(Received<'_>) -> T) -> T {
    let mut room = Vec::new();
    // The headers live as long as this function.
    let message = *message;
    let said = message.properties(&mut room);
    let place = (message.exchange, message.key);
    let id = Some(Id::new(message.id, message.lease));
    let attempt = Some(message.attempt);
    let redelivered =
        if message.attempt > 1 { Some("yes") } else { message.is_suspect.then_some("maybe") };
    show(Received { id, attempt, redelivered, ..Received::new(place, message.payload, &said) })
}

/// Returns the JSON form of a live message.
pub(crate) fn received_live<'a>(message: &LiveMessage<'a>) -> Received<'a> {
    Received::new((message.exchange, message.key), message.payload, message.properties)
}
