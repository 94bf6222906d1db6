//! Moves messages between queues: dead letters automatically, and other messages on request.
//!
//! A message that is being moved stays in its old queue, hidden from consumers, until the record
//! that adds it to the new queues is applied. After a crash it is still there, and the same cause
//! dead-letters it again. If the destination has no capacity, the message waits in its old queue.

use crate::clock::Stopwatch;
use crate::jobs::forward::{Forwarding, Moved};
use crate::jobs::sharding::crossing::{Crossing, hash};
use crate::jobs::sharding::parcel::may_pass;
use crate::jobs::shutdown::Shutdown;
use crate::jobs::waiting::{Group, PAUSE, Paused, Waiting};
use crate::log::snapshot::fetch;
use crate::message::amqp_extension::AmqpExtension;
use crate::message::dead_letter::{Death, Letter};
use crate::message::destination::{Target, name_of};
use crate::message::envelope::{self, Envelope};
use crate::shard::Shard;
use crate::stats::Stats;
use courant_engine::limits::TTL_MS_MAX;
use courant_engine::{
    Cause, DeadLetters, Header, Leaving, Properties, Publish, QueueId, Refusal, Value,
    dead_letter_queue,
};
use courant_storage::{Purpose, ReadError, Ticket, Urgency};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// The longest sleep while there is nothing to move.
const IDLE: Duration = Duration::from_millis(500);
/// The sleep while the WAL is full, and while dead letters from before the last start are being
/// found. Until then, those count as ready.
const CATCHING_UP: Duration = Duration::from_millis(2);
/// A queue gets a warning if none of its dead letters could be taken for this long.
const STALL: Duration = Duration::from_secs(2);
/// The interval at which the warnings about a queue repeat.
const WARN_EVERY: Duration = Duration::from_mins(1);

#[derive(PartialEq, Eq, Hash)]
enum Warning {
    Unroutable,
    OverLimit,
    TooManyWait,
}

/// The warnings that were logged since a recent time.
#[derive(Default)]
struct Warnings(Option<(Stopwatch, HashSet<(QueueId, Warning)>)>);

impl Warnings {
    fn is_due(&mut self, queue: QueueId, warning: Warning) -> bool {
        self.0.take_if(|(since, _)| since.passed() >= WARN_EVERY);
        let (_, logged) = self.0.get_or_insert_with(|| (Stopwatch::start(), HashSet::new()));
        logged.insert((queue, warning))
    }
}

/// What the mover remembers about failed moves.
#[derive(Default)]
struct Failures {
    warnings: Warnings,
    /// The last commit before a full WAL rejected a move. The next commit ends the pause early.
    full_wal_at: Option<Ticket>,
}

/// Moves dead letters until the shutdown.
pub(super) fn run(shard: &Shard, shutdown: &Shutdown) {
    let (mut waiting, mut tried) = (Waiting::default(), Stopwatch::start());
    let (mut is_behind, mut pause) = (true, PAUSE);
    let mut crossing = Crossing::of(shard);
    let mut failures = Failures::default();
    // The queues from which no dead letter can be taken, and since when.
    let mut stalled: HashMap<QueueId, Stopwatch> = HashMap::new();
    while !shutdown.park(pause) {
        is_behind = is_behind && shard.find_dead();
        while !shutdown.is_requested() {
            let has_committed = failures.full_wal_at.is_some_and(|it| shard.store.committed() > it);
            if has_committed || tried.passed() >= PAUSE {
                failures.full_wal_at = None;
                waiting.retry(&mut |it, paused| {
                    shard.try_move(it, paused, crossing.as_mut(), &mut failures)
                });
                let loads = waiting.loads(crossing.iter().flat_map(Crossing::letters));
                for (queue, (count, bytes)) in loads {
                    let _ =
                        shard.update(|it| it.engine.note_waiting_dead_letters(queue, count, bytes));
                    if shard.room_for_dead(queue, &waiting, crossing.as_ref()) > 0 {
                        stalled.remove(&queue);
                    } else if stalled.entry(queue).or_insert_with(Stopwatch::start).passed()
                        >= STALL
                        && failures.warnings.is_due(queue, Warning::TooManyWait)
                    {
                        shard.warn_of_waiting(queue);
                    }
                }
                tried = Stopwatch::start();
            }
            let mut dead = Vec::new();
            if let Some(crossing) = &mut crossing {
                crossing.advance(shard, &mut dead);
            }
            dead.extend(shard.take_dead(&waiting, crossing.as_ref()));
            if dead.is_empty() {
                break;
            }
            for next in dead {
                stalled.remove(&next.queue);
                waiting.offer(next, &mut |it, paused| {
                    shard.try_move(it, paused, crossing.as_mut(), &mut failures)
                });
            }
        }
        let is_crossing = crossing.as_ref().is_some_and(Crossing::is_busy);
        let rest = if is_crossing || !waiting.is_empty() { PAUSE } else { IDLE };
        pause = if is_behind || failures.full_wal_at.is_some() { CATCHING_UP } else { rest };
        shard.mover.end_round();
    }
}

