//! The dead letters that are still in their queue, until the mover takes them.
//!
//! The first ones are listed in the order of their deaths, within limits for the queue and for all
//! queues together. Later ones are *parked*: they only get a state, so their entries can leave
//! memory. They follow in *passes*, each in the order of the queue.
//!
//! A message without an ordering key that expires during a pass waits for the next one, unless it
//! expired no later than others in the pass. Scattered deadlines park a few letters in every chunk,
//! so the search would otherwise keep returning to the first chunks. A letter with a key, or one
//! that did not expire, merges the two passes if the search is already past it.

use super::chunk::states::{State, StateSet};
use super::chunks::{Entry, Next, Position};
use super::{Leaving, Need, Queue};
use crate::conditions::NEVER;
use crate::delivery::Cause;
use crate::effect::Effects;
use crate::limits::CHUNK_ENTRIES;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const LISTED_MAX: usize = 2 * CHUNK_ENTRIES;
/// While the lists of all queues take this much memory, each lists only [`LISTED_MIN`].
const SHARED_BYTES_MAX: usize = 4 << 20;
const LISTED_MIN: usize = 32;
/// The interval at which parked messages are checked while a page or a record is on its way.
const RETRY_MS: u64 = 50;
/// The most parked messages that one step lists or skips.
const SEARCH_MAX: usize = 4 * LISTED_MAX;

/// A search for parked messages.
#[derive(Debug, Default)]
struct Pass {
    positions: Range<Position>,
    /// The latest deadline of the expired messages that belong to it.
    expired_ms: u64,
}

impl Pass {
    fn include(&mut self, position: Position) {
        self.extend(position..position.after());
    }

    fn extend(&mut self, more: Range<Position>) {
        let Range { start, end } = self.positions;
        self.positions = if start < end { start.min(more.start)..end.max(more.end) } else { more };
    }
}

#[derive(Debug, Default)]
pub(crate) struct DeadLetterList {
    listed: VecDeque<Leaving>,
    /// The memory of the listed letters of all queues.
    shared_bytes: Arc<AtomicUsize>,
    /// The number of letters that the mover has taken, and that wait for their destination.
    pub(crate) held_by_mover: u64,
    parked: u64,
    /// The remaining part of the current pass. Each parked message belongs to it or to the next.
    pass: Pass,
    /// Its `expired_ms` is the latest deadline of any message that was parked on expiry.
    next_pass: Pass,
    pub(super) retry_ms: u64,
}

impl DeadLetterList {
    /// Joins the lists of the other queues. Must be called while the list is empty.
    pub(crate) fn share(&mut self, shared_bytes: &Arc<AtomicUsize>) {
        self.shared_bytes = Arc::clone(shared_bytes);
    }

    pub(crate) fn len(&self) -> u64 {
        self.listed.len() as u64 + self.parked
    }

    pub(super) fn is_full(&self) -> bool {
        self.listed.len() >= self.listed_max()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.listed.capacity() * size_of::<Leaving>()
    }

    fn listed_max(&self) -> usize {
        let has_room = self.shared_bytes.load(Ordering::Relaxed) < SHARED_BYTES_MAX;
        if has_room { LISTED_MAX } else { LISTED_MIN }
    }

    pub(super) fn push(&mut self, leaving: Leaving) {
        self.shared_bytes.fetch_add(leaving.memory_bytes(), Ordering::Relaxed);
        self.listed.push_back(leaving);
    }

    /// Removes the newest listed letter, if it has this number.
    pub(super) fn pop_if_newest(&mut self, seq: u64) -> Option<Leaving> {
        let newest = self.listed.pop_back_if(|newest| newest.seq == seq)?;
        self.shared_bytes.fetch_sub(newest.memory_bytes(), Ordering::Relaxed);
        Some(newest)
    }

    fn drain(&mut self, count: usize) -> impl Iterator<Item = Leaving> {
        let bytes = self.listed.iter().take(count).map(Leaving::memory_bytes).sum();
        self.shared_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.listed.drain(..count)
    }

    /// `deadline_ms` is only set for a message that has expired and has no ordering key.
    fn park(&mut self, position: Position, deadline_ms: Option<u64>) {
        if self.parked == 0 {
            self.pass.positions = Range::default();
        }
        self.parked += 1;
        let Range { start, end } = self.pass.positions;
        if position >= end || deadline_ms.is_some_and(|it| it > self.pass.expired_ms) {
            self.next_pass.include(position);
        } else if position < start && deadline_ms.is_none() {
            // Otherwise, each return would skip the same letters of the next pass again.
            self.next_pass.extend(position..end);
            self.start_next_pass();
        } else {
            self.pass.positions.start = start.min(position);
        }
    }

