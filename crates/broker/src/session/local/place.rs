//! What a broker knows about the shards without asking them.

use super::ShardSession;
use crate::delivery::partition::Partition;
use courant_engine::internal::{DELAYED, RECEIPTS};
use courant_engine::partition::ShardSet;

impl ShardSession {
    /// Returns true if the broker is one of several shards.
    pub(crate) fn is_sharded(&self) -> bool {
        self.shard.partition.get().is_some()
    }

    /// Returns the number of the session's own shard.
    pub(crate) fn here(&self) -> u16 {
        self.shard.partition.get().map_or(0, |it| it.shard)
    }

    /// Returns all shards.
    pub(crate) fn shards(&self) -> ShardSet {
        ShardSet::all(self.shard.partition.get().map_or(1, Partition::count))
    }

    /// Returns false if this node knows of no leader of a shard.
    pub(crate) fn has_leader(&self, shard: u16) -> bool {
        self.shard.partition.get().is_none_or(|it| it.shards.has_leader(shard))
    }

    /// Returns the shard that a name belongs to.
    pub(crate) fn shard_of(&self, name: &str) -> u16 {
        match self.shard.partition.get() {
            Some(it) if name.starts_with(DELAYED) || name.starts_with(RECEIPTS) => it.shard,
            Some(it) => it.owner(&self.reporter.party.namespace, name),
            None => 0,
        }
    }

    /// Returns true if a name belongs to this shard.
    pub(crate) fn is_own(&self, name: &str) -> bool {
        self.shard_of(name) == self.here()
    }
}
