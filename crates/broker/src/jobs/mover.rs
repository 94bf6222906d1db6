//! Moves messages from one queue into others: dead letters by itself, and what somebody asks for.
//!
//! A message on its way is in its old queue, where nobody gets it, until the record is applied that
//! puts it into the new ones. After a crash it is still there, and what made it a dead letter does
//! so again. What finds no room where it goes waits in its old queue.

use crate::jobs::shutdown::Shutdown;
use crate::log::codec::Form;
use crate::log::snapshot::fetch;
use crate::message::admission::conditions_of;
use crate::message::dead_letter::{Death, Letter};
use crate::message::destination::{Target, name_of};
use crate::message::envelope::{self, Envelope};
use crate::shard::Shard;
use crate::shard::state::State;
use crate::stats::Stats;
use courant_engine::{
    DeadLetters, Leaving, NoRoom, Origin, Properties, Publish, Refusal, dead_letter_queue,
};
use courant_storage::{OpenBatch, Purpose, ReadError, Urgency};
use std::time::{Duration, Instant};

/// When it is tried again to move what found no room.
const PAUSE: Duration = Duration::from_millis(100);
/// The longest sleep while there is nothing to move.
const IDLE: Duration = Duration::from_millis(500);
/// More than these do not wait here, but in their queues.
const WAITING_MAX: usize = 65_536;

/// Moves dead letters until the shutdown.
pub(super) fn run(shard: &Shard, shutdown: &Shutdown) {
    let (mut waiting, mut tried) = (Vec::new(), Instant::now());
    let mut is_behind = true;
    while !shutdown.park(if is_behind || !waiting.is_empty() { PAUSE } else { IDLE }) {
        is_behind = is_behind && shard.find_dead();

        if !waiting.is_empty() && tried.elapsed() >= PAUSE {
            tried = Instant::now();
            let again = std::mem::take(&mut waiting);
            shard.move_dead_letters(again, &mut waiting);
        }
        while waiting.len() < WAITING_MAX && !shutdown.is_requested() {
            let dead = shard.take_dead();
            if dead.is_empty() {
                break;
            }
            shard.move_dead_letters(dead, &mut waiting);
        }
    }
}

impl Shard {
    /// Finds dead letters that were not moved before the last stop. Returns true if there are more:
    /// a part of a queue has to be read first.
    fn find_dead(&self) -> bool {
        self.update(|state| state.engine.find_dead(&mut state.effects)).unwrap_or(false)
    }

    fn take_dead(&self) -> Vec<Leaving> {
        let Ok(mut state) = self.lock_intact() else { return Vec::new() };
        if state.is_closing { Vec::new() } else { state.engine.take_dead() }
    }

    /// Moves dead letters. Those that have to wait are added to `waiting`.
    fn move_dead_letters(&self, dead: Vec<Leaving>, waiting: &mut Vec<Leaving>) {
        for leaving in dead {
            let Some(death) = self.death_of(&leaving) else { continue };
            match self.move_dead_letter(&leaving, &death) {
                Ok(()) => Stats::add(&self.stats.dead_lettered, 1),
                Err(refusal) if may_pass(refusal) => waiting.push(leaving),
                Err(_) => {
                    Stats::add(&self.stats.dead_letters_lost, 1);
                    self.drop_leaving(&leaving, "dead-letter-unroutable");
                }
            }
        }
    }

    /// What is known of a dead letter; `None` if its queue is gone, or does not want any more that
    /// it goes anywhere.
    fn death_of(&self, leaving: &Leaving) -> Option<Death> {
        let death = {
            let state = self.lock();
            let (queue, policies) = state.engine.policies_of(leaving.queue)?;
            let (to, is_own) = match policies.dead_letters() {
                DeadLetters::None => (None, false),
                DeadLetters::Own => (Some(Target::Queue(dead_letter_queue(queue.as_str()))), true),
                DeadLetters::To(place) => {
                    (Some(Target::parse(place, policies.dead_letter_key.as_deref())), false)
                }
            };
            let (queue, time_ms) = (queue.clone(), self.clock.now_ms());
            to.map(|to| Death { queue, to, is_own, time_ms })
        };
        if death.is_none() {
            self.drop_leaving(leaving, leaving.cause.as_str());
        }
        death
    }

    fn move_dead_letter(&self, leaving: &Leaving, death: &Death) -> Result<(), Refusal> {
        let body = self.body_of(leaving.seq, leaving.queue.is_durable())?;
        let mut headers = Vec::new();
        let letter = Letter::read(&body, &mut headers).ok_or(Refusal::BodyUnreadable)?;
        let note = letter.note(leaving, death, &self.said_of(leaving));
        let (headers, to) = (note.headers(&letter), death.to.publish(letter.envelope.key));
        let properties = Properties { headers: &headers, ..letter.properties };
        let Envelope { publisher, is_transient, payload, .. } = letter.envelope;
        let (name, properties) = (name_of(to), &properties);
        let moved = Moved { to, name, publisher, is_transient, properties, payload };
        match self.forward(leaving, &moved, &note.barred()) {
            Err(Refusal::NoSuchQueue) if death.is_own => {
                self.declare_dead_letter_queue(leaving)?;
                self.forward(leaving, &moved, &[])
            }
            forwarded => forwarded,
        }
    }

