//! A session: everything that a protocol adapter can request from the broker.
//!
//! A session belongs to one connection and is used by one task at a time. Closing or dropping it
//! releases its subscriptions, unacked deliveries and exclusive queues.

pub(crate) mod backpressure;
pub(crate) mod call;
pub(crate) mod capacity;
pub(crate) mod change;
pub(crate) mod claim;
pub(crate) mod dedup;
mod deprecated;
mod detached;
pub(crate) mod embedded;
mod first_use;
pub(crate) mod in_flight;
pub(crate) mod linked;
pub(crate) mod links;
pub(crate) mod live;
pub(crate) mod outcome_log;
pub(crate) mod output;
pub(crate) mod publish;
mod publish_batch;
mod publish_message;
pub mod publish_mode;
mod receive;
mod rejection;
pub(crate) mod resumable;
mod retry;
pub(crate) mod route_cache;
pub(crate) mod settle_by_id;
pub(crate) mod span;
pub(crate) mod subscribe;
pub(crate) mod subscriber;
pub(crate) mod transaction;
mod user;

use crate::clock::Stopwatch;
use crate::delivery::link::{Ending, Stake};
use crate::delivery::outbox::Outbox;
use crate::delivery::outlet::Tag;
use crate::jobs::Jobs;
use crate::limits::SHARD;
use crate::memory::account::Account;
use crate::message::confirm::ConfirmLevel;
use crate::message::destination::{Destination, Target};
use crate::message::envelope;
use crate::shard::state::State;
use crate::shard::{Shard, Touched, flush};
use crate::stats::Stats;
use crate::stats::losses::Reporter;
use backpressure::Hold;
use courant_engine::{
    BindTo, Engine, ExchangeKind, ExchangeOptions, Handle, Lease, QueueOptions, QueuePolicies,
    Refusal, Selector, SessionId, SubscriptionId, Verdict,
};
use courant_storage::{Ticket, Urgency};
use in_flight::Flight;
use publish::{DestinationId, PublishBuffers};
use publish_mode::PublishMode;
use route_cache::{CachedRoute, Destinations};
use std::collections::HashMap;
use std::sync::Arc;
use subscribe::Held;

/// The longest wait of a synced ack for space on a full disk.
const FULL_DISK_WAIT_MS: u64 = 5_000;

/// The broker's state for one connection or AMQP channel, used to publish and consume.
#[derive(derive_more::Debug)]
#[debug("Session {{ id: {id:?}, .. }}")]
pub struct Session {
    pub(crate) shard: Arc<Shard>,
    /// Keeps the background jobs running while this session exists.
    pub(crate) jobs: Arc<Jobs>,
    pub(crate) id: SessionId,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) reporter: Reporter,
    pub(crate) known: Destinations,
    pub(crate) held: HashMap<Tag, Held>,
    /// The subscriptions that have not yet been confirmed to the client.
    pub(crate) begun: Vec<SubscriptionId>,
    pub(crate) last_ticket: Ticket,
    pub(crate) mode: PublishMode,
    pub(crate) buffers: PublishBuffers,
    pub(crate) touched: Touched,
    pub(crate) in_flight_bytes_max: usize,
    /// The session's uncommitted batches.
    pub(crate) flight: Flight,
    /// The ticket that must be committed before the session can publish more.
    pub(crate) waits_for: Option<Ticket>,
    /// The memory account of the session's namespace.
    pub(crate) account: Arc<Account>,
    /// Whether the session has published anything.
    pub(crate) is_publisher: bool,
    /// The wait for queue capacity, if a message is blocked.
    pub(crate) hold: Option<Hold>,
    /// Set if the session's publishes and acks arrive in one stream.
    pub(crate) confirms: Option<output::Confirms>,
    /// The stake of the current publish, as it is sent on links or has been received on one.
    pub(crate) linked_stake: Stake,
    /// The queues of the jobs that wait for the current publish, as the client has named them.
    pub(crate) job_queues: Vec<Box<[u8]>>,
    /// The session that holds the jobs, if this one only publishes their output.
    pub(crate) acts_for: Option<SessionId>,
    /// Set if the broker is one of several shards, unless the session itself serves a link.
    pub(crate) links: Option<Box<links::Links>>,
    /// Set if the session serves the link of a node's home.
    pub(crate) resumable: Option<Box<resumable::Resumable>>,
    is_open: bool,
}

