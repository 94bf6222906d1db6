//! One shard: an engine behind a lock, not a task.
//!
//! A caller takes the lock once per batch, admits or applies it, moves the resulting deliveries
//! into outboxes, releases the lock, and then flushes those outboxes to their sockets. The lock is
//! never held across an await or any I/O. `lock.rs` has this sequence as [`Shard::update`].
//!
//! `Session::publish` numbers a durable message and encodes it into the log's open batch. The log
//! thread writes and syncs the batch, and then calls [`Shard::apply`] with the same bytes.

pub(crate) mod ack_batch;
pub(crate) mod apply;
pub(crate) mod damage;
pub(crate) mod extended;
mod grants;
mod health;
pub(crate) mod local_log;
mod lock;
mod memory;
pub(crate) mod migration;
pub(crate) mod phase;
pub(crate) mod reader;
pub(crate) mod rebuild;
pub(crate) mod receiver;
pub(crate) mod routing;
mod sharding;
pub(crate) mod state;
pub(crate) mod tracer;
pub(crate) mod transient;
mod unread;
mod users;

use crate::clock::Clock;
use crate::delivery::fan_out::touch;
use crate::delivery::link::grants::LiveGrants;
use crate::delivery::link::roster::Roster;
use crate::delivery::link::stream::Stream;
use crate::delivery::live_router::Router;
use crate::delivery::outbox::{LiveWait, Outbox, Owner};
use crate::delivery::partition::Partition;
use crate::delivery::route_versions::Counters;
use crate::delivery::timers::Timers;
use crate::limits::LIVE_WAIT_MS;
use crate::log::EXTENDED_FORMAT;
use crate::log::codec::{self, Form};
use crate::memory::account::MemoryBounds;
use crate::memory::pool::Pools;
use crate::message::confirm::ConfirmLevel;
use crate::options::quota::Limits;
use crate::platform::threads::{self, Wakeup};
use crate::push::registry::Registry;
use crate::shard::extended::is_extended;
use crate::shard::routing::Routing;
use crate::shard::state::State;
use crate::stats::Stats;
use crate::stats::alarm::Alarms;
use crate::stats::components::Components;
use crate::stats::history::History;
use crate::stats::losses::Losses;
use courant_engine::limits::SEQ_BLOCK;
use courant_engine::{Engine, Record, Refusal, SessionId};
use courant_storage::{
    AppendError, FrameMeta, LaneId, OpenBatch, Purpose, Seq, Store, Ticket, Urgency,
};
use memory::ShardMemory;
use phase::Phase;
use reader::Reader;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::{Notify, watch};

/// The most expiry steps in one tick. The rest wait for the next tick.
const STEPS_MAX: usize = 64;

/// The outboxes with new data, which are flushed once no lock is held.
pub(crate) type Touched = Vec<Arc<Outbox>>;

