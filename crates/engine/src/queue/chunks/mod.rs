//! The messages of one queue in arrival order, as a list of chunks.
//!
//! A closed chunk without live entries is removed, and chunk numbers are never reused. A
//! [`Position`] therefore stays valid when other chunks are removed.
//!
//! Invariants: `sums` are the totals of all chunks. Only the last chunk grows. Sequence numbers
//! increase strictly. The entries of a transient queue never leave memory.

mod place;
mod search;
#[cfg(test)]
mod tests;

pub use place::{Absent, Entry, Next, Position};
pub(crate) use place::{ChunkCell, Place, split};

use crate::conditions::Conditions;
use crate::limits::CHUNK_ENTRIES;
use crate::queue::chunk::columns::Row;
use crate::queue::chunk::states::State;
use crate::queue::chunk::{Chunk, Sum, Sums};
use std::collections::VecDeque;

/// The list of chunks.
#[derive(Debug, Default)]
pub struct Chunks {
    pub(crate) places: VecDeque<Place>,
    /// The number of the next chunk.
    next: u64,
    pub(crate) sums: Sums,
}

impl Chunks {
    /// Returns the number of live messages that are not retained.
    pub fn alive(&self) -> u64 {
        self.sums.unhandled().count
    }

    /// Returns their total size.
    pub fn bytes(&self) -> u64 {
        self.sums.unhandled().bytes
    }

    /// Returns the number of retained messages and their total size.
    pub fn retained(&self) -> (u64, u64) {
        (self.sums.retained.count, self.sums.retained.bytes)
    }

    /// Returns the sequence number of the last chunk's last message.
    pub fn newest(&self) -> Option<u64> {
        self.places.back().map(Place::last)
    }

    /// Appends a ready message and returns its position.
    #[inline]
    pub(crate) fn push(
        &mut self,
        seq: u64,
        size: u32,
        conditions: Option<&Conditions>,
    ) -> Position {
        if let Some(Place { number, base, chunk: ChunkCell::Own(chunk), .. }) =
            self.places.back_mut()
            && let Some(delta) = seq.checked_sub(*base)
            && let Ok(delta) = u32::try_from(delta)
            && let Some(index) = chunk.push(Row { delta, size }, conditions)
        {
            if index + 1 == CHUNK_ENTRIES {
                chunk.close();
            }
            self.sums.alive.add(Sum::one(size));
            return Position::of(*number, index);
        }
        self.push_first(seq, size, conditions)
    }

    /// Starts a chunk, because the last one is closed or its deltas are used up.
    #[cold]
    fn push_first(&mut self, seq: u64, size: u32, conditions: Option<&Conditions>) -> Position {
        let last = self.places.back().map(|last| (last.number, last.chunk.len as usize));
        if let Some((number, _)) = last.filter(|_| self.is_growing()) {
            self.edit(number, Chunk::close);
        }
        // A queue that filled one chunk will fill another.
        let was_full = last.is_some_and(|(_, len)| len == CHUNK_ENTRIES);
        self.adopt(seq, Chunk::growing(if was_full { CHUNK_ENTRIES } else { 0 }).into());
        self.push(seq, size, conditions)
    }

    fn is_growing(&self) -> bool {
        self.places.back().is_some_and(|last| last.chunk.is_growing())
    }

    /// Adds a chunk at the end.
    pub(crate) fn adopt(&mut self, base: u64, chunk: ChunkCell) {
        self.sums.replace(&Sums::default(), &chunk.sums);
        let (number, is_wanted) = (self.next, false.into());
        self.places.push_back(Place { number, base, chunk, is_wanted });
        self.next += 1;
    }

    /// Changes a chunk and adjusts the totals. Removes the chunk if it is then closed and empty.
    pub(crate) fn edit<T>(&mut self, number: u64, edit: impl FnOnce(&mut Chunk) -> T) -> Option<T> {
        let chunk = &mut *self.place_mut(number)?.chunk;
        let before = chunk.sums;
        let result = edit(chunk);
        chunk.thin();
        let (after, is_growing) = (chunk.sums, chunk.is_growing());
        self.sums.replace(&before, &after);
        if after.alive.count == 0 && !is_growing {
            self.remove(number);
        }
        Some(result)
    }

