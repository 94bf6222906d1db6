//! Acks, nacks, rejects and extensions. Those of one read go to the broker as one batch.
//!
//! The results for another shard take a round trip. Such a command therefore runs as one that may
//! wait, together with the acks that follow it.
//!
//! An ack without a reply overtakes a blocked publish. One with a reply does so only if the
//! connection consumes from a queue that the publish goes to. It then also stays in the input, so
//! the reply keeps its position.

use crate::consumer::Verdicts;
use crate::native::dialect::Dialect;
use crate::native::handler::Handler;
use courant::{ConfirmLevel, Selector};
use courant_wire::Handle;

/// Consecutive ack commands. `T` is the token of a command.
#[derive(Debug, Default)]
pub(super) struct AckBatch<T> {
    pub(super) verdicts: Verdicts,
    /// The token of each command, and the end of its verdicts.
    commands: Vec<(T, usize)>,
    /// Whether the replies wait until the verdicts are on disk.
    pub(super) is_synced: bool,
}

impl<T> AckBatch<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Ends the command of the verdicts that were added since the last call.
    pub(super) fn end_command(&mut self, token: T, is_synced: bool) {
        self.commands.push((token, self.verdicts.all.len()));
        self.is_synced |= is_synced;
    }
}

impl<D: Dialect> Handler<D> {
    /// Returns true if the result for one of these deliveries takes a round trip.
    #[inline]
    pub(super) fn is_elsewhere(&self, handles: impl Iterator<Item = Handle>) -> bool {
        self.session.is_any_elsewhere(handles.map(|it| Selector::Message(it.id.seq)))
    }

    /// Returns true if an ack may wait for such a round trip. That is not so while a publish is
    /// blocked, or while early acks await their replies.
    #[inline]
    pub(super) fn may_await_acks(&self) -> bool {
        !self.publisher.is_blocked() && self.early_acks.is_empty()
    }

    /// Returns true if an ack with a reply overtakes the blocked publish. Otherwise it waits, so
    /// the job is redelivered if the client dies while its result is blocked.
    pub(super) fn may_ack_early(&self, handles: impl Iterator<Item = Handle>) -> bool {
        (self.session.is_at_home() || !self.is_elsewhere(handles))
            && self.publisher.blocked_destination().is_some_and(|to| self.session.consumes_from(to))
    }

    /// Applies a batch whose last command has just been added, unless more may join it.
    #[inline]
    pub(super) fn acknowledge_if_due(&mut self, batch: &mut AckBatch<D::Token<'_>>) {
        if batch.is_synced || !self.early_acks.is_empty() {
            self.acknowledge(batch);
        }
    }

    /// Applies a batch and adds the replies.
    #[inline]
    pub(super) fn acknowledge(&mut self, batch: &mut AckBatch<D::Token<'_>>) {
        if batch.is_empty() {
            return;
        }
        match self.early_acks.pop_front_if(|_| !self.publisher.is_blocked()) {
            Some(results) => self.consumer.settled = results,
            None => self.consumer.settle(&mut self.session, &batch.verdicts),
        }
        self.reply_to_acks(batch);
    }

    /// Applies one command whose reply has to wait behind a blocked publish.
    pub(super) fn acknowledge_early(&mut self, command: &AckBatch<D::Token<'_>>) {
        self.consumer.settle(&mut self.session, &command.verdicts);
        self.early_acks.push_back(self.consumer.settled.clone());
    }

    /// Like [`Self::acknowledge`], but waits for the results of other shards.
    pub(super) async fn acknowledge_checked(&mut self, batch: &mut AckBatch<D::Token<'_>>) {
        self.consumer.settled.clear();
        let verdicts = batch.verdicts.with_reasons();
        self.session.settle_checked(&verdicts, &mut self.consumer.settled).await;
        self.reply_to_acks(batch);
        self.session.outbox().flush_news();
    }

    /// Adds the replies to a batch that has been applied, and empties it.
    #[inline]
    fn reply_to_acks(&mut self, batch: &mut AckBatch<D::Token<'_>>) {
        let (results, mut after, mut start) = (&mut self.consumer.settled, None, 0);
        if std::mem::take(&mut batch.is_synced) {
            self.must_pause = self.session.must_pace_settles();
            match self.session.settles_synced() {
                Ok(ticket) => after = Some((ticket, ConfirmLevel::Committed)),
                Err(refusal) => results.fill(Err(refusal)),
            }
        }
        let is_silent = self.session.outbox().is_revoked() && results.iter().any(Result::is_err);
        for (token, end) in batch.commands.drain(..).filter(|_| !is_silent) {
            let own = std::mem::replace(&mut start, end)..end;
            let (verdicts, results) = (&batch.verdicts.all[own.clone()], results.get(own));
            self.dialect.write_acked(&mut self.replies, token, verdicts, results.unwrap_or(&[]));
        }
        batch.verdicts.clear();
        self.session.outbox().reply(&self.replies, after);
        self.replies.clear();
    }
}
