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
pub(crate) mod local_log;
mod lock;
pub(crate) mod migration;
pub(crate) mod reader;
pub(crate) mod rebuild;
pub(crate) mod receiver;
pub(crate) mod state;
pub(crate) mod tracer;
pub(crate) mod transient;

use crate::alarm::Alarms;
use crate::clock::Clock;
use crate::delivery::live_router::Router;
use crate::delivery::outbox::{LiveWait, Outbox, Owner};
use crate::delivery::route_versions::Counters;
use crate::limits::LIVE_WAIT_MS;
use crate::log::codec::{self, Form};
use crate::memory::account::MemoryBounds;
use crate::message::confirm::ConfirmLevel;
use crate::options::quota::Limits;
use crate::shard::state::State;
use crate::stats::Stats;
use crate::stats::losses::Losses;
use crate::threads::Wakeup;
use courant_engine::limits::SEQ_BLOCK;
use courant_engine::{Engine, Record, Refusal, SessionId};
use courant_storage::{
    AppendError, FrameMeta, LaneId, OpenBatch, Purpose, Seq, Store, Ticket, Urgency,
};
use reader::Reader;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// Steps of what is due in one tick: the rest comes with the next one.
const STEPS_MAX: usize = 64;

/// Outboxes that got something and are to be flushed once no lock is held.
pub(crate) type Touched = Vec<Arc<Outbox>>;

/// One shard.
pub(crate) struct Shard {
    pub(crate) number: u16,
    state: Mutex<State>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) clock: Clock,
    pub(crate) router: Router,
    pub(crate) stats: Arc<Stats>,
    pub(crate) losses: Arc<Losses>,
    pub(crate) alarms: Arc<Alarms>,
    pub(crate) memory_bounds: MemoryBounds,
    /// How long publishers wait for a live subscriber that lags.
    pub(crate) live_wait_ms: AtomicU64,
    /// What kept routes hang on, as the engine counts it.
    pub(crate) routes: Counters,
    /// How many of them sessions keep beyond their minimum.
    pub(crate) routes_shared: Arc<AtomicUsize>,
    pub(crate) term: AtomicU64,
    pub(crate) is_poisoned: AtomicBool,
    /// The shard has been stopped because of a panic under its lock.
    is_stopped: AtomicBool,
    /// There is a tracer: for who does not hold the lock.
    pub(crate) is_tracing: AtomicBool,
    /// A part of the snapshot was damaged: the next one is due.
    pub(crate) is_mended: AtomicBool,
    /// The log has room again.
    pub(crate) room: Notify,
    /// A queue for which a publisher waits has room again, or is gone; and how often that was so.
    pub(crate) queue_room: Notify,
    /// Held while a group of subscribers is made.
    pub(crate) joining: tokio::sync::Mutex<()>,
    pub(crate) rooms: AtomicU64,
    /// Wakes the job that checks deadlines and purges queues.
    pub(crate) ticks: Wakeup,
    /// Wakes the job that moves dead letters.
    pub(crate) mover: Wakeup,
    /// Wakes the job that publishes scheduled messages.
    pub(crate) scheduler: Wakeup,
    /// A page of a long queue was read.
    pub(crate) loaded: Notify,
    pub(crate) reader: Arc<Reader>,
}

impl Shard {
    /// `applied_seq` is the last record that the engine knows.
    pub(crate) fn new(
        number: u16,
        engine: Engine,
        applied_seq: u64,
        store: Arc<dyn Store>,
        clock: Clock,
    ) -> Self {
        let term = engine.term();
        let routes = Counters::default();
        routes.follow(engine.generations());
        let state = State::new(engine, applied_seq);
        let stats = Arc::default();
        Self {
            number,
            state: Mutex::new(state),
            store,
            clock,
            router: Router::default(),
            losses: Arc::new(Losses::new(&stats)),
            stats,
            alarms: Arc::default(),
            memory_bounds: MemoryBounds::default(),
            live_wait_ms: AtomicU64::new(LIVE_WAIT_MS),
            routes,
            routes_shared: Arc::default(),
            term: AtomicU64::new(term),
            is_poisoned: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
            is_tracing: AtomicBool::new(false),
            is_mended: AtomicBool::new(false),
            room: Notify::new(),
            queue_room: Notify::new(),
            joining: tokio::sync::Mutex::new(()),
            rooms: AtomicU64::new(0),
            ticks: Wakeup::default(),
            mover: Wakeup::default(),
            scheduler: Wakeup::default(),
            loaded: Notify::new(),
            reader: Arc::default(),
        }
    }

