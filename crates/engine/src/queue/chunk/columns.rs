//! The attributes of a chunk's entries that never change.
//!
//! Every entry has a sequence number, stored as a *delta* from the chunk's first, and a size. The
//! other attributes get a column only if an entry has them.

use crate::conditions::{Conditions, NEVER};
use crate::queue::priorities::Priorities;

/// The delta and the size are together, because with thousands of queues each costs a cache miss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) delta: u32,
    pub(crate) size: u32,
}

/// Some or all entries of a chunk, in order.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Columns {
    pub(crate) rows: Vec<Row>,
    pub(crate) rare: Option<Box<Rare>>,
    /// The index of each row in its chunk. It is empty if the rows are the chunk's first entries.
    pub(crate) indexes: Vec<u16>,
}

/// The optional columns. Each is empty, or has a value for every row.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Rare {
    pub(crate) deadlines: Vec<u64>,
    pub(crate) not_befores: Vec<u64>,
    pub(crate) keys: Vec<u64>,
    /// The arrival times, in queues that retain messages.
    pub(crate) times: Vec<u64>,
    pub(crate) first_seqs: Vec<u64>,
    pub(crate) priorities: Vec<u8>,
}

impl Rare {
    /// The bits of a mask of columns.
    pub(crate) const DEADLINES: u8 = 1;
    pub(crate) const NOT_BEFORES: u8 = 2;
    pub(crate) const KEYS: u8 = 4;
    pub(crate) const PRIORITIES: u8 = 8;
    pub(crate) const TIMES: u8 = 16;
    pub(crate) const FIRST_SEQS: u8 = 32;
    pub(crate) const ALL: u8 = 63;

    /// Returns the mask of the columns that are present.
    pub(crate) fn mask(&self) -> u8 {
        let has = |is_empty: bool, bit| if is_empty { 0 } else { bit };
        has(self.deadlines.is_empty(), Self::DEADLINES)
            | has(self.not_befores.is_empty(), Self::NOT_BEFORES)
            | has(self.keys.is_empty(), Self::KEYS)
            | has(self.priorities.is_empty(), Self::PRIORITIES)
            | has(self.times.is_empty(), Self::TIMES)
            | has(self.first_seqs.is_empty(), Self::FIRST_SEQS)
    }

    /// Returns the bytes that the columns of a mask take for one row.
    pub(crate) fn row_bytes(mask: u8) -> usize {
        (mask & !Self::PRIORITIES).count_ones() as usize * 8
            + usize::from(mask & Self::PRIORITIES != 0)
    }

    /// Adds the conditions of the last of `len` rows.
    fn push(&mut self, len: usize, conditions: &Conditions) {
        let Conditions { admitted_ms, deadline_ms, not_before_ms, key, priority, .. } = *conditions;
        push(&mut self.deadlines, len, deadline_ms, NEVER);
        push(&mut self.not_befores, len, not_before_ms, 0);
        push(&mut self.keys, len, key, 0);
        push(&mut self.priorities, len, priority, 0);
        push(&mut self.times, len, admitted_ms, 0);
        push(&mut self.first_seqs, len, conditions.first_seq, 0);
    }

