//! The ID, headers and properties of a message. Its body and storage location are not defined here.

use serde::{Deserialize, Serialize};

/// The permanent ID of a message: the shard that admitted it and its sequence number there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageId {
    /// The shard that admitted it.
    pub shard: u16,
    /// The sequence number, assigned on admission. Durable and transient messages share one
    /// increasing counter.
    pub seq: u64,
}

/// A typed header value.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Value<'a> {
    /// A header that is present but has no value.
    Null,
    /// A Boolean.
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// A UTF-8 string.
    Text(&'a str),
    /// A byte string.
    Bytes(#[serde(with = "serde_bytes")] &'a [u8]),
    /// A timestamp, in milliseconds since the Unix epoch.
    Time(u64),
}

/// A message header. A name may occur more than once, and the order of headers is preserved.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Header<'a> {
    /// The header's name.
    pub name: &'a str,
    /// The header's value.
    #[serde(borrow)]
    pub value: Value<'a>,
}

/// The metadata that a publisher sends with a message's body. All fields are optional.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Properties<'a> {
    /// MIME type of the body.
    pub content_type: Option<&'a str>,
    /// Encoding of the body, such as `gzip`.
    pub content_encoding: Option<&'a str>,
    /// Typed, repeatable, ordered headers.
    pub headers: &'a [Header<'a>],
    /// Matches a reply to its request.
    pub correlation_id: Option<&'a [u8]>,
    /// The destination for replies.
    pub reply_to: Option<&'a str>,
    /// The priority, where 0 is the lowest. Most protocols use at most 9.
    pub priority: Option<u8>,
    /// The time after which the message is no longer delivered, in engine time (`Session::now`).
    pub deadline_ms: Option<u64>,
    /// The earliest time at which the message is delivered, in engine time (`Session::now`).
    pub deliver_at_ms: Option<u64>,
    /// Messages with the same key within the deduplication window are duplicates of the first.
    pub dedup_key: Option<&'a [u8]>,
    /// Messages with the same key are processed one at a time, in order.
    pub ordering_key: Option<&'a [u8]>,
    /// The publisher's timestamp, in Unix milliseconds.
    pub timestamp_ms: Option<u64>,
    /// The publishing application.
    pub app_id: Option<&'a str>,
    /// The publishing user.
    pub user_id: Option<&'a str>,
    /// W3C `traceparent`.
    pub trace: Option<&'a str>,
    /// Data that is specific to one protocol and opaque to the others: the protocol's number and
    /// the bytes.
    pub extension: Option<(u8, &'a [u8])>,
}

impl Properties<'static> {
    /// No properties, which is the common case.
    pub const NONE: Self = Self {
        content_type: None,
        content_encoding: None,
        headers: &[],
        correlation_id: None,
        reply_to: None,
        priority: None,
        deadline_ms: None,
        deliver_at_ms: None,
        dedup_key: None,
        ordering_key: None,
        timestamp_ms: None,
        app_id: None,
        user_id: None,
        trace: None,
        extension: None,
    };
}

impl Properties<'_> {
    /// Returns true if no property is set.
    #[inline]
    pub fn is_empty(&self) -> bool {
        *self == Properties::NONE
    }
}
