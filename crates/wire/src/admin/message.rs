//! A message in a queue, as a list returns it.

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
