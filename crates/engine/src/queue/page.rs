//! Pages. A page stores the entries of one chunk, is never changed, and is read back on demand.
//!
//! ```text
//!   queue u32 │ count u32 │ base u64 │ count × delta u32 │ count × size u32 │ optional columns
//!   │ count × index u16, if the page omits entries │ history, if it has one
//!
//!     optional columns:  count × deadline u64 │ not before u64 │ ordering key u64 │ admitted u64
//!                        │ first seq u64 │ priority u8
//!     history:           reasons u8, then for each returned message:  delta u32 │ deliveries u16
//!                        │ failed attempts u16 │ not before u64 │ reasons × record u64
//! ```
//!
//! Numbers are little-endian. `base` is the sequence number of the first message, and the deltas
//! from it increase strictly. A deadline of all ones means no deadline. The snapshot's root records
//! which entries are alive and which parts the page has. A page of deduplication keys holds each as
//! hash u128 │ message u64 │ until u64.

use super::chunk::Chunk;
use super::chunk::columns::{Columns, Rare, Row};
use super::chunk::history::{Item, NOTES, Past, Saved};
use super::chunk::residency::{PageHistory, PageRef};
use super::chunk::states::StateSet;
use crate::collections::bytes::{Bad, Input, put_count, put_u16, put_u32, put_u64};
use crate::conditions::{Conditions, NEVER};
use crate::delivery::Attempts;
use crate::name::QueueId;
use crate::record::UsedKey;
use std::sync::Arc;
use thiserror::Error;

/// The size of an item of the history without its reasons.
const ITEM_BYTES: usize = 16;

/// A numbered, immutable part of a snapshot that is written only once.
#[derive(Debug)]
pub struct Page {
    /// Its number, which is its seq in the state lane.
    pub number: u64,
    pub(crate) contents: Contents,
}

/// The contents of a page.
#[derive(Debug)]
pub(crate) enum Contents {
    /// A copy of a chunk, and the description of its new page.
    Entries(Box<Cold>, PageRef),
    /// Deduplication keys.
    Keys(Arc<Vec<UsedKey>>),
}

impl Page {
    /// The type of its frame in the WAL.
    pub const KIND: u8 = 0x30;
    /// The frame type of a page with deadlines.
    pub const KIND_WITH_DEADLINES: u8 = 0x31;
    /// The frame type of a page with other optional columns.
    pub const KIND_WITH_MORE: u8 = 0x33;
    /// The frame type of a page with deduplication keys.
    pub const KIND_OF_KEYS: u8 = 0x34;
    /// The frame type of a page that has a history or omits entries.
    pub const KIND_EXTENDED: u8 = 0x35;

    /// Its kind.
    pub fn kind(&self) -> u8 {
        let Contents::Entries(_, page) = &self.contents else { return Self::KIND_OF_KEYS };
        match page.mask {
            _ if page.is_extended() => Self::KIND_EXTENDED,
            0 => Self::KIND,
            Rare::DEADLINES => Self::KIND_WITH_DEADLINES,
            _ => Self::KIND_WITH_MORE,
        }
    }

    /// Returns its size in bytes. The size of a history is estimated.
    pub fn size(&self) -> usize {
        match &self.contents {
            Contents::Entries(_, page) => page.bytes() as usize,
            Contents::Keys(keys) => keys.len() * UsedKey::BYTES,
        }
    }

    /// Returns the earlier page that has the rest of its entries. That has to be passed to
    /// [`Self::merge`] before this one is encoded.
    pub fn source(&self) -> Option<&Cold> {
        let Contents::Entries(cold, _) = &self.contents else { return None };
        cold.chunk.is_cold().then_some(cold)
    }

    /// Adds the entries of its [source](Self::source).
    pub fn merge(&mut self, source: &[u8]) -> Result<(), PageError> {
        let Contents::Entries(cold, _) = &mut self.contents else { return Ok(()) };
        install(&mut cold.chunk, (cold.queue, cold.base), source)
    }

