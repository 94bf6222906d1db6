//! One chunk of a queue: up to 4,096 entries in arrival order.
//!
//! An entry has a sequence number (as an offset from the chunk's first), a size, an *alive* bit and
//! a *held* bit. A message is held while it is unacked, and after its acknowledgment until the
//! record is applied. Rare attributes (deadline, earliest delivery time, ordering key and priority)
//! get a column only if an entry of the chunk has them. In a queue with retention, an acknowledged
//! entry stays alive and held, without a consumer, and has a third bit set. The entries have one of
//! four forms:
//!
//! ```text
//!   growing ── full, or its numbers end ──► whole ── few alive ──► sparse
//!                                           │  ▲
//!                      written to a page,   │  │  the page is read again
//!                      nobody near          ▼  │
//!                                           cold
//! ```
//!
//! The entries of a whole chunk are immutable, so a snapshot can share them. A cold chunk keeps its
//! bits and sums, and its page must be loaded before an entry is accessed.
//!
//! Invariants: `alive` and `bytes` are the sums over the bits. A cold chunk has a page with all its
//! entries, and only its retained entries are held. `earliest` and `priorities` cover all entries,
//! including dead ones.

use crate::conditions::{Conditions, NEVER};
use crate::limits::CHUNK_ENTRIES;
use crate::name::QueueId;
use crate::queue::priorities::Priorities;
use std::iter::successors;
use std::sync::Arc;

const WORDS: usize = CHUNK_ENTRIES / 64;
/// A whole chunk with no more living messages than that keeps only these.
pub(crate) const SPARSE_MAX: usize = CHUNK_ENTRIES / 32;

/// One bit for each entry.
pub(crate) type Bits = [u64; WORDS];

/// Distance of a message from the first of its chunk, and its size.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Row {
    pub(crate) delta: u32,
    pub(crate) size: u32,
}

/// What is known of the entries of a chunk. Distance and size stand together: with thousands of
/// queues each line of the processor's cache is waited for.
#[derive(Debug, Default, Clone)]
pub(crate) struct Columns {
    pub(crate) rows: Vec<Row>,
    /// What only few messages have.
    pub(crate) rare: Option<Box<Rare>>,
}

/// Columns of what few messages have; empty if no entry of the chunk has it.
#[derive(Debug, Default, Clone, PartialEq)]
pub(crate) struct Rare {
    pub(crate) deadlines: Vec<u64>,
    pub(crate) not_befores: Vec<u64>,
    pub(crate) keys: Vec<u64>,
    /// When each was admitted, in queues that keep what was handled.
    pub(crate) times: Vec<u64>,
    pub(crate) priorities: Vec<u8>,
}

impl Rare {
    /// Bits of a mask that says which columns there are.
    pub(crate) const DEADLINES: u8 = 1;
    pub(crate) const NOT_BEFORES: u8 = 2;
    pub(crate) const KEYS: u8 = 4;
    pub(crate) const PRIORITIES: u8 = 8;
    pub(crate) const TIMES: u8 = 16;
    pub(crate) const ALL: u8 = 31;

    /// Which columns it has.
    pub(crate) fn mask(&self) -> u8 {
        let has = |is_empty: bool, bit| if is_empty { 0 } else { bit };
        has(self.deadlines.is_empty(), Self::DEADLINES)
            | has(self.not_befores.is_empty(), Self::NOT_BEFORES)
            | has(self.keys.is_empty(), Self::KEYS)
            | has(self.priorities.is_empty(), Self::PRIORITIES)
            | has(self.times.is_empty(), Self::TIMES)
    }

    /// Adds what the last of `len` entries has. All before have nothing where there is no column
    /// yet.
    fn push(&mut self, len: usize, conditions: &Conditions) {
        let Conditions { admitted_ms, deadline_ms, not_before_ms, key, priority, .. } = *conditions;
        push(&mut self.deadlines, len, deadline_ms, NEVER);
        push(&mut self.not_befores, len, not_before_ms, 0);
        push(&mut self.keys, len, key, 0);
        push(&mut self.priorities, len, priority, 0);
        push(&mut self.times, len, admitted_ms, 0);
    }

