//! The dead letters that are still in their queue, until the mover takes them.
//!
//! The first [`LISTED_MAX`] are listed in the order of their deaths. Later ones are *parked*: they
//! only get a state, so their entries can leave memory. They follow in the order of the queue.

use super::chunk::states::{State, StateSet};
use super::chunks::{Entry, Next, Position};
use super::{Leaving, Need, Queue};
use crate::conditions::NEVER;
use crate::delivery::Cause;
use crate::effect::Effects;
use crate::limits::CHUNK_ENTRIES;
use std::collections::VecDeque;

const LISTED_MAX: usize = 2 * CHUNK_ENTRIES;
/// The interval at which parked messages are checked while a page or a record is on its way.
const RETRY_MS: u64 = 50;

#[derive(Debug, Default)]
pub(crate) struct DeadLetterList {
    pub(super) listed: VecDeque<Leaving>,
    parked: u64,
    /// No message is parked before this position.
    parked_from: Position,
    /// The latest deadline of a message that was parked because it had expired.
    expired_ms: u64,
    pub(super) retry_ms: u64,
}

impl DeadLetterList {
    pub(super) fn len(&self) -> u64 {
        self.listed.len() as u64 + self.parked
    }

    pub(super) fn is_full(&self) -> bool {
        self.listed.len() >= LISTED_MAX
    }

    /// Returns when more parked messages can be listed.
    pub(super) fn next_ms(&self) -> u64 {
        let has_room = self.listed.len() < LISTED_MAX / 2;
        if self.parked > 0 && has_room { self.retry_ms } else { NEVER }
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
            self.dead.listed.push_back(self.leaving(entry, cause));
            self.needs(Need::Mover);
        }
    }

    /// Gives the dead letters that nobody moves yet, as many as are `left`.
    pub(crate) fn take_dead(&mut self, left: &mut usize, found: &mut Vec<Leaving>) {
        let count = self.dead.listed.len().min(*left);
        found.extend(self.dead.listed.drain(..count));
        *left -= count;
        if self.dead.listed.is_empty() {
            self.dead.listed.shrink_to(64);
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
            dead.listed.push_back(leaving);
            (dead.parked, dead.parked_from) = (dead.parked - 1, entry.position.after());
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
