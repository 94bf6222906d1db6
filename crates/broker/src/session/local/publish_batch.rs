//! Admits a batch under the shard's lock, and appends it to the WAL.

use super::ShardSession;
use super::backpressure::Hold;
use super::publish::{Backpressure, Outgoing, PublishBuffers, Published};
use super::publish_message::Routed;
use super::publish_mode::OnBlockingQueue;
use super::transaction::Transaction;
use crate::clock::Stopwatch;
use crate::message::admission::size_of_message;
use crate::message::confirm::ConfirmLevel;
use crate::shard::state::State;
use crate::stats::Stats;
use courant_engine::{Engine, NoRoom, Refusal, Route};
use courant_storage::{OpenBatch, Purpose, Ticket};
use std::sync::Arc;

/// The state of a batch while its messages are admitted.
pub(super) struct Admission {
    pub(super) now_ms: u64,
    /// Whether a message may wait for capacity in a queue.
    pub(super) may_hold: bool,
    /// Whether the namespace has exhausted its memory quota.
    pub(super) is_over_quota: bool,
    /// Whether the disk alarm keeps the batch from the WAL.
    pub(super) is_disk_short: bool,
    pub(super) transient: Transient,
}

/// The messages of a batch that enter transient queues.
#[derive(Default)]
pub(super) struct Transient {
    pub(super) bodies: Option<OpenBatch>,
    /// An upper bound on their size, until that much has been reserved.
    pub(super) bytes_max: usize,
    /// The number of their copies in all queues.
    pub(super) copies: u64,
}