    /// What an entry has.
    pub(crate) fn at(&self, index: usize) -> Conditions {
        Conditions {
            admitted_ms: self.times.get(index).copied().unwrap_or(0),
            deadline_ms: self.deadlines.get(index).copied().unwrap_or(NEVER),
            not_before_ms: self.not_befores.get(index).copied().unwrap_or(0),
            key: self.keys.get(index).copied().unwrap_or(0),
            priority: self.priorities.get(index).copied().unwrap_or(0),
            head_bytes: 0,
        }
    }
}

fn push<T: Copy + PartialEq>(column: &mut Vec<T>, len: usize, value: T, none: T) {
    if value != none || !column.is_empty() {
        column.resize(len - 1, none);
        column.push(value);
    }
}

impl Columns {
    /// Adds an entry.
    #[inline]
    pub(crate) fn push(&mut self, row: Row, conditions: Option<&Conditions>) {
        self.rows.push(row);
        if self.rare.is_some() || conditions.is_some() {
            self.push_rare(conditions.copied().unwrap_or_default());
        }
    }

    #[cold]
    fn push_rare(&mut self, conditions: Conditions) {
        if self.rare.is_some() || !conditions.is_plain() || conditions.admitted_ms > 0 {
            self.rare.get_or_insert_default().push(self.rows.len(), &conditions);
        }
    }

    /// Distance of the last entry.
    #[inline]
    pub(crate) fn last_delta(&self) -> u32 {
        self.rows.last().map_or(0, |row| row.delta)
    }

    /// What a chunk that is not in memory knows of the rare columns.
    pub(crate) fn outline(&self) -> Outline {
        let Some(rare) = &self.rare else { return Outline::default() };
        let mut priorities = Priorities::default();
        for priority in &rare.priorities {
            priorities.insert(*priority);
        }
        let begun_ms = rare.times.first().copied().unwrap_or(0);
        let earliest = rare.deadlines.iter().copied().min().unwrap_or(NEVER);
        Outline { mask: rare.mask(), earliest, priorities, begun_ms }
    }
}

/// What is known of the rare columns of a chunk without looking at its entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, smart_default::SmartDefault)]
pub(crate) struct Outline {
    /// Which there are.
    pub(crate) mask: u8,
    /// The least deadline; [`NEVER`] if there is none.
    #[default(NEVER)]
    pub(crate) earliest: u64,
    /// The priorities of its entries.
    pub(crate) priorities: Priorities,
    /// When its first entry was admitted; 0 if that is not known.
    pub(crate) begun_ms: u64,
}

/// An entry of a chunk that forgot the others.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Kept {
    pub(crate) index: u16,
    pub(crate) delta: u32,
    pub(crate) size: u32,
}

#[derive(Debug)]
pub(crate) enum Entries {
    Growing(Columns),
    Whole(Arc<Columns>),
    /// The entries that are left, and what they have of the rare columns.
    Sparse(Box<[Kept]>, Option<Box<Rare>>),
    Cold,
}

/// Entries that were handled and are kept.
#[derive(Debug, Clone)]
pub(crate) struct Retained {
    pub(crate) bits: Bits,
    pub(crate) count: u32,
    pub(crate) bytes: u64,
    /// Which of them are about to be forgotten: their record is on its way.
    leaving: Bits,
}

impl Retained {
    pub(crate) fn new(bits: &Bits, count: u32, bytes: u64) -> Self {
        Self { bits: *bits, count, bytes, leaving: [0; WORDS] }
    }

    /// One of them is about to be forgotten.
    pub(super) fn begin_forgetting(&mut self, index: usize) {
        self.leaving[index / 64] |= 1 << (index % 64);
    }

    /// One is not kept any more.
    pub(super) fn remove(&mut self, index: usize, size: u32) {
        let others: u64 = !(1 << (index % 64));
        self.bits[index / 64] &= others;
        self.leaving[index / 64] &= others;
        self.count -= 1;
        self.bytes -= u64::from(size);
    }

