//! Nacks whose delay is only a fallback for queues that have no retry settings.

use super::ShardSession;
use courant_engine::{Selector, Verdict};

impl ShardSession {
    pub(crate) fn prefer_retry_delay(&self, verdicts: &mut [(Selector, Verdict)]) {
        let state = self.shard.lock();
        for (selector, verdict) in verdicts.iter_mut().filter(|it| !it.1.is_reject()) {
            if let Verdict::NackFor(ms) = verdict {
                *ms = state.engine.retry_delay(self.id, *selector).unwrap_or(*ms);
            }
        }
    }
}
