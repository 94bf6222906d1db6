//! Deletes queues that have had no subscription, claim or declaration for their `expires` period.
//! A queue that a push subscription refers to is kept, even if that is paused.
//!
//! Such a queue has an entry in the shard's timers ([`crate::state::queues`]). When the timer
//! fires, it is reset if the queue was used in the meantime, so using a queue costs only a
//! timestamp. That timestamp is the last time that was passed to the engine. Uses are not stored,
//! so after a restart the period starts at the first step.

use crate::conditions::NEVER;
use crate::queue::Queue;

/// Since when a queue is not used.
#[derive(Debug)]
pub(crate) struct Disuse {
    /// The last use; [`NEVER`] if none is known.
    used_ms: u64,
    /// When it is looked whether it was used; [`NEVER`] if it does not matter.
    pub(crate) look_ms: u64,
}

impl Disuse {
    /// That of a queue that is kept so long when nobody uses it.
    pub(crate) fn new(expires_ms: Option<u64>) -> Self {
        Self { used_ms: NEVER, look_ms: if expires_ms.is_some() { 0 } else { NEVER } }
    }
}

impl Queue {
    /// Notes that somebody used the queue.
    pub(crate) fn note_use(&mut self, now_ms: u64) {
        // Before the first step nobody knows the time.
        self.disuse.used_ms = if now_ms == 0 { NEVER } else { now_ms };
    }

    /// Returns true if nobody used the queue for as long as it is kept so; otherwise it is looked
    /// again when that may be.
    pub(crate) fn is_disused(&mut self, now_ms: u64) -> bool {
        let disuse = &mut self.disuse;
        if disuse.look_ms > now_ms {
            return false;
        }
        let Some(expires_ms) = self.policies.expires_ms else {
            disuse.look_ms = NEVER;
            return false;
        };
        if !self.consumers.all.is_empty() || disuse.used_ms == NEVER {
            disuse.used_ms = now_ms;
        }
        disuse.look_ms = disuse.used_ms.saturating_add(expires_ms);
        let is_disused = disuse.look_ms <= now_ms;
        if is_disused {
            disuse.look_ms = NEVER;
        }
        is_disused
    }

    /// It was about to go and stays: its time counts again.
    pub(crate) fn keep(&mut self, now_ms: u64) {
        self.disuse = Disuse::new(self.policies.expires_ms);
        self.note_use(now_ms);
        self.needs(crate::queue::Need::Timer);
    }
}