    /// The first at or after an index that is not about to be forgotten.
    pub(super) fn next_staying(&self, from: usize) -> Option<usize> {
        let mut next = next_bit(&self.bits, from);
        while let Some(index) = next
            && self.leaving[index / 64] >> (index % 64) & 1 == 1
        {
            next = next_bit(&self.bits, index + 1);
        }
        next
    }
}

/// Up to [`CHUNK_ENTRIES`] messages that came one after another.
#[derive(Debug, smart_default::SmartDefault)]
pub(crate) struct Chunk {
    #[default(Entries::Cold)]
    pub(crate) entries: Entries,
    pub(crate) alive: u32,
    /// Entries, dead ones included; while it grows its columns know.
    pub(crate) len: u32,
    /// Bytes of the living messages.
    pub(crate) bytes: u64,
    /// Distance of the last entry; while it grows its columns know.
    pub(crate) last_delta: u32,
    /// Entries that stand in `page`, from the first on.
    pub(crate) page_len: u32,
    /// The committed page of its entries; 0 if there is none.
    pub(crate) page: u64,
    pub(crate) outline: Outline,
    /// When the floor looks at its deadlines next; see `expiry.rs`.
    #[default(NEVER)]
    pub(crate) due: u64,
    #[default([0; WORDS])]
    pub(crate) bits: Bits,
    /// Who is held. Nothing is said of the dead.
    #[default([0; WORDS])]
    held: Bits,
    /// Who is kept although it was handled; they are among the living and the held.
    pub(crate) retained: Option<Box<Retained>>,
    /// The queue that its page names, if it is not its own: it was forked from that.
    pub(crate) lender: Option<QueueId>,
    /// Its entries are needed by a record that is on its way.
    pub(crate) is_pinned: bool,
}

impl Chunk {
    /// An empty chunk that grows; the first message comes at distance 0.
    pub(crate) fn growing(capacity: usize) -> Self {
        let rows = Vec::with_capacity(capacity);
        Self { entries: Entries::Growing(Columns { rows, rare: None }), ..Self::default() }
    }

    pub(crate) fn is_growing(&self) -> bool {
        matches!(self.entries, Entries::Growing(_))
    }

    pub(crate) fn is_cold(&self) -> bool {
        matches!(self.entries, Entries::Cold)
    }

    /// Its columns, where they are in memory as a whole.
    pub(crate) fn columns(&self) -> Option<&Columns> {
        match &self.entries {
            Entries::Growing(columns) => Some(columns),
            Entries::Whole(columns) => Some(columns),
            Entries::Sparse(..) | Entries::Cold => None,
        }
    }

    /// Appends a living entry, with its conditions if it has any; says which it is. Only while it
    /// grows.
    #[inline]
    pub(crate) fn push(&mut self, delta: u32, size: u32, conditions: Option<&Conditions>) -> usize {
        let Entries::Growing(columns) = &mut self.entries else { return 0 };
        let index = columns.rows.len();
        columns.push(Row { delta, size }, conditions);
        if let Some(conditions) = conditions {
            let outline = &mut self.outline;
            outline.earliest = outline.earliest.min(conditions.deadline_ms);
            outline.priorities.insert(conditions.priority);
            if index == 0 {
                outline.begun_ms = conditions.admitted_ms;
            }
            outline.mask = columns.rare.as_ref().map_or(0, |rare| rare.mask());
        }
        self.bits[index / 64] |= 1 << (index % 64);
        self.alive += 1;
        self.bytes += u64::from(size);
        index
    }

    /// Ends its growing.
    pub(crate) fn close(&mut self) {
        let Entries::Growing(columns) = &mut self.entries else { return };
        self.len = count(columns.rows.len());
        self.last_delta = columns.last_delta();
        let mut columns = std::mem::take(columns);
        columns.rows.shrink_to_fit();
        self.entries = Entries::Whole(Arc::new(columns));
        self.thin();
    }

    /// Keeps only the living entries of a whole chunk if they are few.
    pub(crate) fn thin(&mut self) {
        if self.alive as usize <= SPARSE_MAX {
            self.thin_out();
        }
    }

