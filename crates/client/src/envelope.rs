//! Serializes a whole message, with its properties, in a form that every Courant SDK can read.

use courant_wire::binary::{Properties, Property};
use courant_wire::envelope::Envelope;

use crate::message::Message;
use crate::new_message::NewMessage;
use crate::payload::{CodecError, from_msgpack};

/// A serialization of a whole message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// A JSON object. Bytes that are not UTF-8 are encoded as Base64.
    Json,
    /// A `MessagePack` map with the same keys.
    MsgPack,
    /// The properties and the payload as the binary protocol encodes them.
    Binary,
}

impl Message {
    /// Serializes the payload and the properties. [`NewMessage::decode`] reverses this.
    pub fn encode(&self, format: Format) -> Result<Vec<u8>, CodecError> {
        encode(self.properties(), self.payload(), format)
    }
}

impl NewMessage {
    /// Serializes the payload and the properties. [`NewMessage::decode`] reverses this.
    pub fn encode(&self, format: Format) -> Result<Vec<u8>, CodecError> {
        encode(self.properties(), self.body(), format)
    }

    /// Deserializes a message, ready to be published. The user ID is left out, because only the
    /// broker may set it.
    pub fn decode(bytes: &[u8], format: Format) -> Result<Self, CodecError> {
        let invalid = |error| CodecError::decode("the message", error);
        let mut envelope: Envelope = match format {
            Format::Json => Envelope::from_json(bytes).map_err(invalid)?,
            Format::MsgPack => from_msgpack(bytes)?,
            Format::Binary => Envelope::from_binary(bytes).map_err(invalid)?,
        };
        let message = Self::new(std::mem::take(&mut envelope.payload));
        let properties = envelope.properties().filter(|it| !matches!(it, Property::UserId(_)));
        Ok(properties.fold(message, Self::with))
    }
}

fn encode(
    properties: Properties<'_>,
    payload: &[u8],
    format: Format,
) -> Result<Vec<u8>, CodecError> {
    let envelope = Envelope::new(properties, payload);
    match format {
        Format::Json => Ok(envelope.to_json()),
        Format::MsgPack => rmp_serde::to_vec_named(&envelope)
            .map_err(|error| CodecError::encode("MessagePack", error)),
        Format::Binary => Ok(envelope.to_binary()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_three_formats_match_the_shared_vectors() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../wire/tests/envelopes.json");
        let vectors: Vec<serde_json::Value> =
            serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        assert!(!vectors.is_empty());
        for vector in vectors {
            let text = |key| vector.get(key).and_then(|value| value.as_str()).unwrap();
            let hex = |key| -> Vec<u8> {
                let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16);
                text(key).as_bytes().chunks(2).map(|pair| byte(pair).unwrap()).collect()
            };
            let forms = [
                (Format::Json, text("json").as_bytes().to_vec()),
                (Format::MsgPack, hex("msgpack")),
                (Format::Binary, hex("binary")),
            ];
            let whole = Envelope::from_binary(&hex("binary")).unwrap();
            let expected = Envelope { user_id: None, ..whole.clone() }.to_binary();
            for (format, bytes) in &forms {
                let message = NewMessage::decode(bytes, *format).unwrap();
                assert_eq!(message.encode(Format::Binary).unwrap(), expected, "{}", text("name"));
                if whole.user_id.is_none() {
                    assert_eq!(&message.encode(*format).unwrap(), bytes, "{}", text("name"));
                }
                let truncated = bytes.split_last().unwrap().1;
                assert!(NewMessage::decode(truncated, *format).is_err(), "{}", text("name"));
            }
        }
    }
}