    /// The body of a message that is in a queue.
    pub(crate) fn body_of(&self, seq: u64, is_durable: bool) -> Result<Vec<u8>, Refusal> {
        let mut body = Vec::new();
        if !is_durable {
            let batch = self.lock().transient.find(seq).cloned();
            let batch = batch.ok_or(Refusal::BodyUnreadable)?;
            let at = crate::delivery::body::find(&batch, self.number, seq);
            body.extend_from_slice(batch.body(at.ok_or(Refusal::BodyUnreadable)?));
            return Ok(body);
        }
        match fetch(&*self.store, self.lane(), seq, &mut body) {
            Ok(()) => Ok(body),
            // It may pass.
            Err(ReadError::Io { .. }) => Err(Refusal::DiskFull),
            Err(error) => {
                tracing::error!(seq, %error, "a message cannot be read");
                Err(Refusal::BodyUnreadable)
            }
        }
    }

    /// What a consumer said last of a message; empty if none did.
    fn said_of(&self, leaving: &Leaving) -> String {
        let text = leaving.text.as_ref();
        text.map_or_else(|| self.text_of(leaving.note), ToString::to_string)
    }

    /// What a consumer said, by the number of its record. Without it a message says less.
    pub(crate) fn text_of(&self, note: u64) -> String {
        let mut text = Vec::new();
        if note > 0 {
            let _ = fetch(&*self.store, self.lane(), note, &mut text);
        }
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Puts a message on its way into the queues that it goes to, except for those in `barred`.
    /// Refused if there are none, or if one has no room.
    pub(crate) fn forward(
        &self,
        leaving: &Leaving,
        moved: &Moved<'_>,
        barred: &[&str],
    ) -> Result<(), Refusal> {
        self.update(|state| self.forward_in(state, leaving, moved, barred))?
    }

    fn forward_in(
        &self,
        state: &mut State,
        leaving: &Leaving,
        Moved { to, name, publisher, is_transient, properties, payload }: &Moved<'_>,
        barred: &[&str],
    ) -> Result<(), Refusal> {
        let route = state.engine.route_from(leaving.queue, *to, properties.headers, barred)?;
        if route.reach() == 0 {
            return Err(Refusal::NoSuchTopic);
        }
        if self.alarms.is_disk_short() && !route.durable.is_empty() {
            return Err(Refusal::DiskFull);
        }
        let mut envelope = Vec::new();
        envelope::encode(&mut envelope, *name, publisher, properties);
        let size = crate::message::admission::size_of_message(envelope.len(), payload.len())?;
        let bytes = (size, u32::try_from(payload.len()).unwrap_or(size));
        state.engine.find_room(&route, bytes, false).map_err(|error| match error {
            NoRoom::Refused(refusal) => refusal,
            NoRoom::Held => Refusal::QueueFull,
        })?;
        let conditions = conditions_of(self.clock.now_ms(), properties)?;
        let Leaving { queue, seq, cause, .. } = *leaving;
        let origin = queue.is_durable().then_some(Origin { queue, seq, cause });
        let write = |out: &mut Vec<u8>| {
            envelope::put_envelope(out, &envelope, *is_transient);
            out.extend_from_slice(payload);
        };
        let mut admitted = Err(Refusal::Closing);
        if route.durable.is_empty() {
            admitted = state.engine.admit(size);
        } else {
            let purpose = Purpose::Messages { bytes: envelope.len() + payload.len() };
            self.append(Urgency::Soon, purpose, &mut |open| {
                admitted = state.engine.admit(size);
                let Ok(seq) = admitted else { return };
                self.put_message(open, seq, (&route, &conditions, origin), write);
                state.engine.note_in_flight(size, &route.durable);
            })?;
        }
        let seq = admitted?;
        if !route.transient.is_empty() {
            let mut open = OpenBatch::new();
            open.push_with(self.meta(Form::PLAIN, seq), |_| {}, write);
            let copies = state.engine.place(seq, size, conditions, &route.transient);
            let account = state.accounts.of(&state.engine.namespace_of(queue));
            state.transient.keep(self.number, open.seal(), (copies.into(), &account));
        }
        if route.durable.is_empty() || origin.is_none() {
            state.engine.end_leaving(leaving, &mut state.effects);
        }
        Ok(())
    }

    /// Makes the queue for the dead letters of the one that a message is in, and waits until it is
    /// there.
    fn declare_dead_letter_queue(&self, leaving: &Leaving) -> Result<(), Refusal> {
        let mut declared = Ok(());
        let ticket = {
            let mut guard = self.lock();
            let engine = &mut guard.engine;
            self.append(Urgency::Now, Purpose::Upkeep, &mut |open| {
                declared = engine.declare_dead_letter_queue(leaving.queue).map(|admission| {
                    if let courant_engine::Admission::Log(record) = &admission {
                        self.put(open, engine.number(), record);
                    }
                });
            })?
        };
        declared?;
        self.await_applied(ticket)
    }

    /// Drops a dead letter that has nowhere to go.
    fn drop_leaving(&self, leaving: &Leaving, reason: &'static str) {
        let _ = self.update(|state| {
            if let Some((namespace, queue)) = state.engine.queue_name(leaving.queue) {
                self.losses.dropped_by_queue(reason, namespace.as_str(), queue.as_str(), 1);
            }
            state.engine.end_leaving(leaving, &mut state.effects);
        });
    }
}

/// A message as it comes into its new queues.
pub(crate) struct Moved<'a> {
    pub(crate) to: Publish<'a>,
    /// The exchange and the key that its consumers see.
    pub(crate) name: (&'a [u8], &'a [u8]),
    /// Who published it first.
    pub(crate) publisher: &'a [u8],
    pub(crate) is_transient: bool,
    pub(crate) properties: &'a Properties<'a>,
    pub(crate) payload: &'a [u8],
}

/// Returns true if something may be tried again.
fn may_pass(refusal: Refusal) -> bool {
    matches!(
        refusal,
        Refusal::QueueFull
            | Refusal::TooManyInFlight
            | Refusal::DiskFull
            | Refusal::LogPoisoned
            | Refusal::Closing
    )
}
