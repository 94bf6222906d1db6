//! The receipts of an outbox relay in a cluster with several shards.
//!
//! Each shard has its own queue of receipts, and commits its part of a batch together with a
//! receipt. A row for several shards can therefore be complete on only some of them. The relay
//! reads all receipts when it starts, and sends each row only to the shards that lack it.
//!
//! Opening the receipts of a shard replaces the shard's *token*, and every later request carries
//! it. A former relay, or a delayed request of this one, can therefore not publish anything after
//! the receipts have been read. A change of leader discards the token.
//!
//! If a shard has no leader at that time, only its rows wait. Its return is an error, so that the
//! relay reads all receipts again.

use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use courant_engine::partition::ShardSet;
use courant_engine::{Properties, Publish, Refusal, Retry};
use futures_util::future::{join_all, try_join_all};
use serde::de::DeserializeOwned;
use serde_bytes::ByteBuf;
use tokio::task::JoinSet;

use crate::delivery::link::Request;
use crate::delivery::partition::Partition;
use crate::jobs::sharding::parcel::{
    Address, BATCH_BYTES_MAX, CALL_TIME_MAX, Parcel, is_unroutable,
};
use crate::message::confirm::ConfirmLevel;
use crate::session::Session;
use crate::session::local::publish::Outgoing;
use crate::session::local::transaction::With;
use crate::session::local::way::Way;

/// The pause between two attempts to reach a shard that has no leader.
const RETRY: Duration = Duration::from_millis(100);

/// A hash of a row's key and destination. A receipt is a sequence of these.
type RowId = [u8; 16];
/// Whether a shard has stored a row with a receipt. It has not if nobody there receives it.
type Stored = Result<bool, Refusal>;

/// The receipts of one relay on all shards. After any error, open them again.
#[derive(Debug)]
pub struct ShardReceipts {
    partition: Partition,
    queue: String,
    /// The token of each shard, unless it had no leader.
    tokens: Vec<Option<u64>>,
    /// One task for each shard without a token, which ends when that shard has a leader.
    stopped: JoinSet<()>,
    /// The shards that have each row that may still be in the table.
    stored: HashMap<RowId, ShardSet>,
    /// The shards that may have receipts that are no longer needed.
    dirty: ShardSet,
    /// The rows of the last batch.
    last: Vec<RowId>,
}

/// The progress of one row of a batch.
#[derive(Clone, Copy)]
struct Row {
    /// The shards that it has to be sent to.
    left: ShardSet,
    is_accepted: bool,
    error: Option<Refusal>,
}

impl Row {
    fn note(&mut self, refusal: Refusal) {
        // A row that has to wait on one shard stays pending, even if another one rejects it.
        let rank = |it: Refusal| {
            (it.retry() == Retry::Later, !is_absent(it), it == Refusal::NoSuchBinding)
        };
        if self.error.is_none_or(|old| rank(refusal) > rank(old)) {
            self.error = Some(refusal);
        }
    }

    fn result(self) -> Result<(), Refusal> {
        self.error.filter(|it| !(self.is_accepted && is_absent(*it))).map_or(Ok(()), Err)
    }
}

/// Returns true if the error means only that one shard has no recipient for a row.
fn is_absent(refusal: Refusal) -> bool {
    is_unroutable(refusal) || refusal == Refusal::NoSuchBinding
}

async fn call<R: DeserializeOwned>(
    partition: &Partition,
    shard: u16,
    request: Request<Result<R, Refusal>>,
) -> Result<R, Refusal> {
    let reply = tokio::time::timeout(CALL_TIME_MAX, partition.call(shard, "/", request)).await;
    reply.unwrap_or(Err(Refusal::NoLeader))?
}

async fn await_shard(partition: Partition, shard: u16, queue: String) {
    let open = || call(&partition, shard, OpenReceipts { queue: &queue }.request());
    while open().await == Err(Refusal::NoLeader) {
        tokio::time::sleep(RETRY).await;
    }
}

impl ShardReceipts {
    /// Opens the receipts in `queue` on all shards. Returns `None` if there is no other shard.
    pub(crate) async fn of(session: &ShardSession, queue: &str) -> Result<Option<Self>, Refusal> {
        let Some(partition) = session.shard.partition.get().cloned() else { return Ok(None) };
        Self::open(partition, queue.to_owned()).await.map(Some)
    }