impl Shard {
    /// Finds the dead letters that were not moved before the last shutdown. Returns true if there
    /// may be more, because a queue chunk has to be loaded first.
    fn find_dead(&self) -> bool {
        self.update(|state| state.engine.find_dead(&mut state.effects)).unwrap_or(false)
    }

    fn room_for_dead(&self, id: QueueId, waiting: &Waiting, crossing: Option<&Crossing>) -> usize {
        waiting.room(id, crossing.map_or(0, |it| it.count(id)), self.memory_limit())
    }

    fn take_dead(&self, waiting: &Waiting, crossing: Option<&Crossing>) -> Vec<Leaving> {
        let room = |queue| self.room_for_dead(queue, waiting, crossing);
        let taken = self.update(|state| {
            if state.is_closing {
                Vec::new()
            } else {
                state.engine.take_dead(&room, &mut state.effects)
            }
        });
        taken.unwrap_or_default()
    }

    fn warn_of_waiting(&self, queue: QueueId) {
        let Some(name) = self.lock().engine.policies_of(queue).map(|it| it.0.clone()) else {
            return;
        };
        tracing::warn!(
            queue = name.as_str(),
            "too many dead letters or delayed messages wait for their destination, so later ones \
             with other routing keys wait too; consume from the destination, raise its limit, \
             start its shard, or free disk space"
        );
    }

    /// Moves a dead letter, or a due message of a delayed exchange. The error is the group in which
    /// it has to wait.
    fn try_move(
        &self,
        leaving: &mut Leaving,
        paused: &Paused,
        crossing: Option<&mut Crossing>,
        failures: &mut Failures,
    ) -> Result<(), Group> {
        let (mut group, committed) = (Group::Unread, self.store.committed());
        let Some(death) = self.death_of(leaving) else { return Ok(()) };
        let moved = self.with_dead_letter(leaving, &death, |moved, how| {
            group = Group::Route(hash(moved.name));
            match crossing.filter(|_| !death.is_own) {
                _ if paused.contains_key(&group) => Err(Refusal::QueueFull),
                Some(crossing) => crossing.take(self, (leaving, &death), moved, how),
                None => self.move_dead_letter(leaving, &death, moved, how),
            }
        });
        if moved == Ok(Err(Refusal::TooManyInFlight)) {
            failures.full_wal_at.get_or_insert(committed);
        }
        let warnings = &mut failures.warnings;
        match moved {
            Ok(Ok(())) => {
                if leaving.is_unroutable && warnings.is_due(leaving.queue, Warning::Unroutable) {
                    tracing::warn!(
                        queue = death.queue.as_str(),
                        kept_in = dead_letter_queue(death.queue.as_str()),
                        "the dead-letter destination did not accept a message; check that it \
                         exists and has a matching binding"
                    );
                }
                Ok(())
            }
            Ok(Err(refusal)) | Err(refusal) if may_pass(refusal) => Err(group),
            // `NAME/dead` is the last resort, so a quota or a size limit only delays the move.
            Ok(Err(refusal)) if death.is_own && self.lock().engine.must_keep(leaving) => {
                if warnings.is_due(leaving.queue, Warning::OverLimit) {
                    tracing::warn!(
                        queue = death.queue.as_str(),
                        to = dead_letter_queue(death.queue.as_str()),
                        reason = refusal.summary(),
                        "dead letters wait in their queue; raise the limit that stops them"
                    );
                }
                Err(group)
            }
            _ => {
                let Some(redirected) = self.redirect_or_drop(leaving) else { return Ok(()) };
                *leaving = redirected;
                self.try_move(leaving, paused, None, failures)
            }
        }
    }

    /// Handles a dead letter that its destination has not accepted. Returns it if it has to be
    /// moved to `NAME/dead` instead.
    pub(crate) fn redirect_or_drop(&self, leaving: &Leaving) -> Option<Leaving> {
        if !leaving.is_unroutable && self.lock().engine.must_keep(leaving) {
            return Some(Leaving { is_unroutable: true, ..leaving.clone() });
        }
        let is_dead = leaving.cause != Cause::Moved;
        Stats::add(&self.stats.dead_letters_lost, is_dead.into());
        self.drop_leaving(leaving, if is_dead { "dead-letter-unroutable" } else { "unroutable" });
        None
    }

