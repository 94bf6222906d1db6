//! The chunks of a queue in a root. Each starts with a type, to which flags are added.
//!
//! ```text
//!   1 u8 │ base u64 │ live entries: delta u32, size u32
//!   2 u8 │ base u64 │ paged                        every entry is alive
//!   3 u8 │ base u64 │ paged │ a bit per entry, in words of u64
//!   4 to 6: as 1 to 3, where some entry has a deadline
//!   7 to 9: as 1 to 3, where some entry has other optional columns
//!   10 u8 │ first u32 │ count u32                  copies of earlier chunks of forks
//!     paged:   page u64 │ entries u32 │ last delta u32 │ alive u32 │ live bytes u64
//!     4:       one u64 after each live entry, all ones where there is no deadline
//!     5, 6:    the earliest deadline u64, after `paged`
//!     7 to 9:  the mask of optional columns u8, after the base
//!     7:       the optional columns, as in a page, after the live entries
//!     8, 9:    after `paged`, the earliest deadline u64 │ a bit for each priority, u32
//!              │ if bit 0 is set: the bits for priorities 32 to 255, 7 × u32
//!              │ if there are times: that of the first entry, u64
//!              │ if there are first seqs: the lowest u64 and the highest u64
//!   + 64:  then, if paged, retained entries u32 │ their bytes u64, and in any case a bit per entry
//!   + 128: then the queue that the messages were published to, u32
//!   + 32:  then rows of the page u32 │ its history u8 │ items in that u32 │ returned messages u32
//!          │ most failed attempts u16 │ delayed messages u32, and if there are any: bytes u64
//!          │ first due time u64 │ a bit per entry, unless all that are not retained are delayed
//! ```

use super::root::{EXTENDED, WITH_ALL, WITH_RARE};
use crate::collections::bytes::{Bad, Input, put_count, put_u16, put_u32, put_u64};
use crate::conditions::NEVER;
use crate::limits::CHUNK_ENTRIES;
use crate::name::QueueId;
use crate::queue::Queue;
use crate::queue::chunk::columns::{Columns, Outline, Rare, Row};
use crate::queue::chunk::residency::{PageHistory, PageRef};
use crate::queue::chunk::states::{Bits, State, StateSet, count_bits, first_bits, set_bits};
use crate::queue::chunk::{Chunk, Sum, Timer};
use crate::queue::chunks::{ChunkCell, Chunks, Place};
use crate::queue::page::{put_rare, take_rare};
use crate::queue::priorities::Priorities;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::sync::Arc;

const INLINE: u8 = 1;
const ALL_ALIVE: u8 = 2;
const WITH_BITS: u8 = 3;
/// Added to the three above if the only optional column is that of the deadlines.
const WITH_DEADLINES: u8 = 3;
/// Added if there are other optional columns.
const WITH_MORE: u8 = 6;
const COPIES: u8 = 10;
const WITH_WAITS: u8 = 32;
const WITH_RETAINED: u8 = 64;
const WITH_ORIGIN: u8 = 128;

impl Chunk {
    /// Returns the page that the root names, or `None` if the chunk is inline.
    fn page_in_root(&self) -> Option<PageRef> {
        Some(self.next_page.unwrap_or(self.page)).filter(|page| page.number != 0)
    }

    /// Returns true if the root has to hold the past of its messages.
    pub(super) fn has_past_in_root(&self) -> bool {
        self.page_in_root().is_none_or(|page| page.history != PageHistory::Current)
    }

    /// Returns true if it has a page and something that only [`WITH_WAITS`] can describe.
    fn has_waits(&self) -> bool {
        let has_delays = self.sums.delayed.count > 0 || self.outline.mask & Rare::NOT_BEFORES != 0;
        self.page_in_root().is_some_and(|page| page.is_extended() || has_delays)
    }

    /// Returns true if later chunks of an extended root can be copies of it.
    fn can_be_copied(&self) -> bool {
        self.origin.is_some() && self.page_in_root().is_some() && self.sums.returned == 0
    }

    /// Returns the lowest version of a root that can hold it, or 0 for any.
    pub(super) fn root_version(&self, is_extended: bool) -> u32 {
        let mask = self.outline.mask;
        if self.sums.alive.count == 0 {
            0
        } else if mask & Rare::FIRST_SEQS != 0
            || is_extended && (self.has_waits() || self.origin.is_some())
        {
            EXTENDED
        } else if mask & Rare::TIMES != 0 || self.sums.retained.count > 0 || self.origin.is_some() {
            WITH_ALL
        } else if added_for(mask) == WITH_MORE {
            WITH_RARE
        } else {
            0
        }
    }
}

