//! Finds the messages of a queue by position, state or sequence number.

use super::{Absent, Chunks, Entry, Next, Place, Position, split};
use crate::conditions::Conditions;
use crate::queue::chunk::Chunk;
use crate::queue::chunk::history::Past;
use crate::queue::chunk::states::{State, StateSet};
use crate::record::SeqRange;

impl Chunks {
    /// Returns the slot of the first chunk with this number or a higher one.
    pub(crate) fn slot(&self, number: u64) -> usize {
        let len = self.places.len();
        let Some(last) = self.places.back() else { return 0 };
        let Some(after) = last.number.checked_sub(number) else { return len };
        // Usually no later chunk has been removed, so the slot can be calculated.
        if let Some(slot) = usize::try_from(after).ok().and_then(|n| (len - 1).checked_sub(n))
            && self.places[slot].number == number
        {
            return slot;
        }
        self.places.partition_point(|place| place.number < number)
    }

    /// Returns the slot of the first chunk that ends with this sequence number or a higher one.
    pub(crate) fn slot_of(&self, seq: u64) -> usize {
        let slot = self.places.partition_point(|place| place.base <= seq).saturating_sub(1);
        let is_before = self.places.get(slot).is_some_and(|place| place.last() < seq);
        slot + usize::from(is_before)
    }

    pub(crate) fn place(&self, number: u64) -> Option<&Place> {
        self.places.get(self.slot(number)).filter(|place| place.number == number)
    }

    #[inline]
    pub(crate) fn place_mut(&mut self, number: u64) -> Option<&mut Place> {
        if self.places.back()?.number == number {
            return self.places.back_mut();
        }
        let slot = self.slot(number);
        self.places.get_mut(slot).filter(|place| place.number == number)
    }

    /// Returns the chunk that begins with this message.
    pub(crate) fn find(&self, base: u64) -> Option<&Place> {
        self.places.get(self.places.binary_search_by_key(&base, |place| place.base).ok()?)
    }

    /// Returns the chunk whose sequence numbers include this one.
    pub(crate) fn around(&self, seq: u64) -> Option<&Place> {
        self.places.get(self.slot_of(seq)).filter(|place| place.base <= seq)
    }

    /// Returns the position after the last message.
    pub(crate) fn end(&self) -> Position {
        let end = |last: &Place| Position::of(last.number, last.chunk.len as usize);
        self.places.back().map_or(Position::of(self.next, 0), end)
    }

    /// Returns the first live message from a position on.
    pub fn next(&self, from: Position) -> Next {
        self.search(from, |chunk, index| chunk.next(&StateSet::ALIVE, index))
    }

    /// Returns the first message that waits for a consumer, now or later.
    pub(crate) fn next_free(&self, from: Position) -> Next {
        self.next_in(&StateSet::FREE, from)
    }

    pub(crate) fn next_in(&self, set: &StateSet, from: Position) -> Next {
        self.search(from, |chunk, index| chunk.next(set, index))
    }

    /// Returns the first message that `next` finds in a chunk from an index on.
    #[inline]
    pub(crate) fn search(
        &self,
        from: Position,
        next: impl Fn(&Chunk, usize) -> Option<usize>,
    ) -> Next {
        if self.sums.alive.count == 0 {
            return Next::None;
        }
        let (number, mut index) = split(from);
        if let Some(last) = self.places.back()
            && last.number == number
        {
            return next(&last.chunk, index).map_or(Next::None, |found| last.at(found));
        }
        let mut slot = self.slot(number);
        while let Some(place) = self.places.get(slot) {
            if place.number != number {
                index = 0;
            }
            if let Some(found) = next(&place.chunk, index) {
                return place.at(found);
            }
            slot += 1;
        }
        Next::None
    }

    pub(crate) fn state(&self, position: Position) -> State {
        let (number, index) = split(position);
        self.place(number).map_or(State::Gone, |place| place.chunk.states.get(index))
    }

    /// Returns the message at a position, if it waits for a consumer.
    pub(crate) fn free_at(&self, position: Position) -> Next {
        let (number, index) = split(position);
        let is_free = |place: &&Place| StateSet::FREE.contains(place.chunk.states.get(index));
        self.place(number).filter(is_free).map_or(Next::None, |place| place.at(index))
    }

    /// Returns the first live message with this sequence number or a higher one. If the result is
    /// not in memory, its number may be lower.
    pub fn at_or_after(&self, seq: u64) -> Next {
        let Some(place) = self.places.get(self.slot_of(seq)) else { return Next::None };
        self.next(Position::of(place.number, place.chunk.lower_bound(place.delta(seq))))
    }

    /// Returns the entry with this seq, if it is alive and in memory.
    pub(crate) fn get(&self, seq: u64) -> Option<Entry> {
        match self.at_or_after(seq) {
            Next::Entry(entry) if entry.seq == seq => Some(entry),
            _ => None,
        }
    }

    /// Looks up a message that is not held. `Cold` means that a page must be loaded to decide.
    pub(crate) fn find_free(&self, seq: u64) -> Next {
        match self.at_or_after(seq) {
            Next::Entry(entry) if entry.seq == seq => self.free_at(entry.position),
            Next::Cold(absent) if absent.seq_min <= seq => Next::Cold(absent),
            _ => Next::None,
        }
    }

    /// Returns the conditions of a message that is in memory.
    pub(crate) fn conditions(&self, position: Position) -> Conditions {
        let (number, index) = split(position);
        self.place(number).map_or_else(Conditions::default, |place| place.chunk.conditions(index))
    }

    /// Returns the recorded past of a message that is in memory.
    pub(crate) fn past(&self, seq: u64) -> Past {
        self.around(seq).map_or_else(Past::default, |it| it.chunk.history.get(it.delta(seq)))
    }

    /// Requests the page of a message.
    pub(crate) fn want(&self, absent: &Absent, wanted: &mut Vec<u64>) {
        self.place(split(absent.position).0).into_iter().for_each(|place| place.want(wanted));
    }

    /// Requests the pages that are needed to change the messages in a range. A change `in_bulk`
    /// needs none for a chunk that is entirely within the range.
    pub(crate) fn want_range(&self, (first, last): SeqRange, in_bulk: bool, wanted: &mut Vec<u64>) {
        for place in [first, last].into_iter().filter_map(|seq| self.around(seq)) {
            if !place.chunk.is_cold() || in_bulk && first <= place.base && place.last() <= last {
                continue;
            }
            let mut from = place.chunk.lower_bound(place.delta(first));
            while let Some(index) = place.chunk.next(&StateSet::ALIVE, from) {
                match place.at(index) {
                    Next::Entry(entry) if entry.seq < last => from = index + 1,
                    Next::Cold(absent) if absent.seq_min <= last => {
                        place.want(wanted);
                        break;
                    }
                    _ => break,
                }
            }
        }
    }

    /// Returns the live messages in order. It skips the rest of a chunk at an entry that is not in
    /// memory.
    pub fn iter(&self) -> impl Iterator<Item = Entry> + '_ {
        self.places.iter().flat_map(Place::entries).map(|(_, entry)| entry)
    }
}
