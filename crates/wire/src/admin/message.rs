//! A message in a queue, as lists and searches return it.

use serde::{Deserialize, Serialize};

use super::is_default;
use crate::envelope::Envelope;

/// A message in a queue, with its delivery state.
#[serde_with::apply(Option => #[serde(default, skip_serializing_if = "is_default")])]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// The message ID.
    pub id: String,
    /// `ready`, `delayed`, `blocked` (by an earlier message with the same ordering key),
    /// `delivered` (unacked) or `leaving` (being moved or dead-lettered).
    pub state: String,
    /// The time at which a delayed message becomes ready, in Unix milliseconds.
    pub until: Option<u64>,
    /// The time at which the message entered the queue, in Unix milliseconds. A list with `offset`
    /// omits it.
    pub enqueued: Option<u64>,
    /// The ID of the session that holds an unacked message.
    pub session: Option<String>,
    /// The number of times that the message was delivered.
    pub deliveries: u16,
    /// The number of failed delivery attempts.
    pub failed: u16,
    /// The reason that a consumer gave for the latest failure.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: String,
    /// The user who published the message.
    #[serde(default, skip_serializing_if = "is_default")]
    pub user: String,
    /// The client ID of the publisher.
    #[serde(default, skip_serializing_if = "is_default")]
    pub client_id: String,
    /// The exchange or topic that the message was published to. It is empty for a queue.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exchange: String,
    /// The routing key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub key: String,
    /// The size of the whole payload.
    pub bytes: u64,
    /// The properties, and the first 1,024 bytes of the payload or the part that `offset` selects.
    pub message: Envelope,
}

/// The end of the name of a queue that stores the results of another queue's jobs.
pub const RESULTS_SUFFIX: &str = "/results";
/// The size limit of a job's result.
pub const RESULT_BYTES_MAX: usize = 1 << 20;

/// A request for one page of a search.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Find {
    /// The text to search for. Letter case matters.
    pub text: String,
    /// The part of each message to search.
    #[serde(default)]
    pub by: FindBy,
    /// Searches only the queue with this name.
    pub queue: Option<String>,
    /// Selects only the messages in this state.
    pub state: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
}

/// The part of a message that a search examines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FindBy {
    /// A part of any text below, of the routing key, or of the reason for the last failure.
    #[default]
    Any,
    /// The current ID, or the first one.
    Id,
    /// The correlation ID.
    CorrelationId,
    /// The deduplication key.
    DedupKey,
    /// The ordering key.
    OrderingKey,
    /// The value of any header, or `NAME=VALUE`.
    Header,
    /// A part of the payload.
    Body,
    /// The stored result of the job with this ID, with its complete payload.
    Result,
}

/// One page of a search.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Found {
    /// The matching messages. An empty page is not necessarily the last one.
    pub items: Vec<FoundMessage>,
    /// The number of messages that were examined for this page.
    pub scanned: u64,
    /// The value of `after` for the next page. It is null on the last page.
    pub next: Option<String>,
}

/// A message, and the queue that contains it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FoundMessage {
    /// The name of the queue.
    pub queue: String,
    /// The ID that was confirmed to the publisher.
    pub first_id: String,
    /// The message. Its state can also be `dead` or `retained`.
    #[serde(flatten)]
    pub listed: Message,
}

/// Where a message is, and what has happened to it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MessageStatus {
    /// The state of the first copy, or else `acked`, `canceled`, `discarded` or `unknown`.
    pub state: String,
    /// The copies that are in queues, the unfinished ones first.
    pub copies: Vec<FoundMessage>,
    /// The events that the broker remembers, oldest first.
    pub events: Vec<MessageEvent>,
    /// The time back to which the broker remembers events, in Unix milliseconds.
    pub since: u64,
    /// The job's stored result, if it was requested and exists.
    pub result: Option<FoundMessage>,
    /// Whether a memory or disk alarm is raised, which can keep the job from finishing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub alarm: bool,
    /// The failed attempts whose consumers have sent details, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<Failure>,
    /// The time of the publish, in Unix milliseconds, while the broker still has that record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub published: Option<u64>,
}

/// The character that separates a consumer's reason from the JSON object with its details.
pub const DETAILS_SEPARATOR: char = '\u{1e}';
/// The size limit of a stack trace.
pub const STACK_BYTES_MAX: usize = 4096;

/// The details of a failed attempt. A consumer sends `stack`, `host` and `duration_ms`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Failure {
    /// The time in Unix milliseconds, if the broker remembers it.
    #[serde(skip_serializing_if = "is_default")]
    pub time: Option<u64>,
    /// The queue that contained the message.
    #[serde(skip_serializing_if = "is_default")]
    pub queue: String,
    /// The start of the reason that the consumer gave.
    #[serde(skip_serializing_if = "is_default")]
    pub reason: String,
    /// The error with its stack trace and its causes.
    pub stack: String,
    /// The name of the consumer's host.
    pub host: String,
    /// How long the handler ran.
    #[serde(skip_serializing_if = "is_default")]
    pub duration_ms: Option<u64>,
}

impl Failure {
    /// Reads the details that a consumer has sent, and cuts them to their limits.
    pub fn parse(details: &str) -> Option<Self> {
        let Self { mut stack, mut host, duration_ms, .. } = serde_json::from_str(details).ok()?;
        if stack.len() > STACK_BYTES_MAX {
            stack.truncate(stack.floor_char_boundary(STACK_BYTES_MAX - '…'.len_utf8()));
            stack.push('…');
            stack.shrink_to_fit();
        }
        host.truncate(host.floor_char_boundary(255));
        host.shrink_to_fit();
        Some(Self { stack, host, duration_ms, ..Self::default() })
    }
}

/// The prefix with which a deduplication key stands for the ID of its message.
pub const KEY_PREFIX: &str = "key:";

impl MessageStatus {
    /// Returns true if a consumer may still handle the message.
    pub fn is_pending(&self) -> bool {
        !matches!(&*self.state, "dead" | "acked" | "canceled" | "discarded" | "unknown")
    }
}

/// One event in the life of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageEvent {
    /// The time in Unix milliseconds. For an ack, it can be up to one second too late.
    pub time: u64,
    /// The queue that contained the message.
    pub queue: String,
    /// `failed`, `dead_lettered`, `moved`, `acked`, `canceled` or `discarded`.
    pub event: String,
    /// The cause, such as `nacked` or `expired`. It can be empty.
    pub cause: String,
    /// The consumer of a failed attempt, if it is known.
    pub consumer: String,
    /// The start of the reason that this consumer gave.
    pub reason: String,
}
