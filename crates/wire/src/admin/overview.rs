//! A summary of a broker.

use serde::{Deserialize, Serialize};

use super::Rates;

/// The broker's status. Queue figures cover only the queues that the user may inspect.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Overview {
    /// The broker's version.
    pub version: String,
    /// The time at which the broker started, in Unix milliseconds.
    pub started: u64,
    /// The broker's current time, in Unix milliseconds.
    pub now: u64,
    /// `ok`, or `failing` if there are problems.
    pub status: String,
    /// The current problems, each with a suggested fix.
    pub problems: Vec<String>,
    /// The number of queues.
    pub queues: u64,
    /// The number of connections. It requires the inspect permission for the whole namespace.
    pub connections: Option<u64>,
    /// The number of queue consumers.
    pub consumers: u64,
    /// The number of ready messages.
    pub ready: u64,
    /// The number of delayed messages.
    pub delayed: u64,
    /// The number of unacked messages.
    pub open: u64,
    /// The total size of all messages, in bytes.
    pub bytes: u64,
    /// The oldest ready message.
    pub oldest: Option<Oldest>,
    /// The message rates.
    pub rates: Rates,
    /// The number of messages in dead-letter queues.
    pub dead_letters: u64,
    /// The disk usage. It requires the inspect permission for the whole namespace.
    pub disk: Option<Disk>,
    /// The memory usage. It requires the inspect permission for the whole namespace.
    pub memory: Option<Memory>,
    /// Up to ten queues that make no progress, the longest first. If ten are listed, there may be
    /// more.
    pub stuck: Vec<Stuck>,
    /// The queues that rank highest by `sort`. Only the admin request `overview` returns them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub top: Vec<QueueSample>,
}

/// The oldest ready message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Oldest {
    /// The name of its queue.
    pub queue: String,
    /// The time at which it arrived, in Unix milliseconds.
    pub since: u64,
}

/// Disk usage, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Disk {
    /// The size of the write-ahead log.
    pub log: u64,
    /// The free space.
    pub free: u64,
    /// The total capacity.
    pub capacity: u64,
}

/// Memory usage, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Memory {
    /// The memory that the broker uses.
    pub used: u64,
    /// The usage above which publishers are blocked.
    pub limit: u64,
}

/// A queue that makes no progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Stuck {
    /// The name of the queue.
    pub queue: String,
    /// A human-readable description.
    pub sentence: String,
    /// A command that fixes the problem or shows more detail, or empty if there is none.
    pub command: String,
}

/// The figures of a queue, which are up to ten seconds old.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QueueSample {
    /// The name of the queue.
    pub name: String,
    /// The number of ready messages.
    pub ready: u64,
    /// The number of delayed messages.
    pub delayed: u64,
    /// The number of unacked messages.
    pub open: u64,
    /// The total size of all messages, in bytes.
    pub bytes: u64,
    /// The number of consumers.
    pub subscriptions: u32,
    /// The time since which the oldest ready message has been queued, in Unix milliseconds.
    pub oldest: Option<u64>,
    /// The message rates.
    pub rates: Rates,
}
