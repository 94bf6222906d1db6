//! Identifiers of sessions, subscriptions and tasks, which records, queues and effects refer to.

use crate::slab::Key;

/// Names a session within its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub Key);

/// Names a subscription within its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriptionId(pub Key);

/// Names a worker. The top bit says that it is about a transient queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId(pub u32);

impl WorkerId {
    pub(crate) const TRANSIENT: u32 = 1 << 31;

    pub(crate) fn is_recorded(self) -> bool {
        self.0 < Self::TRANSIENT
    }
}
