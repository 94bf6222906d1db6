//! Nacks whose delay is only a fallback for queues that have no retry settings.

use crate::session::Session;
use courant_engine::{Selector, Verdict};

impl Session {
    /// Replaces the delay of each [`Verdict::NackFor`] with the one from the retry settings of the
    /// message's queue, if that queue has a `retry_delay`.
    ///
    /// The verdict keeps an explicit delay, because a plain nack after unsubscribing only returns
    /// the message and does not count as a failed attempt.
    pub fn prefer_retry_delay(&self, verdicts: &mut [(Selector, Verdict)]) {
        let state = self.shard.lock();
        for (selector, verdict) in verdicts.iter_mut().filter(|it| !it.1.is_reject()) {
            if matches!(verdict, Verdict::NackFor(_)) && self.is_elsewhere(*selector) {
                self.note_fallback(*selector);
            } else if let Verdict::NackFor(ms) = verdict {
                *ms = state.engine.retry_delay(self.id, *selector).unwrap_or(*ms);
            }
        }
    }
}
