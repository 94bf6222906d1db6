//! The outcomes of a queue's messages (acknowledged, requeued or dead-lettered), and the records
//! that store them.

use super::chunk::history::Past;
use super::chunk::states::{State, StateSet};
use super::chunks::{Entry, Position};
use super::delays::RESERVED;
use super::stored::Fate;
use super::{DeadLetters, Leaving, Need, Queue, Taken, Unrecorded};
use crate::delivery::{Attempts, Cause, ReturnCause};
use crate::effect::Dropped;
use crate::effect::Effects;
use crate::limits::STEP_MESSAGES_MAX;
use crate::record::{Back, Record, SeqRange};

/// The capacity that a queue keeps for unwritten outcomes.
const KEPT_OUTCOMES: usize = 4;
const UNWRITTEN_REASON_BYTES_MAX: usize = 256 << 10;

/// Stands for a canceled message as the holder of its ordering key.
const CANCELED_HOLDER: Position = Position(u64::MAX);

/// Stands for the number of failed attempts of a message that a consumer rejected.
const REJECTED: u16 = u16::MAX;

impl Queue {
    /// A message that was handed over was not handled: it goes back into its place, unless it
    /// failed too often. It waits for `delay_ms`, or for as long as the queue says.
    pub(crate) fn come_back(
        &mut self,
        taken: Taken,
        (why, delay_ms, text): (ReturnCause, Option<u64>, &str),
        now_ms: u64,
        effects: &mut Effects,
    ) {
        let Taken { seq, position, mut attempts, .. } = taken;
        attempts.count(why);
        if let Some(suspects) = &mut self.suspects {
            match why {
                ReturnCause::ConsumerLost => suspects.note_charged(seq),
                ReturnCause::TimedOut => suspects.note_timeout(seq),
                // Its consumer has survived it.
                ReturnCause::Nacked | ReturnCause::Snoozed => suspects.clear(seq, seq),
                ReturnCause::Released => {}
            }
        }
        if why.is_failure() && self.policies.max_attempts.is_some_and(|max| attempts.failed >= max)
        {
            let taken = Taken { attempts, ..taken };
            self.reject(taken, Cause::MaxAttempts, (why, text), effects);
            return;
        }
        self.end_turn(&taken);
        let delay_ms = match delay_ms {
            Some(delay_ms) => delay_ms,
            None if why.is_failure() => self.policies.retry_delay(attempts.failed, seq),
            None => 0,
        };
        let not_before_ms = if delay_ms == 0 { 0 } else { now_ms.saturating_add(delay_ms) };
        self.note_back(seq, Past { attempts, not_before_ms, ..self.past_of(seq) }, (why, text));
        self.oldest = self.oldest.min(position);
        let has = self.conditions_of(position);
        if delay_ms == 0 {
            self.make_ready(position);
        } else {
            self.delay(position, not_before_ms);
        }
        if has.key != 0 && self.keys.gives_way(has.key, position) {
            self.release_key(has.key, position);
        } else if has.key != 0 && self.keeps_key_order() {
            // With fair share, a message holds its key only from its first return on.
            self.hold_key(has.key, position);
            self.keys.note_ready(has.key, position);
        }
        self.note_deadline(position, has.deadline_ms);
        self.needs(Need::Turn);
        if self.policies.follows_rabbitmq() {
            self.sweep_after_return(now_ms, effects);
        }
    }

    /// Notes the new past of a message that has come back, for the next record.
    fn note_back(&mut self, seq: u64, past: Past, (why, text): (ReturnCause, &str)) {
        let unrecorded = self.unrecorded.entry(seq).or_default();
        unrecorded.past = past;
        if self.id.is_durable() {
            unrecorded.records += 1;
            self.unwritten_reason_bytes += text.len();
            let text = (!text.is_empty()).then(|| text.into());
            self.came_back.push((why, text, seq));
            self.needs(Need::Record);
        }
    }

    /// A message that was taken leaves for good: a transient one at once, a durable one by a
    /// record.
    #[inline]
    pub(crate) fn settle(&mut self, taken: Taken, cause: Cause, effects: &mut Effects) {
        self.totals.settled += 1;
        if self.has_turns() {
            self.end_turn(&taken);
        }
        self.leave(taken.entry(), cause, effects);
    }

