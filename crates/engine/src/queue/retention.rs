//! Retention of acknowledged messages, as controlled by the `retain` and `retain_bytes` settings.
//!
//! A retained message keeps its position in the list, with a bit that marks it as acknowledged, and
//! its body stays in the WAL. A rewind clears these bits, so the messages are redelivered in their
//! original order. A fork is another queue with the same chunks, so no body is copied.

use super::chunk::{Bits, Chunk, Entries, Retained, next_bit};
use super::chunks::{Chunks, Next, Place, Position, retained_in, split};
use super::stored::Stored;
use super::{Need, Queue};
use crate::conditions::NEVER;
use crate::delivery::Cause;
use crate::effect::Effects;
use crate::limits::CHUNK_ENTRIES;
use crate::name::QueueId;
use std::sync::Arc;

/// What becomes of messages that a record takes out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Gone,
    /// They were handled, and are kept.
    Retained,
    /// They were kept, and are gone now.
    Forgotten,
}

impl Chunk {
    /// Keeps a living entry that was handled. Returns its size if it was not kept before.
    fn retain(&mut self, index: usize) -> Option<u32> {
        if !self.is_alive(index) || self.is_retained(index) {
            return None;
        }
        let (_, size) = self.entry(index)?;
        let kept = self.retained.get_or_insert_with(|| Box::new(Retained::new(&[0; _], 0, 0)));
        kept.bits[index / 64] |= 1 << (index % 64);
        kept.count += 1;
        kept.bytes += u64::from(size);
        self.set_held(index, true);
        Some(size)
    }

    /// Keeps all living entries, also of a chunk that is not in memory.
    fn retain_all(&mut self) {
        self.retained = Some(Box::new(Retained::new(&self.bits, self.alive, self.bytes)));
        self.hold_retained();
    }

    /// Nobody gets what is kept.
    pub(crate) fn hold_retained(&mut self) {
        let Some(kept) = &self.retained else { return };
        let bits: Bits = kept.bits;
        self.change_held(|word, held| held | bits[word]);
    }

    /// An entry that was kept is gone.
    pub(super) fn forget(&mut self, index: usize, size: u32) {
        let Some(kept) = &mut self.retained else { return };
        kept.remove(index, size);
        if kept.count == 0 {
            self.retained = None;
        }
    }

    /// The first entry at or after an index that is kept.
    fn next_retained(&self, from: usize) -> Option<usize> {
        next_bit(&self.retained.as_ref()?.bits, from)
    }

    /// Lets all entries that were kept live as if nobody had handled them.
    fn revive_all(&mut self) {
        let Some(kept) = self.retained.take() else { return };
        self.change_held(|word, held| held & !kept.bits[word]);
    }

    /// The same for one.
    fn revive(&mut self, index: usize) {
        let Some((_, size)) = self.entry(index) else { return };
        self.forget(index, size);
        self.set_held(index, false);
    }

    /// The same entries for another queue, all of them free. `owner` is the queue that it is in.
    fn fork(&self, owner: QueueId) -> Self {
        let entries = match &self.entries {
            Entries::Growing(columns) => Entries::Whole(Arc::new(columns.clone())),
            Entries::Whole(columns) => Entries::Whole(Arc::clone(columns)),
            Entries::Sparse(kept, rare) => Entries::Sparse(kept.clone(), rare.clone()),
            Entries::Cold => Entries::Cold,
        };
        let mut fork = Self::growing(0);
        fork.entries = entries;
        (fork.alive, fork.bytes, fork.bits) = (self.alive, self.bytes, self.bits);
        (fork.len, fork.last_delta) = (self.len(), self.last_delta());
        (fork.page, fork.page_len) = (self.page, self.page_len);
        fork.lender = (self.page != 0).then(|| self.lender.unwrap_or(owner));
        fork.outline = self.outline;
        fork
    }
}

impl Chunks {
    /// Keeps a message that was handled. Returns true if it was not kept before.
    fn retain(&mut self, position: Position) -> bool {
        let (number, index) = split(position);
        let size = self.place_mut(number).and_then(|place| place.chunk.retain(index));
        let Some(size) = size else { return false };
        self.count_retained((1, size.into()));
        true
    }

    /// Keeps every message of a chunk that is not in memory if all its numbers lie in a range. Says
    /// how many there are.
    fn retain_cold(&mut self, position: Position, (first, last): (u64, u64)) -> u64 {
        let (number, _) = split(position);
        let Some(place) = self.place_mut(number) else { return 0 };
        let is_whole = place.base >= first && place.last() <= last;
        if !place.chunk.is_cold() || !is_whole || place.chunk.retained.is_some() {
            return 0;
        }
        place.chunk.retain_all();
        let both = (u64::from(place.chunk.alive), place.chunk.bytes);
        self.count_retained(both);
        both.0
    }

