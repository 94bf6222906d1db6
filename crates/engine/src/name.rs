//! Validated names, and the numeric IDs that represent them in records.
//!
//! A name is 1 to 255 bytes of UTF-8 without control characters. It is never used as a file path.

use crate::limits::NAME_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;
use thiserror::Error;

/// A validated name of a namespace, exchange, queue, topic or subscriber.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, derive_more::Debug)]
#[debug("{_0:?}")]
#[serde(transparent)]
pub struct Name(Arc<str>);

/// The reason why a name is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum NameError {
    /// It is empty.
    #[error("a name must not be empty")]
    Empty,
    /// It has more than [`NAME_BYTES_MAX`] bytes.
    #[error("a name must not exceed {NAME_BYTES_MAX} bytes")]
    TooLong,
    /// It is not UTF-8.
    #[error("a name must be valid UTF-8")]
    NotUtf8,
    /// It contains a control character.
    #[error("a name must not contain control characters")]
    Control,
}

impl Name {
    /// Validates the bytes and copies them into a name.
    pub fn new(bytes: &[u8]) -> Result<Self, NameError> {
        Self::check(bytes).map(|text| Self(Arc::from(text)))
    }

    /// Returns a pattern of names, which must never be stored or sent.
    pub(crate) fn unchecked(pattern: &str) -> Self {
        Self(Arc::from(pattern))
    }

    /// Validates the bytes as a name without copying them.
    pub fn check(bytes: &[u8]) -> Result<&str, NameError> {
        if bytes.is_empty() {
            return Err(NameError::Empty);
        }
        if bytes.len() > NAME_BYTES_MAX {
            return Err(NameError::TooLong);
        }
        let text = std::str::from_utf8(bytes).map_err(|_| NameError::NotUtf8)?;
        if text.chars().any(char::is_control) {
            return Err(NameError::Control);
        }
        Ok(text)
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::borrow::Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// Returns the entries of one namespace in the order of their names, starting after `after`. An
/// invalid name counts as no name.
pub(crate) fn in_namespace<'a, T>(
    map: &'a BTreeMap<(NamespaceId, Name), T>,
    namespace: NamespaceId,
    after: Option<&str>,
) -> impl Iterator<Item = (&'a Name, &'a T)> + use<'a, T> {
    // The empty string sorts before every valid name.
    let after = after
        .and_then(|name| Name::new(name.as_bytes()).ok())
        .unwrap_or_else(|| Name(Arc::default()));
    let rest = map.range((Bound::Excluded((namespace, after)), Bound::Unbounded));
    rest.take_while(move |((of, _), _)| *of == namespace).map(|((_, name), value)| (name, value))
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The ID of a namespace. IDs are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NamespaceId(pub u32);

/// The ID of an exchange. IDs are never reused, and 0 is the default exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ExchangeId(pub u32);

/// The ID of a queue.
///
/// IDs below 2³¹ belong to durable queues and are never reused. The others belong to the transient
/// queues of the current run and are never written to a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QueueId(pub u32);

impl NamespaceId {
    /// The namespace `/`, which always exists.
    pub const DEFAULT: Self = Self(0);
}

impl ExchangeId {
    /// The nameless default exchange, which treats the routing key as a queue name.
    pub const DEFAULT: Self = Self(0);
}

impl QueueId {
    pub(crate) const TRANSIENT: u32 = 1 << 31;
    /// The queue of a delivery whose message has been canceled. No queue has this ID.
    pub(crate) const CANCELED: Self = Self(u32::MAX);

    /// Returns true if the queue is part of the durable state and survives a restart.
    pub fn is_durable(self) -> bool {
        self.0 < Self::TRANSIENT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_bounds() {
        assert_eq!(Name::new(b""), Err(NameError::Empty));
        assert_eq!(Name::new(&[b'a'; 256]), Err(NameError::TooLong));
        assert_eq!(Name::new(b"a\nb"), Err(NameError::Control));
        assert_eq!(Name::new("a\u{85}b".as_bytes()), Err(NameError::Control));
        assert_eq!(Name::new(&[0xff]), Err(NameError::NotUtf8));
        assert_eq!(Name::new("größe/1".as_bytes()).map(|n| n.to_string()), Ok("größe/1".into()));
    }
}
