//! Publishing. Each batch of messages takes the shard's lock once and makes one WAL append.

use crate::clock::Stopwatch;

use crate::clock;
use crate::delivery::outbox::Outbox;
use crate::log::codec::{self, Form};
use crate::message::admission::{conditions_of, size_of_message};
use crate::message::confirm::ConfirmLevel;
use crate::message::envelope;
use crate::session::Session;
use crate::session::backpressure::Hold;
use crate::session::capacity::Skipping;
use crate::session::dedup::{self, Sent};
use crate::session::route_cache::CachedRoute;
use crate::session::transaction::{TransactionError, With};
use crate::shard::Shard;
use crate::shard::state::State;
use crate::stats::Stats;
use courant_engine::{
    Conditions, Engine, MessageId, NoRoom, Origin, Properties, Refusal, Route, UsedKey,
};
use courant_storage::{OpenBatch, Purpose, Ticket, Urgency};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The delay before a temporarily rejected message is retried.
pub(super) const REFUSED_PAUSE: Duration = Duration::from_millis(20);

/// Identifies a destination within one session. See [`Session::destination`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DestinationId(pub(crate) u32);

/// A message to publish.
#[derive(Debug, Clone, Copy)]
pub struct Outgoing<'a> {
    /// The destination.
    pub to: DestinationId,
    /// The message properties.
    pub properties: &'a Properties<'a>,
    /// The payload.
    pub payload: &'a [u8],
    /// The level that the message must reach before it is confirmed, if it enters a durable queue.
    pub level: ConfirmLevel,
    /// Whether the confirm waits for the disk. If false, the message is confirmed immediately as
    /// [`ConfirmLevel::Memory`], regardless of `level`. Durable queues still write it to the WAL.
    pub is_durable: bool,
}

/// The outcome of a message that the broker accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Published {
    /// The message ID, or `None` if none was requested and no queue needed one.
    pub id: Option<MessageId>,
    /// The level at which the message is confirmed, once `after` has reached it.
    pub level: ConfirmLevel,
    /// The number of queues that the message was routed to.
    pub queues: u32,
    /// Whether the message reached neither a queue nor a live subscriber.
    pub is_unroutable: bool,
    /// The ticket that must reach `level` before the confirm, or `None` if no wait is needed.
    pub after: Option<Ticket>,
    /// Whether the deduplication key had already been used. If so, nothing was published, and `id`
    /// is the ID of the original message.
    pub is_duplicate: bool,
}

/// A batch was interrupted because the WAL, a blocking queue or a lagging live subscriber has no
/// capacity.
///
/// Only the messages that have an entry in [`Session::outcomes`] were processed. Wait with
/// [`Session::room`], then publish the rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backpressure;

/// Buffers and state that are reused from batch to batch.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about a batch")]
pub(crate) struct PublishBuffers {
    /// The outcome of each message of the batch.
    pub(crate) outcomes: Vec<Result<Published, Refusal>>,
    /// The number of copies that the batch added to transient queues.
    copies: u64,
    /// Envelope of a message with properties.
    envelope: Vec<u8>,
    /// The routes of the messages that are routed by their headers, in order.
    pub(crate) routes: Vec<Result<Route, Refusal>>,
    /// An upper bound on the bytes of the batch that stay in memory.
    kept_bytes_max: usize,
    /// Whether the namespace has exhausted its memory quota.
    pub(crate) is_used_up: bool,
    /// Whether a message may wait for capacity in a queue.
    may_hold: bool,
    /// Whether a full queue rejects messages even if it would block their publisher.
    pub(crate) never_holds: bool,
    /// Whether the first message without an outcome is waiting for capacity in a queue.
    pub(crate) is_held: bool,
    /// The operations that are written to the WAL atomically with the batch.
    pub(crate) with: Option<With>,
    /// The reason why the transaction was rejected.
    pub(crate) undone: Option<TransactionError>,
    /// Whether a batch ends at the first message that lacks memory or disk space.
    pub(crate) blocks_when_full: bool,
    /// The size of the request that the batch is a part of, or 0.
    pub(crate) request_bytes: usize,
    /// Whether a message that some of its queues reject still goes to the others.
    pub(crate) skipping: Skipping,
    /// The indexes of the messages of the batch for which that happened, in ascending order.
    pub(crate) partial: Vec<usize>,
    /// Whether any destination's messages also go to other shards.
    pub(crate) has_shares: bool,
    /// The live subscriber that the batch waits for.
    pub(crate) lagging: Option<Arc<Outbox>>,
}