    /// The first message at or after a position that is kept, and not about to be forgotten.
    fn next_staying(&self, from: Position) -> Next {
        self.search(from, |chunk, index| chunk.retained.as_ref()?.next_staying(index))
    }

    /// Lets messages live again that were kept and have numbers from `from` on and below `below`.
    /// Says how many, and where the first is.
    fn revive(&mut self, from: u64, below: u64) -> (u64, Option<Position>) {
        let (mut revived, mut first) = ((0, 0), None);
        let slot = self.slot_of(from).min(self.places.len());
        for place in self.places.range_mut(slot..).take_while(|place| place.base < below) {
            let (before, last) = (retained_in(&place.chunk), place.last());
            let Place { number, base, chunk } = place;
            let at = |index: usize| Position(*number * CHUNK_ENTRIES as u64 + index as u64);
            if *base >= from && last < below {
                first = first.or_else(|| chunk.next_retained(0).map(at));
                chunk.revive_all();
            } else {
                let mut next = chunk.next_retained(0);
                while let Some(index) = next {
                    let seq = chunk.entry(index).map(|(delta, _)| *base + u64::from(delta));
                    if seq.is_some_and(|seq| (from..below).contains(&seq)) {
                        chunk.revive(index);
                        first = first.or(Some(at(index)));
                    }
                    next = chunk.next_retained(index + 1);
                }
            }
            let after = retained_in(&place.chunk);
            revived = (revived.0 + before.0 - after.0, revived.1 + before.1 - after.1);
        }
        self.uncount_retained(revived);
        (revived.0, first)
    }

    /// The chunks of another queue with the same messages, from a number on; what was handled and
    /// is kept is as new there.
    fn fork(&self, owner: QueueId, from: u64) -> Vec<(u64, Box<Chunk>)> {
        let slot = self.slot_of(from).min(self.places.len());
        let mut forked = Vec::new();
        for place in self.places.range(slot..) {
            let mut chunk = Box::new(place.chunk.fork(owner));
            for (index, _) in place.entries().take_while(|(_, entry)| entry.seq < from) {
                chunk.kill(index);
            }
            chunk.thin();
            if chunk.alive > 0 {
                forked.push((place.base, chunk));
            }
        }
        forked
    }
}

impl Stored {
    /// Keeps messages in a range of numbers that were handled, or forgets those that were kept.
    /// Says how many.
    pub(crate) fn change_retained(&mut self, (first, last): (u64, u64), fate: Fate) -> u64 {
        let mut changed = 0;
        let mut next = self.chunks.at_or_after(first);
        loop {
            let position = match next {
                Next::Entry(entry) if entry.seq > last => break,
                Next::Entry(entry) if fate == Fate::Retained => {
                    changed += u64::from(self.chunks.retain(entry.position));
                    entry.position
                }
                Next::Entry(entry) => {
                    if self.chunks.is_retained(entry.position) {
                        changed += u64::from(self.chunks.kill(entry.position).is_some());
                    }
                    entry.position
                }
                Next::Cold(absent) => {
                    let range = (first, last);
                    let done = match fate {
                        Fate::Retained => self.chunks.retain_cold(absent.position, range),
                        _ => self.chunks.drop_cold(absent.position, range),
                    };
                    if done == 0 {
                        break;
                    }
                    changed += done;
                    let (number, _) = split(absent.position);
                    Position((number + 1) * CHUNK_ENTRIES as u64 - 1)
                }
                Next::None => break,
            };
            next = self.chunks.next(Position(position.0 + 1));
        }
        changed
    }
}

/// What a queue does about the messages that it keeps.
#[derive(Debug, smart_default::SmartDefault)]
pub(crate) struct Retention {
    /// Before that none is kept that could be forgotten.
    from: Position,
    /// When the next is to be forgotten; [`NEVER`] if nobody knows, or none is.
    #[default(NEVER)]
    pub(crate) at_ms: u64,
    /// Bytes of those whose record is on its way.
    leaving_bytes: u64,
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

impl Queue {
    /// Some messages are kept that were not before: when they are forgotten has to be looked at.
    pub(crate) fn note_retained(&mut self, first: u64) {
        let position = match self.stored.chunks.at_or_after(first) {
            Next::Entry(entry) => entry.position,
            Next::Cold(absent) => absent.position,
            Next::None => return,
        };
        self.retention.from = self.retention.from.min(position);
        self.look_at_retained();
    }

    /// Sees to it that [`Self::forget`] is called with the next step.
    pub(crate) fn look_at_retained(&mut self) {
        if self.stored.chunks.retained().0 > 0 {
            self.retention.at_ms = 0;
            self.needs(Need::Timer);
        }
    }

