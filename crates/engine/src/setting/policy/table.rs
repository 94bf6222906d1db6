//! The table of queue settings, with one row per setting.

use crate::limits::{
    CREDIT_MAX, MAX_ATTEMPTS_MAX, MESSAGE_BYTES_MAX, NAME_BYTES_MAX, PRIORITY_MAX, QUEUE_BYTES_MAX,
    QUEUE_LENGTH_MAX, TTL_MS_MAX, UNUSED_MS_MIN, VISIBILITY_MS_MAX, VISIBILITY_MS_MIN,
};
use crate::setting::options::Overflow;
use crate::setting::policies::{AmqpOverflow, Backoff, QueuePolicies, QueueType};
use crate::setting::policy::PolicyForm::{Bytes, Count, Milliseconds, Text, Word, YesNo};
use crate::setting::policy::{Access, Policy, PolicyForm, VISIBILITY};
use std::sync::Arc;

/// Builds a [`Policy`], whose documentation describes these fields.
struct Row {
    tag: u8,
    name: &'static str,
    form: PolicyForm,
    range: (u64, u64),
    takes: &'static str,
    about: &'static str,
}

impl Row {
    /// Starts a row. The setting accepts yes or no, unless `takes` or `one_of` follows.
    const fn new(tag: u8, name: &'static str) -> Self {
        Self { tag, name, form: YesNo, range: (0, 1), takes: "yes or no", about: "" }
    }

    const fn takes(self, form: PolicyForm, range: (u64, u64), takes: &'static str) -> Self {
        Self { form, range, takes, ..self }
    }

    const fn one_of(self, words: &'static [(&str, &str)], takes: &'static str) -> Self {
        self.takes(Word(words), (1, words.len() as u64), takes)
    }

    const fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    /// Completes the row with the getter and setter of a number.
    const fn number(self, get: GetNumber, set: fn(&mut QueuePolicies, u64)) -> Policy {
        self.finish(Access::Number(get, set))
    }

    /// Completes the row with the getter and setter of a string.
    const fn text(self, get: GetText, set: fn(&mut QueuePolicies, Arc<str>)) -> Policy {
        self.finish(Access::Text(get, set))
    }

    const fn finish(self, access: Access) -> Policy {
        let Self { tag, name, form, range, takes, about } = self;
        Policy { name, form, range, takes, about, tag, access }
    }
}

type GetNumber = fn(&QueuePolicies) -> Option<u64>;
type GetText = fn(&QueuePolicies) -> Option<&Arc<str>>;

const UP_TO_TTL_MAX: &str = "milliseconds from 1 to 3153600000000 (100 years)";
const UP_TO_QUEUE_BYTES_MAX: &str = "a number of bytes from 1 to 1125899906842624 (1 PiB)";
const VISIBILITY_RANGE: &str = "milliseconds from 100 to 43200000 (12 hours)";

const OVERFLOWS: &[(&str, &str)] = &[
    ("reject", "Reject the new message"),
    ("block", "Make the publisher wait"),
    ("drop-oldest", "Drop the oldest message, and count it"),
];