    fn start_next_pass(&mut self) {
        let positions = std::mem::take(&mut self.next_pass.positions);
        if positions.is_empty() {
            self.parked = 0;
        }
        self.pass = Pass { positions, expired_ms: self.next_pass.expired_ms };
    }

    /// Returns when more parked messages can be listed.
    pub(super) fn next_ms(&self) -> u64 {
        let has_room = self.listed.len() < self.listed_max() / 2;
        if self.parked > 0 && has_room { self.retry_ms } else { NEVER }
    }
}

impl Drop for DeadLetterList {
    fn drop(&mut self) {
        drop(self.drain(self.listed.len()));
    }
}

impl Leaving {
    /// Returns the memory that it takes in a list.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.text.as_deref().map_or(0, str::len)
    }
}

impl Queue {
    /// Passes a held message on to the mover.
    pub(super) fn push_dead_letter(&mut self, entry: &Entry, cause: Cause) {
        if self.id.is_durable() && (self.dead.parked > 0 || self.dead.is_full()) {
            let has = self.conditions_of(entry.position);
            let (dead, is_expired) = (&mut self.dead, cause == Cause::Expired);
            if is_expired {
                dead.next_pass.expired_ms = dead.next_pass.expired_ms.max(has.deadline_ms);
            }
            dead.park(entry.position, (is_expired && has.key == 0).then_some(has.deadline_ms));
            self.stored.chunks.set_state(entry.position, State::Dead);
        } else {
            self.dead.push(self.leaving(entry, cause));
            self.needs(Need::Mover);
        }
    }

    /// Gives the dead letters that nobody moves yet, up to `count_max`.
    pub(crate) fn take_dead(
        &mut self,
        (count_max, now_ms): (usize, u64),
        found: &mut Vec<Leaving>,
        effects: &mut Effects,
    ) {
        found.extend(self.dead.drain(self.dead.listed.len().min(count_max)));
        self.unpark_dead_letters(now_ms, effects);
        if self.dead.listed.is_empty() {
            self.dead.listed.shrink_to(LISTED_MIN);
        } else {
            self.needs(Need::Mover);
        }
        self.needs(Need::Timer);
        if self.is_holding() {
            self.needs(Need::Room);
        }
    }

    pub(super) fn unpark_dead_letters(&mut self, now_ms: u64, effects: &mut Effects) {
        if self.dead.next_ms() > now_ms {
            return;
        }
        self.dead.retry_ms = now_ms + RETRY_MS;
        for _ in 0..SEARCH_MAX {
            if self.dead.parked == 0 || self.dead.is_full() {
                self.dead.retry_ms = 0;
                return;
            }
            let Range { start, end } = self.dead.pass.positions;
            match self.stored.chunks.next_in(&StateSet::DEAD, start) {
                Next::Entry(entry) if entry.position < end => {
                    // The consumer's reason is in that record.
                    if self.unrecorded.contains_key(&entry.seq) {
                        return;
                    }
                    self.unpark(&entry);
                }
                Next::Cold(absent) if absent.position < end => {
                    return self.ask(&absent, &mut effects.wanted);
                }
                _ => self.dead.start_next_pass(),
            }
        }
    }

    /// Lists a parked message, unless it belongs to the next pass.
    fn unpark(&mut self, entry: &Entry) {
        let cause = self.cause_of_parked(entry);
        self.dead.pass.positions.start = entry.position.after();
        let has = self.conditions_of(entry.position);
        if cause == Cause::Expired && has.key == 0 && has.deadline_ms > self.dead.pass.expired_ms {
            return self.dead.next_pass.include(entry.position);
        }
        self.stored.chunks.set_state(entry.position, State::Held);
        self.dead.push(self.leaving(entry, cause));
        self.dead.parked -= 1;
        self.needs(Need::Mover);
    }

    fn cause_of_parked(&self, entry: &Entry) -> Cause {
        let (past, has) = (self.past_of(entry.seq), self.conditions_of(entry.position));
        match self.cause_of_death(past.attempts.failed) {
            Some(cause) => cause,
            None if has.deadline_ms <= self.dead.next_pass.expired_ms => Cause::Expired,
            // `max_attempts` has been raised since.
            None if past.attempts.failed > 0 && !self.is_limited => Cause::MaxAttempts,
            None => Cause::Overflow,
        }
    }

    pub(crate) fn leaving(&self, entry: &Entry, cause: Cause) -> Leaving {
        let Entry { seq, size, .. } = *entry;
        let (queue, attempts) = (self.id, self.past_of(seq).attempts.known());
        let note = self.stored.chunks.past(seq).notes[0];
        Leaving { queue, seq, size, cause, attempts, text: None, note, is_unroutable: false }
    }
}
