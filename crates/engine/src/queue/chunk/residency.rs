//! Moves the entries of a chunk out of memory and back.
//!
//! A chunk keeps the entries that are needed next, so one load serves many messages even if their
//! due times are scattered over all chunks.

use super::columns::{Columns, Rare, Row};
use super::history::{History, Item, Past, Saved};
use super::states::{State, StateSet};
use super::{Chunk, Entries, SPARSE_MAX, Sum, Timer};
use crate::conditions::NEVER;
use crate::limits::CHUNK_ENTRIES;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::cmp::Reverse;
use std::sync::Arc;

/// Eviction closes a growing chunk of this length, so that its page is not rewritten any more.
const GROWING_MAX: usize = CHUNK_ENTRIES / 8;
/// The root holds the last chunk of a queue itself, if that has at most this many live entries.
const INLINE_MAX: usize = CHUNK_ENTRIES / 128;

/// What snapshots write to pages, and what can therefore leave memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum PagingMode {
    /// Only the entries of closed chunks, which roots before version 6 can describe.
    #[default]
    Basic,
    /// All entries with their history, except those of a very short last chunk.
    Extended,
    /// Those too, because they alone have exceeded the budget.
    Full,
}

impl PagingMode {
    pub(crate) fn is_extended(self) -> bool {
        self >= Self::Extended
    }
}

/// Whether a page has the past of returned messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum PageHistory {
    #[default]
    None = 0,
    /// It has, but those messages have been handled, or belong to another queue.
    Obsolete = 1,
    Current = 2,
}

/// The description of a chunk's page. The default stands for no page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct PageRef {
    pub(crate) number: u64,
    /// The page has all live entries below this index.
    pub(crate) len: u32,
    /// Its number of entries, which is lower than `len` if it omits some that are gone.
    pub(crate) rows: u32,
    /// The number of messages in its history.
    pub(crate) items: u32,
    /// Its optional columns.
    pub(crate) mask: u8,
    pub(crate) history: PageHistory,
}

impl PageRef {
    /// Returns true if only root version 6 can refer to the page.
    pub(crate) fn is_extended(&self) -> bool {
        self.rows != self.len || self.history != PageHistory::None
    }

    /// Returns its size, if each returned message has one reason.
    pub(crate) fn bytes(&self) -> u32 {
        let index_bytes = if self.rows == self.len { 0 } else { 2 };
        let row_bytes = u32::try_from(8 + index_bytes + Rare::row_bytes(self.mask)).unwrap_or(0);
        16 + self.rows * row_bytes + self.items * 24
    }
}

/// The retry times of messages whose return is not applied yet, ordered by delta.
#[derive(Debug, Default)]
pub(crate) struct UnrecordedRetries(pub(crate) Vec<(u32, u64)>);

impl UnrecordedRetries {
    #[inline]
    fn get(&self, delta: u32) -> Option<u64> {
        let at = self.0.binary_search_by_key(&delta, |(delta, _)| *delta).ok()?;
        Some(self.0[at].1)
    }
}

impl History {
    /// Drops the saved items whose entries are not resident.
    pub(super) fn keep_resident(&mut self, columns: &Columns) {
        let mut rows = columns.rows.iter().peekable();
        let is_needed = |item: &&Item| {
            while rows.next_if(|row| row.delta < item.delta).is_some() {}
            item.saved != Saved::Yes || rows.peek().is_some_and(|row| row.delta == item.delta)
        };
        *self = Self::new(self.items().iter().filter(is_needed).copied().collect());
    }
}

impl Chunk {
    /// Returns the memory of the resident entries. Chunks that share them each count their part.
    pub(crate) fn resident_bytes(&self) -> usize {
        let columns = match &self.entries {
            Entries::Closed(columns) => columns.heap_bytes() / Arc::strong_count(columns),
            entries => entries.columns().heap_bytes(),
        };
        columns + self.history.heap_bytes()
    }

    /// Returns the memory that one more resident entry would take.
    pub(crate) fn entry_bytes(&self) -> usize {
        let past = if self.sums.returned > 0 { size_of::<Item>() } else { 0 };
        size_of::<Row>() + 2 + Rare::row_bytes(self.outline.mask) + past
    }

    /// Returns the number of resident entries that the page has.
    fn saved_rows(&self) -> usize {
        let columns = self.columns();
        if self.page.len == self.len {
            columns.rows.len()
        } else {
            columns.rows_before(self.page.len as usize)
        }
    }