    /// The record about some that were to be forgotten came.
    pub(crate) fn forgot(&mut self, bytes: u64) {
        self.retention.leaving_bytes = self.retention.leaving_bytes.saturating_sub(bytes);
    }

    /// Forgets messages that are kept for too long, or take too much, the oldest first.
    pub(crate) fn forget(&mut self, (now_ms, left): (u64, &mut usize), effects: &mut Effects) {
        if self.retention.at_ms > now_ms {
            return;
        }
        self.retention.at_ms = NEVER;
        self.needs(Need::Timer);
        let (age_ms, bytes_max) = (self.policies.retain_ms, self.policies.retain_bytes);
        while *left > 0 {
            let entry = match self.stored.chunks.next_staying(self.retention.from) {
                Next::Entry(entry) => entry,
                // Once it is there it is looked at again.
                Next::Cold(absent) => return self.ask(absent.page, &mut effects.wanted),
                Next::None => return,
            };
            let kept_bytes = self.stored.chunks.retained().1;
            let bytes = kept_bytes.saturating_sub(self.retention.leaving_bytes);
            let is_too_much = bytes_max.is_some_and(|max| bytes > max);
            let since_ms = self.stored.chunks.conditions(entry.position).admitted_ms;
            let until_ms = age_ms.map_or(NEVER, |age_ms| since_ms.saturating_add(age_ms));
            if until_ms > now_ms && !is_too_much && self.policies.retains() {
                (self.retention.at_ms, self.retention.from) = (until_ms, entry.position);
                return;
            }
            self.settled.push((entry.position, entry.seq, Cause::Forgotten));
            self.stored.chunks.begin_forgetting(entry.position);
            self.retention.leaving_bytes += u64::from(entry.size);
            self.retention.from = Position(entry.position.0 + 1);
            self.needs(Need::Record);
            *left -= 1;
        }
        self.retention.at_ms = now_ms;
    }

    /// Messages that were handled and have numbers from `from` on and below `below` are delivered
    /// again, before all that come behind them. Says how many.
    pub(crate) fn rewind(&mut self, from: u64, below: u64) -> u64 {
        let (revived, first) = self.stored.chunks.revive(from, below);
        self.stored.unpin();
        self.stored.suspect_below = self.stored.suspect_below.max(below);
        let Some(first) = first else { return 0 };
        self.ready.go_back(first);
        self.sort_again();
        self.oldest = self.oldest.min(first);
        self.note_chunks();
        self.needs |= Need::Turn as u8 | Need::Room as u8 | Need::Memory as u8;
        revived
    }

    /// How many messages are kept from a number on.
    pub(crate) fn retained_since(&self, first: u64) -> u64 {
        let places = self.stored.chunks.places.iter();
        let in_place = |place: &Place| {
            let count = retained_in(&place.chunk).0;
            if place.base >= first || count == 0 {
                return count;
            }
            let retained = place.entries().filter(|(index, _)| place.chunk.is_retained(*index));
            retained.filter(|(_, entry)| entry.seq >= first).count() as u64
        };
        places.map(in_place).sum()
    }

    /// What another queue begins with that is forked from this one.
    pub(crate) fn fork(&mut self, from: u64) -> Vec<(u64, Box<Chunk>)> {
        self.stored.unpin();
        self.stored.chunks.fork(self.id, from)
    }

    /// Takes the chunks of the queue that it was forked from. It is empty.
    pub(crate) fn adopt(&mut self, chunks: Vec<(u64, Box<Chunk>)>) {
        for (base, chunk) in chunks {
            self.stored.chunks.adopt(base, chunk);
        }
        self.totals.published += self.stored.chunks.alive();
        self.note_chunks();
        self.needs |= Need::Turn as u8 | Need::Room as u8 | Need::Memory as u8;
    }

    /// The number of the first message that was admitted at that time or later, handled or not.
    /// `Err` is the page that says more. The chunk that it is in stays in memory until a record
    /// about it is applied.
    pub(crate) fn first_since(&mut self, time_ms: u64) -> Result<u64, u64> {
        let places = &mut self.stored.chunks.places;
        let slot = places.partition_point(|place| place.chunk.outline.begun_ms < time_ms);
        let after = places.get(slot).map_or(u64::MAX, |place| place.base);
        let Some(place) = slot.checked_sub(1).and_then(|slot| places.get_mut(slot)) else {
            return Ok(0);
        };
        if place.chunk.is_cold() {
            return Err(place.chunk.page);
        }
        let is_since = |index| place.chunk.conditions(index).admitted_ms >= time_ms;
        let first = place.entries().find(|(index, _)| is_since(*index)).map(|(_, entry)| entry.seq);
        place.chunk.is_pinned |= first.is_some();
        Ok(first.unwrap_or(after))
    }
}
