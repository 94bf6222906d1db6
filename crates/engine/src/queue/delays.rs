//! Delayed messages and retries. Each stays at its position, and becomes ready when the scan of its
//! chunk finds that it is due.

use super::chunk::residency::UnrecordedRetries;
use super::chunk::states::{State, StateSet};
use super::chunks::{Place, Position, split};
use super::ready::Rank;
use super::{Need, Queue, Unrecorded};
use crate::conditions::NEVER;
use crate::effect::Effects;
use crate::limits::STEP_MESSAGES_MAX;
use std::collections::BTreeMap;

/// Scanning this many entries costs a step as much as changing one.
pub(super) const SCANS_PER_MESSAGE: usize = 64;

/// The due time that marks a reserved job. Earlier releases deliver such a job at once.
pub(crate) const RESERVED: u64 = 1;
/// How long reserved jobs wait after a start.
const RESERVED_MS: u64 = 10_000;

/// Translates the stored due time of a message.
pub(crate) fn due_ms(stored_ms: u64, reserved_until_ms: u64) -> u64 {
    if stored_ms == RESERVED { reserved_until_ms.max(RESERVED) } else { stored_ms }
}

impl Queue {
    pub(crate) fn begin_reservations(&mut self, now_ms: u64) {
        self.reserved_until_ms = now_ms.saturating_add(RESERVED_MS);
    }

    /// Delays a message that is in memory.
    pub(super) fn delay(&mut self, position: Position, due_ms: u64) {
        self.stored.chunks.set_state(position, State::Delayed);
        if self.delays.advance(&mut self.stored.chunks, split(position).0, due_ms) {
            self.needs(Need::Timer);
        }
    }

    /// Makes a message that is in memory ready.
    pub(crate) fn make_ready(&mut self, position: Position) {
        self.stored.chunks.set_state(position, State::Ready);
        let has = self.conditions_of(position);
        self.ready.note_ready(Rank::new(has.priority, position), 1);
        self.keys.note_ready(has.key, position);
        self.needs(Need::Turn);
    }

    /// Makes the messages that are due ready, a chunk at a time, while the step has work `left`.
    pub(super) fn end_delays(&mut self, now_ms: u64, left: &mut usize, effects: &mut Effects) {
        while *left > 0
            && let Some((place, round_ms)) =
                self.delays.due(&mut self.stored.chunks, (now_ms, 0), &mut effects.wanted)
        {
            let number = place.number;
            *left = left.saturating_sub(1 + self.end_delays_in(number, round_ms));
        }
    }

    /// Continues after a chunk has been loaded. Its due messages do not wait for the next step.
    pub(crate) fn resume(&mut self, number: u64, now_ms: u64, effects: &mut Effects) {
        let was_due = self.delays.awaited() == Some(number);
        self.stop_waiting(number);
        self.find_delayed(number);
        if was_due {
            self.end_delays(now_ms, &mut { STEP_MESSAGES_MAX }, effects);
        }
    }

    /// Finds out which messages of a loaded chunk are delayed, if that is not known.
    pub(crate) fn find_delayed(&mut self, number: u64) {
        let place = self.stored.chunks.place(number);
        if place.is_some_and(|it| it.chunk.delay.at_ms == 0 && !it.chunk.is_cold()) {
            self.end_delays_in(number, 0);
        }
    }

    /// Scans the resident entries of a chunk, and returns the cost in messages.
    fn end_delays_in(&mut self, number: u64, now_ms: u64) -> usize {
        let Some(place) = self.stored.chunks.place_mut(number) else { return 0 };
        let (chunk, unrecorded) = (&*place.chunk, unrecorded_retries(&self.unrecorded, place));
        let (mut due, mut due_of) = (Vec::new(), chunk.due_times(&unrecorded));
        let translate = |stored_ms| due_ms(stored_ms, self.reserved_until_ms);
        let mut due_of_row = |row| translate(due_of(row));
        let mut next_ms = if chunk.is_cold() { chunk.delay.missing_ms } else { NEVER };
        chunk.each_resident(&StateSet::DELAYED, |index, row| match due_of_row(row) {
            due_ms if due_ms > now_ms => next_ms = next_ms.min(due_ms),
            _ => {
                let has = chunk.columns().conditions(row);
                self.keys.note_ready(has.key, Position::of(number, index));
                due.push((index, has.priority));
            }
        });
        drop(due_of);
        let scanned = chunk.columns().rows.len();
        self.delays.set(place, next_ms);
        if !due.is_empty() {
            self.make_all_ready(number, &due);
        }
        due.len() + scanned / SCANS_PER_MESSAGE
    }

    fn make_all_ready(&mut self, number: u64, due: &[(usize, u8)]) {
        self.stored.chunks.edit(number, |chunk| {
            for (index, _) in due {
                chunk.set_state(*index, State::Ready);
            }
        });
        for run in due.chunk_by(|one, other| one.1 == other.1) {
            let [(first, priority), ..] = *run else { continue };
            let last = run.last().map_or(first, |(index, _)| *index);
            self.ready
                .note_ready(Rank::new(priority, Position::of(number, first)), last - first + 1);
        }
        self.needs(Need::Turn);
        if self.policies.follows_rabbitmq() || self.is_holding() {
            self.needs(Need::Room);
        }
    }
}

pub(crate) fn unrecorded_retries(
    all: &BTreeMap<u64, Unrecorded>,
    place: &Place,
) -> UnrecordedRetries {
    let of_chunk = all.range(place.base..=place.last());
    UnrecordedRetries(
        of_chunk.map(|(seq, it)| (place.delta(*seq), it.past.not_before_ms)).collect(),
    )
}
