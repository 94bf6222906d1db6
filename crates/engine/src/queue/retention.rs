//! Retention of acknowledged messages, as controlled by the `retain` and `retain_bytes` settings.
//!
//! A retained message keeps its position in the list, and its body stays in the WAL. A rewind makes
//! such messages ready again, so they are redelivered in their original order.

use super::chunk::states::{State, StateSet};
use super::chunk::{Chunk, Sum, Timer};
use super::chunks::{Chunks, Next, Place, Position, split};
use super::{Need, Queue};
use crate::conditions::NEVER;
use crate::delivery::Cause;
use crate::effect::Effects;

impl Chunk {
    /// Retains all entries, even those that are not in memory. Returns how many were not before.
    pub(super) fn retain_all(&mut self) -> u64 {
        let count = self.sums.unhandled().count;
        self.set_all(&StateSet::UNHANDLED, State::Retained);
        self.forget_history();
        (self.sums.retained, self.sums.delayed) = (self.sums.alive, Sum::default());
        count
    }

    /// Removes all retained entries, even those that are not in memory, and returns their number. A
    /// rewind may have made the others ready.
    pub(super) fn forget_all(&mut self) -> u64 {
        let retained = std::mem::take(&mut self.sums.retained);
        self.set_all(&StateSet::RETAINED, State::Gone);
        self.sums.alive.remove(retained);
        let mut missing = self.sums.alive.count;
        self.each_resident(&StateSet::ALIVE, |_, _| missing -= 1);
        self.missing = u32::try_from(missing).unwrap_or(0);
        retained.count
    }
}

impl Place {
    /// Returns the indexes of the retained entries that are in memory, between two seqs.
    fn retained_between(&self, from: u64, below: u64) -> Vec<usize> {
        let mut found = Vec::new();
        self.chunk.each_resident(&StateSet::RETAINED, |index, row| {
            if (from..below).contains(&self.entry(index, self.chunk.columns().rows[row]).seq) {
                found.push(index);
            }
        });
        found
    }
}

impl Chunks {
    /// Makes the retained messages between two seqs ready. Returns the position of the first one.
    fn revive(&mut self, from: u64, below: u64) -> Option<Position> {
        let mut first = None;
        for slot in self.slot_of(from)..self.places.len() {
            let place = &self.places[slot];
            let is_within = place.base >= from && place.last() < below;
            let some = if is_within { Vec::new() } else { place.retained_between(from, below) };
            let all = place.chunk.next(&StateSet::RETAINED, 0).filter(|_| is_within);
            let Some(index) = all.or(some.first().copied()) else { continue };
            first = first.or(Some(Position::of(place.number, index)));
            self.edit(place.number, |chunk| {
                if is_within {
                    chunk.set_all(&StateSet::RETAINED, State::Ready);
                    chunk.sums.retained = Sum::default();
                }
                for index in some {
                    chunk.set_state(index, State::Ready);
                }
                chunk.expiry = Timer::at(chunk.outline.earliest);
            });
        }
        first
    }
}

/// The progress of removing retained messages.
#[derive(Debug, smart_default::SmartDefault)]
pub(crate) struct Retention {
    /// No message that could be removed is before this position.
    from: Position,
    /// When the next one has to be removed, or [`NEVER`].
    #[default(NEVER)]
    pub(crate) at_ms: u64,
    /// The size of those whose record is on its way.
    leaving_bytes: u64,
    /// The first messages of the rewinds and forks whose records are on their way, in their order.
    pub(crate) pins: Vec<u64>,
}

impl Queue {
    /// Notes that messages from this seq on have been retained.
    pub(crate) fn note_retained(&mut self, first: u64) {
        let Some(position) = self.stored.chunks.at_or_after(first).position() else { return };
        self.retention.from = self.retention.from.min(position);
        self.look_at_retained();
    }

    /// Makes the next step call [`Self::forget`].
    pub(crate) fn look_at_retained(&mut self) {
        if self.stored.chunks.retained().0 > 0 {
            self.retention.at_ms = 0;
            self.needs(Need::Timer);
        }
    }

    /// Notes that the record which removes some retained messages has been applied.
    pub(crate) fn forgot(&mut self, bytes: u64) {
        self.retention.leaving_bytes = self.retention.leaving_bytes.saturating_sub(bytes);
    }