    #[inline]
    pub(crate) fn at(&self, row: usize) -> Conditions {
        Conditions {
            admitted_ms: self.times.get(row).copied().unwrap_or(0),
            deadline_ms: self.deadlines.get(row).copied().unwrap_or(NEVER),
            not_before_ms: self.not_befores.get(row).copied().unwrap_or(0),
            key: self.keys.get(row).copied().unwrap_or(0),
            priority: self.priorities.get(row).copied().unwrap_or(0),
            head_bytes: 0,
            first_seq: self.first_seqs.get(row).copied().unwrap_or(0),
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
    pub(crate) const EMPTY: &Self = &Self { rows: Vec::new(), rare: None, indexes: Vec::new() };

    /// Adds the entry with this index, which is higher than all others.
    #[inline]
    pub(crate) fn push(&mut self, index: usize, row: Row, conditions: Option<&Conditions>) {
        if index != self.rows.len() {
            self.push_index(index);
        }
        self.rows.push(row);
        if self.rare.is_some() || conditions.is_some() {
            self.push_rare(conditions.copied().unwrap_or_default());
        }
    }

    #[cold]
    fn push_index(&mut self, index: usize) {
        if self.indexes.is_empty() {
            self.indexes.extend((0..).take(self.rows.len()));
        }
        self.indexes.push(u16::try_from(index).unwrap_or(u16::MAX));
    }

    #[cold]
    fn push_rare(&mut self, conditions: Conditions) {
        let has_any = !conditions.is_plain() || conditions.admitted_ms | conditions.first_seq != 0;
        if self.rare.is_some() || has_any {
            self.rare.get_or_insert_default().push(self.rows.len(), &conditions);
        }
    }

    /// Adds some rows of other columns.
    pub(crate) fn extend(&mut self, other: &Self, rows: impl Iterator<Item = usize>) {
        for row in rows {
            let conditions = other.rare.as_ref().map(|rare| rare.at(row));
            self.push(other.index_of(row), other.rows[row], conditions.as_ref());
        }
    }

    /// Returns a copy with only these rows.
    pub(crate) fn only(&self, rows: impl Iterator<Item = usize>) -> Self {
        let mut copy = Self::default();
        copy.extend(self, rows);
        copy.shrink();
        copy
    }

    pub(crate) fn shrink(&mut self) {
        self.rows.shrink_to_fit();
        self.indexes.shrink_to_fit();
        if let Some(rare) = &mut self.rare {
            let Rare { deadlines, not_befores, keys, times, first_seqs, priorities } = &mut **rare;
            let wide = [deadlines, not_befores, keys, times, first_seqs];
            wide.into_iter().for_each(Vec::shrink_to_fit);
            priorities.shrink_to_fit();
        }
    }

    /// Returns the row of an entry, if it is here.
    #[inline]
    pub(crate) fn row_of(&self, index: usize) -> Option<usize> {
        if self.indexes.is_empty() {
            return (index < self.rows.len()).then_some(index);
        }
        let row = self.rows_before(index);
        (usize::from(*self.indexes.get(row)?) == index).then_some(row)
    }

    #[inline]
    pub(crate) fn index_of(&self, row: usize) -> usize {
        self.indexes.get(row).map_or(row, |index| usize::from(*index))
    }

    /// Returns the number of rows with a lower index.
    #[inline(never)]
    pub(crate) fn rows_before(&self, index: usize) -> usize {
        if self.indexes.is_empty() {
            return index.min(self.rows.len());
        }
        self.indexes.partition_point(|other| usize::from(*other) < index)
    }

    #[inline]
    pub(crate) fn conditions(&self, row: usize) -> Conditions {
        self.rare.as_ref().map_or_else(Conditions::default, |rare| rare.at(row))
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let rare = self.rare.as_deref().map_or(0, |rare| {
            let wide =
                [&rare.deadlines, &rare.not_befores, &rare.keys, &rare.times, &rare.first_seqs];
            let values: usize = wide.iter().map(|column| column.capacity()).sum();
            size_of::<Rare>() + values * 8 + rare.priorities.capacity()
        });
        self.rows.capacity() * size_of::<Row>() + self.indexes.capacity() * 2 + rare
    }

    pub(crate) fn outline(&self) -> Outline {
        let Some(rare) = &self.rare else { return Outline::default() };
        let mut priorities = Priorities::default();
        for priority in &rare.priorities {
            priorities.insert(*priority);
        }
        let begun_ms = rare.times.first().copied().unwrap_or(0);
        let earliest = rare.deadlines.iter().copied().min().unwrap_or(NEVER);
        let mut outline =
            Outline { mask: rare.mask(), earliest, priorities, begun_ms, ..Outline::default() };
        rare.first_seqs.iter().for_each(|seq| outline.note_first_seq(*seq));
        outline
    }
}

/// A summary of the optional columns of all entries of a chunk, including those that are gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, smart_default::SmartDefault)]
pub(crate) struct Outline {
    pub(crate) mask: u8,
    /// The earliest deadline, or [`NEVER`].
    #[default(NEVER)]
    pub(crate) earliest: u64,
    pub(crate) priorities: Priorities,
    /// The arrival time of the first entry, or 0 if it is not known.
    pub(crate) begun_ms: u64,
    /// The lowest and the highest first seq. The range is empty if no entry has one.
    #[default((u64::MAX, 0))]
    pub(crate) first_seqs: (u64, u64),
}

impl Outline {
    pub(crate) fn note_first_seq(&mut self, seq: u64) {
        if seq != 0 {
            self.first_seqs = (self.first_seqs.0.min(seq), self.first_seqs.1.max(seq));
        }
    }
}
