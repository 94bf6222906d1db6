//! What changes for a shard if it is one of several.

use super::Shard;
use crate::clock::Stopwatch;
use crate::delivery::partition::Partition;
use crate::delivery::timers::Timers;
use courant_engine::Principal;
use courant_engine::access::Origin;

impl Shard {
    /// Returns the limits on waiting for other shards and nodes.
    pub(crate) fn timers(&self) -> Timers {
        let of_partition = || self.partition.get().map_or_default(|it| it.shards.timers());
        self.term_timers.get().copied().unwrap_or_else(of_partition)
    }

    /// Returns this shard's part of a limit of its node.
    pub(super) fn share_of(&self, limit: u64) -> u64 {
        limit / u64::from(self.partition.get().map_or(1, |it| it.layout.get().wanted.max(1)))
    }

    /// Returns true if the stored users are in this shard.
    pub(super) fn stores_users(&self) -> bool {
        self.partition.get().is_none_or(|it| it.shard == 0)
    }

    /// Returns true if the grants of a session cannot change. Other nodes do not know its JWT, and
    /// keep the grants that its links were opened with.
    pub(super) fn has_fixed_grants(&self, principal: &Principal) -> bool {
        matches!(principal.origin, Origin::Jwt(_)) && self.partition.get().is_some()
    }

    pub(crate) fn shard_count(&self) -> u16 {
        self.partition.get().map_or(1, Partition::count)
    }

    /// Keeps unused queues from expiring while their clients may be waiting for another shard.
    /// `outage` measures how long any shard has been without a leader.
    pub(crate) fn keep_queues_during(&self, outage: &mut Option<Stopwatch>) {
        let Some(partition) = self.partition.get().filter(|it| !it.is_home()) else { return };
        if partition.others().iter().all(|it| partition.shards.has_leader(it)) {
            *outage = None;
            return;
        }
        // By then, those clients have been closed.
        let patience_ms = u64::try_from(self.timers().patience().as_millis()).unwrap_or(0);
        if outage.get_or_insert_with(Stopwatch::start).passed_ms() < 2 * patience_ms {
            let until_ms = self.clock.now_ms() + patience_ms / 2;
            self.lock().engine.keep_unused_queues_until(until_ms);
        }
    }
}