    /// Appends its bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(self.size());
        let (cold, page) = match &self.contents {
            Contents::Entries(cold, page) => (cold, page),
            Contents::Keys(keys) => return put_keys(out, keys),
        };
        let columns = cold.chunk.columns();
        put_u32(out, cold.queue.0);
        put_count(out, columns.rows.len());
        put_u64(out, cold.base);
        for row in &columns.rows {
            put_u32(out, row.delta);
        }
        for row in &columns.rows {
            put_u32(out, row.size);
        }
        put_rare(out, columns, page.mask);
        if page.rows != page.len {
            for row in 0..columns.rows.len() {
                put_u16(out, u16::try_from(columns.index_of(row)).unwrap_or(0));
            }
        }
        if page.history != PageHistory::None {
            put_history(out, &cold.chunk);
        }
    }
}

/// Writes the optional columns of a mask, including those that no row needs.
pub(crate) fn put_rare(out: &mut Vec<u8>, columns: &Columns, mask: u8) {
    let (none, count) = (Rare::default(), columns.rows.len());
    let rare = columns.rare.as_deref().unwrap_or(&none);
    let wide = [
        (Rare::DEADLINES, &rare.deadlines, NEVER),
        (Rare::NOT_BEFORES, &rare.not_befores, 0),
        (Rare::KEYS, &rare.keys, 0),
        (Rare::TIMES, &rare.times, 0),
        (Rare::FIRST_SEQS, &rare.first_seqs, 0),
    ];
    for (_, column, default) in wide.into_iter().filter(|(bit, ..)| mask & bit != 0) {
        (0..count).for_each(|row| put_u64(out, column.get(row).copied().unwrap_or(default)));
    }
    if mask & Rare::PRIORITIES != 0 {
        out.extend((0..count).map(|row| rare.priorities.get(row).copied().unwrap_or(0)));
    }
}

/// Reads the optional columns for a number of entries.
pub(crate) fn take_rare(
    mask: u8,
    count: usize,
    input: &mut Input<'_>,
) -> Result<Option<Box<Rare>>, Bad> {
    let mut rare = Rare::default();
    let wide = [
        (Rare::DEADLINES, &mut rare.deadlines),
        (Rare::NOT_BEFORES, &mut rare.not_befores),
        (Rare::KEYS, &mut rare.keys),
        (Rare::TIMES, &mut rare.times),
        (Rare::FIRST_SEQS, &mut rare.first_seqs),
    ];
    for (_, column) in wide.into_iter().filter(|(bit, _)| mask & bit != 0) {
        let (numbers, _) = input.take(count * 8)?.as_chunks::<8>();
        column.extend(numbers.iter().map(|bytes| u64::from_le_bytes(*bytes)));
    }
    if mask & Rare::PRIORITIES != 0 {
        rare.priorities = input.take(count)?.to_vec();
    }
    Ok((mask != 0).then(|| Box::new(rare)))
}

fn put_history(out: &mut Vec<u8>, chunk: &Chunk) {
    let items = chunk.history.pasts();
    let reasons = |item: &Item| item.past.notes.iter().take_while(|note| **note != 0).count();
    let reasons = items.clone().map(reasons).max().unwrap_or(0);
    out.push(u8::try_from(reasons).unwrap_or(0));
    for Item { delta, past, .. } in items {
        put_u32(out, *delta);
        put_u16(out, past.attempts.deliveries);
        put_u16(out, past.attempts.failed);
        put_u64(out, past.not_before_ms);
        past.notes[..reasons].iter().for_each(|note| put_u64(out, *note));
    }
}

fn take_history(bytes: &[u8]) -> Option<Vec<Item>> {
    let (reasons, bytes) = bytes.split_first().filter(|(it, _)| usize::from(**it) <= NOTES)?;
    let each = bytes.chunks_exact(ITEM_BYTES + usize::from(*reasons) * 8);
    let mut items = Vec::with_capacity(each.len());
    for bytes in each.clone() {
        let ([head, due, reasons @ ..], _) = bytes.as_chunks::<8>() else { return None };
        let [delta @ .., a, b, c, d] = *head;
        let (deliveries, failed) = (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d]));
        let past = Past {
            attempts: Attempts { deliveries, failed },
            not_before_ms: u64::from_le_bytes(*due),
            notes: std::array::from_fn(|nth| {
                reasons.get(nth).map_or(0, |it| u64::from_le_bytes(*it))
            }),
        };
        items.push(Item { delta: u32::from_le_bytes(delta), saved: Saved::Yes, past });
    }
    let is_rising = items.is_sorted_by(|one, other| one.delta < other.delta);
    (is_rising && each.remainder().is_empty()).then_some(items)
}