impl Session {
    pub(crate) fn new(
        shard: Arc<Shard>,
        jobs: Arc<Jobs>,
        id: SessionId,
        reporter: Reporter,
        outbox: Arc<Outbox>,
        account: Arc<Account>,
        in_flight_bytes_max: usize,
    ) -> Self {
        let publisher = envelope::publisher(&reporter.party.user, &outbox.client().id);
        let known = Destinations::new(Arc::clone(&shard.routes_shared), publisher);
        Self {
            shard,
            jobs,
            id,
            outbox,
            reporter,
            known,
            held: HashMap::new(),
            begun: Vec::new(),
            last_ticket: Ticket::default(),
            mode: PublishMode::default(),
            buffers: PublishBuffers::default(),
            touched: Touched::new(),
            in_flight_bytes_max,
            flight: Flight::default(),
            waits_for: None,
            account,
            is_publisher: false,
            hold: None,
            confirms: None,
            linked_stake: Stake::Nothing,
            job_queues: Vec::new(),
            acts_for: None,
            links: None,
            resumable: None,
            is_open: true,
        }
    }

    /// Returns the ID by which a batch refers to a destination. IDs stay valid until
    /// [`Session::forget_destinations`] evicts some.
    pub fn destination(&mut self, to: Destination<'_>) -> DestinationId {
        self.known.number(to)
    }

    /// Like `destination`, for messages with several routing keys. They reach each queue only once.
    ///
    /// If `exchange` is empty, the keys are queue names. The result is not cached, so each call
    /// returns a new ID.
    pub fn destination_with_keys(&mut self, exchange: &str, keys: &[&[u8]]) -> DestinationId {
        self.known.several(exchange, keys)
    }

    /// Like `destination`, for messages that also enter `queue` as part of the same WAL record.
    pub fn destination_and_queue(&mut self, exchange: (&str, &[u8]), queue: &str) -> DestinationId {
        self.known.beside(exchange, queue)
    }

    /// Grants the session all permissions on the queue `name` and on queues that start with
    /// `name/`. These queues belong to its client, regardless of the user's other permissions.
    pub fn grant_prefix(&mut self, name: &str) {
        self.shard.lock().engine.grant_prefix(self.id, name);
    }

    /// Lets the session do anything with the queues that have exactly these names, regardless of
    /// its user's permissions. This replaces the names of an earlier call.
    pub fn grant_queues(&mut self, names: &[&str]) {
        self.shard.lock().engine.grant_queues(self.id, names);
    }

    /// Returns the name of a destination's queue, topic or exchange.
    pub fn name_of(&self, to: DestinationId) -> &str {
        self.known.get(to.0 as usize).map_or("", CachedRoute::name)
    }

    /// Returns the routing key of a destination. For a queue, this is its name.
    #[doc(hidden)]
    pub fn key_of(&self, to: DestinationId) -> &[u8] {
        self.known.get(to.0 as usize).map_or(&[], |known| known.text.key())
    }

    /// Checks that the session is permitted to publish to a destination, even one without
    /// recipients.
    pub fn may_publish(&self, to: Destination<'_>) -> Result<(), Refusal> {
        let to = Target::from(to);
        match self.shard.lock().engine.resolve(self.id, to.publish(b"")) {
            Err(Refusal::NotAllowed) => Err(Refusal::NotAllowed),
            _ => Ok(()),
        }
    }

    /// Evicts some cached destinations if there are too many. Call this between batches.
    ///
    /// Returns true if any were evicted, which invalidates all destination IDs of this session.
    pub fn forget_destinations(&mut self) -> bool {
        self.known.forget_some()
    }

    /// Returns a description of the quota that the namespace has exhausted, if any.
    pub fn used_up(&self) -> Option<String> {
        self.shard.lock().engine.used_up(self.id)
    }

