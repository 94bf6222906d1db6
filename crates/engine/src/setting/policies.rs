//! All policies of a queue.

use crate::limits::PRIORITY_DEFAULT_MAX;
use crate::setting::QueueOptions;
use std::ops::Deref;
use std::sync::Arc;

/// How the delay before a retry grows. The numbers are part of the log's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u8)]
pub enum Backoff {
    /// It does not.
    #[default]
    Fixed = 1,
    /// It doubles with each failed attempt.
    Exponential = 2,
}

/// The rules that a queue follows. The numbers are part of the storage format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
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

/// The longest delay that [`Backoff::Exponential`] comes to, where the queue does not say: an hour.
pub const RETRY_DELAY_MAX_MS: u64 = 3_600_000;
/// For how long a deduplication key counts, where the queue does not say: five minutes.
pub const DEDUP_WINDOW_MS: u64 = 300_000;

/// All policies of a queue: [`QueueOptions`], and what later releases added. There may be more in
/// the next one, so it is made from options and then changed.
///
/// ```
/// use courant_engine::{QueueOptions, QueuePolicies};
/// let mut policies = QueuePolicies::from(QueueOptions::default());
/// policies.retry_delay_ms = Some(1000);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is a policy")]
pub struct QueuePolicies {
    /// What every queue has had from the beginning.
    pub options: QueueOptions,
    /// How long a message waits after a failed attempt; `None`: it is ready at once.
    pub retry_delay_ms: Option<u64>,
    /// How that grows.
    pub retry_backoff: Backoff,
    /// How far it grows.
    pub retry_delay_max_ms: u64,
    /// Whether each delay is shortened by up to a half, so that not all come at the same moment.
    pub retry_jitter: bool,
    /// Where messages go that were rejected, expired, failed too often or had no room:
    /// `queue:NAME`, `topic:NAME` or `exchange:NAME`; `none` for nowhere. Where it is not said, a
    /// queue with `max_attempts` has one of its own; see [`Self::dead_letters`].
    pub dead_letter: Option<Arc<str>>,
    /// The routing key that they get there; `None`: the one that they had.
    pub dead_letter_key: Option<Arc<str>>,
    /// Whether one consumer gets all messages, and the next one only after it.
    pub single_active: bool,
    /// Whether nothing is handed over.
    pub paused: bool,
    /// What higher priorities of messages count as; 0 for first in, first out.
    pub max_priority: u8,
    /// For how long a deduplication key counts; 0 for not at all.
    pub dedup_window_ms: u64,
    /// How long messages are kept after they were admitted, also when they were handled.
    pub retain_ms: Option<u64>,
    /// How many bytes of messages that were handled are kept at most.
    pub retain_bytes: Option<u64>,
    /// Whether ordering keys take turns.
    pub fair_share: bool,
    /// How many messages of a key may be open; only where keys take turns.
    pub key_concurrency: Option<u32>,
    /// How many messages of a key are handed over in a second; only where keys take turns.
    pub key_rate: Option<u32>,
    /// How many messages a key gets in its turn, as in `gold=5,silver=2`; 1 for all others.
    pub key_weights: Option<Arc<str>>,
    /// The rules that the queue follows.
    pub queue_type: QueueType,
    /// The `x-overflow` argument with which the queue was declared.
    pub amqp_overflow: AmqpOverflow,
    /// How long an AMQP consumer may leave a message unacked. The default is 12 hours.
    pub consumer_timeout_ms: Option<u64>,
}

impl From<QueueOptions> for QueuePolicies {
    fn from(options: QueueOptions) -> Self {
        Self {
            options,
            retry_delay_ms: None,
            retry_backoff: Backoff::Fixed,
            retry_delay_max_ms: RETRY_DELAY_MAX_MS,
            retry_jitter: false,
            dead_letter: None,
            dead_letter_key: None,
            single_active: false,
            paused: false,
            max_priority: PRIORITY_DEFAULT_MAX,
            dedup_window_ms: DEDUP_WINDOW_MS,
            retain_ms: None,
            retain_bytes: None,
            fair_share: false,
            key_concurrency: None,
            key_rate: None,
            key_weights: None,
            queue_type: QueueType::Native,
            amqp_overflow: AmqpOverflow::Unset,
            consumer_timeout_ms: None,
        }
    }
}

impl Default for QueuePolicies {
    fn default() -> Self {
        QueueOptions::default().into()
    }
}

impl Deref for QueuePolicies {
    type Target = QueueOptions;

    fn deref(&self) -> &QueueOptions {
        &self.options
    }
}

/// Where the dead letters of a queue go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadLetters<'a> {
    /// They leave, and are counted.
    None,
    /// Into a queue of their own, `NAME/dead`, which is made for the first of them.
    Own,
    /// There.
    To(&'a str),
}

/// Stands for no place.
const NOWHERE: &str = "none";
/// Stands for the queue that has the message's routing key as its name.
const DEFAULT_EXCHANGE: &str = "exchange:";

impl QueuePolicies {
    /// Returns true for a classic or quorum queue.
    #[inline]
    pub fn follows_rabbitmq(&self) -> bool {
        self.queue_type != QueueType::Native
    }

    /// Returns true if the queue stores the size of each body instead of the whole message's.
    pub(crate) fn counts_bodies(&self) -> bool {
        self.follows_rabbitmq() && self.max_bytes.is_some()
    }

    /// Returns true if messages are kept that were handled.
    pub fn retains(&self) -> bool {
        self.retain_ms.is_some() || self.retain_bytes.is_some()
    }

    /// Returns true if more is noted of each message than what it says itself.
    pub(crate) fn adds_conditions(&self) -> bool {
        self.message_ttl_ms.is_some() || self.retains()
    }

    /// Where dead letters go.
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

    /// Returns true if a text says where dead letters go.
    pub(crate) fn is_destination(text: &str) -> bool {
        let place =
            ["queue:", "topic:", "exchange:"].iter().find_map(|kind| text.strip_prefix(kind));
        text == NOWHERE
            || text == DEFAULT_EXCHANGE
            || place.is_some_and(|name| crate::name::Name::check(name.as_bytes()).is_ok())
    }

    /// How long a message waits that failed so often: `salt` is what its jitter is taken from.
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

/// The keys and weights that a text says: `gold=5,silver=2`; `None` if it says something else.
pub(crate) fn weights_in(text: &str) -> Option<Vec<(&[u8], u32)>> {
    text.split(',').map(weight_in).collect()
}

pub(crate) fn weight_in(part: &str) -> Option<(&[u8], u32)> {
    let (key, weight) = part.trim().rsplit_once('=')?;
    let weight = weight.parse().ok().filter(|weight| (1..=1000).contains(weight))?;
    (!key.is_empty()).then_some((key.as_bytes(), weight))
}
