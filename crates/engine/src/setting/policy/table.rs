//! The table of queue settings, with one row per setting.

use crate::limits::{
    CREDIT_MAX, MAX_ATTEMPTS_MAX, MESSAGE_BYTES_MAX, NAME_BYTES_MAX, PRIORITY_MAX, QUEUE_BYTES_MAX,
    QUEUE_LENGTH_MAX, TTL_MS_MAX, UNUSED_MS_MIN, VISIBILITY_MS_MAX, VISIBILITY_MS_MIN,
};
use crate::setting::options::Overflow;
use crate::setting::policies::{AmqpOverflow, Backoff, QueueType};
use crate::setting::policy::{Access, Policy, PolicyForm, VISIBILITY};

const YES_NO: &str = "yes or no";

const OVERFLOWS: &[(&str, &str)] = &[
    ("reject", "Reject the new message"),
    ("block", "Make the publisher wait"),
    ("drop-oldest", "Drop the oldest message, and count it"),
];

/// All queue settings, in the order in which records store them.
pub const POLICIES: &[Policy] = &[
    Policy {
        name: "durable",
        form: PolicyForm::YesNo,
        range: (0, 1),
        takes: YES_NO,
        about: "Keep the queue and its messages across broker restarts",
        tag: 0,
        access: Access::Number(
            |of| Some(of.durable.into()),
            |of, value| of.options.durable = value == 1,
        ),
    },
    Policy {
        name: "exclusive",
        form: PolicyForm::YesNo,
        range: (0, 1),
        takes: YES_NO,
        about: "Restrict the queue to this connection, and delete it when the connection closes. \
                Requires `durable` to be off",
        tag: 0,
        access: Access::Number(
            |of| Some(of.exclusive.into()),
            |of, value| of.options.exclusive = value == 1,
        ),
    },
    Policy {
        name: "visibility",
        form: PolicyForm::Milliseconds,
        range: (VISIBILITY_MS_MIN, VISIBILITY_MS_MAX),
        takes: "milliseconds from 100 to 43200000 (12 hours)",
        about: "Redeliver a message that was not acknowledged within this time",
        tag: VISIBILITY,
        access: Access::Number(
            |of| Some(of.visibility_ms),
            |of, value| of.options.visibility_ms = value,
        ),
    },
    Policy {
        name: "auto_delete",
        form: PolicyForm::YesNo,
        range: (0, 1),
        takes: YES_NO,
        about: "Delete the queue when its last consumer leaves",
        tag: 2,
        access: Access::Number(
            |of| Some(of.auto_delete.into()),
            |of, value| of.options.auto_delete = value == 1,
        ),
    },
    Policy {
        name: "max_length",
        form: PolicyForm::Count,
        range: (1, QUEUE_LENGTH_MAX),
        takes: "a number of messages from 1 to 1099511627776 (2⁴⁰)",
        about: "Hold at most this many messages. A native queue also counts unacked and delayed \
                ones",
        tag: 3,
        access: Access::Number(|of| of.max_length, |of, value| of.options.max_length = Some(value)),
    },
    Policy {
        name: "max_bytes",
        form: PolicyForm::Bytes,
        range: (1, QUEUE_BYTES_MAX),
        takes: "a number of bytes from 1 to 1125899906842624 (1 PiB)",
        about: "Hold at most this many bytes of messages",
        tag: 4,
        access: Access::Number(|of| of.max_bytes, |of, value| of.options.max_bytes = Some(value)),
    },
    Policy {
        name: "max_message_bytes",
        form: PolicyForm::Bytes,
        range: (1, MESSAGE_BYTES_MAX as u64),
        takes: "a number of bytes from 1 to 16908288 (16 MiB and 128 KiB)",
        about: "Reject messages that are larger than this",
        tag: 5,
        access: Access::Number(
            |of| of.max_message_bytes.map(u64::from),
            |of, value| of.options.max_message_bytes = u32::try_from(value).ok(),
        ),
    },
    Policy {
        name: "overflow",
        form: PolicyForm::Word(OVERFLOWS),
        range: (1, OVERFLOWS.len() as u64),
        takes: "reject, block or drop-oldest",
        about: "What to do with a new message when the queue is full",
        tag: 6,
        access: Access::Number(
            |of| Some(of.overflow as u64),
            |of, value| {
                let word = u8::try_from(value).ok().and_then(Overflow::from_number);
                of.options.overflow = word.unwrap_or_default();
            },
        ),
    },
    Policy {
        name: "message_ttl",
        form: PolicyForm::Milliseconds,
        range: (1, TTL_MS_MAX),
        takes: "milliseconds from 1 to 3153600000000 (100 years)",
        about: "Expire messages that have been in the queue for this long",
        tag: 7,
        access: Access::Number(
            |of| of.message_ttl_ms,
            |of, value| of.options.message_ttl_ms = Some(value),
        ),
    },
    Policy {
        name: "expires",
        form: PolicyForm::Milliseconds,
        range: (UNUSED_MS_MIN, TTL_MS_MAX),
        takes: "milliseconds from 100 to 3153600000000 (100 years)",
        about: "Delete the queue after it has been unused for this long",
        tag: 8,
        access: Access::Number(|of| of.expires_ms, |of, value| of.options.expires_ms = Some(value)),
    },
    Policy {
        name: "max_attempts",
        form: PolicyForm::Count,
        range: (1, MAX_ATTEMPTS_MAX as u64),
        takes: "a number from 1 to 65534",
        about: "Dead-letter a message after this many failed delivery attempts",
        tag: 9,
        access: Access::Number(
            |of| of.max_attempts.map(u64::from),
            |of, value| of.options.max_attempts = u16::try_from(value).ok(),
        ),
    },
    Policy {
        name: "retry_delay",
        form: PolicyForm::Milliseconds,
        range: (1, TTL_MS_MAX),
        takes: "milliseconds from 1 to 3153600000000 (100 years)",
        about: "Wait this long before redelivering a failed message",
        tag: 10,
        access: Access::Number(|of| of.retry_delay_ms, |of, value| of.retry_delay_ms = Some(value)),
    },
    Policy {
        name: "retry_backoff",
        form: PolicyForm::Word(BACKOFFS),
        range: (1, BACKOFFS.len() as u64),
        takes: "fixed or exponential",
        about: "How the retry delay grows with each failed attempt",
        tag: 11,
        access: Access::Number(
            |of| Some(of.retry_backoff as u64),
            |of, value| {
                of.retry_backoff = if value == 2 { Backoff::Exponential } else { Backoff::Fixed };
            },
        ),
    },
    Policy {
        name: "retry_delay_max",
        form: PolicyForm::Milliseconds,
        range: (1, TTL_MS_MAX),
        takes: "milliseconds from 1 to 3153600000000 (100 years)",
        about: "The maximum retry delay with exponential backoff",
        tag: 12,
        access: Access::Number(
            |of| Some(of.retry_delay_max_ms),
            |of, value| of.retry_delay_max_ms = value,
        ),
    },
    Policy {
        name: "retry_jitter",
        form: PolicyForm::YesNo,
        range: (0, 1),
        takes: YES_NO,
        about: "Shorten each retry delay randomly by up to half, to spread out retries",
        tag: 13,
        access: Access::Number(
            |of| Some(of.retry_jitter.into()),
            |of, value| of.retry_jitter = value == 1,
        ),
    },
    Policy {
        name: "dead_letter",
        form: PolicyForm::Text,
        range: (1, DEAD_LETTER_BYTES_MAX),
        takes: "queue:NAME, topic:NAME, exchange:NAME, or none",
        about: "The destination for messages that are rejected, expire, run out of attempts or \
                overflow the queue. With `max_attempts`, the default is the queue NAME/dead",
        tag: 14,
        access: Access::Text(
            |of| of.dead_letter.as_ref(),
            |of, value| of.dead_letter = Some(value),
        ),
    },
    Policy {
        name: "dead_letter_key",
        form: PolicyForm::Text,
        range: (0, NAME_BYTES_MAX as u64),
        takes: "a routing key of at most 255 bytes",
        about: "The routing key for dead letters. The default is the message's own routing key",
        tag: 15,
        access: Access::Text(
            |of| of.dead_letter_key.as_ref(),
            |of, value| of.dead_letter_key = Some(value),
        ),
    },
    Policy {
        name: "single_active",
        form: PolicyForm::YesNo,
        range: (0, 1),
        takes: YES_NO,
        about: "Deliver to one consumer at a time, and fail over to the next when it leaves",
        tag: 16,
        access: Access::Number(
            |of| Some(of.single_active.into()),
            |of, value| of.single_active = value == 1,
        ),
    },
    Policy {
        name: "paused",
        form: PolicyForm::YesNo,
        range: (0, 1),
        takes: YES_NO,
        about: "Pause deliveries. The queue still accepts messages",
        tag: 17,
        access: Access::Number(|of| Some(of.paused.into()), |of, value| of.paused = value == 1),
    },
    Policy {
        name: "max_priority",
        form: PolicyForm::Count,
        range: (0, PRIORITY_MAX as u64),
        takes: "a number from 0 to 255",
        about: "The highest message priority. Higher priorities count as this one, and 0 delivers \
                in arrival order",
        tag: 18,
        access: Access::Number(
            |of| Some(of.max_priority.into()),
            |of, value| of.max_priority = u8::try_from(value).unwrap_or(PRIORITY_MAX),
        ),
    },
    Policy {
        name: "dedup_window",
        form: PolicyForm::Milliseconds,
        range: (0, DEDUP_WINDOW_MS_MAX),
        takes: "milliseconds from 0 (off) to 604800000 (7 days)",
        about: "Discard a message as a duplicate if its deduplication key was already used within \
                this time",
        tag: 19,
        access: Access::Number(
            |of| Some(of.dedup_window_ms),
            |of, value| of.dedup_window_ms = value,
        ),
    },
    Policy {
        name: "retain",
        form: PolicyForm::Milliseconds,
        range: (1, TTL_MS_MAX),
        takes: "milliseconds from 1 to 3153600000000 (100 years)",
        about: "Keep acknowledged messages for this long after they arrived, so that the queue \
                can be rewound",
        tag: 20,
        access: Access::Number(|of| of.retain_ms, |of, value| of.retain_ms = Some(value)),
    },
    Policy {
        name: "retain_bytes",
        form: PolicyForm::Bytes,
        range: (1, QUEUE_BYTES_MAX),
        takes: "a number of bytes from 1 to 1125899906842624 (1 PiB)",
        about: "Keep at most this many bytes of acknowledged messages",
        tag: 21,
        access: Access::Number(|of| of.retain_bytes, |of, value| of.retain_bytes = Some(value)),
    },
    Policy {
        name: "fair_share",
        form: PolicyForm::YesNo,
        range: (0, 1),
        takes: YES_NO,
        about: "Deliver round-robin across ordering keys, so that a busy key does not delay the \
                others",
        tag: 22,
        access: Access::Number(
            |of| Some(of.fair_share.into()),
            |of, value| of.fair_share = value == 1,
        ),
    },
    Policy {
        name: "key_concurrency",
        form: PolicyForm::Count,
        range: (1, CREDIT_MAX as u64),
        takes: "a number from 1 to 65535",
        about: "With `fair_share`: the maximum number of unacked messages per ordering key",
        tag: 23,
        access: Access::Number(
            |of| of.key_concurrency.map(u64::from),
            |of, value| of.key_concurrency = u32::try_from(value).ok(),
        ),
    },
    Policy {
        name: "key_rate",
        form: PolicyForm::Count,
        range: (1, 1_000_000),
        takes: "a number from 1 to 1000000",
        about: "With `fair_share`: the maximum number of deliveries per second for each ordering \
                key",
        tag: 24,
        access: Access::Number(
            |of| of.key_rate.map(u64::from),
            |of, value| of.key_rate = u32::try_from(value).ok(),
        ),
    },
    Policy {
        name: "key_weights",
        form: PolicyForm::Text,
        range: (1, KEY_WEIGHTS_BYTES_MAX),
        takes: "KEY=WEIGHT,KEY=WEIGHT with weights from 1 to 1000",
        about: "With `fair_share`: the number of deliveries per turn for these ordering keys. \
                Other keys get one",
        tag: 25,
        access: Access::Text(
            |of| of.key_weights.as_ref(),
            |of, value| of.key_weights = Some(value),
        ),
    },
    Policy {
        name: "queue_type",
        form: PolicyForm::Word(QUEUE_TYPES),
        range: (1, QUEUE_TYPES.len() as u64),
        takes: "native, classic or quorum",
        about: "The rules that the queue follows. A queue declared over AMQP is classic or quorum",
        tag: 26,
        access: Access::Number(
            |of| Some(of.queue_type as u64),
            |of, value| {
                of.queue_type = match value {
                    2 => QueueType::Classic,
                    3 => QueueType::Quorum,
                    _ => QueueType::Native,
                };
            },
        ),
    },
    Policy {
        name: "amqp_overflow",
        form: PolicyForm::Word(AMQP_OVERFLOWS),
        range: (1, AMQP_OVERFLOWS.len() as u64),
        takes: "unset, drop-head, reject-publish or reject-publish-dlx",
        about: "The `x-overflow` argument of the declaration. `overflow` decides whether a full \
                queue rejects a message",
        tag: 27,
        access: Access::Number(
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
    },
    Policy {
        name: "consumer_timeout",
        form: PolicyForm::Milliseconds,
        range: (VISIBILITY_MS_MIN, VISIBILITY_MS_MAX),
        takes: "milliseconds from 100 to 43200000 (12 hours)",
        about: "Redeliver a message that an AMQP consumer has not acknowledged within this time",
        tag: 28,
        access: Access::Number(
            |of| of.consumer_timeout_ms,
            |of, value| of.consumer_timeout_ms = Some(value),
        ),
    },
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