fn added_for(mask: u8) -> u8 {
    match mask {
        0 => 0,
        Rare::DEADLINES => WITH_DEADLINES,
        _ => WITH_MORE,
    }
}

fn flag(is_set: bool, bit: u8) -> u8 {
    if is_set { bit } else { 0 }
}

/// Writes the chunks of all queues of one root.
#[derive(Debug, Default)]
pub(super) struct ChunkWriter {
    version: u32,
    /// The number of written chunks that can be copied, and the shared ones among them.
    originals: u32,
    shared: HashMap<*const Chunk, u32, FixedState>,
}

impl ChunkWriter {
    pub(super) fn new(version: u32) -> Self {
        Self { version, ..Self::default() }
    }

    /// Writes the list of a queue's chunks, and adds their pages with their sizes to `pages`.
    pub(super) fn put(&mut self, queue: &Queue, pages: &mut Vec<(u64, u32)>, out: &mut Vec<u8>) {
        let (count_at, mut count) = (out.len(), 0_u32);
        put_count(out, 0);
        // The range of originals that the last item copies.
        let mut copied = 0..0;
        for place in queue.stored.chunks.places.iter().filter(|it| it.chunk.sums.alive.count > 0) {
            let Some(original) = self.original_of(&place.chunk) else {
                match place.chunk.page_in_root() {
                    Some(page) => {
                        pages.push((page.number, page.bytes()));
                        self.put_paged(place, &page, queue.has_unrecorded_past(place), out);
                    }
                    None => self.put_inline(place, out),
                }
                (count, copied) = (count + 1, 0..0);
                continue;
            };
            if copied.is_empty() || copied.end != original {
                out.push(COPIES);
                put_u32(out, original);
                (count, copied) = (count + 1, original..original);
            } else {
                out.truncate(out.len() - 4);
            }
            copied.end += 1;
            put_count(out, copied.len());
        }
        out[count_at..count_at + 4].copy_from_slice(&count.to_le_bytes());
    }

    /// Returns the number of an earlier chunk that is the same, or else numbers this one.
    fn original_of(&mut self, cell: &ChunkCell) -> Option<u32> {
        if self.version < EXTENDED || !cell.can_be_copied() {
            return None;
        }
        if let ChunkCell::Shared(chunk) = cell {
            let original = *self.shared.entry(Arc::as_ptr(chunk)).or_insert(self.originals);
            if original < self.originals {
                return Some(original);
            }
        }
        self.originals += 1;
        None
    }

    fn put_inline(&self, place: &Place, out: &mut Vec<u8>) {
        let chunk = &*place.chunk;
        let (mut live, mut retained) = (Columns::default(), [0; _]);
        chunk.each_resident(&StateSet::ALIVE, |index, row| {
            let nth = live.rows.len();
            live.push(nth, chunk.columns().rows[row], Some(&chunk.columns().conditions(row)));
            let is_retained = StateSet::RETAINED.contains(chunk.states.get(index));
            retained[nth / 64] |= u64::from(is_retained) << (nth % 64);
        });
        let (first, mask) = (live.rows.first().map_or(0, |row| row.delta), live.outline().mask);
        let (added, origin) = (added_for(mask), chunk.origin.filter(|_| self.version == EXTENDED));
        let flags = flag(chunk.sums.retained.count > 0, WITH_RETAINED);
        out.push(INLINE + added + flags + flag(origin.is_some(), WITH_ORIGIN));
        put_u64(out, place.base + u64::from(first));
        if added == WITH_MORE {
            out.push(mask);
        }
        put_count(out, live.rows.len());
        for (nth, row) in live.rows.iter().enumerate() {
            put_u32(out, row.delta - first);
            put_u32(out, row.size);
            if added == WITH_DEADLINES {
                put_u64(out, live.conditions(nth).deadline_ms);
            }
        }
        if added == WITH_MORE {
            put_rare(out, &live, mask);
        }
        if flags != 0 {
            put_bits(out, &retained, live.rows.len());
        }
        if let Some(origin) = origin {
            put_u32(out, origin.0);
        }
    }

