//! Selects the next message of a queue: the oldest ready one with the highest priority.
//!
//! One cursor per priority passes over the list once. It skips the messages that are not ready.
//! When one of those becomes ready, its chunk is noted in `back`, which is checked before the
//! cursors. This state is volatile: after a restart, the cursors start again at the first message.

use super::chunk::Chunk;
use super::chunk::columns::Rare;
use super::chunk::states::StateSet;
use super::chunks::{Absent, Chunks, Entry, Next, Position, split};
use crate::limits::{CHUNK_ENTRIES, PRIORITY_MAX};
use std::collections::BTreeMap;
use std::ops::Range;

/// A message's place in the order of delivery: by priority, then by position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank(u64);

impl Rank {
    const PRIORITY_BITS: u32 = 8;

    pub(crate) fn new(priority: u8, position: Position) -> Self {
        let last = u64::from(PRIORITY_MAX - priority);
        Self(last << (u64::BITS - Self::PRIORITY_BITS) | position.0)
    }

    pub(crate) fn position(self) -> Position {
        Position(self.0 << Self::PRIORITY_BITS >> Self::PRIORITY_BITS)
    }

    pub(crate) fn priority(self) -> u8 {
        let last = u8::try_from(self.0 >> (u64::BITS - Self::PRIORITY_BITS)).unwrap_or(0);
        PRIORITY_MAX - last
    }

    /// Returns the rank of its chunk's start, and its index in the chunk.
    fn split(self) -> (Self, usize) {
        let (_, index) = split(self.position());
        (Self(self.0 - index as u64), index)
    }
}

/// For each priority and chunk, the indexes between which ready messages may be.
#[derive(Debug, Default)]
struct Hints(BTreeMap<Rank, Range<usize>>);

impl Hints {
    fn add(&mut self, chunk: Rank, indexes: Range<usize>) {
        let known = self.0.entry(chunk).or_insert(indexes.clone());
        *known = known.start.min(indexes.start)..known.end.max(indexes.end);
    }
}

/// The next message, or the one whose page has to be loaded to decide.
pub(crate) type First = Result<Option<(Rank, Entry)>, Absent>;

#[derive(Debug, Default)]
pub(crate) struct Ready {
    /// The cursor of priority 0.
    pub(crate) cursor: Position,
    /// The cursors of the higher priorities that have occurred, the highest first.
    above: Vec<(u8, Position)>,
    back: Hints,
    /// The time of the last selection.
    pub(crate) now_ms: u64,
}

impl Ready {
    /// Notes that a message has this priority.
    pub(crate) fn note_priority(&mut self, priority: u8) {
        let at = self.above.partition_point(|(known, _)| *known > priority);
        if priority > 0 && self.above.get(at).is_none_or(|(known, _)| *known != priority) {
            self.above.insert(at, (priority, Position::default()));
        }
    }

    /// Moves all cursors back to a position.
    pub(crate) fn go_back(&mut self, to: Position) {
        let cursors = self.above.iter_mut().map(|(_, cursor)| cursor).chain([&mut self.cursor]);
        cursors.for_each(|cursor| *cursor = (*cursor).min(to));
    }

    /// Returns true if messages are delivered in the order of the list.
    pub(crate) fn is_in_order(&self) -> bool {
        self.above.is_empty() && self.back.0.is_empty()
    }

    /// Returns true if a message that a cursor has passed may be ready.
    pub(crate) fn has_back(&self) -> bool {
        !self.back.0.is_empty()
    }

    /// Notes that some of `count` consecutive messages of a chunk have become ready.
    pub(crate) fn note_ready(&mut self, rank: Rank, count: usize) {
        if rank.position() < self.cursor_of(rank.priority()) {
            let (chunk, index) = rank.split();
            self.back.add(chunk, index..index + count);
        }
    }

