//! A chunk at its place in a queue, and the positions of its entries.

use crate::limits::CHUNK_ENTRIES;
use crate::queue::chunk::Chunk;
use crate::queue::chunk::columns::Row;
use crate::queue::chunk::states::StateSet;
use std::iter::successors;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The number of earlier entries since the queue began, as if every chunk were full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Position(pub u64);

impl Position {
    #[inline]
    pub(crate) fn of(chunk: u64, index: usize) -> Self {
        Self(chunk * CHUNK_ENTRIES as u64 + index as u64)
    }

    #[inline]
    pub(crate) fn after(self) -> Self {
        Self(self.0 + 1)
    }
}

/// Returns the number of a position's chunk, and its index there.
#[inline]
pub(crate) fn split(position: Position) -> (u64, usize) {
    let entries = CHUNK_ENTRIES as u64;
    (position.0 / entries, usize::try_from(position.0 % entries).unwrap_or(0))
}

/// A live message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Its position.
    pub position: Position,
    /// Its sequence number.
    pub seq: u64,
    /// The size of its properties and body.
    pub size: u32,
}

/// A live message whose entry is not in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Absent {
    /// Its position.
    pub position: Position,
    /// A lower bound for its sequence number.
    pub seq_min: u64,
    /// The page that has its entry.
    pub page: u64,
}

/// The result of a search in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// A live message.
    Entry(Entry),
    /// A live message whose page has to be loaded.
    Cold(Absent),
    /// No message.
    None,
}

impl Next {
    pub(crate) fn position(&self) -> Option<Position> {
        match self {
            Self::Entry(Entry { position, .. }) | Self::Cold(Absent { position, .. }) => {
                Some(*position)
            }
            Self::None => None,
        }
    }
}

/// A chunk, which forks share until one of them changes it.
#[derive(Debug)]
pub(crate) enum ChunkCell {
    Own(Box<Chunk>),
    Shared(Arc<Chunk>),
}

impl From<Chunk> for ChunkCell {
    fn from(chunk: Chunk) -> Self {
        Self::Own(Box::new(chunk))
    }
}

impl Deref for ChunkCell {
    type Target = Chunk;

    #[inline]
    fn deref(&self) -> &Chunk {
        match self {
            Self::Own(chunk) => chunk,
            Self::Shared(chunk) => chunk,
        }
    }
}

impl DerefMut for ChunkCell {
    #[inline]
    fn deref_mut(&mut self) -> &mut Chunk {
        loop {
            match self {
                Self::Own(chunk) => return chunk,
                Self::Shared(_) => self.unshare(),
            }
        }
    }
}

impl ChunkCell {
    #[cold]
    fn unshare(&mut self) {
        *self = Chunk::clone(self).into();
    }
}

#[derive(Debug)]
pub(crate) struct Place {
    /// It increases along the list, with gaps where chunks were removed.
    pub(crate) number: u64,
    /// The sequence number of its first message.
    pub(crate) base: u64,
    pub(crate) chunk: ChunkCell,
    /// Whether its page has been requested. Of the forks that share a page, only these get it.
    pub(crate) is_wanted: AtomicBool,
}

impl Place {
    /// Returns the sequence number of its last message.
    pub(crate) fn last(&self) -> u64 {
        self.base + u64::from(self.chunk.last_delta)
    }

    pub(crate) fn delta(&self, seq: u64) -> u32 {
        u32::try_from(seq.saturating_sub(self.base)).unwrap_or(u32::MAX)
    }

    #[inline]
    pub(crate) fn entry(&self, index: usize, Row { delta, size }: Row) -> Entry {
        Entry {
            position: Position::of(self.number, index),
            seq: self.base + u64::from(delta),
            size,
        }
    }

    /// Returns what is known of a live entry.
    #[inline]
    pub(crate) fn at(&self, index: usize) -> Next {
        match self.chunk.entry(index) {
            Some(row) => Next::Entry(self.entry(index, row)),
            None => Next::Cold(self.absent(index)),
        }
    }

    #[cold]
    fn absent(&self, index: usize) -> Absent {
        let (position, page) = (Position::of(self.number, index), self.chunk.page.number);
        Absent { position, seq_min: self.base + self.chunk.delta_min(index), page }
    }

    /// Returns the live entries with their indexes, up to the first one that is not in memory.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (usize, Entry)> {
        let next = |from| self.chunk.next(&StateSet::ALIVE, from);
        successors(next(0), move |index| next(index + 1))
            .map_while(|index| Some((index, self.entry(index, self.chunk.entry(index)?))))
    }

    /// Requests its page.
    pub(crate) fn want(&self, wanted: &mut Vec<u64>) {
        self.is_wanted.store(true, Ordering::Relaxed);
        if wanted.last() != Some(&self.chunk.page.number) {
            wanted.push(self.chunk.page.number);
        }
    }

    /// Requests its page, unless that is on its way.
    pub(crate) fn want_once(&self, wanted: &mut Vec<u64>) {
        if !self.is_wanted.load(Ordering::Relaxed) {
            self.want(wanted);
        }
    }
}
