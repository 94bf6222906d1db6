//! Acks, nacks, rejects and extensions. Those of one read go to the broker as one batch.
//!
//! A result is either ready or pending. A command with pending results runs as one that may
//! wait, together with the acks that follow it.
//!
//! An extension, or the ack of a later delivery, overtakes a blocked publish. If it has a reply, it
//! also stays in the input, so the reply keeps its position.

use crate::consumer::Verdicts;
use crate::native::dialect::Dialect;
use crate::native::handler::Handler;
use crate::net::protocol::Turn;
use courant::convert::id;
use courant::{ConfirmLevel, Selector};
use courant_wire::{BATCH_MAX, Handle};

/// Consecutive ack commands. `T` is the token of a command.
#[derive(Debug, Default)]
pub(super) struct AckBatch<T> {
    pub(super) verdicts: Verdicts,
    /// The token of each command, and the end of its verdicts.
    commands: Vec<(T, usize)>,
    /// Whether the replies wait until the verdicts are on disk.
    pub(super) is_synced: bool,
}

/// The options of an ack command that decide whether it overtakes a blocked publish.
#[derive(Debug, Clone, Copy)]
pub(super) struct AckShape {
    pub(super) is_extension: bool,
    pub(super) is_cumulative: bool,
    pub(super) has_reply: bool,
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
    /// Returns true if an ack has to wait for pending results. It cannot while a publish is
    /// blocked, or if it has already overtaken one.
    #[inline]
    pub(super) fn awaits_results(&self, handles: impl Iterator<Item = Handle>) -> bool {
        !self.session.are_results_ready(handles.map(|it| Selector::Message(it.id.seq)))
            && !self.publisher.is_blocked()
            && self.postponed_acks.front().is_none_or(Option::is_none)
    }

    /// Returns the turn of an ack command that follows a blocked publish.
    pub(super) fn classify_ack(
        &self,
        ack: AckShape,
        handles: impl Iterator<Item = Handle>,
        bytes: usize,
    ) -> Turn {
        let is_later = |handle| match id::selector(handle) {
            Selector::One(handle) => self.session.outbox().is_later_delivery(handle),
            Selector::UpTo(_) | Selector::Message(_) => false,
        };
        let passes = ack.is_extension || !ack.is_cumulative && handles.into_iter().all(is_later);
        match (passes, ack.has_reply) {
            (false, _) => Turn::Ack(bytes),
            (true, false) => Turn::Now(bytes),
            // The wait for a leader is brief, and only the leader knows the result.
            (true, true) if self.session.waits_for_leader() => Turn::Stop,
            (true, true) => Turn::InOrder(bytes),
        }
    }

    /// Applies a batch whose last command has just been added, unless more may join it.
    #[inline]
    pub(super) fn acknowledge_if_due(&mut self, batch: &mut AckBatch<D::Token<'_>>) {
        if batch.is_synced || !self.postponed_acks.is_empty() {
            self.acknowledge(batch);
        }
    }

    /// Applies a batch and adds the replies.
    #[inline]
    pub(super) fn acknowledge(&mut self, batch: &mut AckBatch<D::Token<'_>>) {
        if batch.is_empty() {
            return;
        }
        match self.postponed_acks.pop_front_if(|_| !self.publisher.is_blocked()).flatten() {
            Some(results) => self.consumer.settled = results,
            None => self.consumer.settle(&mut self.session, &batch.verdicts),
        }
        self.reply_to_acks(batch);
    }

    /// Returns the most consecutive ack commands that can share a round trip.
    pub(super) fn awaited_acks_max(&self) -> usize {
        if self.postponed_acks.is_empty() {
            return usize::MAX;
        }
        self.postponed_acks.iter().take(BATCH_MAX).take_while(|it| it.is_none()).count()
    }

    /// Notes one command that stays behind a blocked publish, and applies it unless it has to wait.
    pub(super) fn postpone_ack(&mut self, command: &AckBatch<D::Token<'_>>, turn: Turn) {
        let results = matches!(turn, Turn::InOrder(_)).then(|| {
            self.consumer.settle(&mut self.session, &command.verdicts);
            self.consumer.settled.clone()
        });
        self.postponed_acks.push_back(results);
    }

    /// Like [`Self::acknowledge`], but waits for pending results.
    pub(super) async fn acknowledge_checked(&mut self, batch: &mut AckBatch<D::Token<'_>>) {
        self.postponed_acks.drain(..batch.commands.len().min(self.postponed_acks.len()));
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