/// Writes deduplication keys.
pub(crate) fn put_keys(out: &mut Vec<u8>, keys: &[UsedKey]) {
    for UsedKey { hash, seq, until_ms } in keys {
        out.extend_from_slice(&hash.to_le_bytes());
        put_u64(out, *seq);
        put_u64(out, *until_ms);
    }
}

/// Reads deduplication keys.
pub(crate) fn take_keys(bytes: &[u8]) -> Option<Vec<UsedKey>> {
    let mut input = Input::new(bytes);
    let mut keys = Vec::with_capacity(bytes.len() / UsedKey::BYTES);
    while input.left() > 0 {
        let hash = u128::from_le_bytes(input.array().ok()?);
        keys.push(UsedKey { hash, seq: input.u64().ok()?, until_ms: input.u64().ok()? });
    }
    Some(keys)
}

/// The reason why a page is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum PageError {
    /// Its size does not match its entry count.
    #[error("the page's size in bytes ({found}) does not match its entry count ({count})")]
    Length {
        /// The entry count in its header.
        count: u64,
        /// Its actual size in bytes.
        found: u64,
    },
    /// Its entries belong to another chunk.
    #[error("found a different page than expected (queue {queue}, first message {base})")]
    Another {
        /// The queue in its header.
        queue: u32,
        /// The first message in its header.
        base: u64,
    },
    /// Its entries are out of order, or do not match the totals in the snapshot.
    #[error("the page has inconsistent entries (queue {queue}, first message {base})")]
    Entries {
        /// The queue in its header.
        queue: u32,
        /// The first message in its header.
        base: u64,
    },
}

/// The reason why a page could not be loaded.
#[derive(Debug, Error)]
pub enum LoadError<E> {
    /// The loader could not read it.
    #[error("{0}")]
    Unreadable(E),
    /// It is invalid or is not the requested page.
    #[error("page {page}: {cause}")]
    Page {
        /// Its number.
        page: u64,
        /// The reason.
        cause: PageError,
    },
}

/// Returns the queue and the first message in a page's header.
pub(crate) fn owner(bytes: &[u8]) -> Option<(QueueId, u64)> {
    let mut input = Input::new(bytes);
    let queue = QueueId(input.u32().ok()?);
    input.u32().ok()?;
    Some((queue, input.u64().ok()?))
}

/// Validates the page of a chunk, which names this queue and base, and makes its entries resident.
pub(crate) fn install(
    chunk: &mut Chunk,
    expected: (QueueId, u64),
    bytes: &[u8],
) -> Result<(), PageError> {
    let page = chunk.page;
    let short = |count: u32| PageError::Length { count: count.into(), found: bytes.len() as u64 };
    let mut input = Input::new(bytes);
    let (Ok(queue), Ok(count), Ok(base)) = (input.u32(), input.u32(), input.u64()) else {
        return Err(short(0));
    };
    let columns = take_columns(&mut input, count as usize, &page).map_err(|_| short(count))?;
    let history = input.take(input.left()).unwrap_or_default();
    if history.is_empty() != (page.history == PageHistory::None) {
        return Err(short(count));
    }
    if (QueueId(queue), base) != expected || count != page.rows {
        return Err(PageError::Another { queue, base });
    }
    let items = match page.history {
        PageHistory::Current => take_history(history),
        PageHistory::None | PageHistory::Obsolete => Some(Vec::new()),
    };
    let items = items.filter(|_| matches(&columns, chunk));
    if items.is_some_and(|items| chunk.install(columns, items)) {
        Ok(())
    } else {
        Err(PageError::Entries { queue, base })
    }
}

