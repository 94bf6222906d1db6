//! Browses messages without consuming them, and removes individual messages.

use crate::clock::EngineTime;
use crate::limits::SHARD;
use crate::message::envelope;
use crate::platform::tasks;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::shard::Shard;
use crate::stats::Stats;
use courant_engine::{Cause, Header, Leaving, MessageId, MessageState, Properties, Refusal, Seen};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most message bytes that one call returns, unless a single message is larger.
const SHOWN_BYTES_MAX: u64 = 8 << 20;
/// The most bytes of a payload that a list or a search shows.
pub(super) const PREVIEW_BYTES_MAX: usize = 1024;

/// A message in a queue, as returned by browsing.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BrowsedMessage {
    /// The message ID.
    pub id: MessageId,
    /// The message's state in the queue.
    pub state: MessageState,
    /// The number of times that the message was delivered.
    pub deliveries: u16,
    /// The number of deliveries that counted as failed attempts.
    pub failed: u16,
    /// The last reason that a consumer gave, or empty if there is none.
    pub reason: String,
    #[serde(with = "serde_bytes")]
    pub(crate) body: Vec<u8>,
    arrival: Arrival,
    /// The details that followed `reason`.
    #[serde(skip)]
    pub(crate) details: String,
}

/// The source of the time at which a message entered its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Arrival {
    /// The message's record in the WAL.
    Logged,
    /// The shard's timeline, for a transient queue.
    Estimated,
    /// Another shard, which has sent the time with the message.
    Known(Option<u64>),
}

impl BrowsedMessage {
    /// Returns the exchange or topic that the message was published to, or empty for a queue.
    pub fn exchange(&self) -> &[u8] {
        envelope::decode(&self.body).map_or(b"", |envelope| envelope.exchange)
    }

    /// Returns the routing key. For a message published directly to a queue, it is the queue's
    /// name.
    pub fn key(&self) -> &[u8] {
        envelope::decode(&self.body).map_or(b"", |envelope| envelope.key)
    }

    /// Returns the payload.
    pub fn payload(&self) -> &[u8] {
        envelope::decode(&self.body).map_or(b"", |envelope| envelope.payload)
    }

    /// Returns the publisher's user name and client ID. Either may be empty.
    pub fn publisher(&self) -> (&str, &str) {
        envelope::decode(&self.body).map_or(("", ""), |it| envelope::names_of(it.publisher))
    }

    /// Returns the ID that was confirmed to the publisher.
    pub fn first_id(&self) -> MessageId {
        self.stored_first_id().map_or(self.id, |it| it.id)
    }

    pub(super) fn stored_first_id(&self) -> Option<envelope::FirstId> {
        envelope::stored_first_id(envelope::decode(&self.body)?.properties)
    }

    /// Returns the message properties. The headers are decoded into the buffer `headers`.
    pub fn properties<'a>(&'a self, headers: &'a mut Vec<Header<'a>>) -> Properties<'a> {
        let bytes = envelope::decode(&self.body).map_or(&b""[..], |envelope| envelope.properties);
        envelope::decode_properties(bytes, headers)
    }
}

/// Some messages of a queue, and the number after which to continue if there may be more.
pub(crate) type Step = Result<(Vec<BrowsedMessage>, Option<u64>), Refusal>;

/// One page of a queue's messages.
pub(crate) struct Part {
    pub(crate) messages: Vec<Seen>,
    pub(crate) has_more: bool,
    pub(crate) is_durable: bool,
}

impl Session {
    /// Returns up to `count` messages of a queue that follow `after`, oldest first, and whether
    /// there may be more.
    ///
    /// This has no side effects and requires the consume permission. Acknowledged messages that the
    /// queue retains are omitted.
    pub async fn browse(
        &mut self,
        queue: &str,
        after: Option<MessageId>,
        count: usize,
    ) -> Result<(Vec<BrowsedMessage>, bool), Refusal> {
        self.router.call(Browse { queue, after, count }).await?
    }

    /// Returns when each of the browsed messages entered its queue, in milliseconds since 1970.
    ///
    /// For a durable queue the time is read from the WAL, and is `None` if the message has been
    /// removed since. For other queues it is an estimate, which understates a message's age by at
    /// most a sixteenth.
    pub async fn arrival_times(&self, messages: &[BrowsedMessage]) -> Vec<Option<u64>> {
        self.local().arrival_times(messages).await
    }