    /// Returns the name of the first setting in which an existing queue differs from `options`. Use
    /// this to explain [`Refusal::DeclaredOtherwise`].
    pub fn queue_difference(&self, name: &str, options: &QueueOptions) -> Option<&'static str> {
        self.difference(name, &(*options).into())
    }

    pub(crate) fn difference(&self, name: &str, policies: &QueuePolicies) -> Option<&'static str> {
        self.shard.lock().engine.queue_difference(self.id, name, policies)
    }

    /// Returns the type of an exchange, or `None` if it does not exist or the session is not
    /// permitted to bind it to `to`.
    pub fn exchange_kind(&self, exchange: &str, to: BindTo<'_>) -> Option<ExchangeKind> {
        self.shard.lock().engine.kind_of(self.id, exchange, to)
    }

    /// Returns the protocol key of the first option in which an existing exchange differs.
    pub fn exchange_difference(
        &self,
        name: &str,
        options: ExchangeOptions<'_>,
    ) -> Option<&'static str> {
        self.shard.lock().engine.exchange_difference(self.id, name, options)
    }

    /// Returns the present moment, which converts between the time of day and engine time.
    pub fn now(&self) -> crate::clock::Now {
        self.shard.clock.now()
    }

    /// Returns the engine time, to which the deadline and the delivery time in a message's
    /// properties refer. It can differ from the time of day: see [`Self::now`].
    pub fn now_ms(&self) -> u64 {
        self.shard.clock.now_ms()
    }

    /// Calls the engine through [`Shard::update`].
    pub(crate) fn step<T>(
        &mut self,
        run: impl FnOnce(&mut Engine, &mut courant_engine::Effects) -> T,
    ) -> Result<T, Refusal> {
        let step = |state: &mut State| run(&mut state.engine, &mut state.effects);
        self.shard.update_with(&mut self.touched, step)
    }

    /// Acks, nacks or rejects deliveries in order, and appends one result per verdict to `results`.
    /// For a cluster with several shards, see [`Self::is_elsewhere`].
    pub fn settle(
        &mut self,
        verdicts: &[(Selector, Verdict)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        if !self.outbox.admit_acks() {
            return self.ignore_verdicts(verdicts.len(), results);
        }
        if self.links.is_some() {
            let verdicts: Vec<_> = verdicts.iter().map(|it| (it.0, it.1, "")).collect();
            return self.settle_linked(&verdicts, results);
        }
        let verdicts = verdicts.iter().map(|(selector, verdict)| (*selector, (*verdict, "")));
        self.settle_each(verdicts, results);
    }

    /// Like `settle`, with a reason for each verdict. The reason is truncated to 512 bytes and
    /// stays with a message that is requeued or dead-lettered.
    pub fn settle_with_reason(
        &mut self,
        verdicts: &[(Selector, Verdict, &str)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        if !self.outbox.admit_acks() {
            return self.ignore_verdicts(verdicts.len(), results);
        }
        if self.links.is_some() {
            return self.settle_linked(verdicts, results);
        }
        let verdicts = verdicts.iter().map(|(selector, verdict, text)| {
            (*selector, (*verdict, courant_engine::excerpt(text)))
        });
        self.settle_each(verdicts, results);
    }

    fn settle_each<'a>(
        &mut self,
        verdicts: impl Iterator<Item = (Selector, (Verdict, &'a str))>,
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        let shard = Arc::clone(&self.shard);
        let (mut settled, mut rejected) = (0, 0);
        {
            let Ok(mut guard) = shard.lock_intact() else {
                return results.extend(verdicts.map(|_| Err(Refusal::LogPoisoned)));
            };
            let now_ms = shard.clock.now_ms();
            for (selector, said) in verdicts {
                let (session, verdict) = (self.id, said.0);
                let settle = |State { engine, effects, .. }: &mut State| {
                    engine.settle_with_reason(session, selector, said, now_ms, effects)
                };
                let mut result = settle(&mut guard);
                // A cumulative verdict is applied in steps, releasing the lock in between.
                while let (Selector::UpTo(handle), Ok(count)) = (selector, result)
                    && !matches!(verdict, Verdict::Extend(_))
                    && guard.engine.is_open(handle)
                {
                    shard.dispatch(&mut guard, &mut self.touched);
                    drop(guard);
                    guard = shard.lock();
                    let more = settle(&mut guard);
                    result = more.map(|more| count + more).or(Ok(count));
                    if more.is_err() {
                        break;
                    }
                }
                let count = u64::from(result.unwrap_or(0));
                settled += count;
                if verdict.is_reject() {
                    rejected += count;
                }
                results.push(result);
            }
            shard.dispatch(&mut guard, &mut self.touched);
        }
        Stats::add(&shard.stats.settled, settled);
        self.outbox.note_done(0, settled);
        self.outbox.note_progress();
        if rejected > 0 {
            Stats::add(&shard.stats.rejected, rejected);
        }
        self.flush_touched();
    }

    /// Makes every message that this session returns count toward the `max_attempts` of a classic
    /// or quorum queue, also if the session merely closes.
    pub fn count_every_return(&mut self) {
        self.shard.lock().engine.count_every_return(self.id);
        if let Some(links) = &mut self.links {
            links.counts_every_return = true;
            links.configure();
        }
    }

    /// Returns true if a delivery is still unacked, or is from another shard.
    pub fn is_unacked(&self, handle: Handle) -> bool {
        self.is_elsewhere(Selector::One(handle)) || self.shard.lock().engine.is_open(handle)
    }

    /// Returns true for an unacked delivery whose queue has been deleted.
    pub fn is_orphan(&self, handle: Handle) -> bool {
        !self.is_elsewhere(Selector::One(handle)) && self.shard.lock().engine.is_orphan(handle)
    }

    /// Writes all pending acks, nacks and rejects, and returns the ticket whose commit makes them
    /// durable.
    pub fn settles_synced(&mut self) -> Result<Ticket, Refusal> {
        let shard = Arc::clone(&self.shard);
        let mut state = shard.lock();
        let ticket = shard.log_settles(&mut state, Urgency::Now)?;
        state.wait(ticket, &self.outbox);
        drop(state);
        Ok(if self.links.is_some() { self.sync_linked(ticket) } else { ticket })
    }

    /// Like [`Self::settles_synced`], but waits for capacity in the WAL. On a full disk it also
    /// waits for a write that it can share, and fails if no space is reclaimed within five seconds.
    pub async fn settles_logged(&mut self) -> Result<Ticket, Refusal> {
        let start = Stopwatch::start();
        while let Some(left_bytes) = self.shard.store.usage().left_bytes {
            let wait = {
                let state = &mut *self.shard.lock();
                let now_ms = self.shard.clock.now_ms();
                state
                    .engine
                    .has_settles()
                    .then(|| state.settle_pace.wait_for_sync(now_ms, left_bytes))
            };
            let Some(wait) = wait.flatten() else { break };
            if start.passed_ms() > FULL_DISK_WAIT_MS {
                return Err(Refusal::DiskFull);
            }
            tokio::time::sleep(wait).await;
        }
        self.retry_append(Self::settles_synced).await
    }

    /// Returns true if the disk is full, so that a caller of [`Self::settles_synced`] has to call
    /// [`Self::pace_settles`] before the next one.
    pub fn must_pace_settles(&self) -> bool {
        self.shard.store.usage().is_full
    }

    /// Waits for the next turn to write synced acks to a full disk, for at most five seconds.
    /// Without the pause, they would use up the reserve before compaction can reclaim space.
    pub async fn pace_settles(&self) {
        let start = Stopwatch::start();
        while let Some(left_bytes) = self.shard.store.usage().left_bytes
            && start.passed_ms() <= FULL_DISK_WAIT_MS
        {
            let now_ms = self.shard.clock.now_ms();
            let wait = self.shard.lock().settle_pace.wait_for_sync(now_ms, left_bytes);
            let Some(wait) = wait else { break };
            tokio::time::sleep(wait).await;
        }
    }

    /// Waits until all acks, nacks and rejects so far are on disk.
    pub async fn sync_settles(&mut self) -> Result<(), Refusal> {
        let ticket = self.settles_logged().await?;
        self.outbox.committed(ticket).await
    }

    /// Closes the session if its connection exceeds its memory limit, and returns true if it did.
    ///
    /// The total consists of uncommitted messages, data buffered for the client, and `carried`, the
    /// bytes that the adapter has read but not yet processed.
    pub fn enforce_memory_limit(&mut self, carried: usize) -> bool {
        let more = self.flight.bytes().saturating_add(carried);
        self.shard.enforce_memory_limit(&self.outbox, more)
    }

    /// Counts this connection as closed for inactivity.
    pub fn note_silent(&self) {
        Stats::add(&self.shard.stats.silent_closed, 1);
    }

    /// Waits until a ticket of this session is committed.
    pub async fn committed(&self, ticket: Ticket) -> Result<ConfirmLevel, Refusal> {
        self.outbox.committed(ticket).await.map(|()| ConfirmLevel::Committed)
    }

    /// Waits until all messages that this session published are committed and visible to consumers.
    pub async fn published(&self) -> Result<(), Refusal> {
        self.outbox.committed(self.last_ticket).await?;
        if let Some(links) = &self.links {
            self.outbox.committed(links.published).await?;
        }
        Ok(())
    }

    /// Waits until a ticket of this session has reached a confirm level.
    pub async fn reached(&self, ticket: Ticket, level: ConfirmLevel) -> Result<(), Refusal> {
        self.outbox.reached(ticket, level).await
    }

    /// Returns the selector for the delivery that a client identifies by message ID and optional
    /// lease. The first part of every ID is 0, so any other matches no delivery.
    pub fn selector(shard: u16, seq: u64, lease: Option<Lease>) -> Selector {
        match lease {
            _ if shard != SHARD => Selector::One(Handle { seq, lease: Lease::NONE }),
            Some(lease) => Selector::One(Handle { seq, lease }),
            None => Selector::Message(seq),
        }
    }

    /// Stops counting the connection toward the limits of its user and namespace. Its client has
    /// gone, and only its blocked publishes remain.
    #[doc(hidden)]
    pub fn exempt_from_limits(&self) {
        self.shard.lock().engine.exempt_from_limits(self.id);
        for link in self.links.iter().flat_map(|links| links.open.values()) {
            link.exempt_from_limits();
        }
    }

    /// Closes the session of a client whose connection was lost without a clean shutdown.
    ///
    /// This counts as a crash of its consumers, unless the broker itself ended the session.
    pub fn close_lost(&mut self) {
        if self.is_open && self.outbox.refusal().is_none() && !self.outbox.is_cut_off() {
            let session = self.id;
            let _ = self.step(|engine, effects| engine.lose(session, effects));
            self.end_links(Ending::CloseLost);
        }
        self.close();
    }

    /// Closes the session after an outage, so that its deliveries lose no attempt.
    #[doc(hidden)]
    pub fn close_interrupted(&mut self) {
        self.excuse();
        self.close();
    }

    fn excuse(&mut self) {
        self.shard.lock().engine.excuse(self.id);
        self.end_links(Ending::Interrupted);
    }

    /// Closes the session without requeuing its deliveries. They stay unacked until any session
    /// passes them to [`Session::settle_in`] or their leases expire.
    pub fn leave(mut self) {
        self.leave_deliveries();
    }

    pub(crate) fn leave_deliveries(&mut self) {
        let session = self.id;
        let _ = self.step(|engine, _| engine.leave_open(session));
        self.end_links(Ending::Leave);
        self.close();
    }

    /// Closes the session and releases its subscriptions, unacked deliveries and exclusive queues.
    pub fn close(&mut self) {
        if !self.is_open {
            return;
        }
        self.is_open = false;
        if self.outbox.is_interrupted() {
            self.excuse();
        }
        self.end_links(Ending::Close);
        self.shard.users.copies.send_if_modified(|all| all.remove(&self.id).is_some());
        for (_, held) in self.held.drain() {
            match held {
                Held::Live(id) => self.shard.router.remove(id),
                Held::Copies(queue, id) => self.shard.router.remove_copies(queue, id),
                Held::Queue(..) | Held::Linked { .. } => {}
            }
        }
        let mut touched = Touched::new();
        let mut more = true;
        while more {
            let Ok(mut guard) = self.shard.lock_intact() else { return };
            let state = &mut *guard;
            more = state.engine.detach(self.id, &mut state.effects);
            if !more {
                state.leave(self.id);
            }
            self.shard.dispatch(state, &mut touched);
        }
        flush(&touched);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Treat a panic as a consumer crash.
            self.close_lost();
        } else {
            self.close();
        }
    }
}