    /// Keeps only the living entries of a whole chunk.
    pub(crate) fn thin_out(&mut self) {
        let Entries::Whole(columns) = &self.entries else { return };
        let mut kept = Vec::with_capacity(self.alive as usize);
        let mut left = columns.rare.as_ref().map(|_| Box::<Rare>::default());
        for index in self.alive_indexes() {
            let Row { delta, size } = columns.rows[index];
            kept.push(Kept { index: u16::try_from(index).unwrap_or(0), delta, size });
            if let (Some(left), Some(rare)) = (&mut left, &columns.rare) {
                left.push(kept.len(), &rare.at(index));
            }
        }
        self.entries = Entries::Sparse(kept.into(), left);
    }

    /// Makes it a whole one with these entries and no page, of which some are kept.
    pub(crate) fn renew(&mut self, columns: Columns, bits: &Bits, kept: Option<Box<Retained>>) {
        let living = set_bits(bits).take_while(|index| *index < columns.rows.len());
        self.bytes = living.map(|index| u64::from(columns.rows[index].size)).sum();
        self.alive = bits.iter().map(|word| word.count_ones()).sum();
        self.len = count(columns.rows.len());
        self.last_delta = columns.last_delta();
        self.outline = columns.outline();
        (self.bits, self.page, self.page_len) = (*bits, 0, 0);
        (self.retained, self.lender, self.held) = (kept, None, [0; WORDS]);
        self.hold_retained();
        self.entries = Entries::Whole(Arc::new(columns));
        self.thin();
    }

    pub(crate) fn is_alive(&self, index: usize) -> bool {
        self.bits[index / 64] >> (index % 64) & 1 == 1
    }

    /// The first living entry at or after an index.
    pub(crate) fn next_alive(&self, from: usize) -> Option<usize> {
        if self.alive == 0 { None } else { next_bit(&self.bits[..self.words()], from) }
    }

    /// Returns the indexes of the live entries, in ascending order.
    pub(crate) fn alive_indexes(&self) -> impl Iterator<Item = usize> {
        successors(self.next_alive(0), |index| self.next_alive(index + 1))
    }

    /// The first living entry at or after an index that was not handled yet.
    pub(crate) fn next_unhandled(&self, from: usize) -> Option<usize> {
        let Some(kept) = self.retained.as_deref() else { return self.next_alive(from) };
        let mut mask = u64::MAX << (from % 64);
        (from / 64..self.words()).find_map(|word| {
            let there = self.bits[word] & !kept.bits[word] & std::mem::replace(&mut mask, u64::MAX);
            (there != 0).then(|| word * 64 + there.trailing_zeros() as usize)
        })
    }

    /// The first living entry at or after an index that nobody holds.
    pub(crate) fn next_free(&self, from: usize) -> Option<usize> {
        if self.alive == 0 {
            return None;
        }
        let mut mask = u64::MAX << (from % 64);
        for word in from / 64..self.words() {
            let free = self.bits[word] & !self.held[word] & mask;
            if free != 0 {
                return Some(word * 64 + free.trailing_zeros() as usize);
            }
            mask = u64::MAX;
        }
        None
    }

    /// Returns true if an entry lives and nobody holds it.
    pub(crate) fn is_free(&self, index: usize) -> bool {
        (self.bits[index / 64] & !self.held[index / 64]) >> (index % 64) & 1 == 1
    }

    /// Says whether somebody holds an entry.
    pub(crate) fn set_held(&mut self, index: usize, is_held: bool) {
        let bit = 1 << (index % 64);
        if is_held {
            self.held[index / 64] |= bit;
        } else {
            self.held[index / 64] &= !bit;
        }
    }

    /// Changes all words that say who is held.
    pub(super) fn change_held(&mut self, change: impl Fn(usize, u64) -> u64) {
        for (word, held) in self.held.iter_mut().enumerate() {
            *held = change(word, *held);
        }
    }

    /// How many words of bits its entries take: the others need not be read.
    fn words(&self) -> usize {
        (self.len() as usize).div_ceil(64).min(WORDS)
    }

