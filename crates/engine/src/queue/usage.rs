//! The memory of a queue's index.

use super::Queue;
use super::chunk::Chunk;
use super::chunk::residency::PagingMode;
use super::chunks::{ChunkCell, Place};
use std::sync::Arc;

/// About the memory of one message's past in a map.
const UNRECORDED_BYTES: usize = 100;
/// An entry of a growing chunk also has spare capacity, and the snapshot has to copy it.
const GROWING_FACTOR: usize = 3;

/// The memory that the index of one or all queues takes, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct IndexUsage {
    /// The entries of durable queues, which count toward the budget.
    pub entries: u64,
    /// The memory that is needed until the next snapshot has saved the new entries.
    pub unsaved: u64,
    /// The part of `entries` that snapshots keep in their roots, so that it stays in memory.
    pub(crate) inline: u64,
    /// The ordering keys in use, and the lines of messages that wait for them.
    pub keys: u64,
    /// Everything else: the summaries of the chunks, and the entries of transient queues.
    pub summaries: u64,
}

impl IndexUsage {
    /// Replaces one queue's part.
    pub(crate) fn replace(&mut self, old: &Self, new: &Self) {
        self.entries = self.entries + new.entries - old.entries;
        self.unsaved = self.unsaved + new.unsaved - old.unsaved;
        self.inline = self.inline + new.inline - old.inline;
        self.keys = self.keys + new.keys - old.keys;
        self.summaries = self.summaries + new.summaries - old.summaries;
    }
}

impl Queue {
    /// Measures its index. Also returns true if some entries could leave memory now.
    pub(crate) fn measure(&mut self, mode: PagingMode) -> (IndexUsage, bool) {
        self.shrink_outcomes();
        let places = &self.stored.chunks.places;
        let (mut entries, mut unsaved, mut inline, mut can_shrink) = (0, 0, 0, false);
        let mut summaries = places.capacity() * size_of::<Place>()
            + self.ready.heap_bytes()
            + self.delays.heap_bytes()
            + self.deadlines.heap_bytes()
            + self.dead.heap_bytes()
            + self.unrecorded.len() * UNRECORDED_BYTES;
        for (slot, place) in places.iter().enumerate() {
            let chunk = &*place.chunk;
            let summary = size_of::<Chunk>() + chunk.states.heap_bytes();
            if let ChunkCell::Shared(shared) = &place.chunk {
                // One reference is in the table of shared chunks.
                summaries += summary / (Arc::strong_count(shared) - 1).max(1);
                continue;
            }
            summaries += summary;
            if !self.id.is_durable() {
                summaries += chunk.resident_bytes();
                continue;
            }
            entries += chunk.resident_bytes();
            if chunk.is_inline(slot + 1 == places.len(), mode) {
                inline += chunk.unsaved_bytes();
            } else if mode.is_extended() {
                let factor = if chunk.is_growing() { GROWING_FACTOR } else { 1 };
                unsaved += factor * chunk.unsaved_bytes();
            }
            can_shrink = can_shrink || chunk.can_trim(mode, 0);
        }
        let keys = self.keys.measure() + self.fair.as_mut().map_or(0, |fair| fair.measure());
        let [entries, unsaved, inline, keys, summaries] =
            [entries, unsaved, inline, keys, summaries].map(|bytes| bytes as u64);
        (IndexUsage { entries, unsaved, inline, keys, summaries }, can_shrink)
    }
}
