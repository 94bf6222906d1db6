//! Selects the next message of a queue, and takes it for delivery.

use super::chunk::history::Past;
use super::chunk::states::{State, StateSet};
use super::chunks::{Absent, Entry, Position, split};
use super::delays::due_ms;
use super::ready::{First, Rank, ranked};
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
        self.ready.now_ms = now_ms;
        self.search_keys(effects);
        if self.fair.is_some() {
            return self.next_in_turn(now_ms, effects);
        }
        for _ in 0..STEP_MESSAGES_MAX {
            let has_room = !self.has_rare || !self.keys.is_full();
            let Some((rank, entry)) = self.candidate(has_room, effects) else {
                if self.search_keys(effects) {
                    continue;
                }
                return None;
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

    /// Returns the first message that may be deliverable, or requests its page.
    #[inline]
    pub(super) fn candidate(
        &mut self,
        can_start_key: bool,
        effects: &mut Effects,
    ) -> Option<(Rank, Entry)> {
        self.first(can_start_key).unwrap_or_else(|absent| {
            self.await_page(&absent, effects);
            None
        })
    }

    #[inline]
    fn first(&mut self, can_start_key: bool) -> First {
        if can_start_key { self.ready.first(&self.stored.chunks) } else { self.first_at_limit() }
    }

    /// Returns the first message that needs no further key: it has a priority, or holds its key.
    #[cold]
    fn first_at_limit(&mut self) -> First {
        match self.ready.first_from(1, &self.stored.chunks) {
            Ok(None) => ranked(0, self.keys.first_ready(&self.stored.chunks)),
            first => first,
        }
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
        if let Some(cause) = self.cause_of_death(past.attempts.failed) {
            self.take_out(*entry, cause, effects);
            return false;
        }
        let key = if self.keeps_key_order() { has.key } else { 0 };
        let retry_ms = due_ms(past.not_before_ms, self.reserved_until_ms);
        let not_before_ms = has.not_before_ms.max(retry_ms);
        // A retry keeps its turn, even if an earlier message has the key after a restart. A message
        // that was published with a delay joins the line only when it is due.
        let is_due = not_before_ms <= now_ms && (key == 0 || !self.awaits_timers(entry, past));
        let needs_key = key != 0 && (retry_ms > now_ms || is_due);
        if needs_key && self.keys.has_to_wait(key, entry.position) {
            self.block(rank);
            return false;
        }
        if !is_due {
            self.ready.pass(rank);
            self.delay(entry.position, not_before_ms);
            if needs_key {
                self.hold_key(key, entry.position);
            }
            return false;
        }
        true
    }

    /// Returns true for a message that was published with a delay, until the timers make it ready.
    /// They go in order, whereas the cursor may have passed an older one with its key.
    fn awaits_timers(&self, entry: &Entry, past: &Past) -> bool {
        past.not_before_ms == 0 && self.stored.chunks.state(entry.position) == State::Delayed
    }

    /// Marks a message that has joined a line.
    pub(super) fn block(&mut self, rank: Rank) {
        self.ready.pass(rank);
        self.stored.chunks.set_state(rank.position(), State::Blocked);
        self.needs(Need::Memory);
    }

    /// Makes all blocked messages ready, so that the cursors put them into their lines again.
    pub(crate) fn unblock_all(&mut self) {
        for place in &mut self.stored.chunks.places {
            if place.chunk.next(&StateSet::BLOCKED, 0).is_some() {
                place.chunk.set_all(&StateSet::BLOCKED, State::Ready);
            }
        }
        self.keys.lines.clear();
        self.fair.iter_mut().for_each(|fair| fair.lines.clear());
        self.keys.note_all_ready();
        self.ready.go_back(Position::default());
    }

    pub(super) fn hold_key(&mut self, key: u64, position: Position) {
        self.keys.hold(key, position);
        self.needs(Need::Memory);
    }

    /// Ends a message's hold on its key, which lets the next one go.
    pub(super) fn release_key(&mut self, key: u64, position: Position) {
        let was_full = self.keys.is_full();
        if let Some(next) = self.keys.release(key, position, &self.stored.chunks) {
            self.unblock(next);
        }
        if was_full || self.keys.lines.is_searching() {
            self.needs(Need::Turn);
        }
    }

    /// Makes the new holder of a key ready. Its entry need not be in memory.
    fn unblock(&mut self, position: Position) {
        let (number, index) = split(position);
        if let Some(place) = self.stored.chunks.place_mut(number)
            && place.chunk.states.get(index) == State::Blocked
        {
            place.chunk.states.set(index, State::Ready);
        }
        self.ready.note_ready(Rank::new(0, position), 1);
        self.needs(Need::Turn);
    }

    /// Does one step of the search for the next messages of free keys. Returns false if there is no
    /// search, or if it waits for a page.
    #[inline]
    pub(super) fn search_keys(&mut self, effects: &mut Effects) -> bool {
        self.has_rare && self.keys.lines.is_searching() && self.search_chunk(effects)
    }

    #[cold]
    fn search_chunk(&mut self, effects: &mut Effects) -> bool {
        let found = self.keys.lines.search(&self.stored.chunks);
        let Ok(keys) = found.map_err(|absent| self.await_page(&absent, effects)) else {
            return false;
        };
        for key in keys {
            if let Some(next) = self.keys.promote(key, &self.stored.chunks) {
                self.unblock(next);
            }
        }
        self.needs(Need::Turn);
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
        self.release_key(self.conditions_of(taken.position).key, taken.position);
    }

    /// Takes the message that is [next](Self::next).
    #[inline]
    pub(crate) fn take(&mut self, next: &Taken, now_ms: u64, wanted: &mut Vec<u64>) {
        let Taken { position, attempts, .. } = *next;
        if attempts.deliveries > 0 {
            self.failures.get_or_insert_default().redelivered += 1;
        }
        let has = self.conditions_of(position);
        self.stored.chunks.hold(position);
        let was_at_cursor = self.ready.pass(Rank::new(has.priority, position));
        if self.has_turns() {
            self.take_turn(has.key, now_ms);
            if has.key != 0 {
                self.keys.confirm_holder(has.key, position);
            }
        } else if has.key != 0 {
            self.hold_key(has.key, position);
        }
        let (chunk, _) = split(position);
        if was_at_cursor && chunk != self.chunk {
            self.enter_chunk(chunk, wanted);
        }
    }

    /// Notes the chunk that a cursor has reached, and requests the page of the one after it.
    #[cold]
    fn enter_chunk(&mut self, number: u64, wanted: &mut Vec<u64>) {
        self.chunk = number;
        let chunks = &self.stored.chunks;
        let next = chunks.places.get(chunks.slot(number + 1));
        if let Some(place) =
            next.filter(|it| it.chunk.is_cold() && it.chunk.sums.delayed.count == 0)
        {
            place.want_once(wanted);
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
        self.stored.chunks.hold(position);
        if let Some(fair) = &mut self.fair {
            fair.reopen(has.key);
        }
        if has.key != 0 && self.keeps_key_order() {
            self.keys.share(has.key, position);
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
            && self.unrecorded.is_empty()
            && split(self.ready.cursor).0 == self.chunk;
        let attempts = Attempts::default();
        is_plain
            && self.stored.chunks.take_run(&mut self.ready.cursor, |entry| {
                let Entry { seq, position, size } = entry;
                hand(Taken { seq, position, size, attempts })
            })
    }

    /// Requests the page of a message, unless that is on its way.
    #[cold]
    pub(super) fn ask(&self, absent: &Absent, wanted: &mut Vec<u64>) {
        if let Some(place) = self.stored.chunks.place(split(absent.position).0) {
            place.want_once(wanted);
        }
    }

    /// Like [`Self::ask`], for a page that deliveries wait for.
    #[cold]
    pub(super) fn await_page(&mut self, absent: &Absent, effects: &mut Effects) {
        self.awaits_page = true;
        self.ask(absent, &mut effects.wanted);
    }

    /// Resumes all work that may have waited for a chunk. Its page has arrived, or has to be
    /// requested again.
    pub(crate) fn stop_waiting(&mut self, number: u64) {
        if let Some(place) = self.stored.chunks.place_mut(number) {
            *place.is_wanted.get_mut() = false;
        }
        self.awaits_page = false;
        self.delays.stop_waiting(number);
        self.deadlines.stop_waiting(number);
        self.dead.retry_ms = 0;
        self.look_at_retained();
        self.needs |= Need::Turn as u8 | Need::Room as u8 | Need::Timer as u8 | Need::Memory as u8;
    }

    /// Returns true if a page is being loaded that has the next message, or one that is due.
    pub(crate) fn is_loading(&mut self) -> bool {
        self.delays.awaited().is_some() || self.is_waiting()
    }

    /// Returns true if the next message is not in memory.
    pub(crate) fn is_waiting(&mut self) -> bool {
        if self.has_turns() {
            return self.awaits_page;
        }
        self.awaits_page && self.keys.lines.is_searching()
            || self.first(!self.keys.is_full()).is_err()
    }
}