    fn put_paged(&self, place: &Place, page: &PageRef, has_unrecorded: bool, out: &mut Vec<u8>) {
        let Chunk { len, sums, outline, origin, .. } = *place.chunk;
        let is_all_alive = sums.alive.count == u64::from(len);
        let added = added_for(outline.mask);
        let has_waits = self.version == EXTENDED && place.chunk.has_waits();
        let flags = flag(sums.retained.count > 0, WITH_RETAINED)
            + flag(origin.is_some(), WITH_ORIGIN)
            + flag(has_waits, WITH_WAITS);
        out.push(if is_all_alive { ALL_ALIVE } else { WITH_BITS } + added + flags);
        put_u64(out, place.base);
        if added == WITH_MORE {
            out.push(outline.mask);
        }
        put_u64(out, page.number);
        put_u32(out, len);
        put_u32(out, place.chunk.last_delta);
        put_sum(out, sums.alive);
        if added > 0 {
            put_u64(out, outline.earliest);
        }
        if added == WITH_MORE {
            outline.priorities.encode(out);
        }
        if outline.mask & Rare::TIMES != 0 {
            put_u64(out, outline.begun_ms);
        }
        if outline.mask & Rare::FIRST_SEQS != 0 {
            put_u64(out, outline.first_seqs.0);
            put_u64(out, outline.first_seqs.1);
        }
        if !is_all_alive {
            put_states(out, &place.chunk, &StateSet::ALIVE);
        }
        if sums.retained.count > 0 {
            put_sum(out, sums.retained);
            put_states(out, &place.chunk, &StateSet::RETAINED);
        }
        if let Some(origin) = origin {
            put_u32(out, origin.0);
        }
        if has_waits {
            put_waits(&place.chunk, page, has_unrecorded, out);
        }
    }
}

fn put_waits(chunk: &Chunk, page: &PageRef, has_unrecorded: bool, out: &mut Vec<u8>) {
    let sums = &chunk.sums;
    put_u32(out, page.rows);
    out.push(page.history as u8);
    put_u32(out, page.items);
    put_u32(out, u32::try_from(sums.returned).unwrap_or(0));
    put_u16(out, chunk.failed_max);
    if sums.delayed.count == 0 {
        return put_u32(out, 0);
    }
    put_sum(out, sums.delayed);
    // A delay whose record is lost in a crash must not remain, so that chunk is scanned at once.
    put_u64(out, if has_unrecorded { 0 } else { chunk.delay.at_ms });
    if sums.delayed.count < sums.unhandled().count {
        put_states(out, chunk, &StateSet::DELAYED);
    }
}

fn put_sum(out: &mut Vec<u8>, sum: Sum) {
    put_u32(out, u32::try_from(sum.count).unwrap_or(0));
    put_u64(out, sum.bytes);
}

fn put_states(out: &mut Vec<u8>, chunk: &Chunk, set: &StateSet) {
    put_bits(out, &chunk.states.bits(set, chunk.len as usize), chunk.len as usize);
}

fn put_bits(out: &mut Vec<u8>, bits: &Bits, len: usize) {
    bits[..len.div_ceil(64)].iter().for_each(|word| put_u64(out, *word));
}

/// Reads the chunks of all queues of one root.
#[derive(Debug, Default)]
pub(super) struct ChunkReader {
    pub(super) version: u32,
    originals: Vec<(u64, Arc<Chunk>)>,
}

impl ChunkReader {
    pub(super) fn new(version: u32) -> Self {
        Self { version, ..Self::default() }
    }

    /// Reads the list of a queue's chunks, and adds their pages with their sizes to `pages`.
    pub(super) fn take(
        &mut self,
        input: &mut Input<'_>,
        pages: &mut Vec<(u64, u32)>,
    ) -> Result<Chunks, Bad> {
        let mut chunks = Chunks::default();
        let count = input.count(9)?;
        for nth in 0..count {
            let tag = input.u8()?;
            if tag == COPIES && self.version == EXTENDED {
                let (first, count) = (input.u32()? as usize, input.u32()? as usize);
                let copies = self.originals.get(first..).and_then(|rest| rest.get(..count));
                for (base, chunk) in copies.ok_or(input.bad("reference to a missing chunk"))? {
                    adopt(input, &mut chunks, *base, ChunkCell::Shared(Arc::clone(chunk)))?;
                }
                continue;
            }
            let base = input.u64()?;
            let chunk = self.take_chunk(input, tag, nth + 1 == count)?;
            pages.extend(chunk.page_in_root().map(|page| (page.number, page.bytes())));
            let cell = if self.version == EXTENDED && chunk.can_be_copied() {
                let chunk = Arc::new(chunk);
                self.originals.push((base, Arc::clone(&chunk)));
                ChunkCell::Shared(chunk)
            } else {
                chunk.into()
            };
            adopt(input, &mut chunks, base, cell)?;
        }
        chunks.places.shrink_to(chunks.places.len() + 1);
        Ok(chunks)
    }

