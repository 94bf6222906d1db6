//! Typed queue settings. A test compares them with the broker's table, `sdk/queue-settings.json`.

use std::time::Duration;

use courant_wire::admin::Settings;
use serde::Serialize;
use serde_json::Value;

use crate::destination::Destination;
use crate::limits::milliseconds;

/// The settings of a queue. See `docs/reference/queue-settings.md` for their ranges and defaults.
///
/// ```
/// use std::time::Duration;
///
/// use courant_client::QueueSettings;
/// let settings = QueueSettings::new().max_attempts(5).retry_delay(Duration::from_secs(10));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueSettings(Settings);

/// What a full queue does with a new message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Overflow {
    /// Reject the message.
    Reject,
    /// Block the publisher for up to 30 seconds, and then reject the message.
    Block,
    /// Drop the oldest message.
    DropOldest,
}

/// How the retry delay of a queue grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Backoff {
    /// The delay is constant.
    Fixed,
    /// The delay doubles after each failed attempt.
    Exponential,
}

/// The rules that a queue follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum QueueType {
    /// Courant's own rules.
    Native,
    /// The rules of an AMQP classic queue.
    Classic,
    /// The rules of an AMQP quorum queue.
    Quorum,
}

impl QueueSettings {
    /// Returns the default settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a setting by name, for one that has no method. In
    /// [`Client::change_queue`](crate::Client::change_queue), `Value::Null` resets a setting.
    #[must_use]
    pub fn set(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.insert(name.to_owned(), value.into());
        self
    }
}

impl From<QueueSettings> for Settings {
    fn from(settings: QueueSettings) -> Self {
        settings.0
    }
}

/// Converts the argument of a setting's method to its JSON form.
trait SettingValue {
    fn into_json(self) -> Value;
}

impl SettingValue for Duration {
    fn into_json(self) -> Value {
        milliseconds(self).into()
    }
}

impl SettingValue for &Destination {
    fn into_json(self) -> Value {
        self.target().into()
    }
}

macro_rules! serialized_as_is {
    ($($type:ty),*) => {$(
        impl SettingValue for $type {
            fn into_json(self) -> Value {
                serde_json::to_value(self).unwrap_or_default()
            }
        }
    )*};
}

serialized_as_is!(bool, u8, u16, u32, u64, &str, Overflow, Backoff, QueueType);

macro_rules! settings {
    ($($(#[$doc:meta])* $name:ident: $type:ty,)*) => {
        impl QueueSettings {$(
            $(#[$doc])*
            #[must_use]
            pub fn $name(self, value: $type) -> Self {
                self.set(stringify!($name), value.into_json())
            }
        )*}

        #[cfg(test)]
        const NAMES: &[&str] = &[$(stringify!($name)),*];
    };
}

settings! {
    /// Keep the queue and its messages across broker restarts.
    durable: bool,
    /// Restrict the queue to this connection, and delete it when the connection closes. Requires
    /// `durable` to be off.
    exclusive: bool,
    /// Redeliver a message that was not acknowledged within this time.
    visibility: Duration,
    /// Delete the queue when its last consumer leaves.
    auto_delete: bool,
    /// Hold at most this many messages. A native queue also counts unacked and delayed ones.
    max_length: u64,
    /// Hold at most this many bytes of messages.
    max_bytes: u64,
    /// Reject messages that are larger than this.
    max_message_bytes: u64,
    /// What to do with a new message when the queue is full.
    overflow: Overflow,
    /// Expire messages that have been in the queue for this long.
    message_ttl: Duration,
    /// Delete the queue after it has been unused for this long.
    expires: Duration,
    /// Dead-letter a message after this many failed delivery attempts.
    max_attempts: u16,
    /// Wait this long before redelivering a failed message.
    retry_delay: Duration,
    /// How the retry delay grows with each failed attempt.
    retry_backoff: Backoff,
    /// The maximum retry delay with exponential backoff.
    retry_delay_max: Duration,
    /// Shorten each retry delay randomly by up to half, to spread out retries.
    retry_jitter: bool,
    /// The destination for messages that are rejected, expire, run out of attempts or overflow the
    /// queue. With `max_attempts`, the default is the queue `NAME/dead`.
    dead_letter: &Destination,
    /// The routing key for dead letters. The default is the message's own routing key.
    dead_letter_key: &str,
    /// Deliver to one consumer at a time, and fail over to the next when it leaves.
    single_active: bool,
    /// Pause deliveries. The queue still accepts messages.
    paused: bool,
    /// The highest message priority. Higher priorities count as this one, and 0 delivers in arrival
    /// order.
    max_priority: u8,
    /// Discard a message as a duplicate if its deduplication key was already used within this time.
    dedup_window: Duration,
    /// Keep acknowledged messages for this long after they arrived, so that the queue can be
    /// rewound.
    retain: Duration,
    /// Keep at most this many bytes of acknowledged messages.
    retain_bytes: u64,
    /// Deliver round-robin across ordering keys, so that a busy key does not delay the others.
    fair_share: bool,
    /// With `fair_share`: the maximum number of unacked messages per ordering key.
    key_concurrency: u16,
    /// With `fair_share`: the maximum number of deliveries per second for each ordering key.
    key_rate: u32,
    /// With `fair_share`: the number of deliveries per turn for these ordering keys. Other keys get
    /// one.
    key_weights: &str,
    /// The rules that the queue follows. A queue declared over AMQP is classic or quorum.
    queue_type: QueueType,
    /// Redeliver a message that an AMQP consumer has not acknowledged within this time.
    consumer_timeout: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_of_the_broker_has_a_method() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../sdk/queue-settings.json");
        let table: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let settings = table.get("settings").and_then(Value::as_array).unwrap();
        let names = settings.iter().filter_map(|setting| setting.get("name")?.as_str());
        // `amqp_overflow` only records an argument of an AMQP declaration.
        assert_eq!(names.filter(|name| *name != "amqp_overflow").collect::<Vec<_>>(), NAMES);
    }
}