    /// Permanently removes messages that no consumer holds. Returns one result per message, in
    /// order. The removals are on disk when the next [`Session::sync_settles`] returns.
    pub async fn cancel_messages(
        &mut self,
        queue: &str,
        messages: &[MessageId],
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        self.router.call(CancelMessages { queue, messages: messages.to_vec() }).await?
    }
}

impl ShardSession {
    /// Returns when each of the browsed messages entered its queue, in milliseconds since 1970. For
    /// a durable queue the time is read from the WAL, and is `None` if the message has been removed
    /// since.
    pub(crate) async fn arrival_times(&self, messages: &[BrowsedMessage]) -> Vec<Option<u64>> {
        let mut memory = self.outbox.reservation();
        memory.set(messages.iter().map(|message| message.body.len()).sum());
        let durable = messages.iter().filter(|message| message.arrival == Arrival::Logged);
        let seqs: Vec<_> = durable.map(|message| message.id.seq).collect();
        let shard = Arc::clone(&self.shard);
        let logged = tasks::blocking(move || shard.logged_times(&seqs)).await;
        let (now, state) = (self.now(), self.shard.lock());
        let time = |message: &BrowsedMessage| match message.arrival {
            Arrival::Logged => logged.get(&message.id.seq).map(|it| now.to_wall(*it).0),
            Arrival::Estimated => {
                Some(now.to_wall(EngineTime(state.timeline.time_of(message.id.seq))).0)
            }
            Arrival::Known(time_ms) => time_ms,
        };
        messages.iter().map(time).collect()
    }

    /// Returns when a durable message of this shard was stored, while the WAL has its record.
    pub(crate) async fn stored_time(&self, seq: u64) -> Option<u64> {
        let shard = Arc::clone(&self.shard);
        let logged = tasks::blocking(move || shard.logged_times(&[seq])).await;
        logged.get(&seq).map(|it| self.now().to_wall(*it).0)
    }

    /// Like `browse` for a queue of this shard, but can include retained messages.
    pub(crate) async fn browse_more(
        &mut self,
        queue: &str,
        after: u64,
        count: usize,
        with_retained: bool,
    ) -> Step {
        let part = self.see(queue, (after, count), with_retained).await?;
        let Part { messages: seen, has_more, is_durable } = part;
        let mut bytes = 0;
        let fits = |seen: &&Seen| {
            bytes += u64::from(seen.size);
            bytes <= SHOWN_BYTES_MAX
        };
        let some = seen.iter().take_while(fits).count().max(1).min(seen.len());
        let next = seen[..some].last().map(|it| it.seq).filter(|_| has_more || some < seen.len());
        let bytes = seen[..some].iter().map(|seen| seen.size as usize).sum();
        let _memory = self.outbox.reserve(bytes).await?;
        let shard = Arc::clone(&self.shard);
        let show = move || {
            // A message that was acknowledged in the meantime may be gone.
            let shown =
                seen[..some].iter().filter_map(|seen| shard.show(seen, is_durable).transpose());
            shown.collect::<Result<_, _>>()
        };
        Ok((tasks::blocking(show).await?, next))
    }

    /// Reads a message, if a readable queue has it. Reserves no memory, because a large command
    /// that calls this already has a reservation.
    pub(crate) async fn read_one(
        &mut self,
        queue: &str,
        seq: u64,
    ) -> Option<Result<BrowsedMessage, Refusal>> {
        let mut part = match self.see(queue, (seq.checked_sub(1)?, 1), false).await {
            Ok(part) => part,
            Err(Refusal::NoSuchQueue | Refusal::NotAllowed | Refusal::QueueExclusive) => {
                return None;
            }
            Err(refusal) => return Some(Err(refusal)),
        };
        let (seen, shard) = (part.messages.pop_if(|it| it.seq == seq)?, Arc::clone(&self.shard));
        tasks::blocking(move || shard.show(&seen, part.is_durable)).await.transpose()
    }