impl PublishBuffers {
    /// Returns true if a rejected message will be offered again, with all that follow it. For a
    /// full queue, that applies to an adapter that can neither skip it nor report an error.
    pub(crate) fn is_repeated(&self, refusal: Refusal) -> bool {
        use Refusal::{DiskFull, MemoryAlarm, MemoryFull, QueueFull};
        let Skipping { is_allowed, fails_when_full } = self.skipping;
        self.blocks_when_full
            && (matches!(refusal, MemoryAlarm | MemoryFull | DiskFull)
                || refusal == QueueFull && is_allowed && fails_when_full)
    }

    /// Gives every message of the batch the same error, which ends the batch.
    #[expect(clippy::unnecessary_wraps, reason = "callers return this as the batch's result")]
    fn reject_all(&mut self, batch: &[Outgoing<'_>], refusal: Refusal) -> Result<(), Backpressure> {
        self.outcomes.extend(batch.iter().map(|_| Err(refusal)));
        Ok(())
    }
}

impl Session {
    /// Publishes one message, waiting while the broker applies backpressure.
    ///
    /// This returns once the message is accepted, which is before it is on disk. To wait for that,
    /// pass [`Published::after`] to [`Session::committed`].
    pub async fn send(&mut self, message: Outgoing<'_>) -> Result<Published, Refusal> {
        while self.publish(&[message], true).is_err() {
            self.room().await;
        }
        self.outcomes().first().copied().unwrap_or(Err(Refusal::Closing))
    }

