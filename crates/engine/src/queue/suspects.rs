//! The messages that were unacked when their consumer crashed. See `consume/isolation.rs`.
//!
//! This state is volatile. After a restart, the next crashes identify the suspects again.

use super::Queue;
use std::collections::{BTreeMap, BTreeSet};

/// The first delay of a job that keeps crashing its workers. It doubles with each further crash.
const DELAY_MS: u64 = 30_000;
const DELAY_MS_MAX: u64 = 3_600_000;

/// Sequence numbers of messages. Each is in at most one of the sets.
#[derive(Debug, Default)]
pub(crate) struct CrashSuspects {
    /// These are delivered normally, because most crashes are not caused by a message.
    crashed_once: BTreeSet<u64>,
    /// These are delivered alone.
    isolated: BTreeSet<u64>,
    /// How often each message has crashed or blocked a worker.
    charges: BTreeMap<u64, u8>,
}

impl Queue {
    /// Returns true if a consumer has crashed while it held this message.
    pub(crate) fn is_suspect(&self, seq: u64) -> bool {
        let suspects = self.suspects.as_ref();
        suspects.is_some_and(|it| it.crashed_once.contains(&seq) || it.is_isolated(seq))
    }

    /// Counts a crash that a message has caused, and returns its delay. Returns `None` if the
    /// queue's settings decide what happens to it.
    #[cold]
    pub(crate) fn crash_delay_ms(&mut self, seq: u64) -> Option<u64> {
        if self.policies.max_attempts.is_some() || self.policies.retry_delay_ms.is_some() {
            return None;
        }
        let uncharged = u8::from(self.is_suspect(seq));
        let count = self.suspects.get_or_insert_default().charges.entry(seq).or_insert(uncharged);
        *count = count.saturating_add(1);
        // Most first crashes are not caused by a message.
        count.checked_sub(2).map(|more| (DELAY_MS << more.min(16)).min(DELAY_MS_MAX))
    }
}

impl CrashSuspects {
    #[inline]
    pub(crate) fn has_isolated(&self) -> bool {
        !self.isolated.is_empty()
    }

    pub(crate) fn is_isolated(&self, seq: u64) -> bool {
        self.isolated.contains(&seq)
    }

    /// Notes that a consumer crashed while it held this message.
    pub(crate) fn note_crash(&mut self, seq: u64) {
        if self.is_isolated(seq) || !self.crashed_once.insert(seq) {
            self.isolate(seq);
        }
    }

    pub(crate) fn isolate(&mut self, seq: u64) {
        self.crashed_once.remove(&seq);
        self.isolated.insert(seq);
    }

    /// Notes that a message was charged with a crash or a timeout. If it was delivered alone, the
    /// cause is known, so the other suspects are delivered normally again.
    pub(crate) fn note_charged(&mut self, seq: u64) {
        if self.is_isolated(seq) {
            self.crashed_once.extend(std::mem::take(&mut self.isolated));
            self.isolate(seq);
        }
    }

    /// Notes a timeout. The message is delivered normally again, because its consumer may be
    /// waiting for a whole batch.
    pub(crate) fn note_timeout(&mut self, seq: u64) {
        self.note_charged(seq);
        self.acquit(seq);
    }

    /// Delivers a message normally again, as if it had shared no crash.
    pub(crate) fn acquit(&mut self, seq: u64) {
        self.crashed_once.remove(&seq);
        self.isolated.remove(&seq);
    }

    /// Forgets the messages in a range.
    pub(crate) fn clear(&mut self, first: u64, last: u64) {
        self.charges.extract_if(first..=last, |_, _| true).for_each(drop);
        for set in [&mut self.crashed_once, &mut self.isolated] {
            set.extract_if(first..=last, |_| true).for_each(drop);
        }
    }
}
