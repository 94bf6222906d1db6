//! Acks, nacks and rejects by message ID, whether or not a consumer holds the message.

use super::Session;
use super::call::{Call, Place, Repeat};
use super::local::{ShardSession, page_loaded};
use crate::limits::SHARD;
use crate::stats::Stats;
use courant_engine::queue::chunks::Position;
use courant_engine::{Lease, MessageId, Operation, Refusal, Verdict};
use courant_storage::Urgency;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

impl Session {
    /// Acks, nacks or rejects messages of a queue by ID. Requires the consume permission.
    ///
    /// This applies to ready messages and to the unacked deliveries of any session. With a lease,
    /// it fails with [`Refusal::NotOpen`] if the message is unacked under a different one. A lease
    /// that has ended is accepted while no consumer holds the message. After a leader change, it
    /// cannot reject a delayed message, which may be another worker's claim.
    ///
    /// Returns one result per message, in order. The changes are durable once the ticket from
    /// [`Session::settles_synced`] is committed.
    pub async fn settle_in(
        &mut self,
        queue: &str,
        messages: &[(MessageId, Option<Lease>)],
        verdict: Verdict,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        self.settle_in_with_reason(queue, messages, (verdict, "")).await
    }

    /// Like `settle_in`, with a reason for the verdict. See [`Session::settle_with_reason`].
    pub async fn settle_in_with_reason(
        &mut self,
        queue: &str,
        messages: &[(MessageId, Option<Lease>)],
        (verdict, text): (Verdict, &str),
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let verdict = (verdict, courant_engine::excerpt(text));
        self.router
            .call_until_committed(SettleIn { queue, messages: messages.to_vec(), verdict })
            .await?
    }

    /// Returns for each message whether it is still in a queue, either ready or unacked. Requires
    /// the permission to consume. This loads the parts of the queue that have these messages.
    pub async fn are_queued(
        &mut self,
        queue: &str,
        messages: &[MessageId],
    ) -> Result<Vec<bool>, Refusal> {
        self.router.call(AreQueued { queue, messages: messages.to_vec() }).await?
    }

    /// Acknowledges every message of a queue up to and including `last`, whether or not a consumer
    /// holds it.
    pub async fn acknowledge_up_to(&mut self, queue: &str, last: MessageId) -> Result<(), Refusal> {
        self.router.call(AcknowledgeUpTo { queue, last }).await?
    }
}

/// Applies a verdict to messages of a queue by their IDs.
#[derive(Serialize, Deserialize)]
pub(crate) struct SettleIn<'a> {
    queue: &'a str,
    messages: Vec<(MessageId, Option<Lease>)>,
    #[serde(borrow)]
    verdict: (Verdict, &'a str),
}

