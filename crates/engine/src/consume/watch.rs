//! Watched deliveries. Each is reported once when it ends, whatever the reason.

use crate::delivery::{Cause, Handle, Lease, Outcome};
use crate::engine::Engine;
use crate::name::QueueId;
use crate::state::volatile::{Closed, VolatileState};

impl Engine {
    /// Has [`Self::take_closed`] report a delivery. Returns its queue; `None` if it is not open.
    pub fn watch(&mut self, handle: Handle) -> Option<QueueId> {
        self.volatile.leases.watch(handle.lease, handle.seq)
    }

    /// The watched deliveries that ended since the last call.
    pub fn take_closed(&mut self) -> impl Iterator<Item = Closed> {
        self.volatile.closed.drain(..)
    }
}

impl VolatileState {
    #[cold]
    pub(crate) fn note_closed(&mut self, lease: Lease, outcome: Outcome, text: &str) {
        let (outcome, is_failure) = match outcome {
            Outcome::Gone(cause) => (cause.as_str(), cause == Cause::Rejected),
            Outcome::Ready(cause) => (cause.as_str(), cause.is_failure()),
            Outcome::Leased => return,
        };
        self.closed.push(Closed { lease, outcome, is_failure, text: text.to_owned() });
    }
}