    /// Returns the first candidate.
    #[inline]
    pub(crate) fn first(&mut self, chunks: &Chunks) -> First {
        if !self.is_in_order() {
            return self.first_from(0, chunks);
        }
        let now_ms = self.now_ms;
        let next = if chunks.sums.delayed.count == 0 {
            chunks.search(self.cursor, |chunk, index| chunk.next(&StateSet::READY, index))
        } else {
            chunks.search(self.cursor, |chunk, index| chunk.next(visited(chunk, now_ms), index))
        };
        self.cursor = next.position().unwrap_or_else(|| chunks.end());
        ranked(0, next)
    }

    /// Returns the first candidate with at least this priority.
    #[inline(never)]
    pub(crate) fn first_from(&mut self, lowest: u8, chunks: &Chunks) -> First {
        let back = self.first_back(lowest, chunks);
        let limit = self.back.0.first_key_value().map(|(rank, _)| rank.priority());
        let now_ms = self.now_ms;
        let cursors = self.above.iter_mut().map(|(priority, cursor)| (*priority, cursor));
        let cursors = cursors.chain([(0, &mut self.cursor)]);
        // A message in `back` is older than the cursor of its priority.
        for (priority, cursor) in cursors.take_while(|(it, _)| *it >= lowest && Some(*it) > limit) {
            let next = chunks.search(*cursor, |chunk, index| {
                chunk.next_with(priority, visited(chunk, now_ms), index..CHUNK_ENTRIES)
            });
            *cursor = next.position().unwrap_or_else(|| chunks.end());
            if next != Next::None {
                return ranked(priority, next);
            }
        }
        back
    }

    fn first_back(&mut self, lowest: u8, chunks: &Chunks) -> First {
        while let Some((rank, indexes)) = self.back.0.first_key_value()
            && rank.priority() >= lowest
        {
            let (priority, (number, _)) = (rank.priority(), split(rank.position()));
            let passed = self.cursor_of(priority).0.saturating_sub(rank.position().0);
            let end = indexes.end.min(usize::try_from(passed).unwrap_or(usize::MAX));
            let next = chunks.place(number).and_then(|place| {
                let index =
                    place.chunk.next_with(priority, &StateSet::READY, indexes.start..end)?;
                Some((index, place.at(index)))
            });
            let Some(mut hint) = self.back.0.first_entry() else { break };
            if let Some((index, next)) = next {
                hint.get_mut().start = index;
                return ranked(priority, next);
            }
            hint.remove();
        }
        Ok(None)
    }

    /// Moves a cursor after a message that is delivered or has to wait. Returns false if the
    /// message was not at its cursor.
    #[inline]
    pub(crate) fn pass(&mut self, rank: Rank) -> bool {
        let (priority, position) = (rank.priority(), rank.position());
        let mut above = self.above.iter_mut();
        let cursor = match above.find(|(known, _)| priority > 0 && *known == priority) {
            Some((_, cursor)) => cursor,
            None => &mut self.cursor,
        };
        let is_at_cursor = position == *cursor;
        if is_at_cursor {
            *cursor = position.after();
        }
        is_at_cursor
    }

    fn cursor_of(&self, priority: u8) -> Position {
        let of_it = self.above.iter().find(|(known, _)| *known == priority);
        of_it.map_or(self.cursor, |(_, cursor)| *cursor)
    }

    /// Returns about the memory of the hints.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.back.0.len() * 40
    }
}

/// Returns the states at which a cursor stops. It has to see a delayed message that may be due, and
/// a retry that keeps its ordering key.
fn visited(chunk: &Chunk, now_ms: u64) -> &'static StateSet {
    let has_keyed_retries = chunk.outline.mask & Rare::KEYS != 0 && chunk.sums.returned > 0;
    if chunk.delay.at_ms <= now_ms || has_keyed_retries {
        &StateSet::READY_OR_DELAYED
    } else {
        &StateSet::READY
    }
}

#[inline]
pub(super) fn ranked(priority: u8, next: Next) -> First {
    match next {
        Next::Entry(entry) => Ok(Some((Rank::new(priority, entry.position), entry))),
        Next::Cold(absent) => Err(absent),
        Next::None => Ok(None),
    }
}
