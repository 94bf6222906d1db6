//! Outgoing messages and their properties.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use courant_wire::Limits;
use courant_wire::binary::{Header, Properties, Property, Value};
use courant_wire::text::Confirm as Level;

use crate::error::PublishError;
use crate::limits::milliseconds;
use crate::options::setters::setters;

/// A message to publish. Any value that converts into [`Bytes`] also converts into a message
/// without properties.
///
/// ```
/// use courant_client::{NewMessage, Property};
/// let message = NewMessage::new("{}")
///     .header("source", "shop")
///     .with(Property::ContentType("application/json"))
///     .mandatory();
/// ```
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct NewMessage {
    pub(crate) payload: Bytes,
    /// The encoded properties.
    pub(crate) properties: Vec<u8>,
    /// A header name is too long to encode.
    is_unsayable: bool,
    pub(crate) level: Option<Level>,
    pub(crate) is_transient: bool,
    pub(crate) is_mandatory: bool,
    pub(crate) is_urgent: bool,
    pub(crate) timeout: Option<Duration>,
    /// The queue of the job whose ack waits for this message.
    pub(crate) job_queue: Option<Arc<str>>,
}

impl<T: Into<Bytes>> From<T> for NewMessage {
    #[inline]
    fn from(payload: T) -> Self {
        Self::new(payload)
    }
}

impl NewMessage {
    /// Creates a message with a payload and no properties.
    #[inline]
    pub fn new(payload: impl Into<Bytes>) -> Self {
        Self { payload: payload.into(), ..Self::default() }
    }

    /// Adds a property. Only headers may be added more than once.
    #[must_use]
    pub fn with(mut self, property: Property<'_>) -> Self {
        match property {
            Property::Header(Header { name, .. }) if u16::try_from(name.len()).is_err() => {
                self.is_unsayable = true;
            }
            property => property.write(&mut self.properties),
        }
        self
    }

    /// Adds a text header. Use [`NewMessage::with`] for other value types.
    #[must_use]
    pub fn header(self, name: &str, value: &str) -> Self {
        self.with(Property::Header(Header { name, value: Value::Text(value) }))
    }

    /// Sets how long the message may stay in a queue before it expires. The minimum is 1 ms.
    #[must_use]
    pub fn time_to_live(self, time: Duration) -> Self {
        self.with(Property::TimeToLive(milliseconds(time).max(1)))
    }

    /// Delays delivery of the message by at least `time`.
    #[must_use]
    pub fn delay(self, time: Duration) -> Self {
        self.with(Property::Delay(milliseconds(time)))
    }

    /// Delays delivery of the message until at least `time`.
    #[must_use]
    pub fn deliver_at(self, time: SystemTime) -> Self {
        let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.with(Property::DeliverAt(milliseconds(since_epoch)))
    }

    /// Sets the MIME type of the payload, replacing any earlier one.
    #[must_use]
    pub fn content_type(mut self, content_type: &str) -> Self {
        let earlier = std::mem::take(&mut self.properties);
        for property in Properties::of_server(&earlier).unwrap_or_default().iter() {
            if !matches!(property, Property::ContentType(_)) {
                property.write(&mut self.properties);
            }
        }
        self.with(Property::ContentType(content_type))
    }

    /// Sets the priority. Higher priorities are delivered first, and the default is 0. The queue's
    /// `max_priority` setting, 31 by default, caps the value.
    #[must_use]
    pub fn priority(self, priority: u8) -> Self {
        self.with(Property::Priority(priority))
    }

    /// Sets the ordering key. Messages with the same key are processed one at a time, in order.
    #[must_use]
    pub fn ordering_key(self, key: &[u8]) -> Self {
        self.with(Property::OrderingKey(key))
    }

    /// Sets the deduplication key. While the broker remembers the key, it discards duplicates and
    /// confirms them with the ID of the original message.
    #[must_use]
    pub fn dedup_key(self, key: &[u8]) -> Self {
        self.with(Property::DedupKey(key))
    }

    setters! {
        /// Replaces the payload.
        pub fn payload(payload: impl Into<Bytes>) => payload = payload.into();

        /// Sets the confirm level of this message, overriding that of its publisher.
        pub fn level(level: Level) => level = Some(level);

        /// Marks the message as transient, so it is not guaranteed to survive a broker restart.
        pub fn transient() => is_transient = true;

        /// Marks the message as mandatory. If it is unroutable, publishing fails with
        /// [`PublishError::Returned`].
        pub fn mandatory() => is_mandatory = true;

        /// Makes publishing fail instead of waiting when the broker is low on memory or disk space.
        pub fn urgent() => is_urgent = true;

        /// Overrides [`Options::timeout`](crate::Options::timeout) for this message.
        pub fn timeout(timeout: Duration) => timeout = Some(timeout);
    }

    /// Returns the payload.
    pub fn body(&self) -> &Bytes {
        &self.payload
    }

    /// Returns the properties, including the headers.
    pub fn properties(&self) -> Properties<'_> {
        Properties::of_server(&self.properties).unwrap_or_default()
    }

    pub(crate) fn has_header(&self, name: &str) -> bool {
        self.properties().iter().any(|it| matches!(it, Property::Header(it) if it.name == name))
    }

    pub(crate) fn ordering_key_value(&self) -> Option<&[u8]> {
        self.properties().iter().find_map(|property| match property {
            Property::OrderingKey(key) => Some(key),
            _ => None,
        })
    }

    /// Validates the message. The broker would reject a whole frame for one invalid message.
    #[inline]
    pub(crate) fn check(&self) -> Result<(), PublishError> {
        let limits = &Limits::DEFAULT;
        let bytes_max = limits.body_bytes_max;
        if self.payload.len() > bytes_max {
            return Err(PublishError::TooLarge { bytes_max });
        }
        if self.is_unsayable || self.properties.len() > usize::from(u16::MAX) {
            return Err(PublishError::TooMuchSaid);
        }
        if self.properties.is_empty() {
            return Ok(());
        }
        Properties::of_client(&self.properties, limits).map(drop).map_err(PublishError::Property)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_broker_would_refuse_is_refused_here() {
        assert_eq!(NewMessage::from("payload alone").check(), Ok(()));
        let with = |property| NewMessage::new("").with(property);
        let app = Property::AppId("a");
        assert_eq!(with(app).time_to_live(Duration::ZERO).header("k", "v").check(), Ok(()));
        let twice = with(app).with(app).check();
        assert!(matches!(twice, Err(PublishError::Property(_))), "{twice:?}");
        let unnamed = NewMessage::new("").header("", "v").check();
        assert!(matches!(unnamed, Err(PublishError::Property(_))), "{unnamed:?}");
        let long = "x".repeat(70_000);
        assert_eq!(with(Property::AppId(&long)).check(), Err(PublishError::TooMuchSaid));
        let named = NewMessage::new("").header(&long, "v").check();
        assert_eq!(named, Err(PublishError::TooMuchSaid));
    }
}