    #[inline]
    pub(crate) fn live_wait(&self) -> LiveWait<'_> {
        LiveWait { clock: &self.clock, max_ms: &self.live_wait_ms }
    }

    pub(crate) fn lane(&self) -> LaneId {
        LaneId(self.number)
    }

    /// What a frame needs beside its contents.
    #[inline]
    pub(crate) fn meta(&self, Form { kind, version, .. }: Form, seq: u64) -> FrameMeta {
        let term = self.term.load(Ordering::Relaxed);
        FrameMeta { kind, version, critical: true, lane: self.lane(), seq: Seq(seq), term }
    }

    /// Writes a record that is no message into an open batch.
    pub(crate) fn put(&self, open: &mut OpenBatch, seq: u64, record: &Record<'_>) {
        let text = match record {
            Record::Returned { text, .. } => text.as_bytes(),
            _ => &[],
        };
        self.put_with_body(open, seq, record, text);
    }

    /// The same with a body.
    pub(crate) fn put_with_body(
        &self,
        open: &mut OpenBatch,
        seq: u64,
        record: &Record<'_>,
        body: &[u8],
    ) {
        let form = Form::of(record);
        open.needs_folder_version(form.folder);
        let head = |out: &mut Vec<u8>| codec::encode(record, out);
        open.push_with(self.meta(form, seq), head, |out| out.extend_from_slice(body));
    }

    /// Appends to the log, with refusals as clients read them.
    pub(crate) fn append(
        &self,
        urgency: Urgency,
        purpose: Purpose,
        fill: &mut dyn FnMut(&mut OpenBatch),
    ) -> Result<Ticket, Refusal> {
        if self.is_poisoned.load(Ordering::Relaxed) {
            return Err(Refusal::LogPoisoned);
        }
        self.store.append(urgency, purpose, fill).map_err(|error| match error {
            AppendError::Full { .. } => Refusal::TooManyInFlight,
            AppendError::DiskFull => Refusal::DiskFull,
            AppendError::Poisoned(_) => Refusal::LogPoisoned,
            AppendError::Closed | AppendError::NotStarted => Refusal::Closing,
        })
    }

    /// The number of the record that begins an opening: the first of its block. `None` if there is
    /// no such block.
    pub(crate) fn first_seq(opening: &Record<'_>) -> Option<u64> {
        let Record::Opened { block, .. } = *opening else { return None };
        block.checked_add(1)?.checked_mul(SEQ_BLOCK).map(|end| end - SEQ_BLOCK)
    }

    /// Writes the record that begins an opening.
    pub(crate) fn begin_term(&self, opening: &Record<'_>, seq: u64) -> Result<Ticket, Refusal> {
        let Record::Opened { term, .. } = *opening else { return Err(Refusal::Closing) };
        self.term.store(term, Ordering::Relaxed);
        self.append(Urgency::Now, Purpose::Upkeep, &mut |open| {
            self.put(open, seq, opening);
        })
    }

    /// Waits until a ticket is applied, on a thread that may.
    pub(crate) fn await_applied(&self, ticket: Ticket) -> Result<(), Refusal> {
        while self.lock().applied < ticket {
            if self.is_poisoned.load(Ordering::Acquire) {
                return Err(Refusal::LogPoisoned);
            }
            std::thread::sleep(std::time::Duration::from_micros(200));
        }
        Ok(())
    }

    /// Writes one record that is no message.
    pub(crate) fn log(&self, state: &mut State, record: &Record<'_>) -> Result<Ticket, Refusal> {
        self.append(Urgency::Now, Purpose::Upkeep, &mut |open| {
            self.put(open, state.engine.number(), record);
        })
    }

    /// Notes that everything up to the ticket is applied: confirms go out.
    pub(crate) fn commit(&self, up_to: Ticket, touched: &mut Touched) {
        let Ok(mut guard) = self.lock_intact() else { return };
        let state = &mut *guard;
        state.applied = up_to;
        while let Some((_, since, count)) =
            state.unconfirmed.pop_front_if(|(ticket, ..)| *ticket <= up_to)
        {
            state.confirm_latency.observe(since.passed_us(), count);
        }
        while let Some((ticket, _)) = state.waiting.front()
            && *ticket <= up_to
        {
            if let Some((ticket, outbox)) = state.waiting.pop_front() {
                outbox.note(ticket, ConfirmLevel::Committed);
                touch(touched, &outbox);
            }
        }
        self.dispatch(state, touched);
    }

    /// Notes that everything up to the ticket was written.
    pub(crate) fn written(&self, up_to: Ticket, touched: &mut Touched) {
        let mut state = self.lock();
        while let Some((ticket, _)) = state.waiting_written.front()
            && *ticket <= up_to
        {
            if let Some((ticket, outbox)) = state.waiting_written.pop_front() {
                outbox.note(ticket, ConfirmLevel::Written);
                touch(touched, &outbox);
            }
        }
    }

    /// Moves ready messages into outboxes and publishes route changes. Call it last before
    /// releasing the lock, or use [`Self::update`], which does that.
    pub(crate) fn dispatch(&self, state: &mut State, touched: &mut Touched) {
        if self.has_panicked() {
            return;
        }
        let now_ms = self.clock.now_ms();
        state.timeline.advance(state.engine.next_seq(), now_ms);
        state.engine.delete_marked(&mut state.effects);
        if let Some(tracer) = &mut state.tracer {
            tracer.follow(&mut state.engine, state.applied, &self.stats);
        }
        loop {
            let more = state.engine.dispatch(now_ms, &mut state.effects);
            let more = more || state.engine.drop_overflow(now_ms, &mut state.effects);
            state.move_effects(self, touched);
            if !more {
                break;
            }
        }
        if state.engine.has_new_room() {
            self.tell_room();
        }
        if state.engine.has_dead() {
            self.mover.wake();
        }
        if state.engine.has_settles() && state.settle_pace.is_due(now_ms) {
            self.flush_settles(state);
        }
        self.routes.follow(state.engine.generations());
    }

    /// Puts other bounds for memory and disk in the place of those there are.
    pub(crate) fn set_limits(&self, limits: &Limits) {
        self.memory_bounds
            .set(limits.memory_per_connection_max_bytes, limits.memory_per_namespace_max_bytes);
        self.alarms.set_marks(limits.memory_max_bytes, limits.disk_free_min_bytes);
    }

    /// Returns the memory in use: transient messages, outboxes, pending log writes and long queues.
    pub(crate) fn held_bytes(&self, transient_bytes: usize, outboxes_bytes: usize) -> u64 {
        let held = transient_bytes + outboxes_bytes + self.store.in_flight_bytes();
        (held as u64).saturating_add(Stats::get(&self.stats.chunk_bytes))
    }

    /// Closes a connection for which more is held than may be; `more` is what its outbox does not
    /// know of. Says whether it was.
    pub(crate) fn enforce_memory_limit(&self, outbox: &Outbox, more: usize) -> bool {
        let held = outbox.pressure().saturating_add(more);
        let is_over = held as u64 > self.memory_bounds.connection_max_bytes();
        if is_over && outbox.close(Refusal::ConnectionMemory) {
            Stats::add(&self.stats.memory_closed, 1);
        }
        is_over
    }

    /// What has to be done from time to time: deadlines, settles that found no room.
    pub(crate) fn tick(&self) {
        let mut touched = Touched::new();
        for _ in 0..STEPS_MAX {
            let Ok(mut guard) = self.lock_intact() else { return };
            let state = &mut *guard;
            let more = state.engine.expire(self.clock.now_ms(), &mut state.effects);
            self.dispatch(state, &mut touched);
            // Expiry makes room on a full disk, so it does not wait for the pause.
            if more {
                self.flush_settles(state);
            }
            // What the log has no room for waits in the engine, and not ever more of it.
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

    /// Does a step of what workers have to do. Says whether there is more to do at once.
    pub(crate) fn work_step(&self) -> bool {
        let mut touched = Touched::new();
        let more = {
            let Ok(mut guard) = self.lock_intact() else { return false };
            let state = &mut *guard;
            if !state.engine.has_work() {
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

    /// The log failed: whoever waits for a commit will not get it.
    pub(crate) fn poison(&self) {
        self.is_poisoned.store(true, Ordering::Release);
        let waiting: Vec<_> = {
            let Ok(mut state) = self.lock_intact() else { return };
            state.waiting_written.clear();
            let waiting: Vec<_> = state.waiting.drain(..).map(|(_, outbox)| outbox).collect();
            state.stall(&waiting);
            waiting
        };
        for outbox in &waiting {
            outbox.close(Refusal::LogPoisoned);
        }
        flush(&waiting);
        self.room.notify_waiters();
        self.tell_room();
    }

    /// Ends every session, because the broker ends.
    pub(crate) fn close_sessions(&self, refusal: Refusal) {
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

    fn count_slow_client(&self) {
        Stats::add(&self.stats.slow_closed, 1);
    }
}

/// Notes an outbox to be flushed. Twice in a row is noted once; more often does no harm.
pub(crate) fn touch(touched: &mut Touched, outbox: &Arc<Outbox>) {
    if !touched.last().is_some_and(|last| Arc::ptr_eq(last, outbox)) {
        touched.push(Arc::clone(outbox));
    }
}

/// Flushes what was noted. Called with no lock held.
pub(crate) fn flush(touched: &[Arc<Outbox>]) {
    for outbox in touched {
        outbox.flush();
    }
}