    /// Removes a chunk with all its messages, and returns their number.
    #[inline(never)]
    pub(crate) fn remove(&mut self, number: u64) -> u64 {
        let Some(place) = self.places.remove(self.slot(number)) else { return 0 };
        self.sums.replace(&place.chunk.sums, &Sums::default());
        if self.places.len() < self.places.capacity() / 4 {
            self.places.shrink_to(self.places.len() * 2 + 4);
        }
        place.chunk.sums.alive.count
    }

    /// Changes the state of a live message that is in memory, and returns its size.
    #[inline(never)]
    pub(crate) fn set_state(&mut self, position: Position, state: State) -> Option<u32> {
        let (number, index) = split(position);
        self.edit(number, |chunk| chunk.set_state(index, state))?
    }

    /// Holds a message that waits for a consumer.
    #[inline]
    pub(crate) fn hold(&mut self, position: Position) {
        let (number, index) = split(position);
        if self.sums.delayed.count > 0 {
            self.set_state(position, State::Held);
        } else if let Some(place) = self.place_mut(number) {
            place.chunk.states.set(index, State::Held);
        }
    }

    /// Holds ready messages from a position on, and passes each to `see` until that returns false.
    /// It stops at the end of the chunk, and moves the position after the last of them. Returns
    /// true if `see` wants more and the queue has no more.
    #[inline]
    pub(crate) fn take_run(
        &mut self,
        from: &mut Position,
        mut see: impl FnMut(Entry) -> bool,
    ) -> bool {
        let (number, index) = split(*from);
        let is_last = self.places.back().is_some_and(|last| last.number == number);
        let Some(place) = self.place_mut(number) else { return false };
        let (base, chunk) = (place.base, &mut *place.chunk);
        if chunk.sums.delayed.count | chunk.sums.returned != 0 {
            return false;
        }
        let (mut after, mut wants_more) = (index, false);
        chunk.take_run(index, |index, Row { delta, size }| {
            after = index + 1;
            let position = Position::of(number, index);
            wants_more = see(Entry { position, seq: base + u64::from(delta), size });
            wants_more
        });
        *from = Position::of(number, after);
        wants_more && is_last
    }

    /// Removes a message that is in memory. Returns its size if it was alive.
    pub fn kill(&mut self, position: Position) -> Option<u32> {
        let (number, index) = split(position);
        let chunk = &mut *self.place_mut(number)?.chunk;
        if !chunk.sums.is_plain() {
            return self.set_state(position, State::Gone);
        }
        let size = chunk.entry(index).filter(|_| chunk.states.get(index) != State::Gone)?.size;
        chunk.states.set(index, State::Gone);
        chunk.sums.alive.remove(Sum::one(size));
        let is_over = chunk.thin_or_end();
        self.note_gone(number, Sum::one(size), is_over);
        Some(size)
    }

    /// Removes the messages of one chunk, from a position up to a sequence number. Returns their
    /// number, and whether a later one of that chunk is alive. Returns `None` if they have to be
    /// removed one at a time.
    pub(crate) fn kill_up_to(&mut self, from: Position, last: u64) -> Option<(u64, bool)> {
        let (number, index) = split(from);
        let place = self.place_mut(number)?;
        let (last, chunk) = (place.delta(last), &mut *place.chunk);
        let (gone, has_later) = chunk.kill_up_to(index, last)?;
        let is_over = chunk.thin_or_end();
        self.note_gone(number, gone, is_over);
        Some((gone.count, has_later))
    }

    #[inline]
    fn note_gone(&mut self, number: u64, gone: Sum, is_over: bool) {
        self.sums.alive.remove(gone);
        if is_over {
            self.remove(number);
        }
    }
}

impl Chunk {
    /// Thins a chunk that has lost entries, and returns true if it can be removed.
    #[inline]
    fn thin_or_end(&mut self) -> bool {
        if self.is_growing() {
            return false;
        }
        self.thin();
        self.sums.alive.count == 0
    }
}