/// One shard.
pub(crate) struct Shard {
    pub(crate) number: u16,
    /// Set before the first record of a term, if the broker is one of several shards.
    pub(crate) partition: OnceLock<Partition>,
    /// Set if the broker is the home of a cluster node.
    pub(crate) home_streams: OnceLock<Arc<[Arc<Stream>]>>,
    pub(crate) roster: Roster,
    pub(crate) live_grants: LiveGrants,
    /// Set during a leadership term.
    pub(crate) term_timers: OnceLock<Timers>,
    /// Each task that serves a home holds a receiver, so a handover can wait for all of them.
    pub(crate) phase: watch::Sender<Phase>,
    state: Mutex<State>,
    pub(crate) store: Arc<dyn Store>,
    /// The level that every confirm of a logged message waits for at least.
    pub(crate) confirm_floor: ConfirmLevel,
    pub(crate) clock: Clock,
    pub(crate) router: Router,
    pub(crate) stats: Arc<Stats>,
    pub(crate) losses: Arc<Losses>,
    pub(crate) alarms: Arc<Alarms>,
    pub(crate) components: Components,
    /// Returns the problems of the cluster's nodes. It is not set on a standalone broker.
    pub(crate) cluster_problems: OnceLock<Box<dyn Fn() -> Vec<String> + Send + Sync>>,
    pub(crate) pushes: Registry,
    pub(crate) users: users::Users,
    pub(crate) routing: Routing,
    /// The broker's `Persistent`, which is in a higher layer.
    pub(crate) mqtt_state: OnceLock<std::sync::Weak<dyn std::any::Any + Send + Sync>>,
    pub(crate) memory_bounds: MemoryBounds,
    pub(crate) pools: Arc<Pools>,
    /// How long publishers wait for a live subscriber that lags.
    pub(crate) live_wait_ms: AtomicU64,
    /// Whether native connections create queues and topics on first use by default.
    pub(crate) auto_declare: AtomicBool,
    /// Whether a transaction that spans shards is committed in parts instead of being rejected.
    pub(crate) splits_commits: AtomicBool,
    /// A copy of the engine's version counters, which validate cached routes.
    pub(crate) routes: Counters,
    pub(crate) memory: ShardMemory,
    pub(crate) term: AtomicU64,
    pub(crate) is_poisoned: AtomicBool,
    /// The shard has been stopped because of a panic under its lock.
    is_stopped: AtomicBool,
    /// Whether a tracer exists. This can be read without the lock.
    pub(crate) is_tracing: AtomicBool,
    /// Whether part of the snapshot was corrupt, which makes a new snapshot due.
    pub(crate) is_mended: AtomicBool,
    /// Notified when the WAL has capacity again.
    pub(crate) room: Notify,
    /// Notified when a queue with blocked publishers gains capacity or is deleted. `rooms` counts
    /// these events.
    pub(crate) queue_room: Notify,
    /// Held while a subscriber group is created.
    pub(crate) joining: tokio::sync::Mutex<()>,
    /// Held while this shard copies the policies of shard 0.
    pub(crate) copying_policies: tokio::sync::Mutex<()>,
    /// Held while the listeners of an exchange change.
    pub(crate) listening: tokio::sync::Mutex<()>,
    pub(crate) rooms: AtomicU64,
    /// Wakes the job that checks deadlines and purges queues.
    pub(crate) ticks: Wakeup,
    /// Wakes the job that moves dead letters.
    pub(crate) mover: Wakeup,
    /// Wakes the job that publishes scheduled messages.
    pub(crate) scheduler: Wakeup,
    /// The wall time at which the next schedule is due.
    pub(crate) next_schedule_ms: AtomicU64,
    /// Whether a schedule waits for a clock that was set back.
    pub(crate) has_waiting_schedules: AtomicBool,
    /// Shared by the requests that change a schedule, until their records are committed.
    pub(crate) schedule_changes: Arc<tokio::sync::RwLock<()>>,
    /// A page of a long queue was read.
    pub(crate) loaded: Notify,
    pub(crate) reader: Arc<Reader>,
    health: parking_lot::Mutex<health::Health>,
}

impl Shard {
    /// `applied_seq` is the last record that the engine knows.
    pub(crate) fn new(
        number: u16,
        (engine, mut history): (Engine, History),
        applied_seq: u64,
        store: Arc<dyn Store>,
        clock: Clock,
    ) -> Self {
        let term = engine.term();
        let routes = Counters::default();
        routes.follow(engine.generations());
        history.start(clock.now_ms());
        history.start_seq = applied_seq;
        let state = State::new(engine, history, applied_seq);
        let stats = Arc::default();
        // In a cluster, anything short of a commit is lost when the leader changes.
        let confirm_floor = store.local().map_or(ConfirmLevel::Memory, |_| ConfirmLevel::Committed);
        Self {
            number,
            partition: OnceLock::new(),
            home_streams: OnceLock::new(),
            roster: Roster::default(),
            live_grants: LiveGrants::default(),
            term_timers: OnceLock::new(),
            phase: watch::Sender::new(Phase::Serving),
            confirm_floor,
            state: Mutex::new(state),
            store,
            clock,
            router: Router::default(),
            losses: Arc::new(Losses::new(&stats)),
            stats,
            alarms: Arc::default(),
            components: Components::default(),
            cluster_problems: OnceLock::new(),
            pushes: Registry::default(),
            users: users::Users::default(),
            routing: Routing::default(),
            mqtt_state: OnceLock::new(),
            memory_bounds: MemoryBounds::default(),
            pools: Arc::default(),
            live_wait_ms: AtomicU64::new(LIVE_WAIT_MS),
            auto_declare: AtomicBool::new(false),
            splits_commits: AtomicBool::new(false),
            routes,
            memory: ShardMemory::default(),
            term: AtomicU64::new(term),
            is_poisoned: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
            is_tracing: AtomicBool::new(false),
            is_mended: AtomicBool::new(false),
            room: Notify::new(),
            queue_room: Notify::new(),
            joining: tokio::sync::Mutex::new(()),
            copying_policies: tokio::sync::Mutex::new(()),
            listening: tokio::sync::Mutex::new(()),
            rooms: AtomicU64::new(0),
            ticks: Wakeup::default(),
            mover: Wakeup::default(),
            scheduler: Wakeup::default(),
            next_schedule_ms: AtomicU64::new(u64::MAX),
            has_waiting_schedules: AtomicBool::new(false),
            schedule_changes: Arc::default(),
            loaded: Notify::new(),
            reader: Arc::default(),
            health: parking_lot::Mutex::default(),
        }
    }

