//! The dead letters that are still in their queue, until the mover takes them.
//!
//! The first ones are listed in the order of their deaths, within limits for the queue and for all
//! queues together. Later ones are *parked*: they only get a state, so their entries can leave
//! memory. They follow in the order of the queue.
//!
//! Expiry waits while the mover works through parked letters. Scattered deadlines would otherwise
//! park a few letters in every chunk, and the search would keep returning to the first chunks.

use super::chunk::states::{State, StateSet};
use super::chunks::{Entry, Next, Position};
use super::{Leaving, Need, Queue};
use crate::conditions::NEVER;
use crate::delivery::Cause;
use crate::effect::Effects;
use crate::limits::CHUNK_ENTRIES;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const LISTED_MAX: usize = 2 * CHUNK_ENTRIES;
/// While the lists of all queues take this much memory, each lists only [`LISTED_MIN`].
const SHARED_BYTES_MAX: usize = 4 << 20;
const LISTED_MIN: usize = 32;
/// The interval at which parked messages are checked while a page or a record is on its way.
const RETRY_MS: u64 = 50;
/// Expiry stops waiting if no parked letter has been listed for this long.
const STALLED_MS: u64 = 500;

#[derive(Debug, Default)]
pub(crate) struct DeadLetterList {
    listed: VecDeque<Leaving>,
    /// The memory of the listed letters of all queues.
    shared_bytes: Arc<AtomicUsize>,
    /// The number of letters that the mover has taken, and that wait for their destination.
    pub(crate) held_by_mover: u64,
    parked: u64,
    /// No message is parked before this position.
    parked_from: Position,
    /// The latest deadline of a message that was parked because it had expired.
    expired_ms: u64,
    pub(super) retry_ms: u64,
    /// The time at which the mover counts as stalled, unless another parked letter is listed.
    stalled_ms: u64,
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

    /// Returns the time until which expiry waits for the mover.
    pub(super) fn expiry_paused_until_ms(&self) -> u64 {
        if self.parked > 0 { self.stalled_ms } else { 0 }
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
        let dead = &mut self.dead;
        if self.id.is_durable() && (dead.parked > 0 || dead.is_full()) {
            let from = if dead.parked == 0 { entry.position } else { dead.parked_from };
            (dead.parked, dead.parked_from) = (dead.parked + 1, from.min(entry.position));
            if cause == Cause::Expired {
                let deadline_ms = self.stored.chunks.conditions(entry.position).deadline_ms;
                dead.expired_ms = dead.expired_ms.max(deadline_ms);
            }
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
        while self.dead.parked > 0 && !self.dead.is_full() {
            let entry = match self.stored.chunks.next_in(&StateSet::DEAD, self.dead.parked_from) {
                // The consumer's reason is in that record.
                Next::Entry(entry) if self.unrecorded.contains_key(&entry.seq) => return,
                Next::Entry(entry) => entry,
                Next::Cold(absent) => return self.ask(&absent, &mut effects.wanted),
                Next::None => {
                    self.dead.parked = 0;
                    break;
                }
            };
            self.stored.chunks.set_state(entry.position, State::Held);
            let leaving = self.leaving(&entry, self.cause_of_parked(&entry));
            let dead = &mut self.dead;
            dead.push(leaving);
            (dead.parked, dead.parked_from) = (dead.parked - 1, entry.position.after());
            dead.stalled_ms = now_ms + STALLED_MS;
            self.needs(Need::Mover);
        }
        self.dead.retry_ms = 0;
    }

    fn cause_of_parked(&self, entry: &Entry) -> Cause {
        let (past, has) = (self.past_of(entry.seq), self.conditions_of(entry.position));
        match self.cause_of_death(past.attempts.failed) {
            Some(cause) => cause,
            None if has.deadline_ms <= self.dead.expired_ms => Cause::Expired,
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
