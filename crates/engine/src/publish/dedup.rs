//! Looks up and records the deduplication keys of published messages.

use crate::engine::Engine;
use crate::name::QueueId;
use crate::record::{Record, UsedKey};
use crate::state::dedup::LooseKeys;
use crate::state::dedup::{held_by, identity};
use crate::state::route::Route;

impl Engine {
    /// For how long a key counts with which a message goes this way: as long as the queue says that
    /// remembers it longest. 0 if none does.
    pub fn dedup_window_ms(&self, route: &Route) -> u64 {
        let window = |id| self.queues.get(id).map(|queue| queue.policies.dedup_window_ms);
        route.queues().filter_map(window).max().unwrap_or(0)
    }

    /// Charges a key to the queue on its route that has the longest window.
    pub fn charge_key(&self, hash: u128, route: &Route) -> u128 {
        let window =
            |id: &QueueId| self.queues.get(*id).map(|queue| queue.policies.dedup_window_ms);
        route.queues().max_by_key(window).map_or(hash, |queue| held_by(hash, queue))
    }

    /// The first message with a key, if that still counts.
    pub fn first_with(&self, hash: u128, now_ms: u64) -> Option<u64> {
        let LooseKeys { in_flight, transient } = &self.volatile.keys;
        let in_flight = in_flight.get(&identity(hash)).copied();
        let known = in_flight.or_else(|| self.durable.used_keys.find(hash, now_ms));
        known.or_else(|| transient.find(hash, now_ms))
    }

    /// Like [`Self::first_with`], also for a key that has been freed.
    pub fn last_use_of(&self, hash: u128, now_ms: u64) -> Option<u64> {
        let tables = [&self.durable.used_keys, &self.volatile.keys.transient];
        let freed = || tables.into_iter().find_map(|it| it.last_use(hash, now_ms));
        self.first_with(hash, now_ms).or_else(freed)
    }

    /// Notes that a message is the first with its key. `is_logged`: a record says so, too.
    pub fn note_key(&mut self, key: UsedKey, now_ms: u64, is_logged: bool) {
        if is_logged {
            self.volatile.keys.in_flight.insert(identity(key.hash), key.seq);
        } else {
            self.volatile.keys.transient.add(key, now_ms);
        }
    }

    /// Frees the key that a message has used. Returns the record that does so for a logged key.
    pub fn free_dedup_key(&mut self, seq: u64, now_ms: u64) -> Option<Record<'static>> {
        if let Some(hash) = self.volatile.keys.transient.of_message(seq, now_ms) {
            let key = UsedKey { hash, seq: self.number(), until_ms: 0 };
            self.volatile.keys.transient.add(key, now_ms);
            return None;
        }
        let hash = self.durable.used_keys.of_message(seq, now_ms)?;
        let key = UsedKey { hash, seq: self.number(), until_ms: 0 };
        Some(Record::KeyUsed { key, time_ms: now_ms })
    }

    /// How many keys were forgotten before their time since the last call.
    pub fn take_forgotten_keys(&mut self) -> u64 {
        std::mem::take(&mut self.durable.used_keys.forgotten)
            + std::mem::take(&mut self.volatile.keys.transient.forgotten)
    }
}
