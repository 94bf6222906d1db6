//! Commits an AMQP transaction that spans shards.
//!
//! Each shard first checks its part, so a transaction that is bound to fail changes nothing. Then
//! the shards commit their messages, and only afterward their acks. A failure can therefore leave
//! some parts, but never an ack without all messages.

use crate::session::Session;
use crate::session::local::part::combine;
use crate::session::local::publish::{Outgoing, Published};
use crate::session::local::transaction::TransactionError;
use crate::session::local::way::{Share, Way};
use courant_engine::exchange::PROVIDED;
use courant_engine::{Refusal, Selector, Verdict};
use std::collections::BTreeMap;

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
        match self.start_commit(batch, verdicts).await {
            Err(it) if it.refusal == Refusal::CrossShard => {
                Box::pin(self.commit_parts(batch, verdicts)).await
            }
            done => done,
        }
    }

    async fn commit_parts(
        &mut self,
        batch: &[Outgoing<'_>],
        verdicts: &[(Selector, Verdict)],
    ) -> Result<(), TransactionError> {
        let ways = self.router.ways_of(batch).await;
        let ways = ways.map_err(|refusal| TransactionError { place: 0, refusal })?;
        let mut messages = BTreeMap::<u16, Messages<'_>>::new();
        for (index, (message, way)) in batch.iter().zip(&ways).enumerate() {
            for shard in way.shards.iter() {
                messages.entry(shard).or_default().push((index, (*message, way)));
            }
        }
        let mut acks = BTreeMap::<u16, Vec<_>>::new();
        for verdict in verdicts {
            acks.entry(self.router.delivered_by(verdict.0).unwrap_or(self.here()))
                .or_default()
                .push(*verdict);
        }
        let mut outcomes = vec![Err(Refusal::NoSuchQueue); batch.len()];
        for is_dry_run in [true, false] {
            for (shard, part) in &mut messages {
                self.commit_messages(*shard, part, is_dry_run, &mut outcomes).await?;
            }
            for (shard, part) in &acks {
                let done = self.router.commit_on(*shard, &[], (None, part), is_dry_run).await;
                done.map_err(|it| TransactionError { place: batch.len(), ..it })?;
            }
        }
        for ((message, way), outcome) in batch.iter().zip(&ways).zip(&outcomes) {
            if outcome.is_ok_and(|it| it.is_unroutable) && way.shards.len() > 1 {
                self.local().reporter.dropped("unroutable", self.name_of(message.to), 1);
            }
        }
        self.local_mut().buffers.outcomes = outcomes;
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
            let done = self.router.commit_on(shard, &batch, (None, &[]), is_dry_run).await;
            let Err(TransactionError { place, refusal }) = done else { break };
            let (place, (Outgoing { to, .. }, way)) = *part.get(place).unwrap_or(&part[0]);
            let is_optional =
                way.share(shard) == Share::Further || PROVIDED.contains(&self.name_of(to));
            match refusal {
                Refusal::NoSuchQueue | Refusal::NoSuchTopic => {}
                Refusal::NoSuchExchange if is_optional => {}
                _ => return Err(TransactionError { place, refusal }),
            }
            for (index, _) in part.extract_if(.., |(_, (message, _))| message.to == to) {
                outcomes[index] = outcomes[index].or(Err(refusal));
            }
        }
        for (&(index, _), &new) in part.iter().zip(self.outcomes().iter().flatten()) {
            outcomes[index] = Ok(outcomes[index].map_or(new, |old| combine(old, new)));
        }
        Ok(())
    }
}
