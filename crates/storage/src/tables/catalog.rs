//! The segments of a store, and the changes to its state.
//!
//! The state is stored before a segment is created and before one is removed, so every table or
//! range of rows in the database is listed as a segment or as garbage.

use std::ops::Range;

use parking_lot::{Mutex, RwLock};

use crate::error::{OpenError, Poison};
use crate::tables::block::{Packer, Unpacked, unpack};
use crate::tables::claim::failed;
use crate::tables::contract::{NUMBER_MAX, Row};
use crate::tables::index::Index;
use crate::tables::link::{Columns, Link};
use crate::tables::state::{Entry, State};

/// The number of rows that one query fetches while an index is rebuilt.
const INDEXED_ROWS: u32 = 4_096;
/// A small store divides the segment size by this, so that it reclaims space in small steps.
const SMALL_STORE_DIVISOR: u64 = 8;
/// Segments grow once the store has this many, which keeps the number of tables low.
const SEGMENTS_BEFORE_GROWTH: u64 = 64;

/// One segment.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) entry: Entry,
    pub(super) index: Index,
    /// Whether a rewrite has found corruption in it.
    pub(super) is_damaged: bool,
}

impl Segment {
    pub(super) fn new(id: u32) -> Segment {
        let entry = Entry { id, rows: 0, index_rows: 0 };
        Segment { entry, index: Index::default(), is_damaged: false }
    }

    pub(super) fn is_active(&self) -> bool {
        self.entry.index_rows == 0
    }
}

/// The segments in append order.
#[derive(Debug, Default)]
pub(super) struct Segments {
    pub(super) all: Vec<Segment>,
    /// The sum of their sizes.
    pub(super) bytes: u64,
}

impl Segments {
    pub(super) fn get(&self, id: u32) -> Option<&Segment> {
        self.all.iter().rfind(|segment| segment.entry.id == id)
    }

    pub(super) fn active(&self) -> Option<&Segment> {
        self.all.last().filter(|segment| segment.is_active())
    }

    /// Updates the size after segments were added or removed.
    pub(super) fn recount(&mut self) {
        self.bytes = self.all.iter().map(|segment| segment.index.total.bytes).sum();
    }
}

pub(super) struct Catalog {
    pub(super) link: Link,
    /// As stored. The lock is held while a change is stored, and is taken before any other.
    pub(super) state: Mutex<State>,
    /// The lock is never held during a call to the database.
    pub(super) segments: RwLock<Segments>,
}

impl Catalog {
    pub(super) fn new(link: Link) -> Catalog {
        Catalog { link, state: Mutex::default(), segments: RwLock::default() }
    }

    /// Reads the indexes of the segments that the state lists.
    pub(super) fn load(&self, state: State) -> Result<(), OpenError> {
        let mut segments = Segments::default();
        for entry in &state.segments {
            segments.all.push(self.load_segment(*entry)?);
        }
        segments.recount();
        *self.segments.write() = segments;
        *self.state.lock() = state;
        Ok(())
    }

    fn load_segment(&self, entry: Entry) -> Result<Segment, OpenError> {
        let mut segment = Segment { entry, ..Segment::new(entry.id) };
        if !segment.is_active() {
            let rows = entry.rows..entry.rows.saturating_add(entry.index_rows);
            let stored = self.fetch(entry.id, rows, Columns::Heads).map_err(failed)?;
            let block = stored.blocks.first().filter(|block| block.is_index);
            if let Some(index) = block.and_then(|block| Index::decode(&block.heads)) {
                return Ok(Segment { index, ..segment });
            }
        }
        let end = self.build_index(&mut segment)?;
        if segment.is_active() {
            segment.entry.rows = end;
        }
        Ok(segment)
    }

    /// Builds an index from the heads, and returns the number after the last row.
    fn build_index(&self, segment: &mut Segment) -> Result<u32, OpenError> {
        let (id, known, mut next) = (segment.entry.id, segment.entry.rows, 0);
        let last = if segment.is_active() { NUMBER_MAX } else { known.saturating_sub(1) };
        let (mut rows, mut from) = (Vec::<Row>::new(), 0);
        while from <= last {
            // The last query has no upper limit, so that it finds any rows after a gap.
            let is_last = rows.len() < from as usize;
            let to = if is_last { last } else { last.min(from + (INDEXED_ROWS - 1)) };
            rows.extend(self.link.fetch(id, &(from..=to), Columns::Heads).map_err(failed)?);
            from = to + 1;
        }
        let end = rows.last().map_or(0, |row| row.number.saturating_add(1)).max(known);
        let Unpacked { blocks, fault } = unpack(id, 0..end, rows);
        if let Some(row) = fault {
            return Err(failed(format!(
                "row {row} of segment {id} is missing or corrupt, and it held committed data. \
                 Restore the database from a dump"
            )));
        }
        for block in blocks {
            next = block.rows.end;
            segment.index.add(block.stretch());
        }
        Ok(next)
    }

    /// Returns the size at which the active segment is full.
    pub(super) fn segment_bytes(&self, segments: &Segments) -> u64 {
        let largest = self.link.options.segment_bytes;
        (segments.bytes / SEGMENTS_BEFORE_GROWTH).clamp(largest / SMALL_STORE_DIVISOR, largest)
    }

    /// Changes the state durably. It also records how many rows the active segment has, so that
    /// recovery notices if the last of them are lost.
    pub(super) fn change<T>(&self, edit: impl FnOnce(&mut State) -> T) -> Result<T, Poison> {
        let mut stored = self.state.lock();
        let mut state = stored.clone();
        let active = self.segments.read().active().map(|segment| segment.entry);
        if let Some((listed, active)) = state.segments.last_mut().zip(active)
            && (listed.id, listed.index_rows) == (active.id, 0)
        {
            listed.rows = active.rows;
        }
        let result = edit(&mut state);
        if state != *stored {
            self.link.keep(&state)?;
            *stored = state;
        }
        Ok(result)
    }

    /// Commits the index of a segment after its rows, and returns the entry of the full segment.
    pub(super) fn commit_index(&self, entry: Entry, index: &[u8]) -> Result<Entry, Poison> {
        let mut packer = Packer::new(entry.id, entry.rows);
        packer.push_index(index);
        let rows = packer.take().rows;
        self.link.commit(entry.id, &rows)?;
        Ok(Entry { index_rows: super::count(rows.len()), ..entry })
    }

    /// Fetches and verifies a range of rows that starts and ends with a block.
    pub(super) fn fetch(
        &self,
        segment: u32,
        range: Range<u32>,
        columns: Columns,
    ) -> Result<Unpacked, String> {
        let numbers = range.start..=range.end.saturating_sub(1);
        let unpacked = unpack(segment, range.clone(), self.link.fetch(segment, &numbers, columns)?);
        if unpacked.fault.is_none() {
            return Ok(unpacked);
        }
        // Rows are also missing on a server that lags, and after a new owner has compacted them.
        self.link.verify().map_err(|cause| cause.to_string())?;
        Ok(unpack(segment, range, self.link.fetch(segment, &numbers, columns)?))
    }

    /// Returns the name of a segment for errors, in which the offset is the number of a row.
    pub(super) fn place(&self, segment: u32) -> String {
        format!("segment {segment} of {}", self.link.name)
    }
}
