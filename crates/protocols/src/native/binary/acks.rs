//! SETTLE, which acks, nacks, rejects or extends deliveries.

use crate::native::acks::AckBatch;
use crate::native::binary::Handler;
use courant::convert::id;
use courant::{Lease, Selector, Verdict};
use courant_wire::binary::{self, Command, Decoded, Settle, decode};
use courant_wire::{BATCH_MAX, Handle, Limits};

/// Returns the SETTLE frames at the start of the input that form one batch, each with its request
/// ID and its size.
pub(super) fn leading_acks(mut input: &[u8]) -> impl Iterator<Item = (u32, Settle<'_>, usize)> {
    let mut handles = 0;
    std::iter::from_fn(move || match decode(input, &Limits::DEFAULT) {
        Decoded::Command { req, command: Command::Settle(settle), consumed }
            if handles < BATCH_MAX =>
        {
            handles += settle.handles.len();
            input = &input[consumed..];
            Some((req, settle, consumed))
        }
        _ => None,
    })
}

impl Handler {
    /// Adds a frame to a batch.
    pub(super) fn add_ack(&self, req: u32, settle: &Settle<'_>, batch: &mut AckBatch<u32>) {
        let verdict = match settle.verdict {
            binary::Verdict::Ack => Verdict::Ack,
            binary::Verdict::Nack => Verdict::Nack,
            binary::Verdict::Reject if settle.is_kept => Verdict::DEAD_LETTER,
            binary::Verdict::Reject => Verdict::Reject,
            binary::Verdict::NackFor { milliseconds } => Verdict::NackFor(milliseconds),
            binary::Verdict::Snooze { milliseconds } => Verdict::Snooze(milliseconds),
            binary::Verdict::Extend { milliseconds } => Verdict::Extend(milliseconds),
        };
        let before = batch.verdicts.all.len();
        batch.verdicts.all.extend(settle.handles.clone().map(|handle| {
            // A handle without a lease matches no delivery.
            match id::selector(Handle { lease: handle.lease.or(Some(Lease::NONE.0)), ..handle }) {
                Selector::One(handle) if settle.is_upto => (Selector::UpTo(handle), verdict),
                one => (one, verdict),
            }
        }));
        if settle.is_fallback {
            self.excused.apply(&mut batch.verdicts.all[before..]);
            self.session.prefer_retry_delay(&mut batch.verdicts.all[before..]);
        }
        batch.verdicts.explain(before, settle.reason.to_owned());
        batch.end_command(req, settle.is_synced);
    }

    /// Runs consecutive frames as one batch, and waits for the results of all shards.
    pub(super) async fn run_acks(&mut self, input: &[u8]) {
        let mut batch = AckBatch::default();
        leading_acks(input).for_each(|(req, settle, _)| self.add_ack(req, &settle, &mut batch));
        self.acknowledge_checked(&mut batch).await;
    }
}