    /// Returns about the memory that cannot be freed until a new page is written.
    pub(crate) fn unsaved_bytes(&self) -> usize {
        let columns = self.columns();
        let new_rows = columns.rows.len() - self.saved_rows();
        let new_rows = new_rows.min(usize::try_from(self.sums.alive.count).unwrap_or(usize::MAX));
        let sharers = match &self.entries {
            Entries::Closed(columns) => Arc::strong_count(columns),
            Entries::Growing(_) | Entries::None => 1,
        };
        new_rows * (size_of::<Row>() + Rare::row_bytes(self.outline.mask)) / sharers
            + self.history.unsaved() * size_of::<Item>()
    }

    /// Returns true if an entry may become due or expire.
    pub(crate) fn has_timer(&self) -> bool {
        self.sums.delayed.count > 0 || self.expiry.at_ms != NEVER
    }

    /// Returns true if a snapshot puts its entries into the root. Without the extended format, that
    /// is also the only place for a chunk that has dropped entries which are gone.
    pub(crate) fn is_inline(&self, is_last: bool, mode: PagingMode) -> bool {
        let alive = self.sums.alive.count;
        match mode {
            _ if self.is_cold() => false,
            PagingMode::Basic => {
                alive <= if self.is_growing() { INLINE_MAX } else { SPARSE_MAX } as u64
                    || self.page.len != self.len && self.columns().rows.len() != self.len as usize
            }
            PagingMode::Extended => is_last && alive <= INLINE_MAX as u64,
            PagingMode::Full => alive == 0,
        }
    }

    /// Returns true if [`Self::trim`] is possible, and would probably free a good part.
    pub(crate) fn can_trim(&self, mode: PagingMode, keep: usize) -> bool {
        let rows = &self.columns().rows;
        let saved = self.saved_rows();
        let live = self.sums.alive.count - u64::from(self.missing);
        (mode.is_extended() || !self.is_growing() && self.page.len == self.len)
            && (saved > 2 * keep
                || rows.capacity() as u64 > 2 * live + 4
                || self.history.items().len() - self.history.unsaved() > rows.len())
    }

    /// Drops the entries that the page has, except those that a record on its way refers to, the
    /// `keep` next that wait for a consumer, and the `keep` earliest that wait for a time. If
    /// fewer wait for a consumer, half of the unused quota goes to those that wait for a time. If
    /// they got the whole quota, one unacked entry would keep [`Self::can_trim`] true.
    pub(crate) fn trim(&mut self, keep: usize, unrecorded: &UnrecordedRetries) {
        let timed_max = if self.has_timer() { self.columns().rows.len() } else { 0 };
        let (mut kept, mut timed) = (Vec::new(), Vec::with_capacity(timed_max));
        let mut next = self.next_rows(keep).into_iter().peekable();
        let keep_timed = keep + (keep - next.len()) / 2;
        let (columns, mut due_of) = (self.columns(), self.due_times(unrecorded));
        let deadlines = columns.rare.as_ref().map_or(&[][..], |rare| &rare.deadlines);
        self.each_resident(&StateSet::ALIVE, |index, row| {
            let state = self.states.get(index);
            if next.next_if_eq(&row).is_some()
                || index >= self.page.len as usize
                || matches!(state, State::Held | State::Forgetting)
                || unrecorded.get(columns.rows[row].delta).is_some()
            {
                kept.push(row);
            } else if StateSet::FREE.contains(state) {
                let due_ms = if state == State::Delayed { due_of(row) } else { NEVER };
                let deadline_ms = deadlines.get(row).copied().unwrap_or(NEVER);
                if due_ms.min(deadline_ms) != NEVER {
                    timed.push((due_ms.min(deadline_ms), row, due_ms, deadline_ms));
                }
            }
        });
        drop(due_of);
        if timed.len() > keep_timed {
            timed.select_nth_unstable_by_key(keep_timed, |(at_ms, row, ..)| (*at_ms, *row));
        }
        let (earliest, later) = timed.split_at(keep_timed.min(timed.len()));
        kept.extend(earliest.iter().map(|(_, row, ..)| *row));
        kept.sort_unstable();
        let columns = columns.only(kept.into_iter());
        if !self.is_cold() {
            (self.delay.missing_ms, self.expiry.missing_ms) = (NEVER, NEVER);
        }
        for (.., due_ms, deadline_ms) in later {
            self.delay.missing_ms = self.delay.missing_ms.min(*due_ms);
            self.expiry.missing_ms = self.expiry.missing_ms.min(*deadline_ms);
        }
        self.missing =
            u32::try_from(self.sums.alive.count - columns.rows.len() as u64).unwrap_or(0);
        self.history.keep_resident(&columns);
        let is_short = self.sums.alive.count > 0 && (self.len as usize) < GROWING_MAX;
        let grows = self.is_growing() && is_short;
        self.entries = if grows { Entries::Growing(columns) } else { Entries::closed(columns) };
        self.states.pack();
    }