    fn take_chunk(&self, input: &mut Input<'_>, tag: u8, is_last: bool) -> Result<Chunk, Bad> {
        let known_flags = flag(self.version >= WITH_ALL, WITH_RETAINED | WITH_ORIGIN)
            | flag(self.version == EXTENDED, WITH_WAITS);
        let (flags, tag) = (tag & known_flags, tag & !known_flags);
        let added = tag.saturating_sub(1) / 3 * 3;
        let mask = match added {
            0 => 0,
            WITH_DEADLINES => Rare::DEADLINES,
            WITH_MORE if self.version >= WITH_RARE => input.u8()?,
            _ => return Err(input.bad("invalid chunk type")),
        };
        let is_known = mask <= Rare::ALL && added == added_for(mask);
        let mut chunk = match tag - added {
            INLINE if is_known && flags & WITH_WAITS == 0 => take_inline(input, mask)?,
            tag @ (ALL_ALIVE | WITH_BITS) if is_known => take_paged(input, tag, mask)?,
            _ => return Err(input.bad("invalid chunk type")),
        };
        if flags & WITH_RETAINED != 0 {
            take_retained(input, &mut chunk)?;
        }
        if flags & WITH_ORIGIN != 0 {
            chunk.origin = Some(QueueId(input.u32()?));
        }
        if flags & WITH_WAITS != 0 {
            take_waits(input, &mut chunk)?;
        } else if mask & Rare::NOT_BEFORES != 0 {
            chunk.presume_delayed();
        }
        if !is_last || chunk.origin.is_some() {
            chunk.close();
        }
        chunk.expiry = Timer::at(chunk.outline.earliest);
        chunk.states.pack();
        Ok(chunk)
    }
}

fn adopt(input: &Input<'_>, chunks: &mut Chunks, base: u64, cell: ChunkCell) -> Result<(), Bad> {
    if chunks.newest() >= Some(base) || base.checked_add(cell.last_delta.into()).is_none() {
        return Err(input.bad("invalid chunk numbers"));
    }
    chunks.adopt(base, cell);
    Ok(())
}

/// Reads a chunk whose entries are in the root.
fn take_inline(input: &mut Input<'_>, mask: u8) -> Result<Chunk, Bad> {
    let count = input.count(8 + Rare::row_bytes(mask))?;
    if count == 0 || count >= CHUNK_ENTRIES {
        return Err(input.bad("invalid chunk entries"));
    }
    let mut rows: Vec<Row> = Vec::with_capacity(count);
    let mut rare = Rare::default();
    for _ in 0..count {
        let (delta, size) = (input.u32()?, input.u32()?);
        if rows.last().map_or(delta > 0, |last| last.delta >= delta) {
            return Err(input.bad("invalid chunk entries"));
        }
        rows.push(Row { delta, size });
        if mask == Rare::DEADLINES {
            rare.deadlines.push(input.u64()?);
        }
    }
    if added_for(mask) == WITH_MORE {
        rare = take_rare(mask, count, input)?.map_or_default(|rare| *rare);
    }
    let mut chunk = Chunk::growing(count);
    for (index, row) in rows.into_iter().enumerate() {
        chunk.push(row, Some(&rare.at(index)));
    }
    if chunk.outline.mask != mask {
        return Err(input.bad("invalid entry attributes in a chunk"));
    }
    Ok(chunk)
}

