//! The outcomes of a queue's messages (acknowledged, requeued or dead-lettered), and the records
//! that store them.

use super::chunks::Entry;
use super::ready::Rank;
use super::retention::Fate;
use super::stored::Past;
use super::{DeadLetters, Leaving, Need, Queue, Taken};
use crate::delivery::{Attempts, Cause, ReturnCause};
use crate::effect::Dropped;
use crate::effect::Effects;
use crate::limits::STEP_MESSAGES_MAX;
use crate::record::{Back, Record, SeqRange};

/// Stands for the number of failed attempts of a message that a consumer rejected.
const REJECTED: u16 = u16::MAX;

/// Returns true for the causes that dead-letter a message if it has a destination.
fn is_death(cause: Cause) -> bool {
    matches!(cause, Cause::Rejected | Cause::Expired | Cause::Overflow | Cause::MaxAttempts)
}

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
        self.note_back((why, text), seq);
        self.past.insert(seq, Past { attempts, not_before_ms, ..self.past_of(seq) });
        self.stored.chunks.set_held(position, false);
        self.oldest = self.oldest.min(position);
        let has = self.conditions_of(position);
        let rank = Rank::new(has.priority, position);
        let keeps_key =
            has.key != 0 && !self.ready.give_way(has.key, position, &self.stored.chunks);
        if delay_ms == 0 {
            self.ready.back.insert(rank);
        } else {
            // With fair share, a message holds its key only from its first delayed retry on.
            if keeps_key && self.keeps_key_order() {
                self.ready.hold_key(has.key, position);
            }
            self.ready.delayed.insert((not_before_ms, rank), taken.size);
            self.needs(Need::Timer);
        }
        if !self.dues.is_unused() {
            self.look_again(position);
        }
        self.needs(Need::Turn);
        if self.policies.follows_rabbitmq() {
            self.sweep_after_return(now_ms, effects);
        }
    }

    /// Notes that a message came back: a record says so.
    fn note_back(&mut self, (why, text): (ReturnCause, &str), seq: u64) {
        if self.id.is_durable() {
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

    /// The same of one that was not handled, with what its consumer said of it.
    pub(crate) fn reject(
        &mut self,
        taken: Taken,
        cause: Cause,
        said: (ReturnCause, &str),
        effects: &mut Effects,
    ) {
        self.settle(taken, cause, effects);
        self.note_death(taken.seq, taken.attempts, said);
    }

    /// Notes what was said of a message that left just now, if it became a dead letter. A record
    /// says so of a durable one: until it is moved it is one after a restart too.
    pub(crate) fn note_death(
        &mut self,
        seq: u64,
        attempts: Attempts,
        (why, text): (ReturnCause, &str),
    ) {
        let Some(last) = self.dead.back_mut().filter(|last| last.seq == seq) else { return };
        last.attempts = attempts;
        last.text = (!text.is_empty()).then(|| text.into());
        if self.id.is_durable() {
            let is_rejected = last.cause == Cause::Rejected;
            let failed = if is_rejected { REJECTED } else { attempts.failed };
            let attempts = Attempts { failed, ..attempts };
            self.past.insert(seq, Past { attempts, not_before_ms: 0, ..self.past_of(seq) });
            self.note_back((why, text), seq);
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
            self.past.insert(seq, past);
        }
    }

    #[inline(never)]
    fn becomes_dead_letter(&self, seq: u64, cause: Cause) -> bool {
        is_death(cause)
            && (self.policies.dead_letters() != DeadLetters::None
                || self.past_of(seq).attempts.failed == REJECTED && self.keeps_failures())
    }

    /// Why a message with that past is a dead letter, if it is one.
    pub(crate) fn cause_of_death(&self, past: &Past) -> Option<Cause> {
        if past.attempts.failed == REJECTED {
            return Some(Cause::Rejected);
        }
        let is_last = |max| past.attempts.failed >= max;
        self.policies.max_attempts.is_some_and(is_last).then_some(Cause::MaxAttempts)
    }

    /// Takes a message that nobody holds out for good.
    pub(crate) fn take_out(&mut self, entry: Entry, cause: Cause, effects: &mut Effects) {
        self.stored.chunks.set_held(entry.position, true);
        self.leave(entry, cause, effects);
    }

    #[expect(clippy::inline_always, reason = "on the way of every message")]
    #[inline(always)]
    fn leave(&mut self, entry: Entry, cause: Cause, effects: &mut Effects) {
        if self.has_rare || !self.ready.delayed.is_empty() {
            self.forget_conditions(&entry);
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
            self.dead.push_back(self.leaving(&entry, cause));
            self.note_settling(entry.size);
            self.needs(Need::Mover);
        } else {
            if is_death(cause) {
                self.note_discarded();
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

    /// Nobody waits for a message any more: neither for its time nor for its key.
    fn forget_conditions(&mut self, entry: &Entry) {
        let has = self.conditions_of(entry.position);
        let rank = Rank::new(has.priority, entry.position);
        if !self.ready.delayed.is_empty() {
            let of_past = self.past_of(entry.seq).not_before_ms;
            for not_before_ms in [has.not_before_ms, of_past] {
                self.ready.delayed.remove((not_before_ms, rank));
            }
        }
        if has.key != 0 && self.ready.release_key(has.key, entry.position, &self.stored.chunks) {
            self.needs(Need::Turn);
        }
    }

    /// Takes a message that nobody holds out of the order: it is about to be moved.
    pub(crate) fn begin_leaving(&mut self, entry: &Entry) {
        self.stored.chunks.set_held(entry.position, true);
        self.forget_conditions(entry);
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
            if !self.past.is_empty() {
                self.forget_history(&[(seq, seq)]);
            }
        }
    }

    /// Drops the volatile state of messages that have left.
    #[inline(never)]
    fn forget_history(&mut self, ranges: &[SeqRange]) {
        for &(first, last) in ranges.iter().filter(|(first, last)| first <= last) {
            self.past.extract_if(first..=last, |_, _| true).for_each(drop);
            if let Some(suspects) = &mut self.suspects {
                suspects.clear(first, last);
            }
        }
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
        if self.came_back.is_empty() {
            return;
        }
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

    /// Applies a record that takes messages out. Says how many there were.
    #[inline]
    pub(crate) fn remove(&mut self, ranges: &[SeqRange], cause: Cause) -> u64 {
        let fate = Fate::from(cause);
        let (gone, bytes) = self.stored.remove(ranges, fate);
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
        if !self.past.is_empty() || self.suspects.is_some() {
            self.forget_history(ranges);
        }
        gone
    }

    /// Applies a record about messages that came back. Says how many of them are there.
    pub(crate) fn note_returned(&mut self, messages: &[Back], note: u64) -> u64 {
        for Back { seq, attempts, not_before_ms } in messages {
            let stated = |past: &Past| {
                past.attempts.deliveries <= attempts.deliveries
                    && past.attempts.failed <= attempts.failed
                    && past.not_before_ms == *not_before_ms
            };
            if self.past.get(seq).is_some_and(stated) {
                self.past.remove(seq);
            }
        }
        self.stored.note_returned(messages, note)
    }

    /// Gives the dead letters that nobody moves yet, as many as are `left`.
    pub(crate) fn take_dead(&mut self, left: &mut usize, found: &mut Vec<Leaving>) {
        let count = self.dead.len().min(*left);
        found.extend(self.dead.drain(..count));
        *left -= count;
        if !self.dead.is_empty() {
            self.needs(Need::Mover);
        }
    }

    pub(crate) fn leaving(&self, entry: &Entry, cause: Cause) -> Leaving {
        let Past { attempts, .. } = self.past_of(entry.seq);
        let note = self.stored.past.get(&entry.seq).map_or(0, |past| past.notes[0]);
        let Entry { seq, size, .. } = *entry;
        let (queue, attempts) = (self.id, attempts.known());
        Leaving { queue, seq, size, cause, attempts, text: None, note, is_unroutable: false }
    }
}