impl ShardSession {
    /// Returns true if the batch's routes and live subscribers are current and include no queue.
    pub(super) fn is_all_live(&self, batch: &[Outgoing<'_>]) -> bool {
        let mut last = None;
        batch.iter().all(|message| {
            if last == Some(message.to) {
                return true;
            }
            last = Some(message.to);
            self.known.get(message.to.0 as usize).is_some_and(|known| {
                let Ok(route) = &known.route else { return false };
                known.version == self.shard.routes.at(known.slots)
                    && known.live_version == self.shard.router.version(known.slots, route)
                    && route.reach() == 0
                    && !route.needs_headers
            })
        })
    }

    /// Admits a batch that only live subscribers receive, without the lock.
    pub(super) fn admit_live(
        &mut self,
        batch: &[Outgoing<'_>],
        buffers: &mut PublishBuffers,
    ) -> Result<(), Backpressure> {
        self.check_lagging(batch, buffers)?;
        buffers.outcomes.extend(batch.iter().map(|message| {
            let known = self.known.get(message.to.0 as usize);
            let envelope = known.map_or(0, |known| known.text.envelope_bytes());
            size_of_message(envelope, message.payload.len())?;
            Ok(Published::new(ConfirmLevel::Memory))
        }));
        Ok(())
    }

    /// Handles a batch during a memory alarm. Returns `None` if it is admitted as usual.
    #[cold]
    pub(super) fn meet_alarm(
        &mut self,
        refusal: Refusal,
        batch: &[Outgoing<'_>],
        buffers: &mut PublishBuffers,
    ) -> Option<Result<(), Backpressure>> {
        let shard = Arc::clone(&self.shard);
        let engine = &mut shard.lock().engine;
        if self.passes_alarms(engine, &buffers.transaction) || self.passes_as_control(engine, batch)
        {
            return None;
        }
        if self.guard_rejected(engine, refusal, &buffers.transaction) {
            self.hold = Some(Hold::new(None, self, engine, shard.clock.now_ms(), batch));
            return Some(Err(Backpressure));
        }
        self.hold = None;
        Stats::add(&shard.stats.alarm_refused, batch.len() as u64);
        Some(buffers.reject_all(batch, refusal))
    }

    /// Admits the messages of a batch, up to the first one that has to wait.
    pub(super) fn admit_batch(
        &mut self,
        batch: &[Outgoing<'_>],
        buffers: &mut PublishBuffers,
    ) -> Result<(), Backpressure> {
        let shard = Arc::clone(&self.shard);
        let mut guard = match shard.lock_for_publish() {
            Ok(guard) => guard,
            Err(refusal) => return buffers.reject_all(batch, refusal),
        };
        let (state, mut transient) = (&mut *guard, Transient::default());
        let bytes = self.find_routes(&state.engine, batch, buffers, &mut transient);
        self.check_lagging(batch, buffers)?;
        self.flight.land(state.applied);
        let flight_bytes_max = shard.memory_bounds.connection_max_bytes() / 2;
        self.waits_for = bytes.and_then(|more| self.flight.has_to_land(more, flight_bytes_max));
        if self.waits_for.is_some() || bytes.is_some() && shard.is_waiting_for_index() {
            self.hold = None;
            return Err(Backpressure);
        }
        let mut admission = self.begin_admission(&state.engine, &buffers.transaction, transient);
        let Admission { now_ms, is_disk_short, .. } = admission;
        let is_transaction = buffers.transaction.is_pending();
        let bytes = buffers.transaction.bytes().map(|own| own + bytes.unwrap_or(0)).or(bytes);
        if is_transaction && !self.may_go_together(state, &admission, batch, buffers) {
            return Ok(());
        }
        let (mut done, outcome_log_bytes) = (Ok(()), buffers.outcome_log_bytes());
        let (mut ticket, urgency) = (None, buffers.urgency());
        let mut admit = |mut log: Option<&mut OpenBatch>| {
            done = self.admit_all(state, batch, log.as_deref_mut(), &mut admission, buffers);
            let (with, Some(log)) = (buffers.transaction.take_pending(), log) else { return };
            if let Some(with) = with {
                shard.put_with(state, (self.id, now_ms), with, log);
            }
            self.put_outcome_log(state, batch, buffers, log);
        };
        if let Some(bytes) = bytes.filter(|_| !is_disk_short) {
            let purpose = Purpose::Messages { bytes: bytes + outcome_log_bytes };
            match shard.append(urgency, purpose, &mut |log| admit(Some(log))) {
                Ok(appended) => ticket = Some(appended),
                Err(Refusal::TooManyInFlight) => {
                    self.hold = None;
                    return Err(Backpressure);
                }
                // Messages that do not need the WAL are still accepted.
                Err(Refusal::DiskFull) if !is_transaction => admit(None),
                Err(refusal) => return buffers.reject_all(batch, refusal),
            }
        } else {
            admit(None);
        }
        // A message that is blocked again keeps its deadline, once the queues deliver.
        let before = self.hold.take().filter(|_| buffers.outcomes.is_empty() && !state.is_resuming);
        if done.is_err() {
            self.hold = Some(Hold::new(before, self, &mut state.engine, now_ms, batch));
        }
        if let Some(ticket) = ticket {
            self.flight.push(ticket, bytes.unwrap_or(0));
            self.note_logged(state, ticket, batch, buffers);
        }
        if let Some(bodies) = admission.transient.bodies {
            self.keep(state, bodies, admission.transient.copies);
        }
        shard.dispatch(state, &mut self.touched);
        done
    }

    /// Reads the conditions that stay the same for all messages of a batch.
    #[inline]
    fn begin_admission(
        &self,
        engine: &Engine,
        transaction: &Transaction,
        transient: Transient,
    ) -> Admission {
        let shard = &*self.shard;
        let now_ms = shard.clock.now_ms();
        let may_hold = self.mode.on_blocking_queue == OnBlockingQueue::Wait
            && self.hold.as_ref().is_none_or(|hold| !hold.is_over(now_ms));
        let is_over_quota = shard.memory_bounds.is_used_up(&self.account);
        let is_disk_short = shard.is_disk_short() && !self.passes_alarms(engine, transaction);
        Admission { now_ms, may_hold, is_over_quota, is_disk_short, transient }
    }

    /// Adds the outcome of each message. Fails at a message that waits for capacity in a queue.
    fn admit_all(
        &self,
        state: &mut State,
        batch: &[Outgoing<'_>],
        mut log: Option<&mut OpenBatch>,
        admission: &mut Admission,
        buffers: &mut PublishBuffers,
    ) -> Result<(), Backpressure> {
        let routes = std::mem::take(&mut buffers.routes);
        let (mut by_headers, mut done) = (routes.iter(), Ok(()));
        for message in batch {
            let admitted = match self.known.get(message.to.0 as usize) {
                None => Err(NoRoom::Refused(Refusal::NoSuchQueue)),
                Some(known) => {
                    let own = if known.needs_headers() { by_headers.next() } else { None };
                    match own.unwrap_or(&known.route) {
                        Ok(route) => {
                            let (routed, log) =
                                (Routed { message, known, route }, log.as_deref_mut());
                            self.admit_one(state, routed, log, admission, buffers)
                        }
                        Err(refusal) => Err(NoRoom::Refused(*refusal)),
                    }
                }
            };
            let outcome = match admitted {
                Ok(published) => Ok(published),
                Err(NoRoom::Refused(refusal))
                    if !self.guard_rejected(&state.engine, refusal, &buffers.transaction) =>
                {
                    Err(refusal)
                }
                Err(_) => {
                    done = Err(Backpressure);
                    break;
                }
            };
            buffers.outcomes.push(outcome);
            let stops = |refusal| !self.publishes_parts && self.mode.stops_at(refusal);
            if outcome.is_err_and(|refusal| self.mode.ends_batch(refusal) || stops(refusal)) {
                break;
            }
        }
        buffers.routes = routes;
        done
    }

    /// Resolves the routes of a batch. Returns an upper bound on its bytes in the WAL, if any.
    fn find_routes(
        &mut self,
        engine: &Engine,
        batch: &[Outgoing<'_>],
        buffers: &mut PublishBuffers,
        in_memory: &mut Transient,
    ) -> Option<usize> {
        let mut log = None;
        let mut last = None;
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
                in_memory.bytes_max += known.bytes_max(message);
            }
        }
        let id_bytes = buffers.first_ids.len() * crate::message::envelope::FIRST_ID_BYTES_MAX;
        in_memory.bytes_max += id_bytes;
        log.map(|bytes| bytes + id_bytes)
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
            state.waiting_written.push_back((ticket, Arc::clone(&self.outbox)));
        }
    }

    /// Keeps the bodies of messages that went into transient queues.
    fn keep(&self, state: &mut State, open: OpenBatch, copies: u64) {
        state.transient.keep(self.shard.number, open, (copies, &self.account));
        let (transient, outboxes) = (state.transient.bytes(), self.outbox.held_by_all());
        self.shard.alarms.note_held(self.shard.held_bytes(transient, outboxes));
    }
}