fn take_paged(input: &mut Input<'_>, tag: u8, mask: u8) -> Result<Chunk, Bad> {
    let (number, len, last_delta) = (input.u64()?, input.u32()?, input.u32()?);
    let (missing, bytes) = (input.u32()?, input.u64()?);
    let earliest = if mask == 0 { NEVER } else { input.u64()? };
    let has_more = added_for(mask) == WITH_MORE;
    let priorities = if has_more { Priorities::decode(input)? } else { Priorities::default() };
    let begun_ms = if mask & Rare::TIMES == 0 { 0 } else { input.u64()? };
    let mut outline = Outline { mask, earliest, priorities, begun_ms, ..Outline::default() };
    if mask & Rare::FIRST_SEQS != 0 {
        outline.first_seqs = (input.u64()?, input.u64()?);
    }
    let has = |is: bool, bit: u8| is == (mask & bit != 0);
    if !has(earliest != NEVER, Rare::DEADLINES) || !has(!priorities.is_empty(), Rare::PRIORITIES) {
        return Err(input.bad("invalid entry attributes in a chunk"));
    }
    let fits = (1..=CHUNK_ENTRIES).contains(&(len as usize)) && last_delta >= len - 1;
    if number == 0 || !fits || bytes > u64::from(missing) * u64::from(u32::MAX) {
        return Err(input.bad("invalid chunk totals"));
    }
    let all = first_bits(len as usize);
    let alive = if tag == ALL_ALIVE { all } else { take_bits(input, &all, len)? };
    if count_bits(&alive) != missing || missing == 0 {
        return Err(input.bad("invalid chunk bitmap"));
    }
    let page = PageRef { number, len, rows: len, mask, ..PageRef::default() };
    let mut chunk = Chunk { len, last_delta, missing, outline, page, ..Chunk::default() };
    chunk.sums.alive = Sum { count: missing.into(), bytes };
    chunk.states.set_all(&std::array::from_fn(|word| all[word] & !alive[word]), State::Gone);
    Ok(chunk)
}

fn take_retained(input: &mut Input<'_>, chunk: &mut Chunk) -> Result<(), Bad> {
    let stated = if chunk.is_cold() { Some(take_sum(input)?) } else { None };
    let alive = chunk.states.bits(&StateSet::ALIVE, chunk.len as usize);
    let bits = take_bits(input, &alive, chunk.len)?;
    let count = u64::from(count_bits(&bits));
    let size = |index| chunk.entry(index).map_or(0, |row| u64::from(row.size));
    let sum = stated.unwrap_or_else(|| Sum { count, bytes: set_bits(&bits).map(size).sum() });
    if count == 0 || sum.count != count || sum.bytes > chunk.sums.alive.bytes {
        return Err(input.bad("invalid retention data in a chunk"));
    }
    chunk.states.set_all(&bits, State::Retained);
    chunk.sums.retained = sum;
    Ok(())
}

fn take_waits(input: &mut Input<'_>, chunk: &mut Chunk) -> Result<(), Bad> {
    chunk.page.rows = input.u32()?;
    let histories = [PageHistory::None, PageHistory::Obsolete, PageHistory::Current];
    let history = histories.get(usize::from(input.u8()?));
    chunk.page.history = *history.ok_or(input.bad("invalid chunk page"))?;
    (chunk.page.items, chunk.sums.returned) = (input.u32()?, input.u32()?.into());
    chunk.failed_max = input.u16()?;
    let (unhandled, page) = (chunk.sums.unhandled(), chunk.page);
    if !(chunk.missing..=chunk.len).contains(&page.rows)
        || page.items > page.rows
        || chunk.sums.returned > unhandled.count.min(page.items.into())
    {
        return Err(input.bad("invalid chunk page"));
    }
    let count = u64::from(input.u32()?);
    if count == 0 {
        return Ok(());
    }
    let (bytes, due_ms) = (input.u64()?, input.u64()?);
    let mut bits = chunk.states.bits(&StateSet::UNHANDLED, chunk.len as usize);
    if count < unhandled.count {
        bits = take_bits(input, &bits, chunk.len)?;
    }
    if u64::from(count_bits(&bits)) != count || bytes > unhandled.bytes {
        return Err(input.bad("invalid delays in a chunk"));
    }
    chunk.states.set_all(&bits, State::Delayed);
    (chunk.sums.delayed, chunk.delay) = (Sum { count, bytes }, Timer::at(due_ms));
    Ok(())
}

fn take_sum(input: &mut Input<'_>) -> Result<Sum, Bad> {
    Ok(Sum { count: input.u32()?.into(), bytes: input.u64()? })
}

/// Reads a bitmap of `len` entries, in which only the `allowed` bits may be set.
fn take_bits(input: &mut Input<'_>, allowed: &Bits, len: u32) -> Result<Bits, Bad> {
    let mut bits: Bits = [0; _];
    for (word, allowed) in bits.iter_mut().zip(allowed).take(len.div_ceil(64) as usize) {
        *word = input.u64()?;
        if *word & !allowed != 0 {
            return Err(input.bad("invalid chunk bitmap"));
        }
    }
    Ok(bits)
}