    /// Distance and size of a living entry; `None` if the chunk is cold.
    pub(crate) fn entry(&self, index: usize) -> Option<(u32, u32)> {
        match self.columns() {
            Some(columns) => columns.rows.get(index).map(|row| (row.delta, row.size)),
            None => self.kept(index),
        }
    }

    /// What a living entry has of the rare columns; nothing if the chunk is cold.
    pub(crate) fn conditions(&self, index: usize) -> Conditions {
        if self.outline.mask == 0 {
            return Conditions::default();
        }
        match &self.entries {
            Entries::Sparse(kept, rare) => {
                let at = kept.binary_search_by_key(&index, |kept| usize::from(kept.index));
                at.ok().and_then(|at| rare.as_ref().map(|rare| rare.at(at)))
            }
            _ => self.columns().and_then(|columns| columns.rare.as_ref()).map(|it| it.at(index)),
        }
        .unwrap_or_default()
    }

    /// The first living entry at or after an index that nobody holds and that has that priority. Of
    /// a cold chunk, the first that may have it.
    pub(crate) fn next_with(&self, priority: u8, from: usize) -> Option<usize> {
        if self.outline.priorities.is_empty() {
            return if priority == 0 { self.next_free(from) } else { None };
        }
        if priority > 0 && !self.outline.priorities.contains(priority) {
            return None;
        }
        let mut next = self.next_free(from);
        while let Some(index) = next {
            if self.is_cold() || self.conditions(index).priority == priority {
                break;
            }
            next = self.next_free(index + 1);
        }
        next
    }

    #[inline(never)]
    fn kept(&self, index: usize) -> Option<(u32, u32)> {
        let Entries::Sparse(kept, _) = &self.entries else { return None };
        let at = kept.binary_search_by_key(&index, |kept| usize::from(kept.index)).ok()?;
        Some((kept[at].delta, kept[at].size))
    }

    /// Marks an entry dead. Returns its size if it was alive and the chunk is not cold.
    pub(crate) fn kill(&mut self, index: usize) -> Option<u32> {
        if !self.is_alive(index) {
            return None;
        }
        let size = match &self.entries {
            Entries::Growing(columns) => columns.rows.get(index)?.size,
            Entries::Whole(columns) => columns.rows.get(index)?.size,
            Entries::Sparse(..) | Entries::Cold => self.kept(index)?.1,
        };
        self.bits[index / 64] &= !(1 << (index % 64));
        self.alive -= 1;
        self.bytes -= u64::from(size);
        if self.is_retained(index) {
            self.forget(index, size);
        }
        Some(size)
    }

    /// Returns true if an entry was handled and is kept.
    #[inline]
    pub(crate) fn is_retained(&self, index: usize) -> bool {
        let has = |kept: &Retained| kept.bits[index / 64] >> (index % 64) & 1 == 1;
        self.retained.as_deref().is_some_and(has)
    }

    /// Takes living entries that nobody holds, from an index on, as long as `see` wants more: shows
    /// index, distance and size. None if not all its entries are in memory.
    #[inline]
    pub(crate) fn take_run(&mut self, from: usize, mut see: impl FnMut(usize, u32, u32) -> bool) {
        let words = self.words();
        let rows = match &self.entries {
            Entries::Growing(columns) => &columns.rows,
            Entries::Whole(columns) => &columns.rows,
            Entries::Sparse(..) | Entries::Cold => return,
        };
        let mut mask = u64::MAX << (from % 64);
        let both = self.bits[..words].iter().zip(&mut self.held);
        for (word, (bits, held)) in both.enumerate().skip(from / 64) {
            let mut free = bits & !*held & mask;
            mask = u64::MAX;
            while free != 0 {
                let index = word * 64 + free.trailing_zeros() as usize;
                let Some(Row { delta, size }) = rows.get(index) else { return };
                *held |= free & free.wrapping_neg();
                if !see(index, *delta, *size) {
                    return;
                }
                free &= free - 1;
            }
        }
    }