    /// Removes an unacked message, but keeps its ordering key and that key's turn in use until
    /// [`Self::release_canceled`]. Returns the key, or 0 if it has none.
    pub(crate) fn cancel(&mut self, taken: Taken, effects: &mut Effects) -> u64 {
        let key = self.conditions_of(taken.position).key;
        self.count_lease_end(taken.size);
        self.totals.settled += 1;
        if key == 0 {
            self.end_turn(&taken);
        }
        self.keys.replace_holder(key, taken.position, CANCELED_HOLDER);
        self.leave(taken.entry(), Cause::Purged, effects);
        key
    }

    /// Lets the next message of a canceled one's key go.
    pub(crate) fn release_canceled(&mut self, key: u64) {
        self.end_turn_of(key);
        self.release_key(key, CANCELED_HOLDER);
    }

    /// Requeues a worker's job at a shutdown or an outage, so that the worker can get it back.
    pub(crate) fn reserve(&mut self, taken: Taken, now_ms: u64, effects: &mut Effects) {
        self.begin_reservations(now_ms);
        self.come_back(taken, (ReturnCause::Released, Some(RESERVED), ""), 0, effects);
    }

    /// The same of one that was not handled, with what its consumer said of it.
    pub(crate) fn reject(
        &mut self,
        taken: Taken,
        cause: Cause,
        said: (ReturnCause, &str),
        effects: &mut Effects,
    ) {
        self.settle(taken, cause, effects);
        self.note_death(&taken.entry(), (cause, taken.attempts), said);
    }

    /// Notes what was said of a message that left just now, if it became a dead letter. A record
    /// says so of a durable one: until it is moved it is one after a restart too.
    pub(crate) fn note_death(
        &mut self,
        &Entry { position, seq, .. }: &Entry,
        (cause, attempts): (Cause, Attempts),
        (why, text): (ReturnCause, &str),
    ) {
        if let Some(listed) = self.dead.pop_if_newest(seq) {
            let text = (!text.is_empty()).then(|| text.into());
            self.dead.push(Leaving { attempts, text, ..listed });
        } else if self.stored.chunks.state(position) != State::Dead {
            return;
        }
        if self.id.is_durable() {
            let failed = if cause == Cause::Rejected { REJECTED } else { attempts.failed };
            let attempts = Attempts { failed, ..attempts };
            self.note_back(
                seq,
                Past { attempts, not_before_ms: 0, ..self.past_of(seq) },
                (why, text),
            );
        }
    }

    /// Returns true if `NAME/dead` may keep the failed messages that have no other destination. A
    /// temporary queue would leave that queue behind.
    pub(crate) fn keeps_failures(&self) -> bool {
        let settings = &self.policies;
        let is_temporary = !settings.durable && (self.owner.is_some() || settings.auto_delete);
        let discards =
            settings.dead_letter.is_some() && settings.dead_letters() == DeadLetters::None;
        !is_temporary && !discards
    }

    /// Makes the reject that follows dead-letter a message, also without a destination.
    #[cold]
    pub(crate) fn require_dead_letter(&mut self, seq: u64) {
        let mut past = self.past_of(seq);
        past.attempts.failed = REJECTED;
        if self.keeps_failures() {
            self.unrecorded.entry(seq).or_default().past = past;
        }
    }

    #[inline(never)]
    fn becomes_dead_letter(&self, seq: u64, cause: Cause) -> bool {
        cause.is_death()
            && (self.policies.dead_letters() != DeadLetters::None
                || self.past_of(seq).attempts.failed == REJECTED && self.keeps_failures())
    }

    /// Returns why a message with this many failed attempts is a dead letter, if it is one.
    pub(crate) fn cause_of_death(&self, failed: u16) -> Option<Cause> {
        if failed == REJECTED {
            return Some(Cause::Rejected);
        }
        self.policies.max_attempts.is_some_and(|max| failed >= max).then_some(Cause::MaxAttempts)
    }

    /// Takes a message that nobody holds out for good.
    pub(crate) fn take_out(&mut self, entry: Entry, cause: Cause, effects: &mut Effects) {
        self.stored.chunks.hold(entry.position);
        self.leave(entry, cause, effects);
    }

