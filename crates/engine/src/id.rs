//! Identifiers of sessions, subscriptions and tasks, which records, queues and effects refer to.

use crate::collections::slab::Key;
use serde::{Deserialize, Serialize};

/// Identifies a session within its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId(pub Key);

/// Identifies a subscription within its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SubscriptionId(pub Key);

/// Identifies a worker. The top bit is set if it works on a transient queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WorkerId(pub u32);

impl WorkerId {
    pub(crate) const TRANSIENT: u32 = 1 << 31;

    pub(crate) fn is_recorded(self) -> bool {
        self.0 < Self::TRANSIENT
    }
}
