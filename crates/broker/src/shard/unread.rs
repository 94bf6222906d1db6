//! Tracks the durable deliveries that wait in outboxes for the reader.
//!
//! Their leases are suspended, so a read can fail or hang for any length of time without costing
//! an attempt. An auto-ack delivery is acked only once its body has been read.

use crate::delivery::body::Placed;
use crate::shard::state::State;
use courant_engine::{Delivery, Engine, Handle, Lease, SessionId, Settling};
use std::collections::{BTreeMap, VecDeque};

/// The waiting deliveries of each session, in order. While a session has an entry, all its durable
/// deliveries go through the reader, because they have to wait for the earlier ones.
pub(crate) type Unread = BTreeMap<SessionId, VecDeque<Handle>>;

/// Suspends the leases of a run, and hides those of auto-ack deliveries from the client.
pub(super) fn suspend(engine: &mut Engine, waiting: &mut VecDeque<Handle>, run: &mut [Placed]) {
    for Placed { delivery, .. } in run {
        let handle = Handle { seq: delivery.seq, lease: delivery.lease };
        waiting.push_back(handle);
        if engine.begin_read(handle) == Some(Settling::Auto) {
            delivery.lease = Lease::NONE;
        }
    }
}

impl State {
    /// Ends the suspension of the first waiting deliveries, which are about to be sent.
    pub(super) fn end_reads(&mut self, session: SessionId, sent: &[Delivery], now_ms: u64) {
        let Some(waiting) = self.unread.get_mut(&session) else { return };
        for delivery in sent {
            if let Some(handle) = waiting.pop_front_if(|it| it.seq == delivery.seq) {
                self.engine.end_read(handle, None, now_ms, &mut self.effects);
            }
        }
    }

    /// Returns true if a session waits for a message that has been purged or deleted since.
    pub(super) fn is_withdrawn(&self, session: SessionId, seq: u64) -> bool {
        let waiting = self.unread.get(&session).into_iter().flatten();
        let mut handles = waiting.filter(|it| it.seq == seq && it.lease != Lease::NONE).peekable();
        handles.peek().is_some()
            && handles.all(|it| !self.engine.is_open(*it) || self.engine.is_orphan(*it))
    }
}
