//! Selects the next message of a queue, and takes it for delivery.

use super::chunks::{Entry, split};
use super::ready::Rank;
use super::stored::Past;
use super::{Need, Queue, Taken};
use crate::delivery::{Attempts, Cause};
use crate::effect::Effects;
use crate::limits::STEP_MESSAGES_MAX;

impl Queue {
    /// Returns the next message to deliver. If it is not in memory, this requests its page and
    /// returns `None`. Earlier messages that cannot be delivered are removed or skipped, up to
    /// [`STEP_MESSAGES_MAX`] per call.
    #[inline]
    pub(crate) fn next(&mut self, now_ms: u64, effects: &mut Effects) -> Option<Taken> {
        if self.fair.is_some() {
            return self.next_in_turn(now_ms, effects);
        }
        for _ in 0..STEP_MESSAGES_MAX {
            let (rank, entry) = match self.ready.first(&self.stored.chunks) {
                Ok(next) => next?,
                Err(page) => {
                    self.ask(page, &mut effects.wanted);
                    return None;
                }
            };
            let past = self.past_of(entry.seq);
            let is_free = !self.has_rare && past.not_before_ms == 0 && past.attempts.failed == 0;
            if is_free || self.may_go((rank, &entry), (&past, now_ms), effects) {
                let Entry { position, seq, size } = entry;
                return Some(Taken { seq, position, size, attempts: past.attempts });
            }
        }
        // There may be more behind what was in the way.
        self.needs(Need::Turn);
        None
    }

    /// Returns true if nothing is in the way of a message. Otherwise it leaves, or waits.
    pub(super) fn may_go(
        &mut self,
        (rank, entry): (Rank, &Entry),
        (past, now_ms): (&Past, u64),
        effects: &mut Effects,
    ) -> bool {
        let has = self.stored.chunks.conditions(entry.position);
        if has.deadline_ms <= now_ms && !self.arrivals.contains_key(&entry.seq) {
            self.take_out(*entry, Cause::Expired, effects);
            return false;
        }
        if let Some(cause) = self.cause_of_death(past) {
            self.take_out(*entry, cause, effects);
            return false;
        }
        let key = if self.keeps_key_order() { has.key } else { 0 };
        let not_before_ms = has.not_before_ms.max(past.not_before_ms);
        if key != 0 && past.not_before_ms > now_ms && self.ready.has_to_wait(key, entry.position) {
            // After a restart, an earlier message can hold the key of a retry, which must not lose
            // its turn.
            self.ready.pass(rank);
            return false;
        }
        if not_before_ms > now_ms {
            self.ready.pass(rank);
            self.ready.delayed.insert((not_before_ms, rank), entry.size);
            self.needs(Need::Timer);
            if key != 0 && past.not_before_ms > now_ms {
                // One that is tried again is not overtaken.
                self.ready.hold_key(key, entry.position);
            }
            return false;
        }
        if key != 0 && self.ready.has_to_wait(key, entry.position) {
            self.ready.pass(rank);
            return false;
        }
        true
    }

    /// Returns true if ordering keys take turns.
    pub(super) fn has_turns(&self) -> bool {
        self.policies.fair_share
    }

    /// Returns true if the messages of an ordering key finish in order.
    pub(super) fn keeps_key_order(&self) -> bool {
        !self.has_turns() || self.policies.key_concurrency == Some(1)
    }

    /// Lets the next message of an ordering key follow one that is still unacked.
    #[cold]
    pub(crate) fn free_key(&mut self, taken: &Taken) {
        self.end_turn_early(taken);
        let key = self.conditions_of(taken.position).key;
        self.ready.release_key(key, taken.position, &self.stored.chunks);
    }

    /// Takes the message that is [next](Self::next).
    #[inline]
    pub(crate) fn take(&mut self, next: &Taken, now_ms: u64, wanted: &mut Vec<u64>) {
        let Taken { position, attempts, .. } = *next;
        if attempts.deliveries > 0 {
            self.failures.get_or_insert_default().redelivered += 1;
        }
        let has = self.conditions_of(position);
        self.stored.chunks.set_held(position, true);
        self.ready.pass(Rank::new(has.priority, position));
        if self.has_turns() {
            self.take_turn(has.key, now_ms);
            if has.key != 0 {
                self.ready.confirm_holder(has.key, position);
            }
        } else if has.key != 0 {
            self.ready.hold_key(has.key, position);
        }
        let (chunk, _) = split(position);
        if chunk != self.chunk {
            // On entering a chunk the one behind it is asked for.
            self.chunk = chunk;
            if let Some(page) = self.stored.chunks.cold_behind(position) {
                self.ask(page, wanted);
            }
        }
    }

    /// Takes a message out of order, because an earlier leader has delivered it with this attempt
    /// number. Returns `None` if the log has the end of that delivery.
    pub(crate) fn take_again(&mut self, entry: Entry, attempt: u16) -> Option<Taken> {
        let (Entry { seq, position, size }, past) = (entry, self.past_of(entry.seq));
        if past.attempts.deliveries >= attempt && attempt < u16::MAX {
            return None;
        }
        let has = self.conditions_of(position);
        self.stored.chunks.set_held(position, true);
        for due_ms in [has.not_before_ms, past.not_before_ms] {
            self.ready.delayed.remove((due_ms, Rank::new(has.priority, position)));
        }
        if let Some(fair) = &mut self.fair {
            fair.reopen(has.key);
        }
        if has.key != 0 && self.keeps_key_order() {
            self.ready.share_key(has.key, position);
        }
        let attempts = Attempts { deliveries: attempt.saturating_sub(1), ..past.attempts };
        Some(Taken { seq, position, size, attempts })
    }

    /// Takes messages without conditions or earlier attempts from the cursor's chunk, while `hand`
    /// returns true. The caller takes all others one at a time. Returns true if the queue is known
    /// to have no further message.
    #[inline]
    pub(crate) fn take_run(&mut self, mut hand: impl FnMut(Taken) -> bool) -> bool {
        let is_plain = !self.has_rare
            && !self.has_turns()
            && self.ready.is_in_order()
            && self.past.is_empty()
            && self.stored.past.is_empty()
            && split(self.ready.cursor).0 == self.chunk;
        let attempts = Attempts::default();
        is_plain
            && self.stored.chunks.take_run(&mut self.ready.cursor, |entry| {
                let Entry { seq, position, size } = entry;
                hand(Taken { seq, position, size, attempts })
            })
    }

    pub(super) fn ask(&mut self, page: u64, wanted: &mut Vec<u64>) {
        if self.asked != page {
            self.asked = page;
            wanted.push(page);
        }
    }

    /// A page that it asked for came, or will not.
    pub(crate) fn stop_asking(&mut self, page: u64) {
        if self.asked == page {
            self.asked = 0;
        }
        self.look_at_retained();
        self.needs |= Need::Turn as u8 | Need::Room as u8;
    }

    /// Returns true if the next message is not in memory.
    pub(crate) fn is_waiting(&mut self) -> bool {
        self.has_turns() && self.asked != 0 || self.ready.first(&self.stored.chunks).is_err()
    }
}
