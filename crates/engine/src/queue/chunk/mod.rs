//! One chunk of a queue: up to 4,096 entries in arrival order.
//!
//! The sums, the timers and the [state](states) of each entry always stay in memory. The entries
//! themselves ([`columns`]) and their [`history`] can leave it once a page has them. Any subset of
//! them can be *resident*, which [`residency`] decides.
//!
//! Invariants: `sums` covers all live entries, and `missing` counts those that are not resident. An
//! entry that is held or that no page has is resident. If an entry is resident, so is its past.

pub(crate) mod columns;
pub(crate) mod history;
pub(crate) mod residency;
pub(crate) mod states;

use crate::conditions::{Conditions, NEVER};
use crate::limits::CHUNK_ENTRIES;
use crate::name::QueueId;
use columns::{Columns, Outline, Row};
use history::{History, Item, Past, Saved};
use residency::{PageHistory, PageRef};
use states::{State, StateSet, States, set_bits};
use std::ops::Range;
use std::sync::Arc;

/// A closed chunk with at most this many live entries drops the others.
pub(crate) const SPARSE_MAX: usize = CHUNK_ENTRIES / 32;

/// A number of messages and their total size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Sum {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
}

impl Sum {
    #[inline]
    pub(crate) fn one(size: u32) -> Self {
        Self { count: 1, bytes: size.into() }
    }

    #[inline]
    pub(crate) fn add(&mut self, other: Self) {
        *self = Self { count: self.count + other.count, bytes: self.bytes + other.bytes };
    }

    #[inline]
    pub(crate) fn remove(&mut self, other: Self) {
        *self = Self { count: self.count - other.count, bytes: self.bytes - other.bytes };
    }
}

/// The totals of a chunk or a queue. `alive` includes the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Sums {
    pub(crate) alive: Sum,
    pub(crate) retained: Sum,
    pub(crate) delayed: Sum,
    /// The number of messages that have a past.
    pub(crate) returned: u64,
}

impl Sums {
    /// Replaces one part of the totals.
    pub(crate) fn replace(&mut self, old: &Self, new: &Self) {
        self.alive.add(new.alive);
        self.alive.remove(old.alive);
        self.retained.add(new.retained);
        self.retained.remove(old.retained);
        self.delayed.add(new.delayed);
        self.delayed.remove(old.delayed);
        self.returned = self.returned + new.returned - old.returned;
    }

    /// Returns true if removing a message changes only `alive`.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        self.retained.count | self.delayed.count | self.returned == 0
    }

    pub(crate) fn unhandled(&self) -> Sum {
        let mut sum = self.alive;
        sum.remove(self.retained);
        sum
    }

    fn of(&mut self, state: State) -> Option<&mut Sum> {
        match state {
            State::Delayed => Some(&mut self.delayed),
            State::Retained | State::Forgetting => Some(&mut self.retained),
            _ => None,
        }
    }
}

/// A time at which a chunk has to be scanned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Timer {
    /// No entry needs a scan before this time.
    pub(crate) at_ms: u64,
    /// The same for the entries that are not resident, if there are any. A later scan needs them.
    pub(crate) missing_ms: u64,
}

impl Timer {
    pub(crate) const NEVER: Self = Self::at(NEVER);

    pub(crate) const fn at(at_ms: u64) -> Self {
        Self { at_ms, missing_ms: at_ms }
    }
}

/// The resident entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Entries {
    Growing(Columns),
    /// Snapshots and forks share these.
    Closed(Arc<Columns>),
    /// The chunk is closed, and no entry is resident.
    None,
}

/// Up to [`CHUNK_ENTRIES`] consecutive messages of a queue.
#[derive(Debug, Clone, PartialEq, Eq, smart_default::SmartDefault)]
#[repr(C)]
pub(crate) struct Chunk {
    #[default(Entries::None)]
    pub(crate) entries: Entries,
    /// The number of entries, including those that are gone.
    pub(crate) len: u32,
    pub(crate) last_delta: u32,
    pub(crate) states: States,
    pub(crate) sums: Sums,
    pub(crate) missing: u32,
    /// The order in which pages were loaded, or 0 if this chunk's never was.
    pub(crate) loaded: u64,
    pub(crate) history: History,
    /// No message has more failed attempts.
    pub(crate) failed_max: u16,
    pub(crate) outline: Outline,
    #[default(Timer::NEVER)]
    pub(crate) delay: Timer,
    #[default(Timer::NEVER)]
    pub(crate) expiry: Timer,
    pub(crate) page: PageRef,
    /// The page that the unfinished snapshot writes.
    pub(crate) next_page: Option<PageRef>,
    /// The queue that the messages were published to, if this one is a fork. Its page names that.
    pub(crate) origin: Option<QueueId>,
}

impl Chunk {
    pub(crate) fn growing(capacity: usize) -> Self {
        let columns = Columns { rows: Vec::with_capacity(capacity), ..Columns::default() };
        Self { entries: Entries::Growing(columns), ..Self::default() }
    }

