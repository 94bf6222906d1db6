//! Writes, reads and removes the records in internal queues.
//!
//! A record is a message, but it bypasses the alarms and is not counted as published or purged.

use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use courant_engine::{
    Cause, Engine, Handle, Leaving, MessageId, Properties, Publish, Refusal, Selector, SessionId,
    Verdict,
};
use courant_storage::{OpenBatch, Purpose, Ticket, Urgency};
use serde_bytes::ByteBuf;

use crate::admin::browse::BrowsedMessage;
use crate::delivery::link::Link;
use crate::delivery::outbox::Outbox;
use crate::message::admission::{conditions_of, size_of_message};
use crate::message::envelope;
use crate::session::Session;
use crate::session::local::transaction::With;
use crate::shard::{Shard, Touched, flush};

/// The number of records that are read at a time.
const PAGE: usize = 1000;
/// The largest record that may use the reserve of a full disk.
const RESERVE_RECORD_BYTES_MAX: usize = 8 << 10;
/// Records leave this much of the reserve to acks and snapshots.
const RESERVE_LEFT_BYTES_MIN: u64 = 256 << 10;

/// The longest wait for capacity in the write-ahead log before an append is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// A record that is about to be appended.
#[derive(Clone, Copy)]
struct NewRecord<'a> {
    queue: &'a str,
    body: &'a [u8],
    deadline_ms: Option<u64>,
    /// A delivery that is acked atomically with the record.
    ack: Option<Handle>,
}

/// Appends records for a session, without borrowing it.
pub(super) struct Appender {
    pub(super) shard: Arc<Shard>,
    pub(super) session: SessionId,
    pub(super) outbox: Arc<Outbox>,
    /// Set on a node's home, whose leader has the queues.
    pub(super) link: Option<Arc<Link>>,
    pub(super) urgency: Urgency,
}

/// The body of a record, and the delivery that is acked with it.
pub(super) type Body = (ByteBuf, Option<Handle>);

/// Appends records, and waits for their commit.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoreRecords<'a> {
    pub(super) queue: &'a str,
    pub(super) records: Vec<Body>,
}

impl Call<Session> for StoreRecords<'_> {
    const NAME: &'static str = "store_records_at";
    type Reply = Result<Vec<Result<MessageId, Refusal>>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::FromStoredOutcome
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        let Self { queue, records } = self;
        let mut earlier = HashMap::new();
        if session.local().may_be_repeated() {
            let stored = session.read_records(queue).await?;
            earlier.extend(stored.into_iter().map(|it| (it.body, it.id)));
        }
        let (appender, mut results) = (session.appender(), Vec::new());
        for (body, ack) in records {
            let ack = ack.map(|it| Handle { lease: session.local().current_lease(it.lease), ..it });
            let record = NewRecord { queue, body: &body, deadline_ms: None, ack };
            results.push(match earlier.remove(&body[..]) {
                Some(id) => Ok(id),
                None => appender.store(record).await.map(|(id, ticket)| {
                    session.local_mut().last_ticket = ticket;
                    id
                }),
            });
        }
        session.published().await.map(|()| results)
    }
}

/// The home does not wait for this, so an error ends the connection.
#[derive(Serialize, Deserialize)]
pub(crate) struct RemoveRecord<'a> {
    pub(super) queue: &'a str,
    pub(super) id: MessageId,
}

impl Call<Session> for RemoveRecord<'_> {
    const NAME: &'static str = "remove_record_at";
    type Reply = ();

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut Session) {
        let Self { queue, id } = self;
        if let Err(refusal) = session.remove_record(queue, id).await {
            session.local().outbox.close(refusal);
        }
    }
}

impl Appender {
    /// Appends records that do not expire. On a home, this also waits for their commit.
    pub(super) async fn store_all(
        &self,
        queue: &str,
        records: Vec<Body>,
    ) -> Result<Vec<Result<(MessageId, Ticket), Refusal>>, Refusal> {
        let Some(link) = &self.link else {
            let mut results = Vec::new();
            for (body, ack) in records {
                results.push(
                    self.store(NewRecord { queue, body: &body, deadline_ms: None, ack }).await,
                );
            }
            return Ok(results);
        };
        let acks: Vec<_> = records.iter().map(|(_, ack)| ack.map(Selector::One)).collect();
        let results = link.call(StoreRecords { queue, records }.request()).await??;
        let ended = results.iter().zip(acks).filter_map(|(it, ack)| ack.filter(|_| it.is_ok()));
        link.forget(&ended.collect::<Vec<_>>());
        Ok(results.into_iter().map(|it| Ok((it?, Ticket::default()))).collect())
    }

    /// Appends a record, and waits for capacity in the write-ahead log if necessary.
    async fn store(&self, record: NewRecord<'_>) -> Result<(MessageId, Ticket), Refusal> {
        let mut purpose = Purpose::Messages { bytes: record.body.len() };
        loop {
            match self.append(record, purpose) {
                Err(Refusal::TooManyInFlight) => {
                    let _ = tokio::time::timeout(RETRY_AFTER, self.shard.room.notified()).await;
                }
                Err(Refusal::DiskFull)
                    if purpose != Purpose::Upkeep && self.fits_reserve(record.body) =>
                {
                    purpose = Purpose::Upkeep;
                }
                stored => return stored,
            }
        }
    }

