//! The properties that MQTT 5 adds to most packets. Each has an identifier, which determines the
//! type of its value.

use super::WireError;
use super::fields::{Fields, put_bytes, put_number};

/// The property identifiers.
pub mod id {
    /// Whether a payload is text.
    pub const PAYLOAD_FORMAT: u8 = 1;
    /// The lifetime of a message in seconds.
    pub const MESSAGE_EXPIRY: u8 = 2;
    /// MIME type of a payload.
    pub const CONTENT_TYPE: u8 = 3;
    /// The topic for a response.
    pub const RESPONSE_TOPIC: u8 = 8;
    /// The data that matches a response to its request.
    pub const CORRELATION_DATA: u8 = 9;
    /// A client's number for a subscription.
    pub const SUBSCRIPTION_ID: u8 = 11;
    /// Seconds for which a session outlives its connection.
    pub const SESSION_EXPIRY: u8 = 17;
    /// The client id that a broker chose.
    pub const ASSIGNED_CLIENT_ID: u8 = 18;
    /// The keep alive that a broker chose.
    pub const SERVER_KEEP_ALIVE: u8 = 19;
    /// The authentication method.
    pub const AUTH_METHOD: u8 = 21;
    /// The authentication data.
    pub const AUTH_DATA: u8 = 22;
    /// Whether a client wants reason strings.
    pub const PROBLEM_INFORMATION: u8 = 23;
    /// Seconds before a will is published.
    pub const WILL_DELAY: u8 = 24;
    /// Whether a client requests response information.
    pub const REQUEST_RESPONSE_INFORMATION: u8 = 25;
    /// The basis for response topics.
    pub const RESPONSE_INFORMATION: u8 = 26;
    /// Another broker.
    pub const SERVER_REFERENCE: u8 = 28;
    /// The reason string.
    pub const REASON: u8 = 31;
    /// The maximum number of `QoS` 1 and `QoS` 2 messages in flight.
    pub const RECEIVE_MAX: u8 = 33;
    /// Topic aliases that may be used.
    pub const TOPIC_ALIAS_MAX: u8 = 34;
    /// A number that stands for a topic.
    pub const TOPIC_ALIAS: u8 = 35;
    /// The highest supported `QoS`.
    pub const QOS_MAX: u8 = 36;
    /// Whether messages are retained.
    pub const RETAIN_AVAILABLE: u8 = 37;
    /// A header.
    pub const USER: u8 = 38;
    /// The maximum packet size in bytes.
    pub const PACKET_BYTES_MAX: u8 = 39;
    /// Whether wildcard subscriptions are supported.
    pub const WILDCARDS_AVAILABLE: u8 = 40;
    /// Whether subscription identifiers are supported.
    pub const SUBSCRIPTION_IDS_AVAILABLE: u8 = 41;
    /// Whether shared subscriptions are supported.
    pub const SHARED_AVAILABLE: u8 = 42;
}

/// The value of a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value<'a> {
    /// A number.
    Number(u32),
    /// Text.
    Text(&'a str),
    /// Bytes.
    Bytes(&'a [u8]),
    /// A name and a value.
    Pair(&'a str, &'a str),
}

impl<'a> Value<'a> {
    fn read(id: u8, fields: &mut Fields<'a>) -> Result<Self, WireError> {
        Ok(match id {
            id::PAYLOAD_FORMAT
            | id::PROBLEM_INFORMATION
            | id::REQUEST_RESPONSE_INFORMATION
            | id::QOS_MAX
            | id::RETAIN_AVAILABLE
            | id::WILDCARDS_AVAILABLE
            | id::SUBSCRIPTION_IDS_AVAILABLE
            | id::SHARED_AVAILABLE => Self::Number(fields.u8()?.into()),
            id::SERVER_KEEP_ALIVE | id::RECEIVE_MAX | id::TOPIC_ALIAS_MAX | id::TOPIC_ALIAS => {
                Self::Number(fields.u16()?.into())
            }
            id::MESSAGE_EXPIRY | id::SESSION_EXPIRY | id::WILL_DELAY | id::PACKET_BYTES_MAX => {
                Self::Number(fields.u32()?)
            }
            id::SUBSCRIPTION_ID => {
                Self::Number(u32::try_from(fields.short_number()?).unwrap_or(u32::MAX))
            }
            id::CORRELATION_DATA | id::AUTH_DATA => Self::Bytes(fields.bytes()?),
            id::USER => Self::Pair(fields.text()?, fields.text()?),
            id::CONTENT_TYPE
            | id::RESPONSE_TOPIC
            | id::ASSIGNED_CLIENT_ID
            | id::AUTH_METHOD
            | id::RESPONSE_INFORMATION
            | id::SERVER_REFERENCE
            | id::REASON => Self::Text(fields.text()?),
            _ => return Err(WireError::malformed("unknown property identifier")),
        })
    }

    /// Returns true if a property may have that value.
    fn is_valid(self, id: u8) -> bool {
        match self {
            Self::Number(number) => match id {
                id::PAYLOAD_FORMAT | id::PROBLEM_INFORMATION | id::REQUEST_RESPONSE_INFORMATION => {
                    number <= 1
                }
                id::RECEIVE_MAX | id::PACKET_BYTES_MAX | id::SUBSCRIPTION_ID => number > 0,
                _ => true,
            },
            Self::Text(topic) if id == id::RESPONSE_TOPIC => !topic.contains(['+', '#']),
            _ => true,
        }
    }
}

/// A set of properties, one bit for each.
pub(super) const fn set(ids: &[u8]) -> u64 {
    let (mut set, mut left) = (0, ids);
    while let [id, rest @ ..] = left {
        set |= 1 << *id;
        left = rest;
    }
    set
}

/// The validated properties of a packet, in their original order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Properties<'a> {
    bytes: &'a [u8],
}

