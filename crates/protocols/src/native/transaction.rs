//! Commits a client's publishes and acknowledgments atomically.

use crate::consumer::Verdicts;
use crate::native::admin::fields;
use crate::native::dialect::Dialect;
use crate::native::handler::Handler;
use crate::publish::{self, Batch, Scratch};
use courant::convert::id;
use courant::convert::properties::Describe;
use courant::{Refusal, Refused};
use std::mem::take;

/// The most operations in one transaction.
pub(crate) const OPERATIONS_MAX: usize = 10_000;
/// The largest total size of a transaction's commands, in bytes.
pub(crate) const BYTES_MAX: usize = 64 << 20;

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
        committed?;
        self.is_committing = true;
        Ok(fields(|line| {
            let line = line.number("messages", messages.len() as u64);
            let line = line.number("settled", verdicts.all.len() as u64);
            let ids = publish::committed(session).filter_map(|published| published.id);
            ids.fold(line, |line, it| line.id("msg_id", id::to_wire(it)))
        }))
    }
}
