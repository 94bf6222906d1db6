//! Selects the next message of a queue.
//!
//! A message is deliverable if it is not held, its delay has passed, it has not expired, and no
//! other message with its ordering key is being processed. The next message is the oldest one with
//! the highest priority. A requeued message keeps its original position.
//!
//! One cursor per priority passes over the list once. It skips a message that is not deliverable,
//! which then waits in `delayed` until it is due, or under its key until the key is free. After
//! that wait, or after a requeue, the message is in `back`, which is checked before the cursors.
//! This state is volatile: after a restart, the cursors start again at the first message.

use crate::limits::PRIORITY_MAX;
use crate::queue::chunks::{Chunks, Entry, Next, Position};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

/// Where a message stands in the order of delivery: by priority, then by place.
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
}

/// An ordering key that somebody works on, or waits for.
#[derive(Debug, Default)]
struct Key {
    /// The message that is unacked, waits for its retry, or is next.
    holder: Option<Position>,
    /// Whether the holder is only next, so that an older message can still take its place.
    is_provisional: bool,
    /// The other unacked messages with this key. `None` unless the key has been shared.
    sharers: Option<Vec<Position>>,
    waiting: BinaryHeap<Reverse<Position>>,
}

/// Messages that are not due yet, by their due times, with their sizes.
#[derive(Debug, Default)]
pub(crate) struct Delayed {
    sizes: BTreeMap<(u64, Rank), u32>,
    pub(crate) bytes: u64,
}

impl Delayed {
    pub(crate) fn insert(&mut self, key: (u64, Rank), size: u32) {
        if self.sizes.insert(key, size).is_none() {
            self.bytes += u64::from(size);
        }
    }

    pub(crate) fn remove(&mut self, key: (u64, Rank)) {
        self.bytes = self.bytes.saturating_sub(self.sizes.remove(&key).map_or(0, u64::from));
    }

    pub(crate) fn first(&self) -> Option<(u64, Rank)> {
        self.sizes.first_key_value().map(|(key, _)| *key)
    }

    pub(crate) fn len(&self) -> u64 {
        self.sizes.len() as u64
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.sizes.is_empty()
    }
}

/// What belongs to this process.
#[derive(Debug, Default)]
pub(crate) struct Ready {
    /// What was never handed over begins here.
    pub(crate) cursor: Position,
    /// The same for priorities above 0 that occurred, the highest first.
    above: Vec<(u8, Position)>,
    /// What stands before its cursor and may be next. Some may have left since.
    pub(crate) back: BTreeSet<Rank>,
    /// What has to wait, and until when.
    pub(crate) delayed: Delayed,
    keys: HashMap<u64, Key, FixedState>,
}

impl Ready {
    /// Notes that a message has this priority.
    pub(crate) fn note_priority(&mut self, priority: u8) {
        let at = self.above.partition_point(|(known, _)| *known > priority);
        if priority > 0 && self.above.get(at).is_none_or(|(known, _)| *known != priority) {
            self.above.insert(at, (priority, Position::default()));
        }
    }

    /// What nobody holds is looked for again, from a place on.
    pub(crate) fn go_back(&mut self, to: Position) {
        let cursors = self.above.iter_mut().map(|(_, cursor)| cursor).chain([&mut self.cursor]);
        cursors.for_each(|cursor| *cursor = (*cursor).min(to));
    }

    /// Returns true if messages go in the order of the list.
    pub(crate) fn is_in_order(&self) -> bool {
        self.above.is_empty() && self.back.is_empty()
    }

    /// The message that is next if nothing but time and its key is in its way. `Err` is the page
    /// that says more.
    #[inline]
    pub(crate) fn first(&mut self, chunks: &Chunks) -> Result<Option<(Rank, Entry)>, u64> {
        let mut back = None;
        while let Some(rank) = self.back.first() {
            match chunks.free_at(rank.position()) {
                Next::Entry(entry) => {
                    back = Some((*rank, entry));
                    break;
                }
                Next::Cold(absent) => return Err(absent.page),
                Next::None => {
                    self.back.pop_first();
                }
            }
        }
        for (priority, cursor) in &mut self.above {
            if back.is_some_and(|(rank, _)| rank.priority() > *priority) {
                return Ok(back);
            }
            match chunks.next_with(*priority, *cursor) {
                Next::None => *cursor = chunks.end(),
                next => return choose(back, *priority, next),
            }
        }
        if self.above.is_empty() {
            choose(back, 0, chunks.next_free(self.cursor))
        } else {
            choose(back, 0, chunks.next_with(0, self.cursor))
        }
    }

    /// Takes a message out of the order: it is handed over, or has to wait.
    #[inline]
    pub(crate) fn pass(&mut self, rank: Rank) {
        let (priority, after) = (rank.priority(), Position(rank.position().0 + 1));
        let mut above = self.above.iter_mut();
        let cursor = match above.find(|(known, _)| priority > 0 && *known == priority) {
            Some((_, cursor)) => cursor,
            None => &mut self.cursor,
        };
        if after > *cursor {
            *cursor = after;
        } else {
            self.back.remove(&rank);
        }
    }

