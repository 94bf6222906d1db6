//! Rebuilds a chunk whose page is corrupt, from the messages that the WAL still has.
//!
//! The resident entries keep their indexes, because leases refer to those. In each gap between
//! them, the found messages are matched to the entries by their number. If that is not possible,
//! they all become ready, so some may be delivered again.

use crate::conditions::Conditions;
use crate::effect::Effects;
use crate::engine::Engine;
use crate::limits::CHUNK_ENTRIES;
use crate::name::{Name, QueueId};
use crate::queue::chunk::columns::{Columns, Rare, Row};
use crate::queue::chunk::states::{State, StateSet};
use crate::queue::chunk::{Chunk, Entries, Sum, Sums, Timer};
use crate::queue::chunks::Position;
use std::ops::Range;

/// A chunk that was rebuilt without its page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebuilt {
    /// The queue.
    pub queue: Name,
    /// The number of live messages that the chunk had.
    pub alive_before: u32,
    /// The number of messages that count as live now.
    pub alive: u32,
    /// Whether these are known to be the same.
    pub is_known: bool,
}

type Found = (Row, Conditions);

impl Engine {
    /// Replaces an unreadable page with what the WAL has: the seq, size and conditions of each
    /// message of the chunk, in order. The attempts and retry times in the page are lost. The next
    /// snapshot writes a new page.
    pub fn rebuild_page(
        &mut self,
        page: u64,
        found: &[(u64, u32, Conditions)],
        effects: &mut Effects,
    ) -> Option<Rebuilt> {
        let mut rebuilt = None;
        // A queue and its forks may share it.
        while let Some((id, number)) = self.user_of(page).map(|(id, place)| (id, place.number)) {
            let one = self.rebuild_in(id, number, found)?;
            self.note_loaded(id, number, effects);
            rebuilt.get_or_insert(one);
        }
        rebuilt
    }

    fn rebuild_in(
        &mut self,
        id: QueueId,
        number: u64,
        found: &[(u64, u32, Conditions)],
    ) -> Option<Rebuilt> {
        let queue = self.queues.all.get_mut(&id)?;
        let (place, policies) = (queue.stored.chunks.place(number)?, &queue.policies);
        let (seqs, mut rows) = (place.base..=place.last(), Vec::<Found>::new());
        for (seq, size, conditions) in found.iter().filter(|(seq, ..)| seqs.contains(seq)) {
            let row = Row { delta: place.delta(*seq), size: conditions.size_in(policies, *size) };
            if rows.last().is_none_or(|(last, _)| last.delta < row.delta) {
                rows.push((row, conditions.in_queue(policies)));
            }
        }
        let count = |chunk: &Chunk| u32::try_from(chunk.sums.alive.count).unwrap_or(u32::MAX);
        if place.chunk.outline.mask & Rare::FIRST_SEQS != 0 {
            self.snapshots.unindexed_below = self.snapshots.unindexed_below.max(seqs.end() + 1);
        }
        let (rebuilt, is_known) = place.chunk.rebuilt(&rows)?;
        let (alive_before, alive) = (count(&place.chunk), count(&rebuilt));
        queue.stored.chunks.edit(number, |chunk| *chunk = rebuilt);
        if !is_known {
            self.durable.suspect_below = self.durable.suspect_below.max(seqs.end() + 1);
            queue.oldest = queue.oldest.min(Position::of(number, 0));
            queue.keys.release_in(number, &queue.stored.chunks);
            queue.unblock_all();
        }
        queue.note_chunks();
        Some(Rebuilt { queue: queue.name.clone(), alive_before, alive, is_known })
    }
}

impl Chunk {
    /// Returns a copy in which all entries are resident, and whether it is known which are alive.
    ///
    /// A chunk that was restored from a root has no indexes for the messages that were gone by
    /// then. It gets new indexes for all that were found, which is not possible while one is held.
    fn rebuilt(&self, found: &[Found]) -> Option<(Self, bool)> {
        let mut copy = self.clone();
        if let Some(is_known) = copy.rebuild(found) {
            return Some((copy, is_known));
        }
        let is_held = |index| matches!(self.states.get(index), State::Held | State::Forgetting);
        if (0..self.len as usize).any(is_held) || found.len() > CHUNK_ENTRIES {
            return None;
        }
        let (len, history) = (u32::try_from(found.len()).ok()?, self.history.clone());
        let mut copy = Self { len, history, origin: self.origin, ..Self::default() };
        copy.failed_max = self.failed_max;
        copy.rebuild(found).map(|_| (copy, false))
    }

    /// Returns `None` if some messages have no index.
    fn rebuild(&mut self, mut found: &[Found]) -> Option<bool> {
        let (resident, mut columns) = (self.columns().clone(), Columns::default());
        let (mut start, mut is_known) = (0, true);
        for row in 0..=resident.rows.len() {
            let anchor = resident.rows.get(row).map(|it| (resident.index_of(row), it.delta));
            let (end, delta) =
                anchor.map_or((self.len as usize, u64::MAX), |it| (it.0, it.1.into()));
            let before = found.partition_point(|(it, _)| u64::from(it.delta) < delta);
            is_known &= self.fill_gap(start..end, &found[..before], &mut columns)?;
            found = &found[found.partition_point(|(it, _)| u64::from(it.delta) <= delta)..];
            columns.extend(&resident, anchor.map(|_| row).into_iter());
            start = end + 1;
        }
        self.outline = columns.outline();
        if let Some(row) = columns.row_of(self.len as usize - 1) {
            self.last_delta = columns.rows.get(row).map_or(self.last_delta, |it| it.delta);
        }
        (self.entries, self.missing) = (Entries::closed(columns), 0);
        self.forget_page();
        let sum = |set: &StateSet| {
            let mut sum = Sum::default();
            self.each_resident(set, |_, row| sum.add(Sum::one(self.columns().rows[row].size)));
            sum
        };
        let (alive, retained) = (sum(&StateSet::ALIVE), sum(&StateSet::RETAINED));
        let returned = self.history.pasts().count() as u64;
        self.sums = Sums { alive, retained, delayed: sum(&StateSet::DELAYED), returned };
        (self.delay, self.expiry) = (Timer::at(0), Timer::at(self.outline.earliest));
        Some(is_known)
    }

    /// Adds the entries between two resident ones. Returns false if their states are unknown.
    fn fill_gap(
        &mut self,
        gap: Range<usize>,
        found: &[Found],
        columns: &mut Columns,
    ) -> Option<bool> {
        let live: Vec<_> = gap.clone().filter(|it| self.states.get(*it) != State::Gone).collect();
        let is_known = found.len() == gap.len() || found.len() == live.len() || live.is_empty();
        if !is_known && found.len() > gap.len() {
            return None;
        }
        let is_whole = found.len() == gap.len() || !is_known;
        let indexes = if is_whole { gap.clone().collect() } else { live };
        for (index, (row, conditions)) in indexes.into_iter().zip(found) {
            columns.push(index, *row, Some(conditions));
        }
        for (nth, index) in gap.enumerate().filter(|_| !is_known) {
            self.states.set(index, if nth < found.len() { State::Ready } else { State::Gone });
        }
        Some(is_known)
    }
}
