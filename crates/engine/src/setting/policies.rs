//! The complete settings of a queue.

use crate::internal::role::QueueRole;
use crate::limits::PRIORITY_DEFAULT_MAX;
use crate::setting::QueueOptions;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;
use std::sync::Arc;

/// How the delay before a retry grows. The numbers are part of the storage format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[repr(u8)]
pub enum Backoff {
    /// The delay is constant.
    #[default]
    Fixed = 1,
    /// The delay doubles with each failed attempt.
    Exponential = 2,
}

/// The rules that a queue follows. The numbers are part of the storage format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
#[repr(u8)]
pub enum QueueType {
    /// Limits count all messages, including their properties.
    #[default]
    Native = 1,
    /// The rules of a classic queue of `RabbitMQ`: limits count the bodies of ready messages.
    Classic = 2,
    /// Like [`Self::Classic`], for a queue that was declared as a quorum queue.
    Quorum = 3,
}

/// The `x-overflow` argument of a queue. The numbers are part of the storage format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
#[repr(u8)]
pub enum AmqpOverflow {
    /// The queue was declared without it.
    #[default]
    Unset = 1,
    /// `drop-head`.
    DropHead = 2,
    /// `reject-publish`.
    RejectPublish = 3,
    /// `reject-publish-dlx`: a rejected message is also dead-lettered.
    RejectPublishDlx = 4,
}

/// The default upper limit of a [`Backoff::Exponential`] delay: one hour.
pub const RETRY_DELAY_MAX_MS: u64 = 3_600_000;
/// The default deduplication window: five minutes.
pub const DEDUP_WINDOW_MS: u64 = 300_000;
/// The first bit of [`QueuePolicies::explicit`] that marks a change. Every tag is lower.
pub(crate) const CHANGED_FROM: u8 = 32;

/// All settings of a queue: [`QueueOptions`] and the settings that later releases added.
///
/// Future releases may add fields, so create a value from the options and then modify it.
///
/// ```
/// use courant_engine::{QueueOptions, QueuePolicies};
/// let mut policies = QueuePolicies::from(QueueOptions::default());
/// policies.retry_delay_ms = Some(1000);
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, SmartDefault, derive_more::Deref)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is a policy")]
pub struct QueuePolicies {
    /// The basic settings.
    #[deref]
    pub options: QueueOptions,
    /// How long a message is delayed after a failed attempt. With `None`, it is ready immediately.
    pub retry_delay_ms: Option<u64>,
    /// How the retry delay grows.
    #[default(Backoff::Fixed)]
    pub retry_backoff: Backoff,
    /// The upper limit of an exponential retry delay.
    #[default(RETRY_DELAY_MAX_MS)]
    pub retry_delay_max_ms: u64,
    /// Whether each delay is shortened by up to half, to spread out retries.
    pub retry_jitter: bool,
    /// The destination of messages that are rejected, expire, fail too often or overflow the queue.
    ///
    /// The value is `queue:NAME`, `topic:NAME`, `exchange:NAME`, or `none` to discard them. If it
    /// is not set, a queue with `max_attempts` gets its own dead-letter queue. See
    /// [`Self::dead_letters`].
    pub dead_letter: Option<Arc<str>>,
    /// The routing key for dead letters. With `None`, they keep their original key.
    pub dead_letter_key: Option<Arc<str>>,
    /// Whether one consumer receives all messages, and the next takes over only when it leaves.
    pub single_active: bool,
    /// Whether delivery is paused.
    pub paused: bool,
    /// The highest effective priority. Higher ones are treated as this one, and 0 means FIFO order.
    #[default(PRIORITY_DEFAULT_MAX)]
    pub max_priority: u8,
    /// How long a deduplication key is remembered. 0 disables deduplication.
    #[default(DEDUP_WINDOW_MS)]
    pub dedup_window_ms: u64,
    /// How long messages are retained after they were admitted, even if they are acknowledged.
    pub retain_ms: Option<u64>,
    /// The maximum total size of retained acknowledged messages, in bytes.
    pub retain_bytes: Option<u64>,
    /// Whether ordering keys take turns.
    pub fair_share: bool,
    /// The maximum number of unacked messages per ordering key. Requires `fair_share`.
    pub key_concurrency: Option<u32>,
    /// The maximum number of deliveries per second per ordering key. Requires `fair_share`.
    pub key_rate: Option<u32>,
    /// The number of messages that a key gets per turn, as in `gold=5,silver=2`. Other keys get 1.
    pub key_weights: Option<Arc<str>>,
    /// The rules that the queue follows.
    pub queue_type: QueueType,
    /// The `x-overflow` argument with which the queue was declared.
    pub amqp_overflow: AmqpOverflow,
    /// How long an AMQP consumer may leave a message unacked. The default is 12 hours.
    pub consumer_timeout_ms: Option<u64>,
    /// The AMQP arguments of the declaration as a JSON object, if the settings do not reproduce
    /// them.
    #[serde(default)]
    pub arguments: Option<Arc<str>>,
    /// The settings that were explicitly set to their defaults, as one bit per tag. The upper half
    /// has those that an operator has changed.
    #[serde(default)]
    pub(crate) explicit: u64,
}

impl From<QueueOptions> for QueuePolicies {
    fn from(options: QueueOptions) -> Self {
        Self { options, ..Self::default() }
    }
}

