//! The conditions that determine when and in which order a message may be delivered.
//!
//! Times are absolute, in the engine's time. A message expires at its own deadline or at its
//! queue's, whichever is earlier. The values are stored in its record, so every replay gives the
//! same result.

use crate::exchange::hash::hash;
pub use crate::limits::PRIORITY_MAX;
use crate::setting::QueuePolicies;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

/// A time that never comes: stands where there is no deadline.
pub const NEVER: u64 = u64::MAX;

/// What the record of a message says of its delivery. Times are milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, SmartDefault)]
pub struct Conditions {
    /// When it was admitted.
    pub admitted_ms: u64,
    /// From when on nobody gets it any more; [`NEVER`] if its publisher did not say.
    #[default(NEVER)]
    pub deadline_ms: u64,
    /// Before that nobody gets it; 0 if its publisher did not say.
    pub not_before_ms: u64,
    /// [Hash](Self::key_of) of its ordering key; 0 without one.
    pub key: u64,
    /// Up to [`PRIORITY_MAX`]; 0 where there is an ordering key.
    pub priority: u8,
    /// The bytes in front of the body, or 0 if none of the message's queues counts bodies only.
    pub head_bytes: u32,
    /// The seq under which it was published, if it has been moved or copied since, or a number for
    /// the job whose result it is. Otherwise this is 0. It comes from the body, not the record.
    #[serde(skip)]
    pub first_seq: u64,
}

impl Conditions {
    /// What stands for an ordering key. Part of the log's format: never to be changed.
    pub fn key_of(ordering_key: &[u8]) -> u64 {
        hash(ordering_key).max(1)
    }

    /// The same in a queue with these policies: its time to live counts from when a message may be
    /// handed over.
    #[inline]
    pub(crate) fn in_queue(self, policies: &QueuePolicies) -> Self {
        let from_ms = self.admitted_ms.max(self.not_before_ms);
        let ttl_ms = policies.message_ttl_ms;
        let until_ms = ttl_ms.map_or(NEVER, |ttl_ms| from_ms.saturating_add(ttl_ms));
        let priority = self.priority.min(policies.max_priority);
        let admitted_ms = if policies.retains() { self.admitted_ms } else { 0 };
        let deadline_ms = self.deadline_ms.min(until_ms);
        Self { admitted_ms, deadline_ms, priority, head_bytes: 0, ..self }
    }

    /// Returns the size that a queue stores for this message.
    pub(crate) fn size_in(&self, policies: &QueuePolicies, size: u32) -> u32 {
        if policies.counts_bodies() { size.saturating_sub(self.head_bytes) } else { size }
    }

    /// Returns true if it says nothing but when the message was admitted.
    #[inline]
    pub fn is_plain(&self) -> bool {
        self.deadline_ms == NEVER && !self.is_special()
    }

    /// Returns true if it says something of order, or of the first moment.
    #[inline]
    pub fn is_special(&self) -> bool {
        self.not_before_ms | self.key | u64::from(self.priority) | u64::from(self.head_bytes) != 0
    }
}
