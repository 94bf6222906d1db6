//! Moves individual messages to queues that can be on other shards.
//!
//! A message for other shards stays in its queue until they have all committed it. If one of them
//! fails, the message remains there. The shards that have it recognize it if it is moved again.

use crate::delivery::partition::Partition;
use crate::jobs::forward::{Forwarding, Moved};
use crate::jobs::sharding::parcel::{
    BATCH_BYTES_MAX, BATCH_MESSAGES_MAX, CALL_TIME_MAX, Forwarded, Progress, is_unroutable,
};
use crate::message::destination::Target;
use crate::platform::tasks;
use crate::session::local::ShardSession;
use crate::shard::Shard;
use crate::stats::Stats;
use courant_engine::{Leaving, MessageId, Publish, Refusal, SessionId};
use futures_util::future::join_all;
use std::sync::Arc;

/// The messages of one batch that have been taken from their queue, and the errors of the others.
/// Dropping this value returns the remaining ones to the queue.
struct Taken {
    shard: Arc<Shard>,
    messages: Vec<Result<Leaving, Refusal>>,
}

impl Drop for Taken {
    fn drop(&mut self) {
        for leaving in self.messages.iter().flatten() {
            self.shard.keep(leaving);
        }
    }
}

/// A message that is ready to be sent to other shards, or the reason why it is not moved.
type Prepared = Result<(Forwarded, Progress), Refusal>;

impl ShardSession {
    /// Moves messages out of a queue of this shard, and returns one result for each.
    pub(in crate::admin) async fn move_to_any_shard(
        &mut self,
        queue: &str,
        messages: &[MessageId],
        to: &Arc<Option<Target>>,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        match self.shard.partition.get().cloned() {
            Some(partition) => Box::pin(self.move_across(&partition, queue, messages, to)).await,
            None => self.move_each(queue, messages, to).await,
        }
    }

    /// Moves messages in batches, each of which takes one commit on each of the other shards.
    async fn move_across(
        &mut self,
        partition: &Partition,
        queue: &str,
        messages: &[MessageId],
        to: &Arc<Option<Target>>,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let is_routed = to.as_ref().as_ref().is_some_and(|it| {
            // The default exchange leads straight to a queue.
            !matches!(it.publish(b""), Publish::Queue(_))
        });
        let mut results = Vec::with_capacity(messages.len());
        while results.len() < messages.len() {
            if is_routed {
                self.shard.await_routing().await?;
            }
            let taken = self.take_batch(queue, &messages[results.len()..]).await?;
            let (to, session) = (Arc::clone(to), self.id);
            let (mut taken, mut prepared) = tasks::blocking(move || {
                let mut read = Ok(());
                let plan = |leaving: &Result<Leaving, Refusal>| {
                    read?;
                    let leaving = leaving.as_ref().map_err(|refusal| *refusal)?;
                    let plan = taken.shard.prepare_move(session, leaving, to.as_ref().as_ref());
                    read = taken.shard.check_read(&plan);
                    plan
                };
                let prepared: Vec<Prepared> = taken.messages.iter().map(plan).collect();
                (taken, prepared)
            })
            .await;
            send_prepared(partition, &self.reporter.party.namespace, &mut prepared).await;
            for (leaving, plan) in std::mem::take(&mut taken.messages).into_iter().zip(prepared) {
                results.push(leaving.and_then(|leaving| self.shard.finish_move(&leaving, plan)));
            }
            results.last().map_or(Ok(()), |last| self.shard.check_read(last))?;
        }
        Ok(results)
    }

    /// Routes a message of a delayed exchange before it is due.
    pub(in crate::admin) async fn route_early(&self, leaving: Leaving) -> Result<(), Refusal> {
        let mut taken =
            Taken { shard: Arc::clone(&self.shard), messages: vec![Ok(leaving.clone())] };
        self.shard.await_routing().await?;
        let (shard, it) = (Arc::clone(&self.shard), leaving.clone());
        let prepare = move || shard.with_delayed(&it, |moved, how| shard.prepare(&it, moved, how));
        let mut prepared = tasks::blocking(prepare).await?;
        if let Some(partition) = self.shard.partition.get() {
            let all = std::slice::from_mut(&mut prepared);
            send_prepared(partition, &self.reporter.party.namespace, all).await;
        }
        taken.messages.clear();
        self.shard.finish_move(&leaving, prepared)
    }