    /// Publishes a batch in order. [`Session::outcomes`] then has one outcome per message. If
    /// `wants_ids` is true, every accepted message gets an ID.
    #[inline]
    pub fn publish(&mut self, batch: &[Outgoing<'_>], wants_ids: bool) -> Result<(), Backpressure> {
        if self.links.is_some() && self.buffers.with.is_none() {
            return self.publish_linked(batch, wants_ids);
        }
        self.publish_here(batch, wants_ids)
    }

    /// Publishes a batch on this shard.
    pub(super) fn publish_here(
        &mut self,
        batch: &[Outgoing<'_>],
        wants_ids: bool,
    ) -> Result<(), Backpressure> {
        let mut buffers = std::mem::take(&mut self.buffers);
        buffers.outcomes.clear();
        buffers.is_held = false;
        buffers.routes.clear();
        buffers.partial.clear();
        buffers.lagging = None;
        if !self.is_publisher {
            self.is_publisher = true;
            self.outbox.begin_publishing();
        }
        let traced_ns = self.shard.is_tracing.load(Ordering::Relaxed).then(clock::wall_ns);
        let done = if let Some(refusal) = self.shard.alarms.refusal() {
            self.hold = None;
            Stats::add(&self.shard.stats.alarm_refused, batch.len() as u64);
            buffers.reject_all(batch, refusal)
        } else if !wants_ids && buffers.with.is_none() && self.is_all_live(batch) {
            self.admit_live(batch, &mut buffers)
        } else {
            self.admit_batch(batch, &mut buffers)
        };
        self.tell_alarms(
            buffers.blocks_when_full && buffers.outcomes.last() == Some(&Err(Refusal::MemoryFull)),
        );
        let admitted = buffers.outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        if admitted < buffers.outcomes.len() {
            self.report_denials(batch, &buffers.outcomes);
        }
        if done.is_ok() && admitted > 0 {
            let mut counted = admitted as u64;
            if buffers.has_shares {
                counted -= self.counted_elsewhere(batch, &buffers.outcomes) as u64;
            }
            Stats::add(&self.shard.stats.published, counted);
            self.outbox.note_done(counted, 0);
            self.send_live(&batch[..buffers.outcomes.len()], &mut buffers);
        }
        if let Some(start_ns) = traced_ns {
            self.trace_publishes(start_ns, batch, &buffers.outcomes);
        }
        let is_held = buffers.is_held;
        self.buffers = buffers;
        self.flush_touched();
        if is_held { Err(Backpressure) } else { done }
    }

    /// Notifies the client of alarm changes ahead of the replies to its batch. The thread that
    /// changed the alarms may not have reached this client yet.
    fn tell_alarms(&mut self, waits_for_memory: bool) {
        if waits_for_memory || !self.shard.alarms.on().is_empty() || self.outbox.is_blocked() {
            self.outbox.set_waiting_for_memory(waits_for_memory);
            if self.outbox.tell_alarms() {
                crate::shard::touch(&mut self.touched, &self.outbox);
            }
        }
    }

    /// Returns the outcome of each message of the last batch.
    pub fn outcomes(&self) -> &[Result<Published, Refusal>] {
        &self.buffers.outcomes
    }

    /// Returns true if the backpressure comes from a lagging live subscriber, which is usually
    /// brief.
    pub fn waits_for_subscriber(&self) -> bool {
        self.buffers.lagging.is_some()
    }

    /// Waits until the subscriber, queue or WAL that caused backpressure may have capacity again.
    /// With several shards, this also waits for their outcomes.
    pub async fn room(&self) {
        if self.links.is_some() {
            return Box::pin(self.room_linked()).await;
        }
        self.room_here().await;
    }

    pub(super) async fn room_here(&self) {
        if let Some(lagging) = &self.buffers.lagging {
            return lagging.caught_up(self.shard.live_wait()).await;
        }
        match (&self.hold, self.waits_for) {
            (Some(hold), _) => hold.wait(&self.shard).await,
            // If the commit fails, the next publish reports the error.
            (None, Some(ticket)) => drop(self.outbox.committed(ticket).await),
            // An alarm rejected the message, and it may clear soon.
            (None, None) if self.buffers.outcomes.last().is_some_and(Result::is_err) => {
                tokio::time::sleep(REFUSED_PAUSE).await;
            }
            (None, None) => self.log_room().await,
        }
    }

    /// Waits until the WAL may have capacity again.
    pub(crate) async fn log_room(&self) {
        let room = self.shard.room.notified();
        if self.shard.store.in_flight_bytes() > self.in_flight_bytes_max / 2 {
            // The timeout covers a notification that was sent before this wait began.
            let _ = tokio::time::timeout(std::time::Duration::from_millis(20), room).await;
        }
    }

    /// Returns true if all routes of the batch are still valid and none of them leads to a queue.
    fn is_all_live(&self, batch: &[Outgoing<'_>]) -> bool {
        let mut last = None;
        batch.iter().all(|message| {
            if last == Some(message.to) {
                return true;
            }
            last = Some(message.to);
            self.known.get(message.to.0 as usize).is_some_and(|known| {
                known.version == self.shard.routes.at(known.slots)
                    && known.route.as_ref().is_ok_and(|r| r.reach() == 0 && !r.needs_headers)
            })
        })
    }

    fn admit_live(
        &mut self,
        batch: &[Outgoing<'_>],
        buffers: &mut PublishBuffers,
    ) -> Result<(), Backpressure> {
        self.find_live(batch, buffers)?;
        buffers.outcomes.extend(batch.iter().map(|message| {
            let known = self.known.get(message.to.0 as usize);
            let envelope = known.map_or(0, |known| known.text.envelope_bytes());
            if size_of_message(envelope, message.payload.len()).is_err() {
                return Err(Refusal::MessageTooLarge);
            }
            let level = ConfirmLevel::Memory;
            Ok(Published { id: None, queues: 0, ..Published::new(level) })
        }));
        Ok(())
    }

    fn admit_batch(
        &mut self,
        batch: &[Outgoing<'_>],
        buffers: &mut PublishBuffers,
    ) -> Result<(), Backpressure> {
        let shard = Arc::clone(&self.shard);
        let mut guard = match shard.lock_for_publish() {
            Ok(guard) => guard,
            Err(refusal) => return buffers.reject_all(batch, refusal),
        };
        let state = &mut *guard;
        let bytes = self.find_routes(&state.engine, batch, buffers);
        self.find_live(batch, buffers)?;
        self.flight.land(state.applied);
        let flight_bytes_max = shard.memory_bounds.connection_max_bytes() / 2;
        self.waits_for = bytes.and_then(|more| self.flight.has_to_land(more, flight_bytes_max));
        if self.waits_for.is_some() {
            self.hold = None;
            return Err(Backpressure);
        }
        let (stamp, mut transient) = (shard.clock.now_ms(), None);
        (buffers.copies, buffers.is_used_up) = (0, shard.memory_bounds.is_used_up(&self.account));
        buffers.may_hold =
            !buffers.never_holds && self.hold.as_ref().is_none_or(|hold| !hold.is_over(stamp));
        let is_together = buffers.with.is_some();
        let bytes = buffers.with.as_ref().map(|with| with.bytes() + bytes.unwrap_or(0)).or(bytes);
        if is_together && !self.may_go_together(state, stamp, batch, buffers) {
            return Ok(());
        }
        let who = self.id;
        let mut admit = |mut open: Option<&mut OpenBatch>| {
            let sinks = (stamp, open.as_deref_mut(), &mut transient);
            self.admit_all(state, batch, sinks, buffers);
            if let Some((open, with)) = open.zip(buffers.with.take()) {
                shard.put_with(state, (who, stamp), with, open);
            }
        };
        let ticket = if let Some(bytes) = bytes.filter(|_| !shard.alarms.is_disk_short()) {
            let purpose = Purpose::Messages { bytes };
            match shard.append(Urgency::Now, purpose, &mut |open| admit(Some(open))) {
                Ok(ticket) => Some(ticket),
                Err(Refusal::TooManyInFlight) => {
                    self.hold = None;
                    return Err(Backpressure);
                }
                // Messages that do not need the WAL are still accepted.
                Err(Refusal::DiskFull) if !is_together => {
                    admit(None);
                    None
                }
                Err(refusal) => return buffers.reject_all(batch, refusal),
            }
        } else {
            admit(None);
            None
        };
        self.hold = Hold::after(self.hold.take(), (self, &mut state.engine, stamp), batch, buffers);
        if let Some(ticket) = ticket {
            self.flight.push(ticket, bytes.unwrap_or(0));
            self.note_logged(state, ticket, batch, buffers);
        }
        if let Some(open) = transient {
            self.keep(state, open, buffers.copies);
        }
        shard.dispatch(state, &mut self.touched);
        Ok(())
    }

    /// Resolves the routes of a batch. Returns an upper bound on its bytes in the WAL, if any.
    fn find_routes(
        &mut self,
        engine: &Engine,
        batch: &[Outgoing<'_>],
        buffers: &mut PublishBuffers,
    ) -> Option<usize> {
        let mut log = None;
        let mut last = None;
        buffers.kept_bytes_max = 0;
        for message in batch {
            if last != Some(message.to) {
                last = Some(message.to);
                self.refresh(engine, message.to);
            }
            let Some(known) = self.known.get(message.to.0 as usize) else { continue };
            let route = if known.needs_headers() {
                buffers.routes.push(known.resolve(engine, self.id, Some(message.properties)));
                buffers.routes.last().unwrap_or(&known.route)
            } else {
                &known.route
            };
            let Ok(Route { durable, transient, .. }) = route else { continue };
            if !durable.is_empty() {
                *log.get_or_insert(0) += durable.len() + known.bytes_max(message);
            }
            if !transient.is_empty() {
                buffers.kept_bytes_max += known.bytes_max(message);
            }
        }
        log
    }

    /// Puts the ticket of an append into the outcomes that wait for it.
    fn note_logged(
        &mut self,
        state: &mut State,
        ticket: Ticket,
        batch: &[Outgoing<'_>],
        buffers: &mut PublishBuffers,
    ) {
        self.last_ticket = ticket;
        let (mut wants_written, mut waiting) = (false, 0);
        for (outcome, message) in buffers.outcomes.iter_mut().zip(batch) {
            if let Ok(published) = outcome
                && published.level > ConfirmLevel::Memory
            {
                published.after = Some(ticket);
                waiting += 1;
                wants_written |= message.level == ConfirmLevel::Written;
            }
        }
        state.wait(ticket, &self.outbox);
        if waiting > 0 {
            state.unconfirmed.push_back((ticket, Stopwatch::start(), waiting));
        }
        if wants_written {
            state.wait_written(ticket, &self.outbox);
        }
    }

    /// Keeps the bodies of messages that went into transient queues.
    fn keep(&self, state: &mut State, open: OpenBatch, copies: u64) {
        state.transient.keep(self.shard.number, open.seal(), (copies, &self.account));
        let (transient, outboxes) = (state.transient.bytes(), self.outbox.held_by_all());
        self.shard.alarms.note_held(self.shard.held_bytes(transient, outboxes));
    }

    pub(crate) fn flush_touched(&mut self) {
        crate::shard::flush(&self.touched);
        self.touched.clear();
    }
}

/// Where admitted messages are written: their stamp, the log's open batch if one is needed, and
/// the batch of transient ones, made when the first comes.
type Sinks<'a> = (u64, Option<&'a mut OpenBatch>, &'a mut Option<OpenBatch>);

impl Session {
    fn admit_all(
        &self,
        state: &mut State,
        batch: &[Outgoing<'_>],
        (stamp, mut log, transient): Sinks<'_>,
        buffers: &mut PublishBuffers,
    ) {
        let routes = std::mem::take(&mut buffers.routes);
        let mut each = routes.iter();
        for message in batch {
            let outcome = match self.known.get(message.to.0 as usize) {
                None => Err(Refusal::NoSuchQueue),
                Some(known) => {
                    let sinks = (stamp, log.as_deref_mut(), &mut *transient);
                    let own = if known.needs_headers() { each.next() } else { None };
                    let placed = match own.unwrap_or(&known.route) {
                        Ok(route) => self.admit_one(state, (known, route), message, sinks, buffers),
                        Err(refusal) => Err(NoRoom::Refused(*refusal)),
                    };
                    match placed {
                        Ok(published) => Ok(published),
                        Err(NoRoom::Refused(refusal)) => Err(refusal),
                        Err(NoRoom::Held) => {
                            buffers.is_held = true;
                            break;
                        }
                    }
                }
            };
            buffers.outcomes.push(outcome);
            if outcome.is_err_and(|refusal| buffers.is_repeated(refusal)) {
                break;
            }
        }
        buffers.routes = routes;
    }

    fn admit_one(
        &self,
        state: &mut State,
        (known, route): (&CachedRoute, &Route),
        message: &Outgoing<'_>,
        (stamp, mut log, transient): Sinks<'_>,
        buffers: &mut PublishBuffers,
    ) -> Result<Published, NoRoom> {
        let shard = &*self.shard;
        let is_plain = message.properties.is_empty();
        let envelope = envelope_of(known, message, is_plain, &mut buffers.envelope);
        let size =
            size_of_message(envelope.len(), message.payload.len()).map_err(NoRoom::Refused)?;
        let mut conditions = Conditions { admitted_ms: stamp, ..Conditions::default() };
        if !is_plain {
            conditions = conditions_of(stamp, message.properties).map_err(NoRoom::Refused)?;
        }
        let (is_logged, is_placed) = (!route.durable.is_empty(), !route.transient.is_empty());
        let sent = (!is_plain)
            .then(|| dedup::look_up(&state.engine, &known.text, route, message.properties, stamp));
        let mut key = match sent.flatten() {
            Some(Sent::First(key)) => Some(key),
            Some(Sent::Again(seq)) => {
                return Ok(self.duplicate((known, route), seq, message.level));
            }
            None => None,
        };
        let is_scarce = is_placed && state.transient.is_scarce();
        if is_scarce {
            state.check_shares(route).map_err(NoRoom::Refused)?;
        }
        check_place(shard, is_placed && buffers.is_used_up, is_logged && log.is_none())
            .map_err(NoRoom::Refused)?;
        let mut partial = None;
        if route.is_limited {
            let sizes = (size, u32::try_from(message.payload.len()).unwrap_or(size));
            let modes = (buffers.may_hold, buffers.skipping);
            let is_partial;
            (partial, is_partial) = Self::find_capacity(state, (known, route), sizes, modes)?;
            buffers.partial.extend(is_partial.then_some(buffers.outcomes.len()));
            conditions.head_bytes = if route.counts_bodies { size - sizes.1 } else { 0 };
            // The publisher may send it again for the queues that missed it.
            key = key.filter(|_| !is_partial);
        }
        let seq = state.engine.admit(size).map_err(NoRoom::Refused)?;
        let route = partial.as_ref().map_or(route, |it| self.accept_partial(state, it, seq));
        let is_logged = !route.durable.is_empty();
        let write_body = |out: &mut Vec<u8>| {
            envelope::put_envelope(out, envelope, !message.is_durable);
            out.extend_from_slice(message.payload);
        };
        let mut level = ConfirmLevel::Memory;
        if is_logged && let Some(log) = &mut log {
            shard.put_message(log, seq, (route, &conditions, None), write_body);
            level = if message.is_durable { message.level } else { level }.max(shard.confirm_floor);
            state.engine.note_in_flight(size - conditions.head_bytes, &route.durable);
        }
        if !route.transient.is_empty() {
            push_transient(shard, (transient, &mut buffers.kept_bytes_max), seq, write_body);
            // Nothing is delivered before the batch has been stored.
            let within_share = is_scarce.then(|| state.skip_full_clients(shard, route));
            let targets = within_share.as_deref().unwrap_or(&route.transient);
            buffers.copies += u64::from(state.engine.place(seq, size, conditions, targets));
        }
        if let Some(key) = key {
            dedup::note(shard, state, (UsedKey { seq, ..key }, stamp), log.filter(|_| is_logged));
        }
        Ok(published(shard, route, seq, level))
    }

    /// Reports a message whose deduplication key was used by the message `seq`.
    #[cold]
    fn duplicate(
        &self,
        (known, route): (&CachedRoute, &Route),
        seq: u64,
        level: ConfirmLevel,
    ) -> Published {
        Stats::add(&self.shard.stats.deduplicated, 1);
        self.reporter.dropped("duplicate", known.object(), 1);
        let level = level.max(self.shard.confirm_floor);
        let level = if route.durable.is_empty() { ConfirmLevel::Memory } else { level };
        Published { is_duplicate: true, ..published(&self.shard, route, seq, level) }
    }
}

/// Returns the route's cached envelope for a plain message, or else encodes one into `buffer`.
#[inline]
fn envelope_of<'a>(
    known: &'a CachedRoute,
    message: &Outgoing<'_>,
    is_plain: bool,
    buffer: &'a mut Vec<u8>,
) -> &'a [u8] {
    let text = &known.text;
    if is_plain {
        return text.envelope();
    }
    buffer.clear();
    envelope::encode(buffer, (text.exchange(), text.key()), text.publisher(), message.properties);
    buffer
}

/// Appends a message to the batch of transient messages. The first one reserves `capacity` for all
/// of them, because a batch that grows by itself can take twice the memory.
#[inline]
fn push_transient(
    shard: &Shard,
    (batch, capacity): (&mut Option<OpenBatch>, &mut usize),
    seq: u64,
    write_body: impl FnOnce(&mut Vec<u8>),
) {
    let (open, capacity) = (batch.get_or_insert_with(OpenBatch::new), std::mem::take(capacity));
    open.push_with(shard.meta(Form::PLAIN, seq), |out| out.reserve_exact(capacity), write_body);
}

/// Fails if a message exceeds its namespace's memory, or needs the log while the disk is full.
fn check_place(shard: &Shard, is_over_quota: bool, has_no_log: bool) -> Result<(), Refusal> {
    if is_over_quota {
        Err(Refusal::NamespaceQuota)
    } else if has_no_log {
        Stats::add(&shard.stats.disk_full, 1);
        Err(Refusal::DiskFull)
    } else {
        Ok(())
    }
}

/// Returns the outcome of a message that took this route.
fn published(shard: &Shard, route: &Route, seq: u64, level: ConfirmLevel) -> Published {
    let queues = u32::try_from(route.reach()).unwrap_or(u32::MAX);
    let id = Some(MessageId { shard: shard.number, seq });
    Published { id, queues, ..Published::new(level) }
}

impl Published {
    fn new(level: ConfirmLevel) -> Self {
        let (is_unroutable, is_duplicate) = (false, false);
        Self { id: None, level, queues: 0, is_unroutable, after: None, is_duplicate }
    }
}

impl CachedRoute {
    /// Returns true if the route has to be resolved for each message.
    pub(crate) fn needs_headers(&self) -> bool {
        self.route.as_ref().is_ok_and(|route| route.needs_headers)
    }

    /// Returns an upper bound on the bytes that a message adds to the WAL, excluding its targets.
    fn bytes_max(&self, message: &Outgoing<'_>) -> usize {
        let properties = envelope::properties_bytes_max(message.properties);
        let envelope = self.text.envelope_bytes() + properties;
        let key = message.properties.dedup_key.map_or(0, |_| codec::KEY_USED_BYTES_MAX);
        codec::PUBLISHED_BYTES_MAX + key + envelope + message.payload.len()
    }
}

impl Shard {
    /// Writes a message for durable queues into an open batch.
    #[inline]
    pub(crate) fn put_message(
        &self,
        open: &mut OpenBatch,
        seq: u64,
        (route, conditions, origin): (&Route, &Conditions, Option<Origin>),
        write_body: impl FnOnce(&mut Vec<u8>),
    ) {
        let form = Form::of_published(conditions, origin);
        if form != Form::PLAIN {
            open.needs_folder_version(form.folder);
        }
        let head = |out: &mut Vec<u8>| {
            codec::encode_published(out, route.exchange, (conditions, origin), &route.durable);
        };
        open.push_with(self.meta(form, seq), head, write_body);
    }
}

/// Access to the outbox, for adapters that send replies.
impl Session {
    /// Returns the outbox, which buffers the data for this session's client.
    pub fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }
}