/// The destination of a queue's dead letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadLetters<'a> {
    /// They are discarded and counted.
    None,
    /// They go to the queue `NAME/dead`, which is created for the first dead letter.
    Own,
    /// They go to this destination.
    To(&'a str),
}

/// The destination that discards dead letters.
const NOWHERE: &str = "none";
/// The destination that routes a message to the queue named by its routing key.
const DEFAULT_EXCHANGE: &str = "exchange:";

impl QueuePolicies {
    /// Returns true for a classic or quorum queue.
    #[inline]
    pub fn follows_rabbitmq(&self) -> bool {
        self.queue_type != QueueType::Native
    }

    /// Returns true for a quorum queue that has the limit of 20 redeliveries without having
    /// declared it, as in `RabbitMQ` 4. A policy's `delivery-limit` replaces such a limit.
    pub fn has_default_delivery_limit(&self) -> bool {
        self.queue_type == QueueType::Quorum
            && self.max_attempts == Some(21)
            && self.arguments.as_ref().is_some_and(|it| !it.contains("\"x-delivery-limit\""))
    }

    /// Adds the explicit defaults and the arguments of an equal declaration, if any are missing.
    pub(crate) fn completed_by(&self, declared: &Self) -> Option<Self> {
        let arguments = self.arguments.clone().or_else(|| declared.arguments.clone());
        let unchanged = !self.explicit >> CHANGED_FROM;
        let explicit = self.explicit | (declared.explicit & unchanged);
        let all = Self { arguments, explicit, ..self.clone() };
        (all != *self).then_some(all)
    }

    /// Returns the values alone, without the record of how they were declared.
    #[must_use]
    pub fn values_only(&self) -> Self {
        Self { arguments: None, explicit: 0, ..self.clone() }
    }

    /// Returns true if the queue stores the size of each body instead of the whole message's.
    pub(crate) fn counts_bodies(&self) -> bool {
        self.follows_rabbitmq() && self.max_bytes.is_some()
    }

    /// Returns true if the queue retains acknowledged messages.
    pub fn retains(&self) -> bool {
        self.retain_ms.is_some() || self.retain_bytes.is_some()
    }

    /// Returns true if the queue adds conditions of its own to each message.
    pub(crate) fn adds_conditions(&self) -> bool {
        self.message_ttl_ms.is_some() || self.retains()
    }

    /// Returns the role of the queue `name`, whose own settings these are. `exists` tells whether
    /// another queue exists.
    ///
    /// Any application can call a work queue `lab/results`. Such a queue holds results only if
    /// `lab` exists, or if it was declared as the SDKs do: with a TTL and without dead letters.
    #[doc(hidden)]
    pub fn role(&self, name: &str, exists: impl FnOnce(&str) -> bool) -> QueueRole {
        let role = QueueRole::of_name(name);
        if role != QueueRole::Results {
            return role;
        }
        let is_owned = self.is_for_results() || role.owning_queue(name).is_some_and(exists);
        if is_owned && !self.follows_rabbitmq() { role } else { QueueRole::Ordinary }
    }

    /// Returns true if messages expire without becoming dead letters, as the SDKs' results do.
    pub(crate) fn is_for_results(&self) -> bool {
        self.message_ttl_ms.is_some() && self.dead_letter.as_deref() == Some(NOWHERE)
    }

    /// Returns the effective destination of dead letters.
    pub fn dead_letters(&self) -> DeadLetters<'_> {
        match &self.dead_letter {
            Some(to) if **to == *NOWHERE => DeadLetters::None,
            Some(to) => DeadLetters::To(to),
            None if self.max_attempts.is_some() && self.durable && !self.auto_delete => {
                DeadLetters::Own
            }
            None => DeadLetters::None,
        }
    }

    /// Returns true if `text` is a valid dead-letter destination.
    pub(crate) fn is_destination(text: &str) -> bool {
        let place =
            ["queue:", "topic:", "exchange:"].iter().find_map(|kind| text.strip_prefix(kind));
        text == NOWHERE
            || text == DEFAULT_EXCHANGE
            || place.is_some_and(|name| crate::name::Name::check(name.as_bytes()).is_ok())
    }

    /// Returns the delay after `failed` failed attempts. The jitter is derived from `salt`.
    pub(crate) fn retry_delay(&self, failed: u16, salt: u64) -> u64 {
        let Some(first_ms) = self.retry_delay_ms else { return 0 };
        let doubled = u32::from(failed.saturating_sub(1)).min(40);
        let delay_ms = match self.retry_backoff {
            Backoff::Fixed => first_ms,
            Backoff::Exponential => {
                first_ms.saturating_mul(1 << doubled).min(self.retry_delay_max_ms.max(first_ms))
            }
        };
        if !self.retry_jitter {
            return delay_ms;
        }
        let half = delay_ms / 2;
        delay_ms - crate::exchange::hash::mix(salt ^ u64::from(failed)) % (half + 1)
    }
}

/// Parses keys and weights, such as `gold=5,silver=2`. Returns `None` if the text is invalid.
pub(crate) fn weights_in(text: &str) -> Option<Vec<(&[u8], u32)>> {
    text.split(',').map(weight_in).collect()
}

pub(crate) fn weight_in(part: &str) -> Option<(&[u8], u32)> {
    let (key, weight) = part.trim().rsplit_once('=')?;
    let weight = weight.parse().ok().filter(|weight| (1..=1000).contains(weight))?;
    (!key.is_empty()).then_some((key.as_bytes(), weight))
}
