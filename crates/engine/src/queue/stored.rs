//! The part of a queue that is derived from records alone. It is hashed and included in snapshots.
//! A transient queue uses the same structure, but only in memory.

use super::chunk::Chunk;
use super::chunk::states::{State, StateSet};
use super::chunks::{Chunks, Entry, Next, Position, split};
use crate::delivery::Cause;
use crate::record::{Back, SeqRange};

#[derive(Debug, Default)]
pub(crate) struct Stored {
    pub(crate) chunks: Chunks,
    /// Messages with lower numbers may have been handled before a rewind.
    pub(crate) suspect_below: u64,
}

/// The effect of a record that removes messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Gone,
    /// They were acknowledged, and are retained.
    Retained,
    /// They were retained, and are gone now.
    Forgotten,
}

impl From<Cause> for Fate {
    fn from(cause: Cause) -> Self {
        match cause {
            Cause::Forgotten => Self::Forgotten,
            Cause::Retained => Self::Retained,
            _ => Self::Gone,
        }
    }
}

impl Stored {
    /// Removes or retains the messages in some ranges, and returns their number and size. Their
    /// entries must be in memory, except in chunks that are entirely within a range.
    pub(crate) fn remove(&mut self, ranges: &[SeqRange], fate: Fate) -> (u64, u64) {
        let (bytes, kept) = (self.chunks.bytes(), self.chunks.retained().1);
        let gone = ranges.iter().map(|range| self.remove_range(*range, fate)).sum();
        match fate {
            Fate::Forgotten => (gone, kept - self.chunks.retained().1),
            Fate::Gone | Fate::Retained => (gone, bytes - self.chunks.bytes()),
        }
    }

    fn remove_range(&mut self, (first, last): SeqRange, fate: Fate) -> u64 {
        let mut gone = 0;
        let mut next = if first > last { Next::None } else { self.chunks.at_or_after(first) };
        loop {
            let (count, rest) = match next {
                Next::Entry(entry) if entry.seq <= last => self.remove_from(&entry, last, fate),
                Next::Cold(absent) => {
                    self.remove_chunk(split(absent.position).0, first, last, fate)
                }
                _ => return gone,
            };
            gone += count;
            let Some(rest) = rest else { return gone };
            next = self.chunks.next(rest);
        }
    }

    /// Changes one or more messages. Returns their number, and the position at which to continue.
    #[inline]
    fn remove_from(&mut self, entry: &Entry, last: u64, fate: Fate) -> (u64, Option<Position>) {
        let (chunks, position) = (&mut self.chunks, entry.position);
        if fate == Fate::Gone
            && let Some((killed, has_later)) = chunks.kill_up_to(position, last)
        {
            return (killed, (!has_later).then(|| position.after()));
        }
        let is_retained = || StateSet::RETAINED.contains(chunks.state(position));
        let size = match fate {
            Fate::Retained if !is_retained() => chunks.set_state(position, State::Retained),
            Fate::Forgotten if is_retained() => chunks.kill(position),
            Fate::Gone => chunks.kill(position),
            Fate::Retained | Fate::Forgotten => None,
        };
        (size.is_some().into(), (entry.seq < last).then(|| position.after()))
    }

    /// Like [`Self::remove_from`], for all messages of a chunk, if it is within the range.
    #[cold]
    fn remove_chunk(
        &mut self,
        number: u64,
        first: u64,
        last: u64,
        fate: Fate,
    ) -> (u64, Option<Position>) {
        let place = self.chunks.place(number);
        if place.is_none_or(|place| place.base < first || place.last() > last) {
            return (0, None);
        }
        let count = match fate {
            Fate::Retained => self.chunks.edit(number, Chunk::retain_all).unwrap_or(0),
            Fate::Forgotten => self.chunks.edit(number, Chunk::forget_all).unwrap_or(0),
            Fate::Gone => self.chunks.remove(number),
        };
        (count, Some(Position::of(number + 1, 0)))
    }

    /// Stores the return of a message, and returns its position if it is still there. `note` is the
    /// number of the record if that has a reason.
    pub(crate) fn note_returned(&mut self, back: &Back, note: u64) -> Option<Position> {
        let position = self.chunks.get(back.seq)?.position;
        let (number, index) = split(position);
        self.chunks.edit(number, |chunk| {
            let is_unhandled = StateSet::UNHANDLED.contains(chunk.states.get(index));
            let delta = chunk.entry(index).filter(|_| is_unhandled)?.delta;
            let mut past = chunk.history.get(delta);
            past.attempts = past.attempts.highest(back.attempts);
            past.not_before_ms = back.not_before_ms;
            if note > past.notes[0] {
                past.notes.rotate_right(1);
                past.notes[0] = note;
            }
            chunk.set_past(delta, past);
            Some(position)
        })?
    }
}
