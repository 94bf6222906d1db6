//! Keeps the index of all queues within its budget.
//!
//! Chunks that were never loaded leave memory first, the one farthest from the head of its queue
//! before the others. They keep at most half of the budget, which leaves room for new entries. The
//! loaded ones follow in the order of their loads. A chunk that was loaded or has a timer keeps its
//! next entries, and all such entries share a part of the budget.

use crate::engine::Engine;
use crate::name::QueueId;
use crate::queue::chunk::Chunk;
use crate::queue::chunk::residency::PagingMode;
use crate::queue::delays::unrecorded_retries;
use crate::queue::usage::IndexUsage;
use crate::queue::{Need, Queue};
use crate::state::queues::Queues;
use std::cmp::Reverse;

/// The entries that chunks keep take about this part of the budget, once for timers and once for
/// consumers.
const KEPT_SHARES: u64 = 4;
/// Loads may add this part of the budget before the next eviction.
const LOAD_SHARES: u64 = 4;
/// At least this many pages are loaded between two evictions, so that their users get to them.
const LOADS_MIN: u32 = 8;
/// The listed messages of all ordering keys take about this part of the budget.
const LINE_SHARES: u64 = 4;
/// About the memory of a listed message, and of a key in use.
const LISTED_BYTES: u64 = 12;
const KEY_BYTES: u64 = 128;
/// A deduplication key and its place in the table.
const DEDUPLICATION_KEY_BYTES: u64 = 48;
/// About the memory of an unacked delivery, at the moment when it returns to its queue.
const LEASE_BYTES: u64 = 128;
/// A shard can always have this many unacked deliveries.
const LEASES_MIN: u64 = 1 << 16;
/// A queue can always use this many keys.
const KEYS_MIN: u64 = 16;

impl Engine {
    /// Removes entries from memory until those of durable queues take no more than a budget, or no
    /// more can leave. Returns what they take then.
    pub fn evict(&mut self, entries_bytes_max: u64) -> u64 {
        if self.has_extended_snapshots() && self.index_usage().inline > entries_bytes_max / 2 {
            self.raise_paging_mode(PagingMode::Full);
        }
        self.evict_to(entries_bytes_max, entries_bytes_max)
    }

    /// Evicts entries if enough pages have been loaded since the last time. Call it before loading
    /// more, because pages can arrive much faster than the periodic eviction runs.
    pub fn make_room(&mut self, entries_bytes_max: u64) {
        let (loads, bytes) = self.queues.recent_loads;
        let step = entries_bytes_max / LOAD_SHARES;
        if loads >= LOADS_MIN && bytes >= step {
            self.queues.recent_loads = (0, 0);
            self.evict_to(entries_bytes_max - step, entries_bytes_max);
        }
    }

    /// Returns the memory of the index.
    pub fn index_usage(&mut self) -> IndexUsage {
        self.queues.measure(self.snapshots.mode);
        self.queues.usage
    }

    /// Returns about the memory of the deduplication keys.
    pub fn deduplication_bytes(&self) -> u64 {
        let keys: usize = self.durable.used_keys.parts.iter().map(|part| part.keys.len()).sum();
        keys as u64 * DEDUPLICATION_KEY_BYTES
    }

    /// Returns the memory for unacked deliveries.
    pub fn lease_bytes(&self) -> u64 {
        self.volatile.leases.heap_bytes() as u64
    }

    /// Limits the memory for unacked deliveries, and frees what earlier ones have left unused.
    /// Subscriptions that the limit has stopped get another turn.
    pub fn limit_leases(&mut self, bytes_max: u64) {
        let leases = &mut self.volatile.leases;
        let count = LEASES_MIN.max(bytes_max / LEASE_BYTES);
        leases.shared_max = usize::try_from(count).unwrap_or(usize::MAX);
        leases.shrink();
        for id in std::mem::take(&mut leases.refused) {
            self.offer_turn(id);
        }
    }

    /// Returns true if there is no memory for another delivery to a consumer with `unacked` ones.
    pub fn is_at_lease_limit(&self, id: QueueId, unacked: u32) -> bool {
        self.queues
            .get(id)
            .is_some_and(|it| self.volatile.leases.allowance(unacked, it.leased) == 0)
    }

    /// Like [`Self::is_at_lease_limit`], for a request whose deliveries outlive its subscription.
    /// It counts all unacked messages of the queue as its own, or a series of such requests could
    /// add deliveries without a limit.
    pub fn is_at_claim_limit(&self, id: QueueId) -> bool {
        let unacked = self.queues.get(id).map_or(0, |it| it.leased);
        self.is_at_lease_limit(id, u32::try_from(unacked).unwrap_or(u32::MAX))
    }