    /// Returns the rows of the `count` resident messages that consumers will probably get first, in
    /// order. Blocked messages go with their keys, so each key gets the same number.
    fn next_rows(&self, count: usize) -> Vec<usize> {
        if count == 0 {
            return Vec::new();
        }
        let (mut rows, mut of_key) = (Vec::new(), HashMap::<u64, usize, FixedState>::default());
        self.each_resident(&StateSet::READY_OR_BLOCKED, |index, row| {
            let (has, mut ahead) = (self.columns().conditions(row), 0);
            if self.states.get(index) == State::Blocked {
                let seen = of_key.entry(has.key).or_default();
                ahead = std::mem::replace(seen, *seen + 1);
            }
            rows.push((Reverse(has.priority), ahead, row));
        });
        if rows.len() > count {
            rows.select_nth_unstable(count);
        }
        let mut rows: Vec<_> = rows.into_iter().take(count).map(|(.., row)| row).collect();
        rows.sort_unstable();
        rows
    }

    /// Returns a function from a row to the end of its delay. Rows must be passed in order.
    pub(crate) fn due_times(&self, unrecorded: &UnrecordedRetries) -> impl FnMut(usize) -> u64 {
        let (columns, mut item_of) = (self.columns(), self.history.walk());
        let not_befores = columns.rare.as_ref().map_or(&[][..], |rare| &rare.not_befores);
        move |row| {
            let delta = columns.rows[row].delta;
            let recorded = item_of(delta).map_or(0, |item| item.past.not_before_ms);
            unrecorded.get(delta).unwrap_or(recorded).max(not_befores.get(row).map_or(0, |it| *it))
        }
    }

    /// Makes all entries resident, from the contents of the page and what has changed since.
    /// Returns false, and changes nothing, if the result does not match the chunk.
    pub(crate) fn install(&mut self, mut columns: Columns, items: Vec<Item>) -> bool {
        let resident = self.columns();
        let newer = self.saved_rows()..resident.rows.len();
        let is_rising = columns.rows.last().zip(resident.rows.get(newer.start));
        if is_rising.is_some_and(|(last, next)| last.delta >= next.delta) {
            return false;
        }
        columns.extend(resident, newer);
        let loaded = Self {
            entries: Entries::Growing(columns),
            states: self.states.clone(),
            ..Self::default()
        };
        let (mut alive, rows) = (Sum::default(), &loaded.columns().rows);
        loaded.each_resident(&StateSet::ALIVE, |_, row| alive.add(Sum::one(rows[row].size)));
        if alive != self.sums.alive {
            return false;
        }
        self.merge_history(&loaded, items);
        let grows = self.is_growing();
        self.entries = match loaded.entries {
            Entries::Growing(columns) if !grows => Entries::closed(columns),
            entries => entries,
        };
        self.missing = 0;
        true
    }

    /// Combines the page's items with the resident ones, for the entries of `loaded`.
    fn merge_history(&mut self, loaded: &Self, items: Vec<Item>) {
        if self.sums.returned == 0 {
            return;
        }
        let is_current = self.page.history == PageHistory::Current;
        let mut merged = Vec::with_capacity(items.len().max(self.history.items().len()));
        let paged = History::new(if is_current { items } else { Vec::new() });
        let (mut newer, mut older) = (self.history.walk(), paged.walk());
        let (rows, mut returned) = (&loaded.columns().rows, 0);
        loaded.each_resident(&StateSet::ALIVE, |_, row| {
            if let Some(item) = newer(rows[row].delta).or_else(|| older(rows[row].delta)) {
                returned += u64::from(item.past != Past::default());
                merged.push(*item);
            }
        });
        drop(newer);
        (self.history, self.sums.returned) = (History::new(merged), returned);
    }

    /// Counts all messages as delayed until the first scan, because their times are not known.
    pub(crate) fn presume_delayed(&mut self) {
        self.set_all(&StateSet::UNHANDLED, State::Delayed);
        (self.sums.delayed, self.delay) = (self.sums.unhandled(), Timer::at(0));
    }

    /// Takes note that the root has all entries, so the page is about to be removed.
    pub(crate) fn forget_page(&mut self) {
        (self.page, self.next_page) = (PageRef::default(), None);
        self.history.mark(Saved::Yes, Saved::No);
    }
}
