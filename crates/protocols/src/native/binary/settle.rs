//! SETTLE. The handles of one read are passed to the broker as one batch.

use crate::consumer::Verdicts;
use crate::native::binary::handler::Handler;
use crate::native::binary::refusal::write_refused;
use crate::refusal::Refused;
use courant::{Lease, Selector, Session, Verdict};
use courant_wire::BATCH_MAX;
use courant_wire::binary::{self, Settle, reply};

/// Settles of one read that go to the broker together.
#[derive(Debug, Default)]
pub(super) struct SettleBatch {
    verdicts: Verdicts,
    /// The req of each frame, and how many handles it has.
    frames: Vec<(u32, usize)>,
}

impl SettleBatch {
    pub(super) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    pub(super) fn verdicts(&self) -> &[(Selector, Verdict)] {
        &self.verdicts.all
    }

    /// Returns true if it should be settled before more is added.
    pub(super) fn is_full(&self) -> bool {
        self.verdicts.all.len() >= BATCH_MAX
    }

    /// Adds the handles of a frame.
    pub(super) fn add(&mut self, session: &Session, req: u32, settle: &Settle<'_>) {
        let verdict = match settle.verdict {
            binary::Verdict::Ack => Verdict::Ack,
            binary::Verdict::Nack => Verdict::Nack,
            binary::Verdict::Reject => Verdict::Reject,
            binary::Verdict::NackFor { milliseconds } => Verdict::NackFor(milliseconds),
            binary::Verdict::Snooze { milliseconds } => Verdict::Snooze(milliseconds),
            binary::Verdict::Extend { milliseconds } => Verdict::Extend(milliseconds),
        };
        let handles = settle.handles.clone();
        self.frames.push((req, handles.len()));
        let before = self.verdicts.all.len();
        self.verdicts.all.extend(handles.map(|handle| {
            // One without a lease is not open.
            let lease = handle.lease.map_or(Lease::NONE, Lease);
            let one = match Session::selector(handle.id.shard, handle.id.seq, Some(lease)) {
                Selector::One(handle) if settle.is_upto => Selector::UpTo(handle),
                one => one,
            };
            (one, verdict)
        }));
        if settle.is_fallback {
            session.prefer_retry_delay(&mut self.verdicts.all[before..]);
        }
        self.verdicts.explain(before, settle.reason.to_owned());
    }
}

impl Handler {
    /// Settles the batch and adds the replies.
    pub(super) fn settle(&mut self, batch: &mut SettleBatch, is_synced: bool) {
        if batch.is_empty() {
            return;
        }
        let after = self.consumer.settle(&mut self.session, &batch.verdicts, is_synced);
        self.replies.clear();
        let mut left = &self.consumer.settled[..];
        for (req, count) in batch.frames.drain(..) {
            let (own, rest) = left.split_at(count.min(left.len()));
            left = rest;
            let mut done = 0;
            for (index, result) in (0..).zip(own) {
                match result {
                    Ok(count) => done += count,
                    Err(refusal) => {
                        let refused = Refused::about(*refusal, "");
                        write_refused(&mut self.replies, &refused, req, (index, 1));
                    }
                }
            }
            if req != 0 {
                reply::ok(&mut self.replies, req, done, b"");
            }
        }
        batch.verdicts.clear();
        self.session.outbox().reply(&self.replies, after);
        self.replies.clear();
    }
}
