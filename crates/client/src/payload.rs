//! Typed payloads. A message's content type selects the codec.

use serde::Serialize;
use serde::de::value::StrDeserializer;
use serde::de::{DeserializeOwned, Error as _};

use crate::message::Message;
use crate::new_message::NewMessage;

const JSON: &str = "application/json";
const MSGPACK: &str = "application/msgpack";
const TEXT: &str = "text/plain; charset=utf-8";

/// An error that occurred while encoding or decoding a payload or a whole message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {action} {format}: {cause}")]
pub struct CodecError {
    action: &'static str,
    format: &'static str,
    cause: String,
}

impl CodecError {
    /// Creates an error for a value that cannot be encoded in the named format.
    pub fn encode(format: &'static str, cause: impl std::fmt::Display) -> Self {
        Self { action: "encode", format, cause: cause.to_string() }
    }

    /// Creates an error for data that is not valid in the named format.
    pub fn decode(format: &'static str, cause: impl std::fmt::Display) -> Self {
        Self { action: "decode", format, cause: cause.to_string() }
    }
}

impl NewMessage {
    /// Creates a message with a JSON payload.
    pub fn json<T: Serialize + ?Sized>(value: &T) -> Result<Self, CodecError> {
        let payload = serde_json::to_vec(value).map_err(|it| CodecError::encode("JSON", it))?;
        Ok(Self::new(payload).content_type(JSON))
    }

    /// Creates a message with a `MessagePack` payload. Structs are encoded as maps, so that other
    /// languages can read them by field name.
    pub fn msgpack<T: Serialize + ?Sized>(value: &T) -> Result<Self, CodecError> {
        let payload =
            rmp_serde::to_vec_named(value).map_err(|it| CodecError::encode("MessagePack", it))?;
        Ok(Self::new(payload).content_type(MSGPACK))
    }

    /// Creates a message with a UTF-8 text payload.
    pub fn text(text: impl Into<String>) -> Self {
        Self::new(text.into()).content_type(TEXT)
    }
}

impl Message {
    /// Decodes the payload as JSON, regardless of its content type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, CodecError> {
        serde_json::from_slice(self.payload()).map_err(|it| CodecError::decode("JSON", it))
    }

    /// Decodes the payload as `MessagePack`, regardless of its content type.
    pub fn msgpack<T: DeserializeOwned>(&self) -> Result<T, CodecError> {
        from_msgpack(self.payload())
    }

    /// Returns the payload as text, regardless of its content type.
    pub fn text(&self) -> Result<&str, CodecError> {
        std::str::from_utf8(self.payload()).map_err(|it| CodecError::decode("text", it))
    }

    /// Decodes the payload as JSON, `MessagePack` or a string, according to its content type. A
    /// payload without a content type is decoded as JSON.
    pub fn data<T: DeserializeOwned>(&self) -> Result<T, CodecError> {
        decode(self.content_type(), self.payload())
    }
}

/// Decodes a payload according to its content type. See [`Message::data`].
pub(crate) fn decode<T: DeserializeOwned>(
    kind: Option<&str>,
    bytes: &[u8],
) -> Result<T, CodecError> {
    let content_type = kind.unwrap_or(JSON);
    let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    match (essence.split('/').next(), essence.rsplit(['/', '+']).next()) {
        (_, Some("json")) => {
            serde_json::from_slice(bytes).map_err(|it| CodecError::decode("JSON", it))
        }
        (_, Some("msgpack" | "x-msgpack" | "vnd.msgpack")) => from_msgpack(bytes),
        (Some("text"), _) => {
            let text = std::str::from_utf8(bytes).map_err(|it| CodecError::decode("text", it))?;
            let text = StrDeserializer::<serde::de::value::Error>::new(text);
            T::deserialize(text).map_err(|it| CodecError::decode("text", it))
        }
        _ => {
            let cause = format!("the content type {content_type:?} has no codec");
            Err(CodecError::decode("the payload", cause))
        }
    }
}

/// Decodes exactly one value. The nesting is limited as in `serde_json`, to protect the stack.
pub(crate) fn from_msgpack<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, CodecError> {
    let mut decoder = rmp_serde::Deserializer::new(&mut bytes);
    decoder.set_max_depth(128);
    let mut value = T::deserialize(&mut decoder);
    if value.is_ok() && !bytes.is_empty() {
        value = Err(rmp_serde::decode::Error::custom("there are trailing bytes"));
    }
    value.map_err(|it| CodecError::decode("MessagePack", it))
}
