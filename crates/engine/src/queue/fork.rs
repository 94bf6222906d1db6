//! Forks. A fork is another queue with the same chunks, so no body is copied.
//!
//! It shares the pages of its source. Forks also share their equal chunks until one of them changes
//! its own, so an idle fork costs a few words per chunk.

use super::chunk::columns::Rare;
use super::chunk::states::{State, StateSet};
use super::chunk::{Chunk, Entries, Sum, Timer};
use super::chunks::{ChunkCell, Place};
use super::{Need, Queue};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::sync::Arc;

/// The chunks of forks that have no entries in memory, by page.
#[derive(Debug, Default)]
pub(crate) struct SharedChunks(HashMap<u64, Arc<Chunk>, FixedState>);

impl SharedChunks {
    /// Replaces the chunk of a fork with an equal one that other forks use, or offers it to them.
    pub(crate) fn share(&mut self, cell: &mut ChunkCell) {
        let ChunkCell::Own(chunk) = cell else { return };
        // A snapshot never rewrites the page of a shared chunk.
        let is_saved = chunk.page.len == chunk.len && chunk.next_page.is_none();
        let is_idle = is_saved && chunk.entries == Entries::None;
        if chunk.origin.is_none() || !is_idle || chunk.sums.returned > 0 {
            return;
        }
        chunk.loaded = 0;
        let known = self.0.entry(chunk.page.number).or_insert_with(|| Arc::new((**chunk).clone()));
        if **known != **chunk {
            *known = Arc::new((**chunk).clone());
        }
        *cell = ChunkCell::Shared(Arc::clone(known));
    }

    /// Drops the chunks that no fork uses.
    pub(crate) fn clean(&mut self) {
        self.0.retain(|_, chunk| Arc::strong_count(chunk) > 1);
        super::lines::shrink(&mut self.0);
    }
}

impl Queue {
    /// Returns the chunks with which a fork begins: the messages from a sequence number on,
    /// including the retained ones, as if they were new.
    pub(crate) fn fork(&mut self, first: u64, shared: &mut SharedChunks) -> Vec<(u64, ChunkCell)> {
        self.unpin(first);
        let chunks = &self.stored.chunks;
        let mut forked = Vec::new();
        for place in chunks.places.iter().skip(chunks.slot_of(first)) {
            let mut cell = ChunkCell::from(self.fork_chunk(place, first));
            if cell.sums.alive.count > 0 {
                shared.share(&mut cell);
                forked.push((place.base, cell));
            }
        }
        forked
    }

    fn fork_chunk(&self, place: &Place, first: u64) -> Chunk {
        let had_retries = place.chunk.sums.returned > 0 || self.has_unrecorded_past(place);
        let mut chunk = Chunk::clone(&place.chunk);
        chunk.forget_history();
        (chunk.next_page, chunk.origin) = (None, chunk.origin.or(Some(self.id)));
        for (index, _) in place.entries().take_while(|(_, entry)| entry.seq < first) {
            chunk.set_state(index, State::Gone);
        }
        let delayed = chunk.states.bits(&StateSet::DELAYED, chunk.len as usize);
        chunk.set_all(&StateSet::ALIVE, State::Ready);
        chunk.sums.retained = Sum::default();
        if chunk.outline.mask & Rare::NOT_BEFORES == 0 {
            (chunk.sums.delayed, chunk.delay) = (Sum::default(), Timer::NEVER);
        } else {
            chunk.states.set_all(&delayed, State::Delayed);
            chunk.states.pack();
            // The first scan ends the delays of the source's retries.
            chunk.delay = Timer::at(if had_retries { 0 } else { chunk.delay.at_ms });
        }
        chunk.expiry = Timer::at(chunk.outline.earliest);
        if chunk.page.len == chunk.len {
            chunk.entries = Entries::None;
            chunk.missing = u32::try_from(chunk.sums.alive.count).unwrap_or(0);
        }
        chunk.close();
        chunk.thin();
        chunk
    }

    /// Takes the chunks of its source. The queue must be empty.
    pub(crate) fn adopt(&mut self, chunks: Vec<(u64, ChunkCell)>) {
        self.stored.chunks.places.reserve_exact(chunks.len() + 1);
        for (base, chunk) in chunks {
            self.stored.chunks.adopt(base, chunk);
        }
        self.totals.published += self.stored.chunks.alive();
        self.note_chunks();
        self.needs |= Need::Turn as u8 | Need::Room as u8 | Need::Memory as u8;
    }
}
