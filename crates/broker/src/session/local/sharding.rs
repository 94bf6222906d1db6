//! What a broker knows about the shards without asking them, and the rules that depend on that.

use super::ShardSession;
use crate::delivery::partition::Partition;
use courant_engine::Refusal;
use courant_engine::internal::{DELAYED, RECEIPTS};
use courant_engine::partition::{ShardSet, shard_of_seq};

/// The most generated names that are tried. A shard that is being added owns none.
const NAMES_MAX: usize = 1000;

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

    /// Returns true if an exchange with this name can only be the copy of another shard's.
    pub(crate) fn is_copy(&self, name: &str) -> bool {
        !self.is_own(name)
    }

    /// Returns true if this is an ID of this shard.
    pub(crate) fn has_assigned(&self, id: courant_engine::MessageId) -> bool {
        id.shard == self.shard.number && shard_of_seq(id.seq) == self.here()
    }

    /// Returns true for a sequence number of a later shard, which exceeds all of this one's.
    pub(crate) fn is_beyond_shard(&self, seq: u64) -> bool {
        self.is_sharded() && shard_of_seq(seq) > self.here()
    }

    /// Generates a queue name that is not in use and will never be generated again.
    pub(crate) fn give_queue_name(&self) -> String {
        let home = self.shard.partition.get().filter(|it| it.is_home());
        let suffix = home.map_or_default(|it| format!(".{:x}", it.shards.node()));
        let generate = || self.shard.lock().engine.give_queue_name() + &suffix;
        let mut names = std::iter::repeat_with(generate).take(NAMES_MAX);
        names.find(|it| self.suits_new_queue(it)).unwrap_or_else(generate)
    }

    /// Returns true if a generated name belongs to this shard, or on a home to one with a leader.
    pub(crate) fn suits_new_queue(&self, name: &str) -> bool {
        let namespace = &self.reporter.party.namespace;
        match self.shard.partition.get().filter(|it| it.is_home()) {
            Some(home) => self.has_leader(home.owner(namespace, name)),
            None => self.shard.lock().engine.check_new_name(namespace, name).is_ok(),
        }
    }

    /// Returns true if an error closes the publisher's channel or connection. With several shards,
    /// an MQTT 3 client waits instead, because the other shards would get its messages again.
    pub(crate) fn voids_rest(&self, refusal: Refusal) -> bool {
        self.mode.stops_at(refusal) || self.mode.closes_at(refusal) && !self.is_sharded()
    }
}
