//! Warms the CPU caches for the queues of the next few messages.
//!
//! With thousands of queues, every step of every message misses the cache. This module reads the
//! data of several queues at once, so that the misses overlap. With 10,000 queues, that saves a
//! quarter of the engine's time. It has no other effect. If all messages go to one queue it only
//! adds cost, so callers skip it in that case.

use crate::engine::Engine;
use crate::name::QueueId;
use std::hint::black_box;

/// How many are read ahead at a time: few enough to be still there when their turn comes.
pub const AHEAD: usize = 32;

impl Engine {
    /// Reads what it takes to apply messages for the first [`AHEAD`] of these queues, and to hand
    /// them over.
    pub fn read_ahead(&self, ids: &[QueueId]) {
        // Each part stands behind a pointer in the one before: the first of all, then the second.
        let mut queues = [None; AHEAD];
        for (id, queue) in ids.iter().zip(&mut queues) {
            *queue = self.queues.get(*id);
        }
        let places = queues.map(|queue| {
            let queue = queue?;
            black_box((queue.needs, queue.leased, queue.timer, queue.in_flight()));
            queue.stored.chunks.places.back()
        });
        let columns = places.map(|place| Some(place?.chunk.columns()));
        for columns in columns.iter().flatten() {
            black_box(columns.rows.last().map(|row| row.size));
        }
        for queue in queues.iter().flatten() {
            let next =
                queue.consumers.first().and_then(|next| self.volatile.subscriptions.get(next.0));
            black_box(next.map(|next| (next.credit.messages, next.has_turn)));
        }
    }
}