    /// Takes the first of these messages, up to the limits of a batch.
    async fn take_batch(&mut self, queue: &str, messages: &[MessageId]) -> Result<Taken, Refusal> {
        let mut taken = Taken { shard: Arc::clone(&self.shard), messages: Vec::new() };
        let mut bytes = 0;
        for id in messages.iter().take(BATCH_MESSAGES_MAX) {
            match self.take_to_move(queue, *id).await {
                Ok(leaving) => {
                    bytes += leaving.size as usize;
                    taken.messages.push(Ok(leaving));
                }
                Err(refusal @ (Refusal::NoSuchMessage | Refusal::BodyUnreadable)) => {
                    taken.messages.push(Err(refusal));
                }
                Err(refusal) => return Err(refusal),
            }
            if bytes >= BATCH_BYTES_MAX {
                break;
            }
        }
        Ok(taken)
    }
}

/// Sends messages to the other shards that they go to.
async fn send_prepared(partition: &Partition, namespace: &str, prepared: &mut [Prepared]) {
    let mut calls = Vec::new();
    for shard in partition.others().iter() {
        let (mut places, mut batch) = (Vec::new(), Vec::new());
        for (place, plan) in prepared.iter().enumerate() {
            if let Ok((forwarded, progress)) = plan
                && progress.left.has(shard)
            {
                places.push(place);
                batch.push(forwarded);
            }
        }
        if !batch.is_empty() {
            let call = partition.call(shard, namespace, Forwarded::request(&batch));
            let reply = tokio::time::timeout(CALL_TIME_MAX, call);
            calls.push(async move { (shard, places, reply.await) });
        }
    }
    for (shard, places, reply) in join_all(calls).await {
        let reply = reply.unwrap_or(Err(Refusal::LeaderChanged)).flatten();
        for (nth, place) in places.into_iter().enumerate() {
            let result = match &reply {
                Ok(arrivals) => arrivals.get(nth).map_or(Err(Refusal::NotSupported), |it| it.0),
                Err(refusal) => Err(*refusal),
            };
            if let Some(Ok((_, progress))) = prepared.get_mut(place) {
                progress.finish(shard, result);
            }
        }
    }
}

impl Shard {
    /// Checks the permission for a move, and encodes the message.
    fn prepare_move(&self, session: SessionId, leaving: &Leaving, to: Option<&Target>) -> Prepared {
        self.with_moved(leaving, to, |moved| {
            match self.lock().engine.resolve_with(session, moved.to, Some(moved.properties.headers))
            {
                Err(refusal) if !is_unroutable(refusal) => return Err(refusal),
                _ => {}
            }
            self.prepare(leaving, moved, Forwarding::default())
        })
    }

    fn prepare(&self, leaving: &Leaving, moved: &Moved<'_>, how: Forwarding<'_>) -> Prepared {
        let (progress, plan) = Progress::new(self, leaving, moved, how)?;
        let how = Forwarding { plan: plan.as_ref(), ..how };
        // Each message has its own group, because each has its own result.
        Ok((Forwarded::new(leaving, moved, how, leaving.seq), progress))
    }

    /// Completes a move on this shard after the others. If it has failed, the message stays.
    fn finish_move(&self, leaving: &Leaving, plan: Prepared) -> Result<(), Refusal> {
        let moved = plan.and_then(|(forwarded, mut progress)| {
            progress.rejection().map_or(Ok(()), Err)?;
            match forwarded.open(|moved, how| self.forward(leaving, moved, how)) {
                Err(refusal) if is_unroutable(refusal) && progress.is_routed => {
                    self.update(|state| state.engine.end_leaving(leaving, &mut state.effects))
                }
                Err(refusal) => {
                    progress.note(Err(refusal));
                    Err(progress.error.unwrap_or(refusal))
                }
                Ok(()) => Ok(()),
            }
        });
        match moved {
            Ok(()) => Stats::add(&self.stats.moved, 1),
            Err(_) => self.keep(leaving),
        }
        moved
    }
}
