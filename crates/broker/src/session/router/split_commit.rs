//! Commits a transaction that spans shards, for AMQP and for `cluster.split_commits`.
//!
//! Each shard first checks its part, so a transaction that is bound to fail changes nothing. Then
//! the shards commit their messages, and only afterward their acks. A failure can therefore leave
//! some parts, but never an ack without all messages.

use super::Router;
use crate::session::Session;
use crate::session::local::part::combine;
use crate::session::local::publish::{Outgoing, Published};
use crate::session::local::transaction::TransactionError;
use crate::session::local::way::{Share, Way};
use courant_engine::exchange::PROVIDED;
use courant_engine::{Refusal, Selector, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// The messages for one shard, each with its index in the transaction.
type Messages<'a> = Vec<(usize, (Outgoing<'a>, &'a Way))>;

impl Session {
    /// Like [`Self::start_commit`], but not atomic if it spans shards. Some parts may then remain
    /// after an error. A missing queue or built-in exchange only fails the outcome of its message.
    #[doc(hidden)]
    pub async fn start_split_commit(
        &mut self,
        batch: &[Outgoing<'_>],
        verdicts: &[(Selector, Verdict)],
    ) -> Result<(), TransactionError> {
        self.router.start_commit(batch, verdicts, Split::Amqp).await
    }

    /// Returns true if the last transaction has failed after some shards had committed their parts.
    #[doc(hidden)]
    pub fn is_partly_committed(&self) -> bool {
        self.local().buffers.is_partly_committed
    }
}

/// The rules for a transaction that spans shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Split {
    /// Only queues count. It is committed in parts if the broker is configured so, and is rejected
    /// otherwise.
    Native,
    /// It is committed in parts, without the messages that have no destination.
    Amqp,
}

impl Router {
    /// Commits a transaction in parts, with the deliveries of `queue` or else those of the session.
    pub(super) async fn commit_parts(
        &mut self,
        (batch, ways): (&[Outgoing<'_>], &[Way]),
        (queue, verdicts): (Option<&str>, &[(Selector, Verdict)]),
        split: Split,
    ) -> Result<(), TransactionError> {
        let mut messages = BTreeMap::<u16, Messages<'_>>::new();
        for (index, (message, way)) in batch.iter().zip(ways).enumerate() {
            for shard in way.shards.iter() {
                messages.entry(shard).or_default().push((index, (*message, way)));
            }
        }
        let mut acks = BTreeMap::<u16, (Vec<_>, Vec<_>)>::new();
        for (place, verdict) in (batch.len()..).zip(verdicts) {
            let shard = queue.map(|name| self.owner(name)).or_else(|| self.delivered_by(verdict.0));
            acks.entry(shard.unwrap_or(self.local.here())).or_default().extend([(place, *verdict)]);
        }
        let mut outcomes = vec![Err(Refusal::NoSuchQueue); batch.len()];
        for is_dry_run in [true, false] {
            for (shard, part) in &mut messages {
                self.commit_messages(*shard, part, is_dry_run, &mut outcomes).await?;
                self.local.buffers.is_partly_committed |= !is_dry_run && !part.is_empty();
            }
            let mut missing = (0..).zip(&outcomes).filter(|_| split == Split::Native);
            let placed: BTreeSet<_> = messages.values().flatten().map(|it| it.0).collect();
            if let Some((place, &Err(refusal))) = missing.find(|it| !placed.contains(&it.0)) {
                return Err(TransactionError { place, refusal });
            }
            for (shard, (places, part)) in &acks {
                let done = self.commit_on(*shard, &[], (queue, part), is_dry_run).await;
                let place = |it: usize| places.get(it).copied().unwrap_or(batch.len());
                done.map_err(|it| TransactionError { place: place(it.place), ..it })?;
                self.local.buffers.is_partly_committed |= !is_dry_run;
            }
        }
        for ((message, way), outcome) in batch.iter().zip(ways).zip(&outcomes) {
            if outcome.is_ok_and(|it| it.is_unroutable) && way.shards.len() > 1 {
                self.local.reporter.dropped("unroutable", self.local.name_of(message.to), 1);
            }
        }
        self.local.buffers.outcomes = outcomes;
        self.local.buffers.is_partly_committed = false;
        Ok(())
    }

    /// Commits or checks the messages of one shard. Removes those that it has no destination for.
    async fn commit_messages(
        &mut self,
        shard: u16,
        part: &mut Messages<'_>,
        is_dry_run: bool,
        outcomes: &mut [Result<Published, Refusal>],
    ) -> Result<(), TransactionError> {
        while !part.is_empty() {
            let batch: Vec<_> = part.iter().map(|it| it.1).collect();
            let done = self.commit_on(shard, &batch, (None, &[]), is_dry_run).await;
            let Err(TransactionError { place, refusal }) = done else { break };
            let (place, (Outgoing { to, .. }, way)) = *part.get(place).unwrap_or(&part[0]);
            let is_optional =
                way.share(shard) == Share::Further || PROVIDED.contains(&self.local.name_of(to));
            match refusal {
                Refusal::NoSuchQueue | Refusal::NoSuchTopic => {}
                Refusal::NoSuchExchange if is_optional => {}
                _ => return Err(TransactionError { place, refusal }),
            }
            for (index, _) in part.extract_if(.., |(_, (message, _))| message.to == to) {
                outcomes[index] = outcomes[index].or(Err(refusal));
            }
        }
        for (&(index, _), &new) in part.iter().zip(self.local.outcomes().iter().flatten()) {
            outcomes[index] = Ok(outcomes[index].map_or(new, |old| combine(old, new)));
        }
        Ok(())
    }
}
