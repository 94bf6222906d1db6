//! Pages. A page stores the entries of one chunk, is written once, and is read back on demand.
//!
//! ```text
//!   queue u32 │ count u32 │ base u64 │ count × distance u32 │ count × size u32 │ rare columns
//!     rare columns:  count × deadline u64 │ not before u64 │ ordering key u64 │ admitted u64
//!                    │ priority u8
//! ```
//!
//! Numbers are little-endian. `base` is the sequence number of the first message, and the distances
//! from it increase strictly. A deadline of all ones means no deadline. The snapshot's root records
//! which entries are alive and which rare columns exist. The page's frame has the first kind if
//! there are no rare columns, the second if there are only deadlines, and otherwise the third. A
//! page of the fourth kind holds deduplication keys, each as hash u128 │ message u64 │ until u64.

use crate::collections::bytes::{Bad, Input, put_count, put_u32, put_u64};
use crate::conditions::Conditions;
use crate::limits::CHUNK_ENTRIES;
use crate::name::QueueId;
use crate::queue::chunk::{Bits, Chunk, Columns, Outline, Rare, Row, set_bits};
use crate::record::UsedKey;
use std::sync::Arc;
use thiserror::Error;

/// Bytes before the columns.
const HEAD_BYTES: usize = 16;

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
    /// The entries of one chunk.
    Entries { queue: QueueId, base: u64, columns: Arc<Columns> },
    /// Deduplication keys.
    Keys(Arc<Vec<UsedKey>>),
}

impl Page {
    /// The type of its frame in the WAL.
    pub const KIND: u8 = 0x30;
    /// The frame type of a page with deadlines.
    pub const KIND_WITH_DEADLINES: u8 = 0x31;

    /// The frame type of a page with other rare columns.
    pub const KIND_WITH_MORE: u8 = 0x33;
    /// The frame type of a page with deduplication keys.
    pub const KIND_OF_KEYS: u8 = 0x34;

    /// Its kind.
    pub fn kind(&self) -> u8 {
        let Contents::Entries { columns, .. } = &self.contents else { return Self::KIND_OF_KEYS };
        match columns.outline().mask {
            0 => Self::KIND,
            Rare::DEADLINES => Self::KIND_WITH_DEADLINES,
            _ => Self::KIND_WITH_MORE,
        }
    }

    /// Returns its size in bytes.
    pub fn size(&self) -> usize {
        match &self.contents {
            Contents::Entries { columns, .. } => {
                HEAD_BYTES + columns.rows.len() * (8 + row_bytes(columns.outline().mask))
            }
            Contents::Keys(keys) => keys.len() * UsedKey::BYTES,
        }
    }

    /// Appends its bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(self.size());
        let (queue, base, columns) = match &self.contents {
            Contents::Entries { queue, base, columns } => (queue, base, columns),
            Contents::Keys(keys) => return put_keys(out, keys),
        };
        let Columns { rows, rare } = &**columns;
        put_u32(out, queue.0);
        put_count(out, rows.len());
        put_u64(out, *base);
        for row in rows {
            put_u32(out, row.delta);
        }
        for row in rows {
            put_u32(out, row.size);
        }
        if let Some(rare) = rare {
            put_rare(out, rare);
        }
    }
}

/// Returns the bytes that the rare columns take per entry.
pub(crate) fn row_bytes(mask: u8) -> usize {
    let wide = mask & (Rare::DEADLINES | Rare::NOT_BEFORES | Rare::KEYS | Rare::TIMES);
    wide.count_ones() as usize * 8 + usize::from(mask & Rare::PRIORITIES != 0)
}

/// Writes the rare columns that are present.
pub(crate) fn put_rare(out: &mut Vec<u8>, rare: &Rare) {
    for column in [&rare.deadlines, &rare.not_befores, &rare.keys, &rare.times] {
        for number in column {
            put_u64(out, *number);
        }
    }
    out.extend_from_slice(&rare.priorities);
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

/// Reads the rare columns for a number of entries.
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

/// The description of a chunk that is not in memory, used to validate its page.
#[derive(Debug, Clone)]
pub struct Cold {
    /// The number of the page.
    pub page: u64,
    queue: QueueId,
    base: u64,
    len: u32,
    last_delta: u32,
    bytes: u64,
    outline: Outline,
    bits: Bits,
}

impl Cold {
    pub(crate) fn new(queue: QueueId, base: u64, chunk: &Chunk) -> Self {
        let Chunk { page, len, last_delta, bytes, outline, bits, lender, .. } = *chunk;
        let queue = lender.unwrap_or(queue);
        Self { page, queue, base, len, last_delta, bytes, outline, bits }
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
        self.base + u64::from(self.last_delta)
    }

    /// Reports the number, size and conditions of every live message.
    pub fn decode(
        &self,
        bytes: &[u8],
        see: &mut dyn FnMut(u64, u32, Conditions),
    ) -> Result<(), PageError> {
        let columns = self.columns(bytes)?;
        for index in set_bits(&self.bits) {
            let has = columns.rare.as_ref().map(|rare| rare.at(index)).unwrap_or_default();
            let Row { delta, size } = columns.rows[index];
            see(self.base + u64::from(delta), size, has);
        }
        Ok(())
    }

    /// Validates a page and returns its columns.
    pub(crate) fn columns(&self, bytes: &[u8]) -> Result<Columns, PageError> {
        let short = |count| PageError::Length { count, found: bytes.len() as u64 };
        let mut input = Input::new(bytes);
        let (Ok(queue), Ok(count), Ok(base)) = (input.u32(), input.u32(), input.u64()) else {
            return Err(short(0));
        };
        let each = 8 + row_bytes(self.outline.mask);
        if count as usize > CHUNK_ENTRIES || input.left() != count as usize * each {
            return Err(short(u64::from(count)));
        }
        if (QueueId(queue), base) != (self.queue, self.base) || count != self.len {
            return Err(PageError::Another { queue, base });
        }
        let (plain, rare) = bytes[HEAD_BYTES..].split_at(count as usize * 8);
        let (numbers, _) = plain.as_chunks::<4>();
        let (deltas, sizes) = numbers.split_at(count as usize);
        let row = |(delta, size): (&[u8; 4], &[u8; 4])| Row {
            delta: u32::from_le_bytes(*delta),
            size: u32::from_le_bytes(*size),
        };
        let rows = deltas.iter().zip(sizes).map(row).collect();
        let rare = take_rare(self.outline.mask, count as usize, &mut Input::new(rare));
        let rare = rare.map_err(|_| PageError::Entries { queue, base })?;
        let columns = Columns { rows, rare };
        let is_rising = columns.rows.is_sorted_by(|a, b| a.delta < b.delta);
        let is_last = columns.rows.last().map(|row| row.delta) == Some(self.last_delta);
        let is_alike = columns.outline() == self.outline;
        // No bit is set after the last entry, because decoding the root checked that.
        let alive = set_bits(&self.bits).filter_map(|at| columns.rows.get(at));
        let alive_bytes: u64 = alive.map(|row| u64::from(row.size)).sum();
        if is_rising && is_last && is_alike && alive_bytes == self.bytes {
            Ok(columns)
        } else {
            Err(PageError::Entries { queue, base })
        }
    }
}
