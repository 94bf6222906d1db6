//! AMQP-only message metadata, as it is stored in [`Properties::extension`].
//!
//! The extension is a list of fields. Each has a tag (u8), a length (big-endian u32) and a value.

use courant_engine::{Properties, Value};

/// Reads and writes AMQP-only message metadata.
#[derive(Debug, Clone, Copy, Default)]
pub struct AmqpExtension<'a>(&'a [u8]);

impl<'a> AmqpExtension<'a> {
    /// The number that identifies this extension.
    pub const PROTOCOL: u8 = 1;
    /// The `expiration` property as it was sent.
    pub const EXPIRATION: u8 = 1;
    /// The header table, if the broker's headers do not reproduce it.
    pub const HEADERS: u8 = 2;
    /// An empty field that indicates delivery mode 1.
    pub const TRANSIENT: u8 = 3;
    /// The encoded properties, if the broker's properties do not reproduce them.
    pub const PROPERTIES: u8 = 4;
    /// One routing key of the `CC` header.
    pub const COPY_KEY: u8 = 5;
    /// One routing key of the `BCC` header.
    pub const BLIND_COPY_KEY: u8 = 6;
    /// The header that delays a message, in milliseconds.
    pub const DELAY_HEADER: &'static str = "x-delay";

    /// Returns the extension of a message, which is empty if it came from another protocol.
    pub fn of(properties: &Properties<'a>) -> Self {
        Self(properties.extension.filter(|(it, _)| *it == Self::PROTOCOL).map_or(&[], |(_, it)| it))
    }

    /// Appends a field to an extension.
    pub fn put(out: &mut Vec<u8>, tag: u8, value: &[u8]) {
        out.push(tag);
        out.extend_from_slice(&u32::try_from(value.len()).unwrap_or(u32::MAX).to_be_bytes());
        out.extend_from_slice(value);
    }

    /// Returns the tag and the value of each field.
    pub fn fields(self) -> impl Iterator<Item = (u8, &'a [u8])> {
        let mut left = self.0;
        std::iter::from_fn(move || {
            let (&[tag, length @ ..], rest) = left.split_first_chunk::<5>()?;
            let (value, rest) =
                rest.split_at_checked(u32::from_be_bytes(length).try_into().ok()?)?;
            left = rest;
            Some((tag, value))
        })
    }

    /// Returns the routing keys of the `CC` and `BCC` headers.
    pub(crate) fn more_keys(self) -> Vec<&'a [u8]> {
        self.fields().filter(|(tag, _)| Self::is_key(*tag)).map(|(_, key)| key).collect()
    }

    /// Returns the extension without these keys.
    pub(crate) fn without_keys(self) -> Vec<u8> {
        let mut out = Vec::new();
        for (tag, value) in self.fields().filter(|(tag, _)| !Self::is_key(*tag)) {
            Self::put(&mut out, tag, value);
        }
        out
    }

    fn is_key(tag: u8) -> bool {
        matches!(tag, Self::COPY_KEY | Self::BLIND_COPY_KEY)
    }

    /// Returns the delay that an `x-delay` header requests: a positive number, also as text.
    pub fn delay_ms(value: Value<'_>) -> Option<i64> {
        #[expect(clippy::cast_possible_truncation, reason = "it saturates, and drops the fraction")]
        let delay_ms = match value {
            Value::Int(number) => number,
            Value::Float(number) => number as i64,
            Value::Text(text) => text.parse::<f64>().ok()? as i64,
            _ => return None,
        };
        (delay_ms > 0).then_some(delay_ms)
    }

    /// Returns `RabbitMQ`'s name for the cause of a dead letter.
    pub fn death_reason(cause: &str) -> &str {
        match cause {
            "overflow" => "maxlen",
            "max-attempts" => "delivery_limit",
            other => other,
        }
    }
}