    pub(crate) fn is_growing(&self) -> bool {
        matches!(self.entries, Entries::Growing(_))
    }

    /// Returns true if a live entry is not resident.
    pub(crate) fn is_cold(&self) -> bool {
        self.missing > 0
    }

    #[inline]
    pub(crate) fn columns(&self) -> &Columns {
        self.entries.columns()
    }

    /// Appends a ready entry and returns its index, or `None` if the chunk is closed.
    #[inline]
    pub(crate) fn push(&mut self, row: Row, conditions: Option<&Conditions>) -> Option<usize> {
        let Entries::Growing(columns) = &mut self.entries else { return None };
        let index = self.len as usize;
        columns.push(index, row, conditions);
        if let Some(conditions) = conditions {
            let outline = &mut self.outline;
            outline.earliest = outline.earliest.min(conditions.deadline_ms);
            outline.priorities.insert(conditions.priority);
            outline.note_first_seq(conditions.first_seq);
            if index == 0 {
                outline.begun_ms = conditions.admitted_ms;
            }
            outline.mask |= columns.rare.as_ref().map_or(0, |rare| rare.mask());
        }
        (self.len, self.last_delta) = (self.len + 1, row.delta);
        self.sums.alive.add(Sum::one(row.size));
        Some(index)
    }

    /// Ends its growth.
    pub(crate) fn close(&mut self) {
        let Entries::Growing(columns) = &mut self.entries else { return };
        columns.shrink();
        self.entries = Entries::closed(std::mem::take(columns));
        self.thin();
    }

    /// Drops the entries that are gone from a closed chunk in which few are left.
    #[inline]
    pub(crate) fn thin(&mut self) {
        if let Entries::Closed(columns) = &self.entries
            && (1..=SPARSE_MAX as u64).contains(&self.sums.alive.count)
            && columns.rows.len() > SPARSE_MAX
        {
            self.drop_gone();
        }
    }

    #[cold]
    fn drop_gone(&mut self) {
        let mut rows = Vec::new();
        self.each_resident(&StateSet::ALIVE, |_, row| rows.push(row));
        self.entries = Entries::closed(self.columns().only(rows.into_iter()));
        self.history.keep_resident(self.entries.columns());
    }

    /// Returns the first entry of a set, from an index on.
    #[expect(clippy::inline_always, reason = "the set is a constant at each call")]
    #[inline(always)]
    pub(crate) fn next(&self, set: &StateSet, from: usize) -> Option<usize> {
        self.states.next(set, from..self.len as usize)
    }

    /// Returns the first entry of a set that has a priority, or that is not resident and may.
    pub(crate) fn next_with(
        &self,
        priority: u8,
        set: &StateSet,
        range: Range<usize>,
    ) -> Option<usize> {
        if priority > 0 && !self.outline.priorities.contains(priority) {
            return None;
        }
        let (columns, end) = (self.columns(), range.end.min(self.len as usize));
        let priorities = columns.rare.as_ref().map_or(&[][..], |rare| &rare.priorities);
        let mut index = self.states.next(set, range.start..end)?;
        while columns
            .row_of(index)
            .is_some_and(|row| priorities.get(row).copied().unwrap_or(0) != priority)
        {
            index = self.states.next(set, index + 1..end)?;
        }
        Some(index)
    }

    /// Calls `see` with the index and the row of each resident entry of a set, in order.
    #[inline]
    pub(crate) fn each_resident(&self, set: &StateSet, mut see: impl FnMut(usize, usize)) {
        let columns = self.columns();
        if columns.indexes.is_empty() {
            set_bits(&self.states.bits(set, columns.rows.len())).for_each(|row| see(row, row));
            return;
        }
        for (row, index) in columns.indexes.iter().map(|index| usize::from(*index)).enumerate() {
            if set.contains(self.states.get(index)) {
                see(index, row);
            }
        }
    }

    /// Returns an entry, if it is resident.
    #[inline]
    pub(crate) fn entry(&self, index: usize) -> Option<Row> {
        let columns = self.columns();
        columns.rows.get(columns.row_of(index)?).copied()
    }

    /// Returns the conditions of an entry, or none if it is not resident.
    pub(crate) fn conditions(&self, index: usize) -> Conditions {
        let columns = self.columns();
        columns.row_of(index).map_or_else(Conditions::default, |row| columns.conditions(row))
    }

    /// Changes the state of a live entry and returns its size. Does nothing unless it is resident.
    pub(crate) fn set_state(&mut self, index: usize, state: State) -> Option<u32> {
        let (Row { delta, size }, before) = (self.entry(index)?, self.states.get(index));
        if before == State::Gone {
            return None;
        }
        self.states.set(index, state);
        self.sums.of(before).into_iter().for_each(|sum| sum.remove(Sum::one(size)));
        self.sums.of(state).into_iter().for_each(|sum| sum.add(Sum::one(size)));
        if state == State::Gone {
            self.sums.alive.remove(Sum::one(size));
        }
        if self.sums.returned > 0 && !StateSet::UNHANDLED.contains(state) {
            self.forget_past(delta, state);
        }
        Some(size)
    }