    /// Reads a message that a delayed exchange has held until now, and passes it to `send`.
    pub(crate) fn with_delayed<T>(
        &self,
        leaving: &Leaving,
        send: impl FnOnce(&Moved<'_>, Forwarding<'_>) -> T,
    ) -> Result<T, Refusal> {
        let body = self.body_to_move(leaving)?;
        let envelope = envelope::decode(&body).ok_or(Refusal::BodyUnreadable)?;
        let mut room = Vec::new();
        let stored = envelope::decode_properties(envelope.properties, &mut room);
        // A negative delay keeps a delayed dead-letter exchange from holding it again.
        let mut headers = stored.headers.to_vec();
        for header in headers.iter_mut().filter(|it| it.name == AmqpExtension::DELAY_HEADER) {
            header.value =
                AmqpExtension::delay_ms(header.value).map_or(header.value, |ms| Value::Int(-ms));
        }
        let Envelope { exchange, key, publisher, is_transient, payload, .. } = envelope;
        let (name, first) = ((exchange, key), Some(envelope.first_id(self.number, leaving.seq)));
        let to = Publish::Exchange(std::str::from_utf8(exchange).unwrap_or_default(), key);
        // A manual retry routes the message before its time.
        let deliver_at_ms =
            stored.deliver_at_ms.map(|it| if it > self.clock.now_ms() { 0 } else { it });
        let properties = &Properties { headers: &headers, deliver_at_ms, ..stored };
        let moved =
            Moved { to, name, publisher, first, details: "", is_transient, properties, payload };
        let more_keys = &AmqpExtension::of(&stored).more_keys();
        Ok(send(&moved, Forwarding { more_keys, skips_full: true, ..Forwarding::default() }))
    }

    /// Returns the details for moving a dead letter, or `None` if its queue has been deleted or no
    /// longer has a dead-letter destination.
    pub(crate) fn death_of(&self, leaving: &Leaving) -> Option<Death> {
        let death = {
            let state = self.lock();
            let (queue, policies) = state.engine.policies_of(leaving.queue)?;
            let must_keep = state.engine.must_keep(leaving);
            let (to, is_own) = match policies.dead_letters() {
                // The message of a delayed exchange names its own destination.
                _ if leaving.cause == Cause::Moved => (Some(Target::Queue(String::new())), false),
                DeadLetters::None if !must_keep => (None, false),
                DeadLetters::Own if !must_keep && state.engine.has_enough_dead_letters(leaving) => {
                    (None, false)
                }
                DeadLetters::To(place) if !leaving.is_unroutable => {
                    (Some(Target::parse(place, policies.dead_letter_key.as_deref())), false)
                }
                _ => (Some(Target::Queue(dead_letter_queue(queue.as_str()))), true),
            };
            let (queue, time) = (queue.clone(), self.clock.now().wall());
            let skips_full = policies.follows_rabbitmq();
            to.map(|to| Death { queue, to, is_own, skips_full, time })
        };
        if death.is_none() {
            self.drop_leaving(leaving, leaving.cause.as_str());
        }
        death
    }

    /// Reads a dead letter, and passes its new form to `send`.
    pub(crate) fn with_dead_letter<T>(
        &self,
        leaving: &Leaving,
        death: &Death,
        send: impl FnOnce(&Moved<'_>, Forwarding<'_>) -> T,
    ) -> Result<T, Refusal> {
        if leaving.cause == Cause::Moved {
            return self.with_delayed(leaving, send);
        }
        let body = self.body_to_move(leaving)?;
        let mut headers = Vec::new();
        let letter = Letter::read(&body, &mut headers).ok_or(Refusal::BodyUnreadable)?;
        let said = self.said_of(leaving);
        let (reason, details) = courant_engine::split_details(&said);
        let note = letter.note(leaving, death, reason);
        let (headers, to) = (note.headers(&letter), death.to.publish(letter.envelope.key));
        let mut properties = Properties { headers: &headers, ..letter.properties };
        // A dead-letter routing key replaces all keys of the message.
        let extension = AmqpExtension::of(&letter.properties);
        let (mut more_keys, without_keys) = (extension.more_keys(), extension.without_keys());
        if !more_keys.is_empty() && !matches!(death.to, Target::Exchange(_, None)) {
            more_keys.clear();
            properties.extension = Some((AmqpExtension::PROTOCOL, &without_keys));
        }
        if let Some((exchange, delay_ms)) = requested_delay(to, &headers)
            && self.lock().engine.is_delayed_exchange(leaving.queue, exchange)
        {
            properties.deliver_at_ms = Some(self.clock.now_ms() + delay_ms);
        }
        let mut routing_headers = headers.clone();
        note.add_amqp_headers(&mut routing_headers);
        let how = Forwarding {
            barred: &note.barred(),
            more_keys: &more_keys,
            headers: Some(&routing_headers),
            skips_full: death.skips_full,
            ..Forwarding::default()
        };
        let Envelope { publisher, is_transient, payload, .. } = letter.envelope;
        let mut first = letter.envelope.first_id(self.number, leaving.seq);
        if letter.past().is_some_and(|(queue, ..)| queue != death.queue.as_str()) {
            first.checksum = letter.envelope.checksum();
        }
        if note.repeats() > 1 {
            let now_ms = self.clock.now_ms();
            self.lock().engine.note_deaths(leaving.queue, first.id.seq, note.repeats(), now_ms);
        }
        let first = Some(envelope::FirstId { was_dead_lettered: true, ..first });
        let (name, properties) = (name_of(to), &properties);
        let moved =
            Moved { to, name, publisher, first, details, is_transient, properties, payload };
        Ok(send(&moved, how))
    }

