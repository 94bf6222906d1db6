//! Publishes a message to those of its queues that have capacity for it.

use courant_engine::{NoRoom, PartialRoute, Route};

use crate::session::Session;

use crate::session::route_cache::CachedRoute;
use crate::shard::state::State;

impl Session {
    /// Enables partial delivery: a message that some of its queues reject still goes to the other
    /// queues and to live subscribers.
    ///
    /// Each queue that it misses counts a dropped message. If no recipient remains, the message is
    /// rejected. Transactions are always all or nothing.
    pub fn accept_partial_delivery(&mut self) {
        self.buffers.accepts_partial = true;
    }

    /// Returns true if a message of the last batch was accepted, but rejected by some queue.
    pub fn is_partial(&self, index: usize) -> bool {
        self.buffers.partial.binary_search(&index).is_ok()
    }

    /// Checks the limits of a route. Returns the remaining route if the message skips some queues.
    #[inline(never)]
    pub(super) fn find_capacity(
        state: &mut State,
        (known, route): (&CachedRoute, &Route),
        sizes: (u32, u32),
        (may_hold, accepts_partial): (bool, bool),
    ) -> Result<Option<Box<PartialRoute>>, NoRoom> {
        match state.engine.find_room(route, sizes, may_hold) {
            Err(NoRoom::Refused(refusal)) if accepts_partial => {
                let partial = state.engine.without_full(route, sizes);
                if partial.route.reach() == 0 && known.live.is_empty() {
                    return Err(NoRoom::Refused(refusal));
                }
                Ok(Some(Box::new(partial)))
            }
            found => found.map(|()| None),
        }
    }

    /// Notes that the message `seq` takes a partial route, and returns that route.
    #[cold]
    pub(super) fn accept_partial<'r>(
        &self,
        state: &mut State,
        partial: &'r PartialRoute,
        seq: u64,
    ) -> &'r Route {
        state.report_full(&self.shard, partial);
        state.engine.expect_rejected(seq, &partial.dead_lettering);
        &partial.route
    }
}