    /// Marks living entries dead, from an index on, up to a distance. Says how many there were,
    /// their bytes, and whether a later one lives; `None` if not all its entries are in memory, or
    /// some are kept.
    pub(crate) fn kill_up_to(&mut self, from: usize, last: u32) -> Option<(u32, u64, bool)> {
        let words = self.words();
        let columns = match &self.entries {
            _ if self.retained.is_some() => return None,
            Entries::Growing(columns) => columns,
            Entries::Whole(columns) => &**columns,
            Entries::Sparse(..) | Entries::Cold => return None,
        };
        let (mut gone, mut bytes, mut has_later) = (0, 0, false);
        let mut mask = u64::MAX << (from % 64);
        'words: for (word, bits) in self.bits[..words].iter_mut().enumerate().skip(from / 64) {
            if gone == self.alive {
                break;
            }
            let mut living = *bits & mask;
            mask = u64::MAX;
            while living != 0 {
                let bit = living.trailing_zeros();
                let index = word * 64 + bit as usize;
                let Some(row) = columns.rows.get(index).filter(|row| row.delta <= last) else {
                    has_later = true;
                    break 'words;
                };
                *bits &= !(1 << bit);
                living &= living - 1;
                gone += 1;
                bytes += u64::from(row.size);
            }
        }
        self.alive -= gone;
        self.bytes -= bytes;
        Some((gone, bytes, has_later))
    }

    /// An index that no living entry with at least that distance comes before; of a cold chunk, 0.
    pub(crate) fn lower_bound(&self, delta: u32) -> usize {
        if let Some(columns) = self.columns() {
            // Most messages are settled in order: then it is the first that lives.
            let first = self.next_alive(0).unwrap_or(columns.rows.len());
            let Some(living) = columns.rows.get(first..) else { return first };
            let is_first = living.first().is_none_or(|first| first.delta >= delta);
            return if is_first {
                first
            } else {
                first + living.partition_point(|row| row.delta < delta)
            };
        }
        let Entries::Sparse(kept, _) = &self.entries else { return 0 };
        let at = kept.partition_point(|kept| kept.delta < delta);
        kept.get(at).map_or(CHUNK_ENTRIES, |kept| usize::from(kept.index))
    }

    /// Distance of the last entry.
    pub(crate) fn last_delta(&self) -> u32 {
        match &self.entries {
            Entries::Growing(columns) => columns.last_delta(),
            _ => self.last_delta,
        }
    }

    /// How many entries it has, dead ones included.
    pub(crate) fn len(&self) -> u32 {
        match &self.entries {
            Entries::Growing(columns) => count(columns.rows.len()),
            _ => self.len,
        }
    }

    /// Lets go of whole entries whose page is committed. Returns true if it did.
    pub(crate) fn cool(&mut self) -> bool {
        let can = self.is_evictable();
        if can {
            self.entries = Entries::Cold;
        }
        can
    }

    /// Returns true if its entries may leave memory.
    pub(crate) fn is_evictable(&self) -> bool {
        matches!(self.entries, Entries::Whole(_))
            && self.page != 0
            && self.page_len == self.len
            && !self.is_pinned
            && self.is_let_go()
    }

    /// Returns true if nobody holds an entry, but for those that are kept.
    fn is_let_go(&self) -> bool {
        let mut both = self.bits.iter().zip(&self.held);
        match &self.retained {
            None => both.all(|(bits, held)| bits & held == 0),
            Some(kept) => {
                let stays = kept.leaving.iter().all(|word| *word == 0);
                stays && both.zip(&kept.bits).all(|((bits, held), kept)| bits & held & !kept == 0)
            }
        }
    }
}

/// The first bit that is set, at or after an index.
pub(crate) fn next_bit(all: &[u64], from: usize) -> Option<usize> {
    let mut word = from / 64;
    let mut bits = all.get(word)? & (u64::MAX << (from % 64));
    while bits == 0 {
        word += 1;
        bits = *all.get(word)?;
    }
    Some(word * 64 + bits.trailing_zeros() as usize)
}

/// Returns the indexes of the bits that are set, in ascending order.
pub(crate) fn set_bits(all: &[u64]) -> impl Iterator<Item = usize> {
    successors(next_bit(all, 0), |index| next_bit(all, index + 1))
}

fn count(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}
