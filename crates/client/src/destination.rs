//! The destinations that clients publish and subscribe to.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use courant_wire::binary::request::RequestError;
use courant_wire::limits::NAME_BYTES_MAX;
use courant_wire::text::DestinationKind;
use courant_wire::{NameError, Text, binary, escape, text, validate_name};

/// A queue, topic or exchange, with an optional key. It is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    kind: DestinationKind,
    name: Arc<[u8]>,
    key: Arc<[u8]>,
}

/// The reason that a destination is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DestinationError {
    /// The name is invalid.
    #[error("invalid destination name: {0}")]
    Name(NameError),
    /// The key is too long.
    #[error("{0}")]
    Key(RequestError),
    /// The string does not have the syntax of a destination.
    #[error("expected queue:NAME, topic:NAME or exchange:NAME, optionally followed by key:KEY")]
    Form,
}

impl Destination {
    /// Creates a destination for the named queue.
    pub fn queue(name: &str) -> Result<Self, DestinationError> {
        Self::of(DestinationKind::Queue, name, &[])
    }

    /// Creates a destination for the named topic.
    pub fn topic(name: &str) -> Result<Self, DestinationError> {
        Self::of(DestinationKind::Topic, name, &[])
    }

    /// Creates a destination for the named exchange. `key` is the routing key when publishing, and
    /// the binding key when subscribing.
    pub fn exchange(name: &str, key: &[u8]) -> Result<Self, DestinationError> {
        Self::of(DestinationKind::Exchange, name, key)
    }

    /// Sets the key of a topic or exchange destination.
    pub fn with_key(mut self, key: &[u8]) -> Result<Self, DestinationError> {
        if key.len() > NAME_BYTES_MAX {
            return Err(DestinationError::Key(RequestError::NameTooLong));
        }
        self.key = key.into();
        Ok(self)
    }

    fn of(kind: DestinationKind, name: &str, key: &[u8]) -> Result<Self, DestinationError> {
        let name = validate_name(name.as_bytes()).map_err(DestinationError::Name)?;
        Self { kind, name: name.as_bytes().into(), key: Arc::default() }.with_key(key)
    }

    /// Compares two destinations, with a fast path for clones.
    pub(crate) fn is(&self, other: &Self) -> bool {
        let is_clone = Arc::ptr_eq(&self.name, &other.name) && Arc::ptr_eq(&self.key, &other.key);
        is_clone && self.kind == other.kind || self == other
    }

    pub(crate) fn is_queue(&self) -> bool {
        self.kind == DestinationKind::Queue
    }

    /// Returns the name, without the type and the key.
    pub fn name(&self) -> &str {
        // invariant: the name was validated when the destination was created.
        std::str::from_utf8(&self.name).unwrap_or_default()
    }

    /// Returns the type and the unescaped name, as administration requests take them.
    pub(crate) fn target(&self) -> String {
        format!("{}:{}", self.kind.name(), self.name())
    }

    pub(crate) fn wire(&self) -> binary::Destination<'_> {
        binary::Destination { kind: self.kind, raw_name: &self.name, key: &self.key }
    }
}

/// Formats the destination in text protocol syntax, such as `exchange:logs key:app.error`.
impl fmt::Display for Destination {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let escaped = |bytes| {
            let mut word = Vec::new();
            escape(&mut word, bytes);
            String::from_utf8_lossy(&word).into_owned()
        };
        write!(formatter, "{}:{}", self.kind.name(), escaped(&self.name))?;
        if self.key.is_empty() {
            return Ok(());
        }
        write!(formatter, " key:{}", escaped(&self.key))
    }
}

impl FromStr for Destination {
    type Err = DestinationError;

    fn from_str(words: &str) -> Result<Self, DestinationError> {
        let (place, key) = words.split_once(" key:").unwrap_or((words, ""));
        let place = text::Destination::parse(place.as_bytes()).ok_or(DestinationError::Form)?;
        let (mut name, mut room) = (Vec::new(), Vec::new());
        let name = place.name(&mut name).map_err(DestinationError::Name)?;
        let key = Text::new(key.as_bytes()).bytes(&mut room).map_err(|_| DestinationError::Form)?;
        Self::of(place.kind, name, key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_words_mean_the_same() {
        let exchange = Destination::exchange("a b", b"k \xff").map(|to| to.to_string());
        assert_eq!(exchange.as_deref(), Ok("exchange:a%20b key:k%20%FF"));
        for words in ["queue:orders", "topic:news", "exchange:a%20b key:k%20%FF"] {
            assert_eq!(words.parse().map(|to: Destination| to.to_string()).as_deref(), Ok(words));
        }
        for words in ["", "orders", "queue:", "queue:%zz", "queue:a key:%"] {
            assert!(words.parse::<Destination>().is_err(), "{words}");
        }
    }
}