    async fn open(partition: Partition, queue: String) -> Result<Self, Refusal> {
        let open = |shard| call(&partition, shard, OpenReceipts { queue: &queue }.request());
        let opened = join_all((0..partition.count()).map(open)).await;
        let (mut tokens, mut stopped, mut dirty) = (Vec::new(), JoinSet::new(), ShardSet::NONE);
        let mut stored = HashMap::<_, ShardSet>::new();
        for (shard, opened) in (0..).zip(opened) {
            tokens.push(opened.as_ref().ok().map(|it| it.0));
            if opened == Err(Refusal::NoLeader) {
                stopped.spawn(await_shard(partition.clone(), shard, queue.clone()));
                continue;
            }
            let (_, rows) = opened?;
            dirty = dirty.with(shard);
            for row in rows.as_chunks::<16>().0 {
                let shards = stored.entry(*row).or_default();
                *shards = shards.with(shard);
            }
        }
        Ok(Self { partition, queue, tokens, stopped, stored, dirty, last: Vec::new() })
    }

    /// Returns true if no row that has been published can still be in the table.
    pub fn is_empty(&self) -> bool {
        self.stored.is_empty() && self.stopped.is_empty()
    }

    /// Returns the shards that had no leader when the receipts were opened.
    pub fn stopped_shards(&self) -> ShardSet {
        (0..).zip(&self.tokens).filter(|it| it.1.is_none()).map(|it| it.0).collect()
    }