    pub(crate) fn move_dead_letter(
        &self,
        leaving: &Leaving,
        death: &Death,
        moved: &Moved<'_>,
        how: Forwarding<'_>,
    ) -> Result<(), Refusal> {
        match self.forward(leaving, moved, how) {
            Err(Refusal::NoSuchQueue) if death.is_own => {
                self.declare_dead_letter_queue(leaving)?;
                self.forward(leaving, moved, Forwarding::default())?;
            }
            forwarded => forwarded?,
        }
        Stats::add(&self.stats.dead_lettered, u64::from(leaving.cause != Cause::Moved));
        Ok(())
    }

    /// Works like [`Self::body_of`], but an I/O error makes the move wait.
    fn body_to_move(&self, leaving: &Leaving) -> Result<Vec<u8>, Refusal> {
        let body = self.read_body(leaving.seq, leaving.queue.is_durable());
        body.map_err(|_| Refusal::TooManyInFlight)?.ok_or(Refusal::BodyUnreadable)
    }

    /// Reads the body of a message that is in a queue.
    pub(crate) fn body_of(&self, seq: u64, is_durable: bool) -> Result<Vec<u8>, Refusal> {
        self.read_body(seq, is_durable)?.ok_or(Refusal::BodyUnreadable)
    }

    /// Returns `None` if the body is gone or corrupt, and fails after an I/O error.
    pub(crate) fn read_body(&self, seq: u64, is_durable: bool) -> Result<Option<Vec<u8>>, Refusal> {
        let mut body = Vec::new();
        if !is_durable {
            let batch = self.lock().transient.find(seq).cloned();
            return Ok(batch.and_then(|batch| {
                Some(batch.body(crate::delivery::body::find(&batch, self.number, seq)?).to_vec())
            }));
        }
        match self.watch_read(seq, || fetch(&*self.store, self.lane(), seq, &mut body)) {
            Ok(()) => Ok(Some(body)),
            Err(ReadError::Io { .. }) => Err(Refusal::BodyUnreadable),
            Err(error) => {
                tracing::error!(seq, %error, "cannot read a message");
                Ok(None)
            }
        }
    }

    /// Returns the last reason that a consumer gave for a message, which may be empty.
    fn said_of(&self, leaving: &Leaving) -> String {
        let text = leaving.text.as_ref();
        text.map_or_else(|| self.text_of(leaving.note), ToString::to_string)
    }

    /// Reads a consumer's reason from the record `note`. Returns an empty text if that fails.
    pub(crate) fn text_of(&self, note: u64) -> String {
        let mut text = Vec::new();
        if note > 0 {
            let _ = fetch(&*self.store, self.lane(), note, &mut text);
        }
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Creates the dead-letter queue for a message's queue, and waits until it exists.
    fn declare_dead_letter_queue(&self, leaving: &Leaving) -> Result<(), Refusal> {
        let mut state = self.lock();
        let (ticket, ()) = self.append_admitted(Urgency::Now, Purpose::Upkeep, |open| {
            let admission = state.engine.declare_dead_letter_queue(leaving.queue)?;
            if let courant_engine::Admission::Log(record) = &admission {
                self.put(open, state.engine.number(), record);
            }
            Ok(())
        })?;
        drop(state);
        self.await_applied(ticket)
    }

    /// Drops a dead letter that has nowhere to go.
    fn drop_leaving(&self, leaving: &Leaving, reason: &'static str) {
        let _ = self.update(|state| {
            state.report_drop(self, leaving.queue, reason);
            state.engine.discard_leaving(leaving, &mut state.effects);
        });
    }
}

/// Returns the exchange that a dead letter goes to and its `x-delay`, if it has both.
pub(crate) fn requested_delay<'a>(
    to: Publish<'a>,
    headers: &[Header<'_>],
) -> Option<(&'a str, u64)> {
    let Publish::Exchange(exchange, _) = to else { return None };
    let header = headers.iter().find(|it| it.name == AmqpExtension::DELAY_HEADER)?;
    Some((exchange, AmqpExtension::delay_ms(header.value)?.unsigned_abs().min(TTL_MS_MAX)))
}
