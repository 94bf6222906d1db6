//! Looks up the delay that a queue's retry settings would give a failed delivery.

use crate::delivery::{ReturnCause, Selector};
use crate::engine::Engine;
use crate::id::SessionId;

impl Engine {
    /// Returns how long the message would wait if its delivery failed now, in milliseconds. Returns
    /// `None` if its queue has no `retry_delay`, or if the delivery is not unacked.
    pub fn retry_delay(&self, session: SessionId, selector: Selector) -> Option<u64> {
        let handle = match selector {
            Selector::One(handle) | Selector::UpTo(handle) => handle,
            Selector::Message(seq) => self.only_open(session, seq).ok()?,
        };
        let open = self.volatile.leases.get(handle.lease, handle.seq)?;
        let settings = &self.queues.get(open.queue)?.policies;
        let mut attempts = open.taken.attempts;
        attempts.count(ReturnCause::Nacked);
        settings.retry_delay_ms.map(|_| settings.retry_delay(attempts.failed, handle.seq))
    }
}