    /// Publishes rows through `session`, each with a key that identifies it, and waits for the
    /// commits. Returns one result per row.
    ///
    /// A row with an error can have reached some of its shards, which it skips the next time. The
    /// errors are those of [`Receipts::publish`](crate::persistent::Receipts::publish).
    pub async fn publish(
        &mut self,
        session: &mut Session,
        batch: &[(&[u8], Outgoing<'_>)],
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let ways = session.router.ways_of(&batch.iter().map(|it| it.1).collect::<Vec<_>>()).await?;
        let count = self.partition.count();
        if usize::from(count) != self.tokens.len() {
            return Err(Refusal::ShardsChanging);
        } else if self.stopped.try_join_next().is_some() {
            return Err(Refusal::LeaderChanged);
        }
        let mut rows = self.plan(session, batch, &ways)?;
        for shard in 0..count {
            let places: Vec<_> = (0..rows.len()).filter(|at| rows[*at].left.has(shard)).collect();
            // The destinations whose rows have to wait on this shard.
            let mut waiting = HashMap::new();
            let mut next = 0;
            while next < places.len() {
                let (mut parcels, mut sent, mut bytes) = (Vec::new(), Vec::new(), 0);
                while let Some(&at) = places.get(next).filter(|_| bytes < BATCH_BYTES_MAX) {
                    next += 1;
                    if let Some(refusal) = waiting.get(session.name_of(batch[at].1.to)) {
                        rows[at].note(*refusal);
                        continue;
                    }
                    let parcel = session.local().parcel_of(
                        shard,
                        &batch[at].1,
                        &ways[at],
                        &self.last[at],
                    )?;
                    bytes += parcel.body.len();
                    parcels.push(parcel);
                    sent.push(at);
                }
                for (at, stored) in sent.into_iter().zip(self.send(session, shard, parcels).await?)
                {
                    match stored {
                        Ok(_) => rows[at].is_accepted = true,
                        Err(refusal) => rows[at].note(refusal),
                    }
                    if stored == Ok(true) {
                        let shards = self.stored.entry(self.last[at]).or_default();
                        *shards = shards.with(shard);
                    } else if let Some(refusal) =
                        stored.err().filter(|it| it.retry() == Retry::Later)
                    {
                        waiting.insert(session.name_of(batch[at].1.to).to_owned(), refusal);
                    }
                }
            }
        }
        Ok(rows.into_iter().map(Row::result).collect())
    }

    /// Finds the shards that still need each row.
    fn plan(
        &mut self,
        session: &Session,
        batch: &[(&[u8], Outgoing<'_>)],
        ways: &[Way],
    ) -> Result<Vec<Row>, Refusal> {
        self.last.clear();
        let mut rows = Vec::new();
        for ((key, message), Way { shards, .. }) in batch.iter().zip(ways) {
            let route =
                session.local().known.get(message.to.0 as usize).ok_or(Refusal::NoSuchQueue)?;
            let to = Address::from(route.publish());
            let id = to.hash_key("", key).to_le_bytes();
            self.last.push(id);
            let stored = self.stored.get(&id).copied().unwrap_or_default();
            let left = ShardSet(shards.0 & !stored.0);
            rows.push(Row { left, is_accepted: !stored.is_empty(), error: None });
        }
        Ok(rows)
    }

    async fn send(
        &mut self,
        session: &mut Session,
        shard: u16,
        parcels: Vec<Parcel>,
    ) -> Result<Vec<Stored>, Refusal> {
        let count = parcels.len();
        let Some(token) = self.tokens[usize::from(shard)].filter(|_| count > 0) else {
            return Ok(vec![Err(Refusal::NoLeader); count]);
        };
        self.dirty = self.dirty.with(shard);
        let call =
            session.router.call_on(shard, PublishRows { queue: &self.queue, token, parcels });
        let reply = tokio::time::timeout(CALL_TIME_MAX, call).await;
        let results = reply.unwrap_or(Err(Refusal::NoLeader))??;
        if results.len() == count { Ok(results) } else { Err(Refusal::NotSupported) }
    }

    /// Removes the receipts that are no longer needed. This does not wait for the disk.
    ///
    /// `gone` has the indexes of the rows of the last batch that have been deleted or rejected.
    /// `was_all` is true if that batch contained all pending rows of the table.
    pub async fn clear(&mut self, gone: &[usize], was_all: bool) -> Result<(), Refusal> {
        let (last, mut dirty) = (std::mem::take(&mut self.last), self.dirty);
        let gone: HashSet<_> = gone.iter().filter_map(|at| last.get(*at)).collect();
        let pending: HashSet<_> = last.iter().collect();
        self.stored.retain(|row, shards| {
            let stays = !gone.contains(row) && (!was_all || pending.contains(row));
            if !stays {
                dirty = dirty.union(*shards);
            }
            stays
        });
        let mut calls = Vec::new();
        for shard in dirty.iter() {
            let rows = self.stored.iter().filter(|(_, shards)| shards.has(shard));
            let kept: Vec<u8> = rows.flat_map(|(row, _)| *row).collect();
            let token = self.tokens[usize::from(shard)].ok_or(Refusal::NoLeader)?;
            let request =
                ClearReceipts { queue: &self.queue, token, kept: ByteBuf::from(kept) }.request();
            calls.push(call(&self.partition, shard, request));
        }
        try_join_all(calls).await?;
        self.dirty = ShardSet::NONE;
        Ok(())
    }
}

/// Replaces the token of a queue of receipts. Returns it with the rows of all receipts.
#[derive(Serialize, Deserialize)]
pub(crate) struct OpenReceipts<'a> {
    queue: &'a str,
}

impl Call<Session> for OpenReceipts<'_> {
    const NAME: &'static str = "open_receipts_at";
    type Reply = Result<(u64, ByteBuf), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        let Self { queue } = self;
        let jobs = Arc::clone(&session.local().jobs);
        let mut relays = jobs.relays.lock().await;
        relays.remove(queue);
        session.grant_queues(&[queue]);
        session.local_mut().have_internal_queue(queue).await?;
        // The number of this record is unique, and its commit makes all earlier receipts visible.
        let body = session.local().record_body(queue, &Properties::NONE, b"");
        let token = session.store_record(queue, &body, None).await?.seq;
        session.published().await?;
        // A receipt from before shards were added has another format, and any length.
        let receipts = session.read_receipts(queue).await?;
        let rows: Vec<_> = receipts.iter().flat_map(|it| it.as_chunks::<16>().0.concat()).collect();
        let local = session.local();
        let route = local.shard.lock().engine.resolve(local.id, Publish::Queue(queue))?;
        relays.insert(queue.to_owned(), (token, route));
        Ok((token, ByteBuf::from(rows)))
    }
}

/// Publishes as many rows as possible in one transaction with their receipt.
#[derive(Serialize, Deserialize)]
pub(crate) struct PublishRows<'a> {
    queue: &'a str,
    token: u64,
    parcels: Vec<Parcel>,
}

impl Call for PublishRows<'_> {
    const NAME: &'static str = "publish_rows_at";
    type Reply = Result<Vec<Stored>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::Fail
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue, token, parcels } = self;
        // The destinations of a twin do not affect this session.
        let mut twin = session.detached()?;
        let local = twin.local_mut();
        let results = local.publish_rows((queue, token), &parcels).await?;
        local.published().await?;
        Ok(results)
    }
}

