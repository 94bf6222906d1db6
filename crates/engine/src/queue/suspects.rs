//! The messages that were unacked when their consumer crashed. See `consume/isolation.rs`.
//!
//! This state is volatile. After a restart, the next crashes identify the suspects again.

use std::collections::BTreeSet;

/// Sequence numbers of messages. Each is in at most one of the sets.
#[derive(Debug, Default)]
pub(crate) struct CrashSuspects {
    /// These are delivered normally, because most crashes are not caused by a message.
    crashed_once: BTreeSet<u64>,
    /// These are delivered alone.
    isolated: BTreeSet<u64>,
}

impl CrashSuspects {
    #[inline]
    pub(crate) fn has_isolated(&self) -> bool {
        !self.isolated.is_empty()
    }

    pub(crate) fn is_isolated(&self, seq: u64) -> bool {
        self.isolated.contains(&seq)
    }

    /// Notes that a consumer crashed while it held this message and others.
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

    /// Forgets the messages in a range.
    pub(crate) fn clear(&mut self, first: u64, last: u64) {
        for set in [&mut self.crashed_once, &mut self.isolated] {
            set.extract_if(first..=last, |_| true).for_each(drop);
        }
    }
}