    /// Gives one state to all entries of a set. The caller adjusts the sums.
    pub(crate) fn set_all(&mut self, set: &StateSet, state: State) {
        let bits = self.states.bits(set, self.len as usize);
        self.states.set_all(&bits, state);
        self.states.pack();
    }

    /// Stores the past of an unhandled entry.
    pub(crate) fn set_past(&mut self, delta: u32, past: Past) {
        let had_past = self.history.get(delta) != Past::default();
        self.sums.returned += u64::from(past != Past::default());
        self.sums.returned -= u64::from(had_past);
        self.failed_max = self.failed_max.max(past.attempts.failed);
        self.history.set(Item { delta, saved: Saved::No, past });
    }

    fn forget_past(&mut self, delta: u32, state: State) {
        if self.history.get(delta) == Past::default() {
            return;
        }
        self.sums.returned -= 1;
        if self.sums.returned == 0 {
            return self.forget_history();
        }
        // A rewind must not find the past of a retained message in the page.
        let mut pages = self.next_page.iter().chain([&self.page]);
        let is_paged = state != State::Gone && pages.any(|it| it.history == PageHistory::Current);
        let saved = if is_paged { Saved::No } else { Saved::Yes };
        self.history.set(Item { delta, saved, past: Past::default() });
    }

    /// Forgets the past of all entries, also in the page.
    pub(crate) fn forget_history(&mut self) {
        (self.history, self.sums.returned, self.failed_max) = (History::default(), 0, 0);
        for page in self.next_page.iter_mut().chain([&mut self.page]) {
            page.history = page.history.min(PageHistory::Obsolete);
        }
    }

    /// Holds ready entries from an index on, and passes each to `see` until that returns false.
    /// Takes none unless all entries are resident.
    #[inline]
    pub(crate) fn take_run(&mut self, from: usize, mut see: impl FnMut(usize, Row) -> bool) {
        let rows = &self.entries.columns().rows;
        let mut wants_more = rows.len() == self.len as usize;
        self.states.change_while((&StateSet::READY, from), State::Held, |index| {
            let Some(row) = rows.get(index).filter(|_| wants_more) else { return false };
            wants_more = see(index, *row);
            true
        });
    }

    /// Removes the entries from an index up to a delta. Returns their sum, and whether a later one
    /// is alive. Returns `None` if they have to be removed one at a time.
    #[inline]
    pub(crate) fn kill_up_to(&mut self, from: usize, last: u32) -> Option<(Sum, bool)> {
        let rows = &self.entries.columns().rows;
        if rows.len() != self.len as usize || !self.sums.is_plain() {
            return None;
        }
        let (mut gone, mut has_later) = (Sum::default(), false);
        self.states.change_while((&StateSet::ALIVE, from), State::Gone, |index| {
            let Some(row) = rows.get(index) else { return false };
            has_later = row.delta > last;
            if !has_later {
                gone.add(Sum::one(row.size));
            }
            !has_later
        });
        self.sums.alive.remove(gone);
        Some((gone, has_later))
    }

    /// Returns an index before which no live entry has this delta or a higher one.
    #[inline]
    pub(crate) fn lower_bound(&self, delta: u32) -> usize {
        let columns = self.columns();
        let rows = &columns.rows;
        if rows.len() == self.len as usize {
            // Most messages are acknowledged in order.
            let first = self.next(&StateSet::ALIVE, 0).unwrap_or(rows.len());
            if rows.get(first).is_none_or(|row| row.delta >= delta) {
                return first;
            }
        }
        let row = rows.partition_point(|row| row.delta < delta);
        if rows.get(row).is_some_and(|row| row.delta == delta) {
            return columns.index_of(row);
        }
        row.checked_sub(1).map_or(0, |before| columns.index_of(before) + 1)
    }

    /// Returns a lower bound for the delta of an entry that is not resident.
    pub(crate) fn delta_min(&self, index: usize) -> u64 {
        let columns = self.columns();
        columns.rows_before(index).checked_sub(1).map_or(index as u64, |row| {
            u64::from(columns.rows[row].delta) + (index - columns.index_of(row)) as u64
        })
    }
}

impl Entries {
    pub(crate) fn closed(columns: Columns) -> Self {
        if columns.rows.is_empty() { Self::None } else { Self::Closed(Arc::new(columns)) }
    }

    #[inline]
    fn columns(&self) -> &Columns {
        match self {
            Self::Growing(columns) => columns,
            Self::Closed(columns) => columns,
            Self::None => Columns::EMPTY,
        }
    }
}