/// Removes the receipts that have none of the rows in `kept`.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClearReceipts<'a> {
    queue: &'a str,
    token: u64,
    kept: ByteBuf,
}

impl Call<Session> for ClearReceipts<'_> {
    const NAME: &'static str = "clear_receipts_at";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::Fail
    }

    async fn run(self, session: &mut Session) -> Self::Reply {
        let Self { queue, token, kept } = self;
        let jobs = Arc::clone(&session.local().jobs);
        let relays = jobs.relays.lock().await;
        if relays.get(queue).is_none_or(|(current, _)| *current != token) {
            return Err(Refusal::LeaderChanged);
        }
        session.grant_queues(&[queue]);
        let kept: HashSet<RowId> = kept.as_chunks::<16>().0.iter().copied().collect();
        let mut ids = Vec::new();
        if kept.is_empty() {
            ids = session.local_mut().receipt_ids(queue).await?;
        } else {
            for record in session.read_records(queue).await? {
                if !record.payload().as_chunks::<16>().0.iter().any(|row| kept.contains(row)) {
                    ids.push(record.id);
                }
            }
        }
        for id in ids {
            session.remove_record(queue, id).await?;
        }
        Ok(())
    }
}

impl Session {
    /// Returns whether a message has a recipient on this shard. For an exchange, the lack of one is
    /// an error.
    #[doc(hidden)]
    pub fn check_route(&mut self, message: &Outgoing<'_>) -> Result<bool, Refusal> {
        self.local_mut().check_route(message)
    }
}

impl ShardSession {
    /// Returns whether a message has a recipient on this shard.
    pub(crate) fn check_route(&mut self, message: &Outgoing<'_>) -> Result<bool, Refusal> {
        let route = self.local_route(message);
        let known = self.known.get_mut(message.to.0 as usize).ok_or(Refusal::NoSuchQueue)?;
        if matches!(route, Err(Refusal::NotAllowed)) {
            // This stores the details of the denial.
            known.refresh(&self.shard.lock().engine, self.id);
        }
        match (route?, known.publish()) {
            (None, courant_engine::Publish::Exchange(..)) => Err(Refusal::NoSuchBinding),
            (route, _) => Ok(route.is_some()),
        }
    }

    async fn publish_rows(
        &mut self,
        (queue, token): (&str, u64),
        parcels: &[Parcel],
    ) -> Result<Vec<Stored>, Refusal> {
        let mut headers = vec![Vec::new(); parcels.len()];
        let contents = parcels.iter().zip(&mut headers).map(|(it, headers)| it.content(headers));
        let contents = contents.collect::<Result<Vec<_>, _>>()?;
        let (mut results, mut pending) = (Vec::new(), Vec::new());
        for (parcel, (properties, payload, is_durable)) in parcels.iter().zip(&contents) {
            let (to, level) = (self.destination_of(parcel), ConfirmLevel::Committed);
            let message = Outgoing { to, properties, payload, level, is_durable: *is_durable };
            let stored = self.check_route(&message);
            if stored == Ok(true) {
                pending.push((results.len(), message));
            }
            results.push(stored);
        }
        let jobs = Arc::clone(&self.jobs);
        let relays = jobs.relays.lock().await;
        let current = relays.get(queue).filter(|(current, _)| *current == token);
        let (_, route) = current.ok_or(Refusal::LeaderChanged)?;
        // Each attempt that fails removes at least one row.
        while !pending.is_empty() {
            let rows: Vec<&[u8]> = pending.iter().map(|(at, _)| &parcels[*at].key[..]).collect();
            let receipt = self.record_body(queue, &Properties::NONE, &rows.concat());
            let batch: Vec<_> = pending.iter().map(|(_, message)| *message).collect();
            let with = With::Record(Arc::new((route.clone(), receipt)));
            let Err(error) = self.publish_with(&batch, with).await else { break };
            let (first, refusal) =
                (pending.get(error.place).ok_or(error.refusal)?.0, error.refusal);
            // The later rows of a destination must not overtake one that has to wait.
            let waits = refusal.retry() == Retry::Later;
            pending.retain(|(at, _)| {
                let name = |at: usize| parcels[at].to.destination().name();
                let is_later = *at > first && name(*at) == name(first);
                let fails = *at == first || waits && is_later;
                if fails {
                    results[*at] = Err(refusal);
                }
                !fails
            });
        }
        Ok(results)
    }
}