/// All queue settings, in the order in which records store them.
pub const POLICIES: &[Policy] = &[
    Row::new(0, "durable")
        .about("Keep the queue and its messages across broker restarts")
        .number(|of| Some(of.durable.into()), |of, value| of.options.durable = value == 1),
    Row::new(0, "exclusive")
        .about(
            "Restrict the queue to this connection, and delete it when the connection closes. \
             Requires `durable` to be off",
        )
        .number(|of| Some(of.exclusive.into()), |of, value| of.options.exclusive = value == 1),
    Row::new(VISIBILITY, "visibility")
        .takes(Milliseconds, (VISIBILITY_MS_MIN, VISIBILITY_MS_MAX), VISIBILITY_RANGE)
        .about("Redeliver a message that was not acknowledged within this time")
        .number(|of| Some(of.visibility_ms), |of, value| of.options.visibility_ms = value),
    Row::new(2, "auto_delete")
        .about("Delete the queue when its last consumer leaves")
        .number(|of| Some(of.auto_delete.into()), |of, value| of.options.auto_delete = value == 1),
    Row::new(3, "max_length")
        .takes(Count, (1, QUEUE_LENGTH_MAX), "a number of messages from 1 to 1099511627776 (2⁴⁰)")
        .about(
            "Hold at most this many messages. A native queue also counts unacked and delayed ones",
        )
        .number(|of| of.max_length, |of, value| of.options.max_length = Some(value)),
    Row::new(4, "max_bytes")
        .takes(Bytes, (1, QUEUE_BYTES_MAX), UP_TO_QUEUE_BYTES_MAX)
        .about("Hold at most this many bytes of messages")
        .number(|of| of.max_bytes, |of, value| of.options.max_bytes = Some(value)),
    Row::new(5, "max_message_bytes")
        .takes(
            Bytes,
            (1, MESSAGE_BYTES_MAX as u64),
            "a number of bytes from 1 to 16908288 (16 MiB and 128 KiB)",
        )
        .about("Reject messages that are larger than this")
        .number(
            |of| of.max_message_bytes.map(u64::from),
            |of, value| of.options.max_message_bytes = u32::try_from(value).ok(),
        ),
    Row::new(6, "overflow")
        .one_of(OVERFLOWS, "reject, block or drop-oldest")
        .about("What to do with a new message when the queue is full")
        .number(
            |of| Some(of.overflow as u64),
            |of, value| {
                let word = u8::try_from(value).ok().and_then(Overflow::from_number);
                of.options.overflow = word.unwrap_or_default();
            },
        ),
    Row::new(7, "message_ttl")
        .takes(Milliseconds, (1, TTL_MS_MAX), UP_TO_TTL_MAX)
        .about("Expire messages that have been in the queue for this long")
        .number(|of| of.message_ttl_ms, |of, value| of.options.message_ttl_ms = Some(value)),
    Row::new(8, "expires")
        .takes(
            Milliseconds,
            (UNUSED_MS_MIN, TTL_MS_MAX),
            "milliseconds from 100 to 3153600000000 (100 years)",
        )
        .about("Delete the queue after it has been unused for this long")
        .number(|of| of.expires_ms, |of, value| of.options.expires_ms = Some(value)),
    Row::new(9, "max_attempts")
        .takes(Count, (1, MAX_ATTEMPTS_MAX as u64), "a number from 1 to 65534")
        .about("Dead-letter a message after this many failed delivery attempts")
        .number(
            |of| of.max_attempts.map(u64::from),
            |of, value| of.options.max_attempts = u16::try_from(value).ok(),
        ),
    Row::new(10, "retry_delay")
        .takes(Milliseconds, (1, TTL_MS_MAX), UP_TO_TTL_MAX)
        .about("Wait this long before redelivering a failed message")
        .number(|of| of.retry_delay_ms, |of, value| of.retry_delay_ms = Some(value)),
    Row::new(11, "retry_backoff")
        .one_of(BACKOFFS, "fixed or exponential")
        .about("How the retry delay grows with each failed attempt")
        .number(
            |of| Some(of.retry_backoff as u64),
            |of, value| {
                of.retry_backoff = if value == 2 { Backoff::Exponential } else { Backoff::Fixed };
            },
        ),
    Row::new(12, "retry_delay_max")
        .takes(Milliseconds, (1, TTL_MS_MAX), UP_TO_TTL_MAX)
        .about("The maximum retry delay with exponential backoff")
        .number(|of| Some(of.retry_delay_max_ms), |of, value| of.retry_delay_max_ms = value),
    Row::new(13, "retry_jitter")
        .about("Shorten each retry delay randomly by up to half, to spread out retries")
        .number(|of| Some(of.retry_jitter.into()), |of, value| of.retry_jitter = value == 1),
    Row::new(14, "dead_letter")
        .takes(Text, (1, DEAD_LETTER_BYTES_MAX), "queue:NAME, topic:NAME, exchange:NAME, or none")
        .about(
            "The destination for messages that are rejected, expire, run out of attempts or \
             overflow the queue. With `max_attempts`, the default is the queue NAME/dead",
        )
        .text(|of| of.dead_letter.as_ref(), |of, value| of.dead_letter = Some(value)),
    Row::new(15, "dead_letter_key")
        .takes(Text, (0, NAME_BYTES_MAX as u64), "a routing key of at most 255 bytes")
        .about("The routing key for dead letters. The default is the message's own routing key")
        .text(|of| of.dead_letter_key.as_ref(), |of, value| of.dead_letter_key = Some(value)),
    Row::new(16, "single_active")
        .about("Deliver to one consumer at a time, and fail over to the next when it leaves")
        .number(|of| Some(of.single_active.into()), |of, value| of.single_active = value == 1),
    Row::new(17, "paused")
        .about("Pause deliveries. The queue still accepts messages")
        .number(|of| Some(of.paused.into()), |of, value| of.paused = value == 1),
    Row::new(18, "max_priority")
        .takes(Count, (0, PRIORITY_MAX as u64), "a number from 0 to 255")
        .about(
            "The highest message priority. Higher priorities count as this one, and 0 delivers in \
             arrival order",
        )
        .number(
            |of| Some(of.max_priority.into()),
            |of, value| of.max_priority = u8::try_from(value).unwrap_or(PRIORITY_MAX),
        ),
    Row::new(19, "dedup_window")
        .takes(
            Milliseconds,
            (0, DEDUP_WINDOW_MS_MAX),
            "milliseconds from 0 (off) to 604800000 (7 days)",
        )
        .about(
            "Discard a message as a duplicate if its deduplication key was already used within \
             this time",
        )
        .number(|of| Some(of.dedup_window_ms), |of, value| of.dedup_window_ms = value),
    Row::new(20, "retain")
        .takes(Milliseconds, (1, TTL_MS_MAX), UP_TO_TTL_MAX)
        .about(
            "Keep acknowledged messages for this long after they arrived, so that the queue can \
             be rewound",
        )
        .number(|of| of.retain_ms, |of, value| of.retain_ms = Some(value)),
    Row::new(21, "retain_bytes")
        .takes(Bytes, (1, QUEUE_BYTES_MAX), UP_TO_QUEUE_BYTES_MAX)
        .about("Keep at most this many bytes of acknowledged messages")
        .number(|of| of.retain_bytes, |of, value| of.retain_bytes = Some(value)),
    Row::new(22, "fair_share")
        .about(
            "Deliver round-robin across ordering keys, so that a busy key does not delay the \
             others",
        )
        .number(|of| Some(of.fair_share.into()), |of, value| of.fair_share = value == 1),
    Row::new(23, "key_concurrency")
        .takes(Count, (1, CREDIT_MAX as u64), "a number from 1 to 65535")
        .about("With `fair_share`: the maximum number of unacked messages per ordering key")
        .number(
            |of| of.key_concurrency.map(u64::from),
            |of, value| of.key_concurrency = u32::try_from(value).ok(),
        ),
    Row::new(24, "key_rate")
        .takes(Count, (1, 1_000_000), "a number from 1 to 1000000")
        .about(
            "With `fair_share`: the maximum number of deliveries per second for each ordering key",
        )
        .number(
            |of| of.key_rate.map(u64::from),
            |of, value| of.key_rate = u32::try_from(value).ok(),
        ),
    Row::new(25, "key_weights")
        .takes(
            Text,
            (1, KEY_WEIGHTS_BYTES_MAX),
            "KEY=WEIGHT,KEY=WEIGHT with weights from 1 to 1000",
        )
        .about(
            "With `fair_share`: the number of deliveries per turn for these ordering keys. Other \
             keys get one",
        )
        .text(|of| of.key_weights.as_ref(), |of, value| of.key_weights = Some(value)),
    Row::new(26, "queue_type")
        .one_of(QUEUE_TYPES, "native, classic or quorum")
        .about("The rules that the queue follows. A queue declared over AMQP is classic or quorum")
        .number(
            |of| Some(of.queue_type as u64),
            |of, value| {
                of.queue_type = match value {
                    2 => QueueType::Classic,
                    3 => QueueType::Quorum,
                    _ => QueueType::Native,
                };
            },
        ),
    Row::new(27, "amqp_overflow")
        .one_of(AMQP_OVERFLOWS, "unset, drop-head, reject-publish or reject-publish-dlx")
        .about(
            "The `x-overflow` argument of the declaration. `overflow` decides whether a full \
             queue rejects a message",
        )
        .number(
            |of| Some(of.amqp_overflow as u64),
            |of, value| {
                of.amqp_overflow = match value {
                    2 => AmqpOverflow::DropHead,
                    3 => AmqpOverflow::RejectPublish,
                    4 => AmqpOverflow::RejectPublishDlx,
                    _ => AmqpOverflow::Unset,
                };
            },
        ),
    Row::new(28, "consumer_timeout")
        .takes(Milliseconds, (VISIBILITY_MS_MIN, VISIBILITY_MS_MAX), VISIBILITY_RANGE)
        .about("Redeliver a message that an AMQP consumer has not acknowledged within this time")
        .number(|of| of.consumer_timeout_ms, |of, value| of.consumer_timeout_ms = Some(value)),
];

const QUEUE_TYPES: &[(&str, &str)] = &[
    ("native", "Limits count all messages with their properties"),
    ("classic", "Limits count the bodies of ready messages, as in RabbitMQ"),
    ("quorum", "Like classic, and reported as a quorum queue"),
];

const AMQP_OVERFLOWS: &[(&str, &str)] = &[
    ("unset", "A policy may choose the overflow behavior"),
    ("drop-head", "Declared with drop-head"),
    ("reject-publish", "Declared with reject-publish"),
    ("reject-publish-dlx", "A rejected AMQP or MQTT message is also dead-lettered"),
];

/// The longest deduplication window.
const DEDUP_WINDOW_MS_MAX: u64 = 7 * 86_400_000;
/// The maximum length of `key_weights`.
const KEY_WEIGHTS_BYTES_MAX: u64 = 60_000;

const BACKOFFS: &[(&str, &str)] = &[
    ("fixed", "Use the same delay for every retry"),
    ("exponential", "Double the delay after each failed attempt"),
];

/// A destination type prefix and a name.
const DEAD_LETTER_BYTES_MAX: u64 = 9 + NAME_BYTES_MAX as u64;
