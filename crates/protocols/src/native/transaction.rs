//! Commits a client's publishes and acknowledgments atomically.

use crate::consumer::Verdicts;
use crate::native::admin::fields;
use crate::native::dialect::Dialect;
use crate::native::handler::Handler;
use crate::publish::{self, Batch, Scratch};
use courant::convert::id;
use courant::convert::properties::Describe;
use courant::{Refusal, Refused, Selector, Verdict};
use std::collections::BTreeSet;
use std::mem::take;

/// The most operations in one transaction.
pub(crate) const OPERATIONS_MAX: usize = 10_000;
/// The largest total size of a transaction's commands, in bytes.
pub(crate) const BYTES_MAX: usize = 64 << 20;

/// The most deliveries that [`Excused`] remembers.
const EXCUSED_MAX: usize = 4096;
const EXCUSED_DELAY_MS: u64 = 5000;

/// The leases and sequence numbers of the deliveries whose commit found no capacity.
///
/// The workers of the 0.4.0 SDKs nack such a job, which must not cost it an attempt.
#[derive(Debug, Default)]
pub(super) struct Excused(BTreeSet<(u64, u64)>);

impl Excused {
    fn note(&mut self, refusal: Refusal, verdicts: &Verdicts) {
        use Refusal as R;
        let is_alarm = matches!(refusal, R::DiskFull | R::MemoryAlarm | R::TooManyInFlight);
        if is_alarm || matches!(refusal, R::QueueFull | R::MemoryFull | R::NamespaceQuota) {
            self.0.extend(verdicts.all.iter().filter_map(|it| Self::key(it.0)));
            while self.0.len() > EXCUSED_MAX {
                self.0.pop_first();
            }
        }
    }

    /// Turns a worker's nacks of these deliveries into snoozes.
    pub(super) fn apply(&self, verdicts: &mut [(Selector, Verdict)]) {
        for (selector, verdict) in verdicts {
            let is_nack = matches!(verdict, Verdict::NackFor(_)) && !verdict.is_reject();
            if is_nack && Self::key(*selector).is_some_and(|it| self.0.contains(&it)) {
                *verdict = Verdict::Snooze(EXCUSED_DELAY_MS);
            }
        }
    }

    fn key(selector: Selector) -> Option<(u64, u64)> {
        if let Selector::One(handle) = selector { Some((handle.lease.0, handle.seq)) } else { None }
    }
}

impl<D: Dialect> Handler<D> {
    /// Waits until the earlier transactions have taken effect.
    pub(super) async fn finish_commits(&mut self) -> Result<(), Refusal> {
        if take(&mut self.is_committing) { self.session.published().await } else { Ok(()) }
    }

    /// Commits a transaction. Returns the fields of its reply, which waits for the disk: the
    /// number of messages and of acks, and the ID of each message in order.
    pub(super) async fn commit_batches(
        &mut self,
        publishes: &Batch<'_, (), impl Describe>,
        verdicts: &Verdicts,
    ) -> Result<Vec<u8>, Refused> {
        let (session, mut scratch) = (&mut self.session, Scratch::default());
        let messages = publishes.messages(session, &mut scratch);
        let committed = session.start_commit(messages, &verdicts.all).await.map_err(|error| {
            let refused = session.commit_rejection(messages, error);
            let message = format!("the transaction was rolled back: {}", refused.sentence);
            Refused::new(refused.refusal, message)
        });
        self.publisher.evict_destinations(session);
        committed.inspect_err(|it| self.excused.note(it.refusal, verdicts))?;
        self.is_committing = true;
        Ok(fields(|line| {
            let line = line.number("messages", messages.len() as u64);
            let line = line.number("settled", verdicts.all.len() as u64);
            let ids = publish::committed(session).filter_map(|published| published.id);
            ids.fold(line, |line, it| line.id("msg_id", id::to_wire(it)))
        }))
    }
}