    /// Removes the oldest retained messages while they are too old or too large.
    pub(crate) fn forget(&mut self, (now_ms, left): (u64, &mut usize), effects: &mut Effects) {
        if self.retention.at_ms > now_ms {
            return;
        }
        self.retention.at_ms = NEVER;
        self.needs(Need::Timer);
        let (age_ms, bytes_max) = (self.policies.retain_ms, self.policies.retain_bytes);
        while *left > 0 {
            let chunks = &self.stored.chunks;
            let next = chunks.next_in(&StateSet::STAYING, self.retention.from);
            let Some(position) = next.position() else { return };
            self.retention.from = position;
            let since_ms = match next {
                Next::Entry(_) => chunks.conditions(position).admitted_ms,
                _ => chunks.place(split(position).0).map_or(0, |it| it.chunk.outline.begun_ms),
            };
            let bytes = chunks.retained().1.saturating_sub(self.retention.leaving_bytes);
            let is_too_much = bytes_max.is_some_and(|max| bytes > max);
            let until_ms = age_ms.map_or(NEVER, |age_ms| since_ms.saturating_add(age_ms));
            if until_ms > now_ms && !is_too_much && self.policies.retains() {
                self.retention.at_ms = until_ms;
                return;
            }
            let entry = match next {
                Next::Entry(entry) => entry,
                Next::Cold(absent) => return self.ask(&absent, &mut effects.wanted),
                Next::None => return,
            };
            self.settled.push((position, entry.seq, Cause::Forgotten));
            self.stored.chunks.set_state(position, State::Forgetting);
            self.retention.leaving_bytes += u64::from(entry.size);
            self.retention.from = position.after();
            self.needs(Need::Record);
            *left -= 1;
        }
        self.retention.at_ms = now_ms;
    }

    /// Redelivers the retained messages between two seqs, and returns their number.
    pub(crate) fn rewind(&mut self, from: u64, below: u64) -> u64 {
        let before = self.stored.chunks.alive();
        let first = self.stored.chunks.revive(from, below);
        self.unpin(from);
        self.stored.suspect_below = self.stored.suspect_below.max(below);
        let Some(first) = first else { return 0 };
        self.ready.go_back(first);
        if self.fair.is_some() {
            self.unblock_all();
        }
        self.oldest = self.oldest.min(first);
        self.note_chunks();
        self.needs |= Need::Turn as u8 | Need::Room as u8 | Need::Memory as u8;
        self.stored.chunks.alive() - before
    }

    /// Returns the number of retained messages from a seq on.
    pub(crate) fn retained_since(&self, first: u64) -> u64 {
        let in_place = |place: &Place| {
            if place.base >= first {
                place.chunk.sums.retained.count
            } else {
                place.retained_between(first, u64::MAX).len() as u64
            }
        };
        let chunks = &self.stored.chunks;
        chunks.places.iter().skip(chunks.slot_of(first)).map(in_place).sum()
    }

    /// Returns the seq of the first message that arrived at this time or later, retained or not.
    /// Returns `None` if it has to request a page first.
    pub(crate) fn first_since(&self, time_ms: u64, wanted: &mut Vec<u64>) -> Option<u64> {
        let places = &self.stored.chunks.places;
        let slot = places.partition_point(|place| place.chunk.outline.begun_ms < time_ms);
        let after = places.get(slot).map_or(u64::MAX, |place| place.base);
        let Some(place) = slot.checked_sub(1).and_then(|slot| places.get(slot)) else {
            return Some(0);
        };
        if place.chunk.is_cold() {
            place.want(wanted);
            return None;
        }
        let is_since = |index| place.chunk.conditions(index).admitted_ms >= time_ms;
        let first = place.entries().find(|(index, _)| is_since(*index)).map(|(_, entry)| entry.seq);
        Some(first.unwrap_or(after))
    }

    /// Returns true if a record on its way begins within a chunk, and therefore needs its entries.
    pub(crate) fn is_pinned(&self, place: &Place) -> bool {
        self.retention.pins.iter().any(|first| place.base < *first && *first <= place.last())
    }

    /// Removes the pin of a record that is applied, and those of earlier records that have failed.
    pub(super) fn unpin(&mut self, first: u64) {
        let pins = &mut self.retention.pins;
        pins.drain(..pins.iter().position(|pin| *pin == first).map_or(0, |at| at + 1));
    }
}
