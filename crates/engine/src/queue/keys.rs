//! The ordering keys in use: the message that holds each key, and those that wait for it.
//!
//! A key cannot leave memory while a message holds it, so a queue has a limit on such keys. At the
//! limit, it delivers only the messages that hold a key or have a priority, until a key is free.

use super::chunk::states::State;
use super::chunks::{Chunks, Next, Position, split};
use super::lines::{Front, Lines, shrink};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::collections::BTreeSet;

/// The most keys in use of a queue, until the broker sets another limit.
pub(super) const KEYS_DEFAULT: usize = 1 << 16;

/// The message that is unacked, waits for its retry, or is next.
#[derive(Debug, Clone, Copy)]
struct Holder {
    position: Position,
    /// Whether it is only next, so that an older message can still take its place.
    is_provisional: bool,
}

#[derive(Debug, smart_default::SmartDefault)]
pub(crate) struct Keys {
    holders: HashMap<u64, Holder, FixedState>,
    /// The holders that may be ready. They are found without a cursor, which stops at the limit.
    ready: BTreeSet<Position>,
    /// The other unacked messages of the keys that have been shared.
    sharers: HashMap<u64, Vec<Position>, FixedState>,
    pub(crate) lines: Lines,
    #[default(KEYS_DEFAULT)]
    pub(crate) len_max: usize,
}

impl Keys {
    pub(crate) fn len(&self) -> usize {
        self.holders.len()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.holders.len() >= self.len_max
    }

    /// Notes that a message has become ready.
    pub(crate) fn note_ready(&mut self, key: u64, position: Position) {
        if self.holders.get(&key).is_some_and(|holder| holder.position == position) {
            self.ready.insert(position);
        }
    }

    /// Notes that any message may have become ready.
    pub(crate) fn note_all_ready(&mut self) {
        self.ready = self.holders.values().map(|holder| holder.position).collect();
    }

    /// Returns the oldest holder that is ready.
    pub(crate) fn first_ready(&mut self, chunks: &Chunks) -> Next {
        while let Some(position) = self.ready.first().copied() {
            if chunks.state(position) == State::Ready {
                return chunks.free_at(position);
            }
            self.ready.pop_first();
        }
        Next::None
    }

    /// Returns true if another message has the key or is ahead. This one then joins the line.
    pub(crate) fn has_to_wait(&mut self, key: u64, position: Position) -> bool {
        let is_busy = match self.holders.get_mut(&key) {
            Some(holder) if holder.is_provisional && position < holder.position => {
                self.ready.remove(&holder.position);
                self.ready.insert(position);
                self.lines.push(key, std::mem::replace(&mut holder.position, position));
                false
            }
            Some(holder) => holder.position != position,
            None => self.lines.is_ahead_of(key, position),
        };
        if is_busy {
            self.lines.push(key, position);
        }
        is_busy
    }

    /// Keeps a key for a message until that leaves, unless another message has it.
    pub(crate) fn hold(&mut self, key: u64, position: Position) {
        let holder = self.holders.entry(key).or_insert(Holder { position, is_provisional: false });
        holder.is_provisional &= holder.position != position;
    }

    /// Passes a key on, if the message `from` holds it.
    pub(crate) fn replace_holder(&mut self, key: u64, from: Position, to: Position) {
        if let Some(holder) = self.holders.get_mut(&key).filter(|it| it.position == from) {
            self.ready.remove(&from);
            *holder = Holder { position: to, is_provisional: false };
        }
    }

    /// Like [`Self::hold`], but only for the message that is next in the key's order.
    pub(crate) fn confirm_holder(&mut self, key: u64, position: Position) {
        if let Some(holder) = self.holders.get_mut(&key) {
            holder.is_provisional &= holder.position != position;
        }
    }

    /// Like [`Self::hold`], but shares the key if another message holds it. A new leader restores
    /// several deliveries with one key if their acks were not committed.
    pub(crate) fn share(&mut self, key: u64, position: Position) {
        let holder = self.holders.entry(key).or_insert(Holder { position, is_provisional: false });
        if holder.position != position {
            self.sharers.entry(key).or_default().push(position);
        }
    }

    /// Puts a requeued message into the line, and returns true, if its key has been shared. The
    /// caller then releases the key, and the oldest message gets it once none is unacked.
    pub(crate) fn gives_way(&mut self, key: u64, position: Position) -> bool {
        let is_shared = self.sharers.contains_key(&key);
        if is_shared {
            self.lines.push(key, position);
        }
        is_shared
    }

    /// Returns the message that is unacked or waits for its retry.
    pub(crate) fn holder(&self, key: u64) -> Option<Position> {
        self.holders.get(&key).filter(|it| !it.is_provisional).map(|it| it.position)
    }

    /// Ends a message's hold on its key. Returns the waiting message that gets it.
    pub(crate) fn release(
        &mut self,
        key: u64,
        position: Position,
        chunks: &Chunks,
    ) -> Option<Position> {
        let holder = self.holders.get_mut(&key)?;
        let sharers = if self.sharers.is_empty() { None } else { self.sharers.get_mut(&key) };
        if holder.position != position {
            sharers?.retain(|it| *it != position);
            return None;
        }
        self.ready.remove(&position);
        if let Some(sharers) = sharers {
            if let Some(position) = sharers.pop() {
                *holder = Holder { position, is_provisional: false };
                return None;
            }
            self.sharers.remove(&key);
        }
        self.holders.remove(&key);
        self.promote(key, chunks)
    }

    /// Gives a free key to the first message of its line, if that is known, and returns it.
    pub(crate) fn promote(&mut self, key: u64, chunks: &Chunks) -> Option<Position> {
        while let Front::At(position) = self.lines.front(key)
            && !self.holders.contains_key(&key)
        {
            self.lines.pop(key);
            if chunks.free_at(position) != Next::None {
                self.holders.insert(key, Holder { position, is_provisional: true });
                self.ready.insert(position);
                return Some(position);
            }
        }
        None
    }

    /// Frees the keys of waiting messages in a chunk whose positions have changed.
    pub(crate) fn release_in(&mut self, number: u64, chunks: &Chunks) {
        let is_kept = |at: Position| split(at).0 != number || chunks.state(at) == State::Held;
        self.holders.retain(|_, holder| is_kept(holder.position));
    }

    /// Frees unused capacity, and returns about the memory that remains.
    pub(crate) fn measure(&mut self) -> usize {
        shrink(&mut self.holders);
        self.holders.allocation_size() + self.ready.len() * 16 + self.lines.measure()
    }
}
