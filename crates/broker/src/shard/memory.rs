//! Keeps the queue index and the caches of a shard within their budgets, and measures its memory.

use super::Shard;
use super::state::State;
use crate::error::TOPOLOGY_FULL;
use crate::limits::ROUTE_CACHE_BYTES_MAX;
use crate::memory::parts::{NEAR_RLIMIT, Part, Parts};
use crate::memory::resident_bytes;
use crate::memory::routes::RouteBudget;
use crate::stats::Stats;
use crate::stats::alarm::Alarm;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Publishers wait while the entries that no snapshot has saved exceed the budget and this size,
/// which a fast publisher adds between two snapshots.
const UNSAVED_BYTES_MIN: u64 = 8 << 20;
/// During a memory alarm, the index gets this part of its budget.
const ALARM_SHARES: u64 = 4;
/// The parts of the memory limit that ordering keys, unacked messages and route caches may use.
const KEY_SHARES: u64 = 8;
const LEASE_SHARES: u64 = 8;
const ROUTE_SHARES: u64 = 16;
/// Queues, exchanges and bindings can always use this part of the memory limit.
const TOPOLOGY_SHARES: u64 = 2;
/// They can use more until the process takes this much of the limit. The rest is a reserve for
/// restarts and snapshots, whose memory grows with the number of queues.
const TOPOLOGY_PERCENT: u64 = 80;

#[derive(Debug, Default)]
pub(crate) struct ShardMemory {
    pub(crate) index_bytes_max: AtomicU64,
    /// Whether publishers have to wait for a snapshot.
    is_index_full: AtomicBool,
    /// Whether only the process's resource limit causes the memory alarm.
    pub(crate) is_near_rlimit: AtomicBool,
    /// Whether new queues, exchanges and bindings were rejected at the last check.
    pub(crate) is_topology_full: AtomicBool,
    pub(crate) routes: Arc<RouteBudget>,
    pub(crate) retained_topic_bytes: AtomicU64,
    /// The result of the last measurement.
    pub(crate) parts: Mutex<Parts>,
}

impl Shard {
    /// Returns this shard's part of `limits.memory_max_bytes`.
    pub(crate) fn memory_limit(&self) -> u64 {
        self.share_of(self.alarms.memory_max_bytes())
    }

    /// Returns the current budget for the entries of durable queues.
    pub(crate) fn index_budget(&self) -> u64 {
        let shares = if self.alarms.on().has(Alarm::Memory) { ALARM_SHARES } else { 1 };
        self.memory.index_bytes_max.load(Ordering::Relaxed) / shares
    }

    /// Returns true if publishers have to wait for a snapshot. On a full disk, they are rejected.
    pub(crate) fn is_waiting_for_index(&self) -> bool {
        self.memory.is_index_full.load(Ordering::Relaxed) && !self.store.is_nearly_full()
    }

    /// Measures the index, and makes publishers wait while too much of it is unsaved.
    pub(crate) fn check_index(&self, state: &mut State) {
        let usage = state.engine.index_usage();
        let budget = self.memory.index_bytes_max.load(Ordering::Relaxed);
        let is_full = usage.unsaved > UNSAVED_BYTES_MIN.max(budget);
        if self.memory.is_index_full.swap(is_full, Ordering::Relaxed) && !is_full {
            self.room.notify_waiters();
        }
    }

    /// Evicts entries from memory, and limits the ordering keys and the unacked messages.
    pub(crate) fn evict(&self) {
        let budget = self.index_budget();
        let limit = self.memory_limit();
        // This also runs on followers, so it must not dispatch. On a leader, the next tick does.
        let state = &mut *self.lock();
        Stats::set(&self.stats.chunk_bytes, state.engine.evict(budget));
        state.engine.limit_keys(limit / KEY_SHARES, budget);
        state.engine.limit_leases(limit / LEASE_SHARES);
        self.check_index(state);
    }

    /// Sets the budget of the route caches, which is 0 during a memory alarm.
    pub(crate) fn limit_route_caches(&self) {
        let share = self.alarms.memory_max_bytes() / ROUTE_SHARES;
        let bytes = self.share_of(share.min(ROUTE_CACHE_BYTES_MAX));
        let bytes = if self.alarms.on().has(Alarm::Memory) { 0 } else { bytes };
        self.memory.routes.set_limit(usize::try_from(bytes).unwrap_or(usize::MAX));
    }

    /// Limits the queues, exchanges and bindings, which no alarm stops and no consumer frees.
    pub(crate) fn limit_topology(&self, default_max_bytes: u64) {
        // The process is not at risk at a threshold below the default.
        let limit = self.alarms.memory_max_bytes().max(default_max_bytes);
        // Unlike the alarm, this counts the program's code under `ulimit` too, as a reserve.
        let free = (limit / 100 * TOPOLOGY_PERCENT).saturating_sub(resident_bytes().unwrap_or(0));
        let (allowed, free) = (self.share_of(limit / TOPOLOGY_SHARES), self.share_of(free));
        let is_full = self.lock().engine.limit_topology(allowed, free);
        if !self.memory.is_topology_full.swap(is_full, Ordering::Relaxed) && is_full {
            tracing::warn!("{TOPOLOGY_FULL}");
        }
    }

    /// Measures the parts of the shard's memory.
    pub(crate) fn measure_memory(&self, outboxes_bytes: usize) {
        let log_bytes = self.store.in_flight_bytes() + self.store.cache_bytes();
        let State { engine, transient, .. } = &mut *self.lock();
        let index = engine.index_usage();
        let parts = Parts::new(|part| match part {
            Part::QueueIndex => index.entries,
            Part::QueueSummaries => index.summaries,
            Part::OrderingKeys => index.keys,
            Part::DeduplicationKeys => engine.deduplication_bytes(),
            Part::UnackedMessages => engine.lease_bytes(),
            Part::TransientMessages => transient.bytes() as u64,
            Part::RetainedTopics => Stats::get(&self.memory.retained_topic_bytes),
            Part::SendBuffers => outboxes_bytes as u64,
            Part::WriteAheadLog => log_bytes as u64,
            Part::RouteCaches => self.memory.routes.held() as u64,
        });
        *self.memory.parts.lock() = parts;
    }

    /// Returns the problem of a memory alarm, with the fix for its main cause.
    pub(crate) fn memory_problem(&self) -> &'static str {
        if self.memory.is_near_rlimit.load(Ordering::Relaxed) {
            return NEAR_RLIMIT;
        }
        self.memory.parts.lock().problem(self.share_of(Stats::get(&self.stats.memory_bytes)))
    }
}