    /// Shares the memory for ordering keys among the queues that use any. `key_bytes_max` is for
    /// the keys in use, and a part of the index's budget is for their lines.
    pub fn limit_keys(&mut self, key_bytes_max: u64, entries_bytes_max: u64) {
        let ids: Vec<QueueId> = self.queues.lists.keyed.iter().copied().collect();
        let in_use = ids.iter().filter_map(|id| self.queues.get(*id)).map(|it| it.keys.len());
        let (queues, in_use) = (ids.len().max(1) as u64, in_use.sum::<usize>() as u64);
        let more = (key_bytes_max / KEY_BYTES).saturating_sub(in_use) / queues;
        let listed = entries_bytes_max / LINE_SHARES / LISTED_BYTES / queues;
        let as_usize = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        for id in ids {
            self.queues.edit(id, |queue| {
                let was_full = queue.keys.is_full();
                queue.keys.len_max = as_usize(KEYS_MIN.max(queue.keys.len() as u64 + more));
                queue.keys.lines.listed_max = as_usize(listed);
                if let Some(fair) = &mut queue.fair {
                    fair.limit(as_usize(listed));
                }
                if was_full && !queue.keys.is_full() {
                    queue.needs(Need::Turn);
                }
            });
        }
    }

    /// Returns the number of a queue's keys in use, if it has no memory for another one.
    pub fn keys_at_limit(&self, id: QueueId) -> Option<u64> {
        let keys = &self.queues.get(id)?.keys;
        keys.is_full().then(|| keys.len() as u64)
    }

    fn evict_to(&mut self, target: u64, budget: u64) -> u64 {
        let mut bytes = self.index_usage().entries;
        if bytes <= target.min(budget / 2) {
            return bytes;
        }
        let (victims, keepers, mut unloaded_bytes) = self.queues.victims();
        let kept_bytes = usize::try_from(budget / KEPT_SHARES / keepers.max(1)).unwrap_or(0);
        let mode = self.snapshots.mode;
        let Queues { all, lists, shared, .. } = &mut self.queues;
        for (loaded, _, id, number) in victims {
            let is_over = bytes > target || loaded == 0 && unloaded_bytes > budget / 2;
            let Some(queue) = all.get_mut(&id).filter(|_| is_over) else { break };
            let freed = queue.trim(number, kept_bytes, mode);
            (bytes, unloaded_bytes) =
                (bytes.saturating_sub(freed), unloaded_bytes.saturating_sub(freed));
            if let Some(place) = queue.stored.chunks.place_mut(number) {
                shared.share(&mut place.chunk);
            }
            lists.file(queue);
        }
        self.index_usage().entries
    }
}

/// A chunk in the order of eviction: its load, its slot, its queue and its number.
type Victim = (u64, Reverse<usize>, QueueId, u64);

impl Queues {
    /// Returns the chunks with resident entries, the number of those that keep some, and the memory
    /// of those that were never loaded.
    fn victims(&self) -> (Vec<Victim>, u64, u64) {
        let (mut victims, mut keepers, mut unloaded_bytes) = (Vec::new(), 0, 0);
        for queue in self.lists.large.iter().filter_map(|id| self.all.get(id)) {
            for (slot, place) in queue.stored.chunks.places.iter().enumerate() {
                if place.chunk.resident_bytes() > 0 && !queue.is_pinned(place) {
                    keepers += u64::from(keeps_entries(&place.chunk));
                    if place.chunk.loaded == 0 {
                        unloaded_bytes += place.chunk.resident_bytes() as u64;
                    }
                    victims.push((place.chunk.loaded, Reverse(slot), queue.id, place.number));
                }
            }
        }
        victims.sort_unstable();
        (victims, keepers, unloaded_bytes)
    }
}

fn keeps_entries(chunk: &Chunk) -> bool {
    chunk.loaded > 0 || chunk.has_timer()
}

impl Queue {
    /// Removes the entries of a chunk from memory, except the next ones. Returns the freed bytes.
    fn trim(&mut self, number: u64, kept_bytes: usize, mode: PagingMode) -> u64 {
        let Some(place) = self.stored.chunks.place(number) else { return 0 };
        let chunk = &*place.chunk;
        let keep = if keeps_entries(chunk) { kept_bytes / chunk.entry_bytes() } else { 0 };
        if !chunk.can_trim(mode, keep) {
            return 0;
        }
        let unrecorded = unrecorded_retries(&self.unrecorded, place);
        self.needs(Need::Memory);
        let freed = self.stored.chunks.edit(number, |chunk| {
            let before = chunk.resident_bytes();
            chunk.trim(keep, &unrecorded);
            before.saturating_sub(chunk.resident_bytes())
        });
        freed.unwrap_or(0) as u64
    }
}