    fn fits_reserve(&self, body: &[u8]) -> bool {
        let left_bytes = self.shard.store.usage().left_bytes;
        body.len() <= RESERVE_RECORD_BYTES_MAX
            && left_bytes.is_none_or(|bytes| bytes >= RESERVE_LEFT_BYTES_MIN)
    }

    fn append(
        &self,
        NewRecord { queue, body, deadline_ms, ack }: NewRecord<'_>,
        purpose: Purpose,
    ) -> Result<(MessageId, Ticket), Refusal> {
        let (shard, now_ms) = (&*self.shard, self.shard.clock.now_ms());
        let size = size_of_message(0, body.len())?;
        let conditions = conditions_of(now_ms, &Properties { deadline_ms, ..Properties::NONE })?;
        let mut guard = shard.lock_for_publish()?;
        let state = &mut *guard;
        let route = state.engine.resolve(self.session, Publish::Queue(queue))?;
        if let Some(handle) = ack {
            state.engine.may_settle(self.session, Selector::One(handle))?;
        }
        let mut admitted = Err(Refusal::Closing);
        let ticket = shard.append(self.urgency, purpose, &mut |open| {
            admitted = state.engine.admit(size);
            let Ok(seq) = admitted else { return };
            shard.put_message(open, seq, (&route, &conditions, None), |out| {
                out.extend_from_slice(body);
            });
            state.engine.note_in_flight(size, &route.durable);
            if let Some(handle) = ack {
                let ack = With::Settles(vec![(Selector::One(handle), Verdict::Ack)]);
                shard.put_with(state, (self.session, now_ms), ack, open);
            }
        })?;
        state.wait(ticket, &self.outbox);
        if ack.is_some() {
            let mut touched = Touched::new();
            shard.dispatch(state, &mut touched);
            drop(guard);
            flush(&touched);
        }
        admitted.map(|seq| (MessageId { shard: shard.number, seq }, ticket))
    }
}

impl Session {
    /// Does the work of [`Self::store_record`] on the broker that has the queue.
    pub(super) async fn store_record_here(
        &mut self,
        queue: &str,
        body: &[u8],
        deadline_ms: Option<u64>,
    ) -> Result<MessageId, Refusal> {
        let (id, ticket) =
            self.appender().store(NewRecord { queue, body, deadline_ms, ack: None }).await?;
        self.local_mut().last_ticket = ticket;
        Ok(id)
    }

    /// Does the work of [`Self::remove_record`] on the broker that has the queue.
    pub(super) async fn remove_record_here(
        &mut self,
        queue: &str,
        id: MessageId,
    ) -> Result<bool, Refusal> {
        let leaving = match self.local_mut().take_to_move(queue, id).await {
            Ok(leaving) => Leaving { cause: Cause::Acked, ..leaving },
            Err(Refusal::NoSuchMessage | Refusal::NoSuchQueue | Refusal::BodyUnreadable) => {
                return Ok(false);
            }
            Err(refusal) => return Err(refusal),
        };
        self.local_mut().step(|engine, effects| engine.end_leaving(&leaving, effects))?;
        Ok(true)
    }

    /// Reads all records of a queue, the oldest first. A missing queue has none.
    pub(crate) async fn read_records(
        &mut self,
        queue: &str,
    ) -> Result<Vec<BrowsedMessage>, Refusal> {
        let mut all: Vec<BrowsedMessage> = Vec::new();
        loop {
            let (page, has_more) = match self.browse(queue, all.last().map(|it| it.id), PAGE).await
            {
                Err(Refusal::NoSuchQueue) => return Ok(all),
                page => page?,
            };
            let is_last = !has_more || page.is_empty();
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }
}

impl ShardSession {
    /// Returns the stored form of a record.
    pub(crate) fn record_body(
        &self,
        queue: &str,
        properties: &Properties<'_>,
        payload: &[u8],
    ) -> Vec<u8> {
        let mut body = Vec::new();
        let publisher = envelope::publisher(&self.reporter.party.user, &self.outbox.client.id);
        envelope::encode(&mut body, (b"", queue.as_bytes()), &publisher, properties);
        body.extend_from_slice(payload);
        body
    }

    /// Creates a shared internal queue if it is missing.
    pub(crate) async fn have_internal_queue(&mut self, name: &str) -> Result<(), Refusal> {
        if self.inspect(name).is_ok() {
            return Ok(());
        }
        let namespace = self.reporter.party.namespace.clone();
        self.prepare_internal_queue(|shard, engine, open| {
            shard.put_internal_queue(engine, (namespace.as_str(), name), open);
        })
        .await
    }

    /// Appends what `put` writes, and waits until that has been applied.
    pub(crate) async fn prepare_internal_queue(
        &mut self,
        put: impl Fn(&Shard, &mut Engine, &mut OpenBatch),
    ) -> Result<(), Refusal> {
        let appended = self.retry_append(|Self { shard, outbox, .. }| {
            shard.update(|state| {
                let fill = &mut |open: &mut OpenBatch| put(shard, &mut state.engine, open);
                let ticket = shard.append(Urgency::Now, Purpose::Upkeep, fill)?;
                state.wait(ticket, outbox);
                Ok(ticket)
            })?
        });
        let ticket = appended.await?;
        self.outbox.committed(ticket).await
    }
}