    #[expect(clippy::inline_always, reason = "on the way of every message")]
    #[inline(always)]
    fn leave(&mut self, entry: Entry, cause: Cause, effects: &mut Effects) {
        if self.has_rare {
            self.leave_key(entry.position);
        }
        if cause == Cause::Acked {
            self.totals.acked += 1;
            effects.note_departure(self.id, entry.seq, cause, false);
            self.end(entry, cause, effects);
            return;
        }
        self.left.get_or_insert_default().add(cause, 1);
        effects.note_left(cause, 1);
        if self.becomes_dead_letter(entry.seq, cause) {
            self.push_dead_letter(&entry, cause);
            self.note_settling(entry.size);
        } else {
            if cause.is_death() {
                self.note_discarded(cause);
            }
            self.note_dropped(cause, 1, effects);
            effects.note_departure(self.id, entry.seq, cause, false);
            self.end(entry, cause, effects);
        }
    }

    /// Records that messages are gone without an ack, so that the broker can report them.
    #[inline(never)]
    pub(crate) fn note_dropped(&self, cause: Cause, count: u64, effects: &mut Effects) {
        let namespace = self.namespace;
        match effects.dropped.last_mut() {
            _ if count == 0 => {}
            Some(last)
                if (last.namespace, &last.queue, last.cause) == (namespace, &self.name, cause) =>
            {
                last.count += count;
            }
            _ => {
                effects.dropped.push(Dropped { namespace, queue: self.name.clone(), cause, count });
            }
        }
    }

    /// Releases the key of a message that leaves.
    #[inline(never)]
    fn leave_key(&mut self, position: Position) {
        let key = self.conditions_of(position).key;
        if key != 0 {
            self.release_key(key, position);
        }
    }

    /// Takes a message that nobody holds out of the order: it is about to be moved.
    pub(crate) fn begin_leaving(&mut self, entry: &Entry) {
        self.stored.chunks.hold(entry.position);
        self.leave_key(entry.position);
        self.note_settling(entry.size);
    }

    /// A message that was on its way out is not any more.
    pub(crate) fn unsettle(&mut self, size: u32) {
        self.settling_count = self.settling_count.saturating_sub(1);
        self.settling_bytes = self.settling_bytes.saturating_sub(u64::from(size));
    }

    fn note_settling(&mut self, size: u32) {
        self.settling_count += 1;
        self.settling_bytes += u64::from(size);
    }

    /// Takes a message that is held out of the list: a transient one at once, a durable one by a
    /// record.
    #[inline]
    pub(crate) fn end(&mut self, entry: Entry, cause: Cause, effects: &mut Effects) {
        let Entry { position, seq, size } = entry;
        if self.id.is_durable() {
            let is_kept = self.is_retaining && cause == Cause::Acked;
            let cause = if is_kept { Cause::Retained } else { cause };
            self.settled.push((position, seq, cause));
            self.note_settling(size);
            self.needs(Need::Record);
        } else {
            self.stored.chunks.kill(position);
            effects.freed.push(seq);
            self.needs(Need::Memory);
            if !self.unrecorded.is_empty() {
                self.forget_history(&[(seq, seq)]);
            }
        }
    }

    /// Drops the volatile state of messages that have left.
    #[inline(never)]
    fn forget_history(&mut self, ranges: &[SeqRange]) {
        for &(first, last) in ranges.iter().filter(|(first, last)| first <= last) {
            self.unrecorded.extract_if(first..=last, |_, _| true).for_each(drop);
            if let Some(suspects) = &mut self.suspects {
                suspects.clear(first, last);
            }
        }
    }

    /// Returns true if consumers fail messages faster than the WAL takes their reasons. Nacks
    /// cannot wait, so the next deliveries do.
    #[inline]
    pub(crate) fn has_many_unwritten_reasons(&self) -> bool {
        self.unwritten_reason_bytes >= UNWRITTEN_REASON_BYTES_MAX
    }