impl Call for SettleIn<'_> {
    const NAME: &'static str = "settle_in_at";
    type Reply = Result<Vec<Result<(), Refusal>>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        let (verdict, _) = self.verdict;
        let is_requeue = match verdict {
            Verdict::Ack | Verdict::Reject | Verdict::Extend(_) => false,
            Verdict::Nack | Verdict::NackFor(_) | Verdict::Snooze(_) => !verdict.is_reject(),
        };
        // Without its lease, a second nack could take a message from its next consumer.
        let lacks_lease = self.messages.iter().any(|it| matches!(it.1, None | Some(Lease::NONE)));
        if is_requeue && lacks_lease { Repeat::Fail } else { Repeat::RunAgain }
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let is_final = self.repeat() == Repeat::Fail && session.resumable.is_some();
        let Self { queue, messages, verdict } = self;
        let (verdict, text) = verdict;
        let shard = Arc::clone(&session.shard);
        let mut results = vec![Err(Refusal::NoSuchMessage); messages.len()];
        let there = messages.iter().enumerate().filter(|(_, (id, _))| id.shard == SHARD);
        let mut left: Vec<_> = {
            let engine = &shard.lock().engine;
            let current = |lease: Option<Lease>| lease.map(|it| engine.current_lease(it));
            there.map(|(index, (id, lease))| (index, (id.seq, current(*lease)))).collect()
        };
        let id = shard.lock().engine.queue_of(session.id, Operation::Consume, queue)?;
        session.tell_holders(id, left.iter().map(|it| it.1), verdict);
        loop {
            let loaded = shard.loaded.notified();
            let wanted: Vec<_> = left.iter().map(|(_, message)| *message).collect();
            let settled = shard.update_with(&mut session.touched, |state| {
                let now_ms = shard.clock.now_ms();
                let id = state.engine.queue_of(session.id, Operation::Consume, queue)?;
                let (said, effects) = (((verdict, text), now_ms), &mut state.effects);
                state.engine.settle_in((session.id, id), &wanted, said, effects)
            })?;
            let mut settled = settled?.into_iter();
            left.retain(|(index, _)| match settled.next().flatten() {
                Some(result) => {
                    results[*index] = result;
                    false
                }
                None => true,
            });
            if left.is_empty() {
                break;
            }
            page_loaded(loaded).await?;
        }
        let done = results.iter().filter(|result| result.is_ok()).count() as u64;
        Stats::add(&shard.stats.settled, done);
        if verdict.is_reject() {
            Stats::add(&shard.stats.rejected, done);
        }
        // The next leader would not run this call again, so its reply has to be certain.
        if is_final {
            let ticket = session.settles_queued(Urgency::Now).await;
            session.outbox.committed(ticket).await?;
        }
        // The previous leader may have removed a message for this call.
        if session.may_be_repeated() && !matches!(verdict, Verdict::Extend(_)) {
            for ((id, _), result) in messages.iter().zip(&mut results) {
                if id.shard == SHARD && *result == Err(Refusal::NoSuchMessage) {
                    *result = Ok(());
                }
            }
        }
        Ok(results)
    }
}

/// Tells which messages are still in a queue.
#[derive(Serialize, Deserialize)]
pub(crate) struct AreQueued<'a> {
    queue: &'a str,
    messages: Vec<MessageId>,
}

impl Call for AreQueued<'_> {
    const NAME: &'static str = "are_queued_at";
    type Reply = Result<Vec<bool>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue, messages } = self;
        let (session_id, mut found) = (session.id, Vec::new());
        let numbers: Vec<_> = messages.iter().map(|id| id.seq).collect();
        loop {
            let part = session.step_with_pages(|engine, effects| {
                let id = engine.queue_of(session_id, Operation::Consume, queue)?;
                // The pages of all messages together may not fit into memory.
                let rest = &numbers[found.len()..];
                let count =
                    rest.iter().take_while(|seq| engine.is_loaded(id, **seq, effects)).count();
                let part = engine.are_queued((session_id, id), &rest[..count], effects)?;
                Ok(part.filter(|_| count > 0 || rest.is_empty()))
            });
            let part = part.await?;
            found.extend(part);
            if found.len() == numbers.len() {
                return Ok(found);
            }
        }
    }
}

/// Acknowledges the messages of a queue up to `last`.
#[derive(Serialize, Deserialize)]
pub(crate) struct AcknowledgeUpTo<'a> {
    queue: &'a str,
    last: MessageId,
}

impl Call for AcknowledgeUpTo<'_> {
    const NAME: &'static str = "acknowledge_up_to_at";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue, last } = self;
        // A higher number from another shard would acknowledge the whole queue.
        if last.shard != SHARD || session.is_beyond_shard(last.seq) {
            return Err(Refusal::NoSuchMessage);
        }
        let shard = Arc::clone(&session.shard);
        let mut from = Position::default();
        loop {
            let loaded = shard.loaded.notified();
            let next = shard.update_with(&mut session.touched, |state| {
                let id = state.engine.queue_of(session.id, Operation::Consume, queue)?;
                let (up_to, effects) = ((last.seq, from), &mut state.effects);
                state.engine.acknowledge_up_to((session.id, id), up_to, effects)
            })?;
            let Some(next) = next? else { return Ok(()) };
            if next == from {
                page_loaded(loaded).await?;
            }
            from = next;
        }
    }
}
