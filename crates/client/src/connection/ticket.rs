//! Lets a caller give up on a message and learn whether the broker can have it.

use std::sync::atomic::{AtomicU32, Ordering};

/// The flag in a ticket's state. The other bits count the sends with an unknown outcome.
const WITHDRAWN: u32 = 1 << 31;

/// The permission to send one message, shared by its publisher and the connection task.
#[derive(Debug)]
pub(crate) struct Ticket {
    state: AtomicU32,
    sends_max: u32,
}

impl Ticket {
    /// Creates a ticket for a message that may be resent `retries` times.
    pub(crate) fn new(retries: u32) -> Self {
        Self { state: AtomicU32::new(0), sends_max: retries.saturating_add(1).min(WITHDRAWN - 1) }
    }

    /// Counts a send. Returns false if the message was withdrawn or has no retries left.
    pub(crate) fn begin_send(&self) -> bool {
        let next = |state: u32| (state < self.sends_max).then(|| state + 1);
        self.state.try_update(Ordering::AcqRel, Ordering::Acquire, next).is_ok()
    }

    /// Takes back the latest send, because the broker reported that it had no effect.
    pub(crate) fn undo_send(&self) {
        self.state.fetch_sub(1, Ordering::AcqRel);
    }

    /// Prevents further sends. Returns true if the broker may already have the message.
    pub(crate) fn withdraw(&self) -> bool {
        self.state.fetch_or(WITHDRAWN, Ordering::AcqRel) & !WITHDRAWN > 0
    }
}