    /// Like `browse_more`, but omits the bodies, which might require disk reads.
    pub(crate) async fn see(
        &mut self,
        queue: &str,
        after: (u64, usize),
        with_retained: bool,
    ) -> Result<Part, Refusal> {
        let session = self.id;
        let part = self.step_with_pages(|engine, effects| {
            let id = engine.queue_to_read(session, queue)?;
            let (messages, has_more) =
                engine.browse((session, id), after, with_retained, effects)?;
            let is_loaded = !messages.is_empty() || !has_more;
            Ok(is_loaded.then_some(Part { messages, has_more, is_durable: id.is_durable() }))
        });
        part.await
    }

    pub(crate) async fn take_to_move(
        &mut self,
        queue: &str,
        id: MessageId,
    ) -> Result<Leaving, Refusal> {
        if id.shard != SHARD {
            return Err(Refusal::NoSuchMessage);
        }
        let session = self.id;
        let taken = self.step_with_pages(|engine, effects| {
            let queue = engine.queue_to_read(session, queue)?;
            engine.take_to_move((session, queue), id.seq, effects)
        });
        taken.await
    }
}

impl Shard {
    fn show(&self, seen: &Seen, is_durable: bool) -> Result<Option<BrowsedMessage>, Refusal> {
        let Seen { seq, mut state, attempts, note, .. } = *seen;
        if let MessageState::Delayed(until_ms) = &mut state {
            *until_ms = self.clock.now().to_wall(EngineTime(*until_ms)).0;
        }
        let Some(body) = self.read_body(seq, is_durable)? else { return Ok(None) };
        let id = MessageId { shard: self.number, seq };
        let (deliveries, failed, said) = (attempts.deliveries, attempts.failed, self.text_of(note));
        let (reason, details) = courant_engine::split_details(&said);
        let (reason, details) = (reason.to_owned(), details.to_owned());
        let arrival = if is_durable { Arrival::Logged } else { Arrival::Estimated };
        Ok(Some(BrowsedMessage { id, state, deliveries, failed, reason, body, arrival, details }))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Browse<'a> {
    queue: &'a str,
    after: Option<MessageId>,
    count: usize,
}

impl Call for Browse<'_> {
    const NAME: &'static str = "browse_at";
    type Reply = Result<(Vec<BrowsedMessage>, bool), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue, after, count } = self;
        let after = after.map_or(0, |id| id.seq);
        let (mut messages, next) = session.browse_more(queue, after, count, false).await?;
        {
            let state = session.shard.lock();
            for message in &mut messages {
                if let MessageState::Delivered(id) = &mut message.state {
                    *id = session.connection_id(&state, *id);
                }
            }
        }
        Ok((messages, next.is_some()))
    }

    /// Adds the arrival times, which only this shard can read.
    async fn run_for_link(self, session: &mut ShardSession) -> Self::Reply {
        let (mut messages, has_more) = self.run(session).await?;
        let times = session.arrival_times(&messages).await;
        for (message, time_ms) in messages.iter_mut().zip(times) {
            message.arrival = Arrival::Known(time_ms);
        }
        Ok((messages, has_more))
    }
}

/// Removes messages that no consumer holds.
#[derive(Serialize, Deserialize)]
pub(crate) struct CancelMessages<'a> {
    queue: &'a str,
    messages: Vec<MessageId>,
}

impl Call for CancelMessages<'_> {
    const NAME: &'static str = "cancel_messages_at";
    type Reply = Result<Vec<Result<(), Refusal>>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::Fail
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue, messages } = self;
        let mut results = Vec::with_capacity(messages.len());
        for id in messages {
            results.push(match session.take_to_move(queue, id).await {
                Ok(leaving) => {
                    Stats::add(&session.shard.stats.purged, 1);
                    let leaving = Leaving { cause: Cause::Purged, ..leaving };
                    session.step(|engine, effects| engine.end_leaving(&leaving, effects))?;
                    Ok(())
                }
                Err(refusal @ (Refusal::NoSuchMessage | Refusal::BodyUnreadable)) => Err(refusal),
                Err(refusal) => return Err(refusal),
            });
        }
        Ok(results)
    }

    /// Waits for the disk too, so that the other end has nothing left to wait for.
    async fn run_for_link(self, session: &mut ShardSession) -> Self::Reply {
        let results = self.run(session).await?;
        session.sync_settles().await.map(|()| results)
    }
}