impl<'a> Properties<'a> {
    /// Reads them; `allowed` are those that the packet may have.
    pub(super) fn read(fields: &mut Fields<'a>, allowed: u64) -> Result<Self, WireError> {
        let length = fields.short_number()?;
        let bytes = fields.take(length)?;
        let mut left = Fields::new(bytes);
        let mut seen = 0;
        while !left.left.is_empty() {
            let id = left.u8()?;
            let value = Value::read(id, &mut left)?;
            let bit = 1 << id;
            if allowed & bit == 0 {
                // Section 2.2.2.2 has the general rule, and MQTT-3.3.4-6 the exception.
                let error = match id {
                    id::SUBSCRIPTION_ID => WireError::protocol,
                    _ => WireError::malformed,
                };
                return Err(error("a property is not valid for this packet type"));
            }
            if seen & bit != 0 && id != id::USER {
                return Err(WireError::protocol("a property appears more than once"));
            }
            if !value.is_valid(id) {
                return Err(WireError::protocol("a property has an invalid value"));
            }
            seen |= bit;
        }
        Ok(Self { bytes })
    }

    /// Returns the properties in their original encoding.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the identifier and value of each property, in the order of the packet.
    pub fn iter(&self) -> impl Iterator<Item = (u8, Value<'a>)> + use<'a> {
        let mut left = Fields::new(self.bytes);
        std::iter::from_fn(move || {
            let id = left.u8().ok()?;
            Some((id, Value::read(id, &mut left).ok()?))
        })
    }

    /// Returns the value of a numeric property.
    pub fn number(self, id: u8) -> Option<u32> {
        self.iter().find_map(|(it, value)| match value {
            Value::Number(number) if it == id => Some(number),
            _ => None,
        })
    }

    /// Returns true if there is such a property.
    pub fn has(self, id: u8) -> bool {
        self.iter().any(|(it, _)| it == id)
    }
}

/// Appends a property.
pub fn put(out: &mut Vec<u8>, id: u8, value: Value<'_>) {
    out.push(id);
    match value {
        Value::Number(number) => match id {
            id::SERVER_KEEP_ALIVE | id::RECEIVE_MAX | id::TOPIC_ALIAS_MAX | id::TOPIC_ALIAS => {
                let number = u16::try_from(number).unwrap_or(u16::MAX);
                out.extend_from_slice(&number.to_be_bytes());
            }
            id::MESSAGE_EXPIRY | id::SESSION_EXPIRY | id::WILL_DELAY | id::PACKET_BYTES_MAX => {
                out.extend_from_slice(&number.to_be_bytes());
            }
            id::SUBSCRIPTION_ID => put_number(out, usize::try_from(number).unwrap_or(usize::MAX)),
            _ => out.push(u8::try_from(number).unwrap_or(u8::MAX)),
        },
        Value::Text(text) => put_bytes(out, text.as_bytes()),
        Value::Bytes(bytes) => put_bytes(out, bytes),
        Value::Pair(name, text) => {
            put_bytes(out, name.as_bytes());
            put_bytes(out, text.as_bytes());
        }
    }
}