    #[inline]
    pub(crate) fn live_wait(&self) -> LiveWait<'_> {
        LiveWait { clock: &self.clock, max_ms: &self.live_wait_ms }
    }

    /// Returns true if the shard belongs to a cluster.
    pub(crate) fn is_replicated(&self) -> bool {
        self.store.local().is_some()
    }

    /// Returns false if a member of the cluster may still run release 0.4.0.
    pub(crate) fn are_all_upgraded(&self) -> bool {
        self.pushes.format_check.get().is_none_or(|check| check(EXTENDED_FORMAT).is_ok())
    }

    /// Returns the error that ends all sessions when the shard stops.
    pub(crate) fn closing_error(&self) -> Refusal {
        if self.is_replicated() { Refusal::LeaderChanged } else { Refusal::Closing }
    }

    /// Returns the error for a request that a failed WAL has not accepted.
    #[cold]
    fn failure(&self) -> Refusal {
        if self.is_replicated() { Refusal::Closing } else { Refusal::LogPoisoned }
    }

    pub(crate) fn lane(&self) -> LaneId {
        LaneId(self.number)
    }

    /// Returns the metadata of a frame.
    #[inline]
    pub(crate) fn meta(&self, Form { kind, version, .. }: Form, seq: u64) -> FrameMeta {
        let term = self.term.load(Ordering::Relaxed);
        FrameMeta { kind, version, critical: true, lane: self.lane(), seq: Seq(seq), term }
    }

    /// Writes a record other than a message into an open batch.
    pub(crate) fn put(&self, open: &mut OpenBatch, seq: u64, record: &Record<'_>) {
        let text = match record {
            Record::Returned { text, .. } => text.as_bytes(),
            _ => &[],
        };
        self.put_with_body(open, seq, record, text);
    }

    /// Like `put`, with a body.
    pub(crate) fn put_with_body(
        &self,
        open: &mut OpenBatch,
        seq: u64,
        record: &Record<'_>,
        body: &[u8],
    ) {
        let form = Form::of(record);
        open.needs_folder_version(form.folder);
        if is_extended(record) && self.store.supports_format(EXTENDED_FORMAT) {
            open.needs_folder_version(EXTENDED_FORMAT);
        }
        let head = |out: &mut Vec<u8>| codec::encode(record, out);
        open.push_with(self.meta(form, seq), head, |out| out.extend_from_slice(body));
    }

    /// Appends to the WAL, and converts its errors to those that clients see.
    pub(crate) fn append(
        &self,
        urgency: Urgency,
        purpose: Purpose,
        fill: &mut dyn FnMut(&mut OpenBatch),
    ) -> Result<Ticket, Refusal> {
        if self.is_poisoned.load(Ordering::Relaxed) {
            return Err(self.failure());
        }
        let appended = self.store.append(urgency, purpose, fill);
        if matches!(appended, Err(AppendError::Poisoned(_) | AppendError::Closed)) {
            self.enter(Phase::Ended);
        }
        appended.map_err(|error| match error {
            AppendError::Full { .. } => Refusal::TooManyInFlight,
            AppendError::DiskFull => Refusal::DiskFull,
            AppendError::Poisoned(_) => self.failure(),
            AppendError::Closed | AppendError::NotStarted => Refusal::Closing,
        })
    }

    /// Appends what `admit` writes. It runs only if the WAL has capacity.
    pub(crate) fn append_admitted<T>(
        &self,
        urgency: Urgency,
        purpose: Purpose,
        mut admit: impl FnMut(&mut OpenBatch) -> Result<T, Refusal>,
    ) -> Result<(Ticket, T), Refusal> {
        let mut admitted = Err(Refusal::Closing);
        let ticket = self.append(urgency, purpose, &mut |open| admitted = admit(open))?;
        Ok((ticket, admitted?))
    }

    /// Returns the number of a run's first record, which is the first of its block, or `None` if
    /// the block is out of range.
    pub(crate) fn first_seq(opening: &Record<'_>) -> Option<u64> {
        let Record::Opened { block, .. } = *opening else { return None };
        block.checked_add(1)?.checked_mul(SEQ_BLOCK).map(|end| end - SEQ_BLOCK)
    }

    /// Writes the first record of a run.
    pub(crate) fn begin_term(&self, opening: &Record<'_>, seq: u64) -> Result<Ticket, Refusal> {
        let Record::Opened { term, .. } = *opening else { return Err(Refusal::Closing) };
        self.term.store(term, Ordering::Relaxed);
        self.append(Urgency::Now, Purpose::Upkeep, &mut |open| {
            self.put(open, seq, opening);
        })
    }

    /// Blocks the calling thread until a ticket has been applied.
    pub(crate) fn await_applied(&self, ticket: Ticket) -> Result<(), Refusal> {
        while self.lock().applied < ticket {
            if self.is_poisoned.load(Ordering::Acquire) {
                return Err(Refusal::LogPoisoned);
            }
            threads::sleep(std::time::Duration::from_micros(200));
        }
        Ok(())
    }

    /// Appends one record other than a message.
    pub(crate) fn log(&self, state: &mut State, record: &Record<'_>) -> Result<Ticket, Refusal> {
        self.append(Urgency::Now, Purpose::Upkeep, &mut |open| {
            self.put(open, state.engine.number(), record);
        })
    }

    /// Returns true if the disk has space only for the output of jobs.
    pub(crate) fn is_disk_short(&self) -> bool {
        self.alarms.is_below_disk_threshold() || self.store.is_nearly_full()
    }

    /// Marks all tickets up to `up_to` as applied, which releases their confirms.
    pub(crate) fn commit(&self, up_to: Ticket, touched: &mut Touched) {
        let Ok(mut guard) = self.lock_intact() else { return };
        let state = &mut *guard;
        state.applied = up_to;
        while let Some((_, since, count)) =
            state.unconfirmed.pop_front_if(|(ticket, ..)| *ticket <= up_to)
        {
            state.confirm_latency.observe(since.passed_us(), count);
        }
        while let Some((ticket, outbox)) = state.waiting.pop_front_if(|it| it.0 <= up_to) {
            outbox.note(ticket, ConfirmLevel::Committed);
            touch(touched, &outbox);
        }
        self.dispatch(state, touched);
    }

    /// Marks all tickets up to `up_to` as written.
    pub(crate) fn written(&self, up_to: Ticket, touched: &mut Touched) {
        let mut state = self.lock();
        while let Some((ticket, outbox)) = state.waiting_written.pop_front_if(|it| it.0 <= up_to) {
            outbox.note(ticket, ConfirmLevel::Written);
            touch(touched, &outbox);
        }
    }

    /// Moves ready messages into outboxes and publishes route changes. Call it last before
    /// releasing the lock, or use [`Self::update`], which does that.
    pub(crate) fn dispatch(&self, state: &mut State, touched: &mut Touched) {
        if self.has_panicked() {
            return;
        }
        if state.is_resuming {
            state.move_effects(self, touched);
            return self.routes.follow(state.engine.generations());
        }
        let now_ms = self.clock.now_ms();
        state.timeline.advance(state.engine.next_seq(), now_ms);
        state.engine.delete_marked(&mut state.effects);
        if let Some(tracer) = &mut state.tracer {
            tracer.follow(&mut state.engine, state.applied, &self.stats);
        }
        loop {
            let State { engine, effects, unread, outboxes, .. } = state;
            let more = engine.dispatch_with(now_ms, effects, &mut |session, seq, size| {
                let outbox = outboxes.get(session.0.index as usize).and_then(Option::as_ref);
                if !unread.contains_key(&session)
                    && !outbox.is_some_and(|it| it.would_wait(size as usize))
                    && self.store.cached(self.lane(), Seq(seq)).is_some()
                {
                    return false;
                }
                unread.entry(session).or_default();
                true
            });
            let more = more || state.engine.drop_overflow(now_ms, &mut state.effects);
            state.move_effects(self, touched);
            if more {
                continue;
            }
            if !state.engine.has_settles() || !state.settle_pace.is_due(now_ms) {
                break;
            }
            self.flush_settles(state);
            // A queue that has waited for this write delivers again.
            if state.engine.dirty() == 0 {
                break;
            }
        }
        if state.engine.has_new_room() {
            self.tell_room();
        }
        if state.engine.has_dead() && !state.is_closing {
            self.mover.wake();
        }
        if self.routes.changes() != state.engine.generations().changes() {
            self.routes.follow(state.engine.generations());
            self.routing.requested.send_modify(|count| *count += 1);
        }
    }

    /// Replaces the memory and disk limits.
    pub(crate) fn set_limits(&self, limits: &Limits) {
        self.memory_bounds
            .set(limits.memory_per_connection_max_bytes, limits.memory_per_namespace_max_bytes);
        self.pools.set_limit(self.share_of(limits.memory_max_bytes));
        self.alarms.set_marks(limits.memory_max_bytes, limits.disk_free_min_bytes);
        self.limit_route_caches();
    }

    /// Returns the memory in use: transient messages, outboxes, pending log writes and long queues.
    pub(crate) fn held_bytes(&self, transient_bytes: usize, outboxes_bytes: usize) -> u64 {
        let held = transient_bytes + outboxes_bytes + self.store.in_flight_bytes();
        (held as u64).saturating_add(Stats::get(&self.stats.chunk_bytes))
    }

    /// Closes a connection that exceeds its memory limit, and returns true if it does. `more` is
    /// the memory held outside its outbox.
    pub(crate) fn enforce_memory_limit(&self, outbox: &Outbox, more: usize) -> bool {
        let held = outbox.pressure().saturating_add(more);
        let is_over = held as u64 > self.memory_bounds.connection_max_bytes();
        if is_over && outbox.close(Refusal::ConnectionMemory) {
            Stats::add(&self.stats.memory_closed, 1);
        }
        is_over
    }

    /// Runs periodic work: checks deadlines and retries acks that did not fit into the WAL.
    pub(crate) fn tick(&self) {
        let mut touched = Touched::new();
        for _ in 0..STEPS_MAX {
            let Ok(mut guard) = self.lock_intact() else { return };
            let state = &mut *guard;
            if state.is_resuming {
                return;
            }
            let more = state.engine.expire(self.clock.now_ms(), &mut state.effects);
            self.dispatch(state, &mut touched);
            // Expiry makes room on a full disk, so it does not wait for the pause.
            if more {
                self.flush_settles(state);
            }
            // If the WAL is full, the records stay in the engine. Stop, so that they do not pile
            // up.
            if !more || state.engine.has_settles() {
                break;
            }
        }
        let _ = self.update_with(&mut touched, |state| {
            if let Some(record) = state.engine.reservation()
                && self.log(state, &record).is_err()
            {
                state.engine.forget_reservation();
            }
        });
    }

    /// Runs one step of the background operations. Returns true if more work is ready.
    pub(crate) fn work_step(&self) -> bool {
        let mut touched = Touched::new();
        let more = {
            let Ok(mut guard) = self.lock_intact() else { return false };
            let state = &mut *guard;
            if !state.engine.has_work() || state.is_resuming {
                return false;
            }
            let more = state.engine.work(self.clock.now_ms(), &mut state.effects);
            self.dispatch(state, &mut touched);
            self.flush_settles(state);
            more
        };
        flush(&touched);
        more
    }

    /// Marks the WAL as failed and closes the sessions that wait for a commit.
    pub(crate) fn poison(&self) {
        self.enter(Phase::Ended);
        self.is_poisoned.store(true, Ordering::Release);
        if self.is_replicated() {
            self.close_sessions(Refusal::LeaderChanged);
        }
        let waiting: Vec<_> = {
            let Ok(mut state) = self.lock_intact() else { return };
            state.waiting_written.clear();
            let waiting: Vec<_> = state.waiting.drain(..).map(|(_, outbox)| outbox).collect();
            state.stall(&waiting);
            waiting
        };
        // A session may have started since the others were closed.
        self.close_after_failure(&waiting);
    }

    /// Closes sessions of a shard that has failed, and wakes everyone who waits for capacity.
    fn close_after_failure(&self, outboxes: &[Arc<Outbox>]) {
        let error = if self.is_replicated() { self.closing_error() } else { Refusal::LogPoisoned };
        for outbox in outboxes {
            outbox.close(error);
        }
        flush(outboxes);
        self.room.notify_waiters();
        self.tell_room();
    }

    /// Closes every session for the broker's shutdown.
    pub(crate) fn close_sessions(&self, refusal: Refusal) {
        self.enter(Phase::Ended);
        let all: Vec<_> = {
            let Ok(mut state) = self.lock_intact() else { return };
            state.engine.begin_close();
            let all = state.outboxes();
            state.stall(&all);
            all
        };
        for outbox in &all {
            outbox.close(refusal);
        }
        flush(&all);
    }
}

impl Owner for Shard {
    fn resume(&self, session: SessionId) {
        let _ = self.update(|state| state.engine.set_stalled(session, false));
    }

    fn read_bodies(&self, outbox: &Arc<Outbox>) -> bool {
        self.reader.want(outbox)
    }

    fn live_wait(&self) -> LiveWait<'_> {
        self.live_wait()
    }

    fn count_slow_client(&self) {
        Stats::add(&self.stats.slow_closed, 1);
    }
}

/// Flushes the scheduled outboxes. Called with no lock held.
pub(crate) fn flush(touched: &[Arc<Outbox>]) {
    for outbox in touched {
        outbox.flush();
    }
}
