//! Moves individual messages to other queues.
//!
//! A message for other shards stays in its queue until they have all committed it. If one of them
//! fails, the message remains there. The shards that have it recognize it if it is moved again.

use crate::delivery::partition::Partition;
use crate::jobs::forward::{Forwarding, Moved};
use crate::jobs::parcel::{
    BATCH_BYTES_MAX, BATCH_MESSAGES_MAX, CALL_TIME_MAX, Forwarded, Progress, is_unroutable,
};
use crate::message::dead_letter::Letter;
use crate::message::destination::{Destination, Target, name_of};
use crate::message::envelope::Envelope;
use crate::platform::tasks;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::shard::Shard;
use crate::stats::Stats;
use courant_engine::{Header, Leaving, MessageId, Properties, Publish, Refusal, SessionId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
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

/// Moves messages out of a queue.
#[derive(Serialize, Deserialize)]
pub(crate) struct MoveMessages<'a> {
    pub(crate) queue: &'a str,
    pub(crate) messages: Vec<MessageId>,
    #[serde(borrow)]
    pub(crate) to: Option<Destination<'a>>,
}

impl Call for MoveMessages<'_> {
    const NAME: &'static str = "move_messages_at";
    type Reply = Result<Vec<Result<(), Refusal>>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::Fail
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue, messages, to } = self;
        let to = Arc::new(to.map(Target::from));
        if let Some(partition) = session.shard.partition.get().cloned() {
            return Box::pin(session.move_across(&partition, queue, &messages, &to)).await;
        }
        let mut results = Vec::with_capacity(messages.len());
        for id in messages {
            results.push(match session.take_to_move(queue, id).await {
                Ok(leaving) => {
                    let (shard, to, mover) =
                        (Arc::clone(&session.shard), Arc::clone(&to), session.id);
                    tasks::blocking(move || shard.send_on(mover, &leaving, to.as_ref().as_ref()))
                        .await
                }
                Err(refusal @ (Refusal::NoSuchMessage | Refusal::BodyUnreadable)) => Err(refusal),
                Err(refusal) => return Err(refusal),
            });
            results.last().map_or(Ok(()), |last| session.shard.check_read(last))?;
        }
        Ok(results)
    }

    /// Waits for the disk too, so that the other end has nothing left to wait for.
    async fn run_for_link(self, session: &mut ShardSession) -> Self::Reply {
        let results = self.run(session).await?;
        session.sync_settles().await.map(|()| results)
    }
}

impl Session {
    /// Moves messages that no consumer holds to `to`. Without a destination, it redrives dead
    /// letters to the queues that dead-lettered them.
    ///
    /// Requires the consume and publish permissions. Returns one result per message, in order. The
    /// moves are on disk when the next [`Session::sync_settles`] returns.
    pub async fn move_messages(
        &mut self,
        queue: &str,
        messages: &[MessageId],
        to: Option<Destination<'_>>,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        self.router.call(MoveMessages { queue, messages: messages.to_vec(), to }).await?
    }
}

impl ShardSession {
    /// Moves messages in batches, each of which takes one commit on each of the other shards.
    async fn move_across(
        &mut self,
        partition: &Partition,
        queue: &str,
        messages: &[MessageId],
        to: &Arc<Option<Target>>,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let mut results = Vec::with_capacity(messages.len());
        while results.len() < messages.len() {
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
    pub(super) async fn route_early(&self, leaving: Leaving) -> Result<(), Refusal> {
        let mut taken =
            Taken { shard: Arc::clone(&self.shard), messages: vec![Ok(leaving.clone())] };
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
    /// Forwards a manually moved message. If that fails, the message stays in its queue.
    fn send_on(
        &self,
        session: SessionId,
        leaving: &Leaving,
        to: Option<&Target>,
    ) -> Result<(), Refusal> {
        let sent = self.with_moved(leaving, to, |moved| {
            self.lock().engine.resolve_with(session, moved.to, Some(moved.properties.headers))?;
            self.forward(leaving, moved, Forwarding::default())
        });
        match sent {
            Ok(()) => Stats::add(&self.stats.moved, 1),
            Err(_) => self.lock().engine.keep(leaving),
        }
        sent
    }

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

    /// Fails if an I/O error stopped a move, so that later messages do not overtake that one.
    fn check_read<T>(&self, moved: &Result<T, Refusal>) -> Result<(), Refusal> {
        match moved {
            Err(Refusal::BodyUnreadable) if self.progress_problem().is_some() => {
                Err(Refusal::BodyUnreadable)
            }
            _ => Ok(()),
        }
    }

    /// Returns a message that was to be moved to its queue.
    pub(super) fn keep(&self, leaving: &Leaving) {
        let _ = self.update(|state| state.engine.keep(leaving));
    }

    /// Reads a message, and passes its new form to `send`.
    fn with_moved<T>(
        &self,
        leaving: &Leaving,
        to: Option<&Target>,
        send: impl FnOnce(&Moved<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let body = self.body_of(leaving.seq, leaving.queue.is_durable())?;
        let mut buffer = Vec::new();
        let letter = Letter::read(&body, &mut buffer).ok_or(Refusal::BodyUnreadable)?;
        let own: Vec<Header<'_>> = letter.own_headers().collect();
        let (to, name, headers) = if let Some(to) = to {
            let to = to.publish(letter.envelope.key);
            let source = self.lock().engine.queue_name(leaving.queue).map(|it| it.1.clone());
            let stays = source.is_some_and(|it| to == Publish::Queue(it.as_str()));
            let original = (letter.envelope.exchange, letter.envelope.key);
            (to, if stays { original } else { name_of(to) }, letter.properties.headers)
        } else {
            let (queue, exchange, key) = letter.past().ok_or(Refusal::NotDeadLetter)?;
            (Publish::Queue(queue), (exchange.as_bytes(), key.as_bytes()), &own[..])
        };
        let properties = Properties { headers, ..letter.properties };
        let Envelope { publisher, is_transient, payload, .. } = letter.envelope;
        let first = Some(letter.envelope.first_id(self.number, leaving.seq));
        let properties = &properties;
        send(&Moved { to, name, publisher, first, is_transient, properties, payload })
    }
}
