//! The parts of a shard's memory, and the advice for an alarm that each of them causes.

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

/// The advice if no measured part is large. The rest is the program, connections and definitions.
pub(crate) const LOW_OTHERWISE: &str = "memory is low, although messages and caches take little \
    of it: raise limits.memory_max_bytes, or remove unused connections, queues and bindings";
pub(crate) const NEAR_RLIMIT: &str = "memory is low, because the process is near its resource \
    limit: raise `ulimit -d` and `ulimit -v`, or lower limits.memory_max_bytes";

/// A part counts as the cause of an alarm if it holds at least one such share of the memory.
const CAUSE_SHARES: u64 = 5;

/// Something that holds memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Part {
    // Shards exchange the sizes in this order, so a new part comes last.
    QueueIndex,
    QueueSummaries,
    OrderingKeys,
    DeduplicationKeys,
    UnackedMessages,
    TransientMessages,
    RetainedTopics,
    SendBuffers,
    WriteAheadLog,
    RouteCaches,
}

impl Part {
    pub(crate) fn as_str(self) -> &'static str {
        self.into()
    }

    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::QueueIndex => "the queue index",
            Self::QueueSummaries => "queue summaries",
            Self::OrderingKeys => "ordering keys",
            Self::DeduplicationKeys => "deduplication keys",
            Self::UnackedMessages => "unacked messages",
            Self::TransientMessages => "transient messages",
            Self::RetainedTopics => "retained MQTT messages",
            Self::SendBuffers => "send buffers",
            Self::WriteAheadLog => "write-ahead log buffers",
            Self::RouteCaches => "route caches",
        }
    }

    /// Returns the problem of a memory alarm that this part causes, with its fix.
    pub(crate) const fn problem(self) -> &'static str {
        match self {
            Self::QueueIndex => {
                "memory is low, mainly because of the queue index: raise limits.memory_max_bytes, \
                 or lower memory.queue_index_bytes"
            }
            Self::QueueSummaries => {
                "memory is low, mainly because of very long queues: consume messages, shorten \
                 their retention, or raise limits.memory_max_bytes"
            }
            Self::OrderingKeys => {
                "memory is low, mainly because of ordering keys that wait for retries: fix the \
                 failing consumers, or raise limits.memory_max_bytes"
            }
            Self::DeduplicationKeys => {
                "memory is low, mainly because of deduplication keys: shorten dedup_window, or \
                 raise limits.memory_max_bytes"
            }
            Self::UnackedMessages => {
                "memory is low, mainly because of unacked messages: lower the consumers' prefetch, \
                 or raise limits.memory_max_bytes"
            }
            Self::TransientMessages => {
                "memory is low, mainly because of transient messages: consume messages, or raise \
                 limits.memory_max_bytes"
            }
            Self::RetainedTopics => {
                "memory is low, mainly because of retained MQTT messages: raise \
                 limits.memory_max_bytes, then clear the topics that are not needed"
            }
            Self::SendBuffers => {
                "memory is low, mainly because of data for slow clients: disconnect them, lower \
                 memory.send_buffers_bytes, or raise limits.memory_max_bytes"
            }
            Self::WriteAheadLog | Self::RouteCaches => {
                "memory is low, mainly because of caches, which are being freed: if the alarm \
                 returns, raise limits.memory_max_bytes"
            }
        }
    }
}

/// The estimated size of each [`Part`], in bytes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Parts(Vec<u64>);

impl Parts {
    pub(crate) fn new(bytes_of: impl FnMut(Part) -> u64) -> Self {
        Self(Part::VARIANTS.iter().copied().map(bytes_of).collect())
    }

    pub(crate) fn get(&self, part: Part) -> u64 {
        self.0.get(part as usize).copied().unwrap_or(0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Part, u64)> + '_ {
        Part::VARIANTS.iter().map(|part| (*part, self.get(*part)))
    }

    /// Adds the parts of another shard.
    pub(crate) fn add(&mut self, other: &Self) {
        *self = Self::new(|part| self.get(part).saturating_add(other.get(part)));
    }

    /// Returns the problem of a memory alarm at a usage, with the fix for its main cause.
    pub(crate) fn problem(&self, used_bytes: u64) -> &'static str {
        let largest = self.iter().max_by_key(|(_, bytes)| *bytes);
        let cause = largest.filter(|(_, bytes)| *bytes > 0 && *bytes >= used_bytes / CAUSE_SHARES);
        cause.map_or(LOW_OTHERWISE, |(part, _)| part.problem())
    }
}

/// Returns the problems of all memory alarms.
pub(crate) fn problems() -> impl Iterator<Item = &'static str> {
    Part::VARIANTS.iter().map(|part| part.problem()).chain([LOW_OTHERWISE, NEAR_RLIMIT])
}