    /// Returns true if the cursor came by that message.
    fn is_passed(&self, rank: Rank) -> bool {
        let of_it = self.above.iter().find(|(priority, _)| *priority == rank.priority());
        rank.position() < of_it.map_or(self.cursor, |(_, cursor)| *cursor)
    }

    /// Ends the waiting of messages whose time has come, as many as are `left`. Returns true if
    /// there were any.
    pub(crate) fn end_delays(&mut self, now_ms: u64, left: &mut usize) -> bool {
        let mut has_any = false;
        while *left > 0
            && let Some((at_ms, rank)) = self.delayed.first()
            && at_ms <= now_ms
        {
            self.delayed.remove((at_ms, rank));
            // Otherwise it is found in its order.
            if self.is_passed(rank) {
                self.back.insert(rank);
            }
            *left -= 1;
            has_any = true;
        }
        has_any
    }

    /// Returns true if another message holds a key. This one then waits for it.
    pub(crate) fn has_to_wait(&mut self, key: u64, position: Position) -> bool {
        let Some(there) = self.keys.get_mut(&key) else { return false };
        if let Some(next) = there.holder.filter(|it| there.is_provisional && position < *it) {
            there.waiting.push(Reverse(next));
            there.holder = Some(position);
        }
        let is_busy = there.holder.is_some_and(|holder| holder != position);
        if is_busy {
            there.waiting.push(Reverse(position));
        }
        is_busy
    }

    /// Keeps a key for a message, until that leaves.
    pub(crate) fn hold_key(&mut self, key: u64, position: Position) {
        let there = self.keys.entry(key).or_default();
        if *there.holder.get_or_insert(position) == position {
            there.is_provisional = false;
        }
    }

    /// Like [`Self::hold_key`], but only for the message that is next in the key's order.
    pub(crate) fn confirm_holder(&mut self, key: u64, position: Position) {
        if let Some(there) = self.keys.get_mut(&key).filter(|it| it.holder == Some(position)) {
            there.is_provisional = false;
        }
    }

    /// Like [`Self::hold_key`], but shares the key if another message holds it. A new leader
    /// restores several deliveries with one key if their acks were not committed.
    pub(crate) fn share_key(&mut self, key: u64, position: Position) {
        let there = self.keys.entry(key).or_default();
        if *there.holder.get_or_insert(position) != position {
            there.sharers.get_or_insert_default().push(position);
        }
    }

    /// Makes a requeued message wait for its key, if that has been shared. The oldest message then
    /// gets the key once none is unacked. Returns false if the key has not been shared.
    pub(crate) fn give_way(&mut self, key: u64, position: Position, chunks: &Chunks) -> bool {
        let shared = self.keys.get_mut(&key).filter(|it| it.sharers.is_some());
        let Some(there) = shared else { return false };
        there.waiting.push(Reverse(position));
        self.release_key(key, position, chunks);
        true
    }

    /// Returns the message that is unacked or waits for its retry.
    pub(crate) fn holder(&self, key: u64) -> Option<Position> {
        self.keys.get(&key).filter(|it| !it.is_provisional)?.holder
    }

    /// Ends a message's hold on its key. Returns true if that lets a waiting message go.
    pub(crate) fn release_key(&mut self, key: u64, position: Position, chunks: &Chunks) -> bool {
        let Some(there) = self.keys.get_mut(&key) else { return false };
        if there.holder.is_some_and(|holder| holder != position) {
            there.sharers.iter_mut().for_each(|all| all.retain(|it| *it != position));
            return false;
        }
        there.holder = there.sharers.as_mut().and_then(Vec::pop);
        there.is_provisional = there.holder.is_none();
        if there.holder.is_some() {
            return false;
        }
        there.sharers = None;
        while let Some(Reverse(next)) = there.waiting.pop() {
            if !matches!(chunks.free_at(next), Next::None) {
                there.holder = Some(next);
                self.back.insert(Rank::new(0, next));
                return true;
            }
        }
        self.keys.remove(&key);
        false
    }
}

/// The one that comes first: what is back, or what the cursor of a priority has.
#[inline]
fn choose(
    back: Option<(Rank, Entry)>,
    priority: u8,
    next: Next,
) -> Result<Option<(Rank, Entry)>, u64> {
    let is_first = |rank: Rank| back.is_none_or(|(back, _)| rank < back);
    match next {
        Next::Entry(entry) => {
            let rank = Rank::new(priority, entry.position);
            Ok(if is_first(rank) { Some((rank, entry)) } else { back })
        }
        Next::Cold(absent) if is_first(Rank::new(priority, absent.position)) => Err(absent.page),
        _ => Ok(back),
    }
}