    /// Gives the records about what was settled and came back since the last call.
    pub(crate) fn write(&mut self, now_ms: u64, mut write: impl FnMut(&Record<'_>)) {
        let queue = self.id;
        let mut ranges: Vec<SeqRange> = Vec::new();
        self.settled.sort_unstable_by_key(|(position, _, cause)| (*cause, *position));
        for same in self.settled.chunk_by(|a, b| a.2 == b.2) {
            for part in same.chunks(STEP_MESSAGES_MAX * 4) {
                ranges.clear();
                let mut last = None;
                for (position, seq, _) in part {
                    match ranges.last_mut() {
                        // Only neighbours: a range covers nothing that was not settled.
                        Some(range) if last == Some(position.0) => range.1 = *seq,
                        _ => ranges.push((*seq, *seq)),
                    }
                    last = Some(position.0 + 1);
                }
                write(&Record::Settled { queue, cause: part[0].2, ranges: &ranges });
            }
        }
        self.settled.clear();
        if self.settled.capacity().max(self.came_back.capacity()) > KEPT_OUTCOMES {
            self.needs(Need::Memory);
        }
        if self.came_back.is_empty() {
            return;
        }
        if self.has_many_unwritten_reasons() {
            self.needs(Need::Turn);
        }
        self.unwritten_reason_bytes = 0;
        let mut messages = Vec::new();
        let mut came_back = std::mem::take(&mut self.came_back);
        came_back.sort_unstable();
        for same in came_back.chunk_by(|a, b| (a.0, &a.1) == (b.0, &b.1)) {
            for part in same.chunks(STEP_MESSAGES_MAX * 4) {
                messages.clear();
                // How it is now: what came back twice has two records, in any order.
                messages.extend(part.iter().filter_map(|(.., seq)| {
                    let Past { attempts, not_before_ms, .. } = self.past_of(*seq);
                    // One that is gone meanwhile has no past.
                    let has_any = attempts != Attempts::default() || not_before_ms > 0;
                    if !has_any {
                        self.note_recorded(*seq);
                    }
                    has_any.then_some(Back { seq: *seq, attempts, not_before_ms })
                }));
                if messages.is_empty() {
                    continue;
                }
                let (cause, time_ms) = (Some(part[0].0), now_ms);
                let text = part[0].1.as_deref().unwrap_or_default();
                let messages = &messages;
                write(&Record::Returned { queue, cause, time_ms, messages, text, note: 0 });
            }
        }
        came_back.clear();
        self.came_back = came_back;
    }

    /// Frees the lists of outcomes that a burst has left empty. Many queues would each keep theirs.
    pub(super) fn shrink_outcomes(&mut self) {
        if self.settled.is_empty() && self.came_back.is_empty() {
            self.settled.shrink_to(KEPT_OUTCOMES);
            self.came_back.shrink_to(KEPT_OUTCOMES);
        }
    }

    /// Applies a record that takes messages out. Says how many there were.
    #[inline]
    pub(crate) fn remove(&mut self, ranges: &[SeqRange], cause: Cause) -> u64 {
        let fate = Fate::from(cause);
        let (gone, bytes) = self.stored.remove(ranges, fate);
        self.needs(Need::Memory);
        if fate == Fate::Forgotten {
            self.forgot(bytes);
            return gone;
        }
        self.settling_count = self.settling_count.saturating_sub(gone);
        self.settling_bytes = self.settling_bytes.saturating_sub(bytes);
        if fate == Fate::Retained
            && let Some((first, _)) = ranges.first()
        {
            self.note_retained(*first);
        }
        if !self.unrecorded.is_empty() || self.suspects.is_some() {
            self.forget_history(ranges);
        }
        gone
    }

    /// Applies a record about messages that came back. Says how many of them are there.
    pub(crate) fn note_returned(&mut self, messages: &[Back], note: u64) -> u64 {
        let mut count = 0;
        for back in messages {
            let is_own = self.note_recorded(back.seq);
            let Some(position) = self.stored.note_returned(back, note) else { continue };
            count += 1;
            // A replayed record has to do what `come_back` did.
            if !is_own && StateSet::FREE.contains(self.stored.chunks.state(position)) {
                match back.not_before_ms {
                    0 => self.make_ready(position),
                    due_ms => self.delay(position, due_ms),
                }
            }
        }
        self.needs(Need::Memory);
        count
    }

    /// Counts off one record about a returned message. Returns false if none was on its way.
    fn note_recorded(&mut self, seq: u64) -> bool {
        let Some(Unrecorded { records, .. }) = self.unrecorded.get_mut(&seq) else { return false };
        *records = records.saturating_sub(1);
        if *records == 0 {
            self.unrecorded.remove(&seq);
        }
        true
    }
}