fn take_columns(input: &mut Input<'_>, count: usize, page: &PageRef) -> Result<Columns, Bad> {
    let (numbers, _) = input.take(count.saturating_mul(8))?.as_chunks::<4>();
    let (deltas, sizes) = numbers.split_at(count);
    let row = |(delta, size): (&[u8; 4], &[u8; 4])| Row {
        delta: u32::from_le_bytes(*delta),
        size: u32::from_le_bytes(*size),
    };
    let rows = deltas.iter().zip(sizes).map(row).collect();
    let rare = take_rare(page.mask, count, input)?;
    let (indexes, _) = input.take(if page.rows == page.len { 0 } else { count * 2 })?.as_chunks();
    let mut indexes: Vec<u16> = indexes.iter().map(|it| u16::from_le_bytes(*it)).collect();
    if indexes.iter().copied().eq((0..).take(count)) {
        indexes = Vec::new();
    }
    Ok(Columns { rows, rare, indexes })
}

/// Returns true if the entries of a page are in order and agree with the summary of their chunk.
fn matches(columns: &Columns, chunk: &Chunk) -> bool {
    let last_delta = columns.rows.last().map(|row| row.delta);
    let is_whole = chunk.page.rows == chunk.len;
    columns.rows.is_sorted_by(|one, other| one.delta < other.delta)
        && columns.indexes.is_sorted_by(|one, other| one < other)
        && columns.indexes.last().is_none_or(|index| u32::from(*index) < chunk.page.len)
        && last_delta <= Some(chunk.last_delta)
        && (!is_whole || last_delta == Some(chunk.last_delta) && columns.outline() == chunk.outline)
}

/// A copy of a chunk, with which its page can be read without the engine.
#[derive(Debug, Clone)]
pub struct Cold {
    /// The number of the page.
    pub page: u64,
    queue: QueueId,
    base: u64,
    chunk: Chunk,
    /// The bytes of each message that its size does not include.
    pub(crate) head_bytes: u32,
}

impl Cold {
    pub(crate) fn new(queue: QueueId, base: u64, chunk: &Chunk) -> Self {
        let (page, queue) = (chunk.page.number, chunk.origin.unwrap_or(queue));
        Self { page, queue, base, chunk: chunk.clone(), head_bytes: 0 }
    }

    /// The queue that the page names.
    pub fn queue(&self) -> QueueId {
        self.queue
    }

    /// The number of the first message of the chunk.
    pub fn first(&self) -> u64 {
        self.base
    }

    /// The number of its last message.
    pub fn last(&self) -> u64 {
        self.base + u64::from(self.chunk.last_delta)
    }

    /// Reports the number, size and conditions of every live message.
    pub fn decode(
        &self,
        bytes: &[u8],
        see: &mut dyn FnMut(u64, u32, Conditions),
    ) -> Result<(), PageError> {
        self.loaded(bytes).map(|chunk| chunk.show(self.base, see))
    }

    /// Reports the number and size of every frame that the chunk needs.
    pub fn frames(&self, bytes: &[u8], see: &mut dyn FnMut(u64, u32)) -> Result<(), PageError> {
        self.loaded(bytes).map(|chunk| chunk.show_frames(self.base, self.head_bytes, see))
    }

    /// Like [`Self::frames`], for the entries that were in memory.
    pub fn resident_frames(&self, see: &mut dyn FnMut(u64, u32)) {
        self.chunk.show_frames(self.base, self.head_bytes, see);
    }

    pub(crate) fn loaded(&self, bytes: &[u8]) -> Result<Chunk, PageError> {
        let mut chunk = self.chunk.clone();
        install(&mut chunk, (self.queue, self.base), bytes)?;
        Ok(chunk)
    }
}

impl Chunk {
    /// About the size of a consumer's reason.
    const NOTE_BYTES: u32 = 128;

    /// Reports the number, size and conditions of the resident live messages.
    pub(crate) fn show(&self, base: u64, see: &mut dyn FnMut(u64, u32, Conditions)) {
        let columns = self.columns();
        self.each_resident(&StateSet::ALIVE, |_, row| {
            let Row { delta, size } = columns.rows[row];
            see(base + u64::from(delta), size, columns.conditions(row));
        });
    }

    /// Reports the number and size of the frames with the resident messages and their reasons.
    pub(crate) fn show_frames(&self, base: u64, head_bytes: u32, see: &mut dyn FnMut(u64, u32)) {
        self.show(base, &mut |seq, size, _| see(seq, size + head_bytes));
        let notes = self.history.items().iter().flat_map(|item| item.past.notes);
        notes.filter(|note| *note != 0).for_each(|note| see(note, Self::NOTE_BYTES));
    }
}
