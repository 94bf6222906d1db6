//! The root of a snapshot. It holds all durable state except the entries of long chunks, for which
//! it refers to pages.
//!
//! Fields are little-endian and in this order, and each list is preceded by its length (u32):
//!
//! ```text
//!   version u32 (2 to 5) │ term u64 │ block u64 │ suspect below u64 │ last seq u64
//!   next namespace u32 │ next exchange u32 │ next queue u32
//!   namespaces:  id u32 │ name
//!   queues:      id u32 │ namespace u32 │ policies │ name │ past │ chunks
//!     policies:    tag u8, value u64 each: as in the record of the declaration
//!               or, from version 4 on, the length of all, then each as in that record
//!     past:        seq u64 │ deliveries u16 │ failed attempts u16, not in version 2
//!                  │ not before u64 │ 3 × record with a text u64, from version 4 on
//!     from version 5 on, behind that: messages below may have been handled before u64
//!     chunks:      1 u8 │ base u64 │ living entries: distance u32, size u32
//!               or 2 u8 │ base u64 │ paged                        every entry is alive
//!               or 3 u8 │ base u64 │ paged │ a bit per entry, in words of u64
//!               or 4 to 6 u8: as 1 to 3, where some entry has a deadline
//!               or 7 to 9 u8: as 1 to 3, where some entry has more than that
//!       paged:     page u64 │ entries u32 │ last distance u32 │ alive u32 │ living bytes u64
//!       4:         one u64 behind each living entry, all ones where there is no deadline
//!       5, 6:      the earliest of all entries, u64, behind what is paged
//!       7 to 9:    which rare columns there are, u8, before all but the first two
//!       7:         the rare columns, as in a page, behind the living entries
//!       8, 9:      the earliest deadline u64 │ a bit for each priority, u32, behind what is paged
//!                  │ if bit 0 is set: the bits for priorities 32 to 255, 7 × u32
//!                  │ if there are times: that of the first entry, u64
//!       + 64:      some entries are kept: behind all of the chunk a bit for each, in words of u64;
//!                  where it is paged, before them how many u32 │ their bytes u64
//!       + 128:     its page names another queue: u32, behind all of that
//!   exchanges:   id u32 │ namespace u32 │ kind u8 │ name │ options │ bindings
//!     options:     tag u8 (1 internal, 2 auto-delete, 3 alternate) │ value u64
//!     bindings:    0 u8, queue u32, or 1 u8, exchange u32 │ length of the key u32 │ key
//!   of each namespace:  its exchanges: id u32, by name │ its queues: id u32, by name
//!   next worker u32 │ workers:  id u32 │ kind u8 (1 purge) │ queue u32 │ below u64
//!   in version 5 also what `more.rs` draws: deduplication keys and schedules
//!   name:  length u8 │ UTF-8
//! ```
//!
//! A root uses the lowest version that can represent the state, so that an older release can read
//! any state that it could have written itself.
//!
//! Queues, exchanges, namespaces, chunks and their contents are in ascending order. Chunks without
//! live messages are omitted. The decoder does not trust its input: it checks each count against
//! the remaining bytes before using it.

use crate::collections::bytes::{put_count, put_u16, put_u32, put_u64};
use crate::exchange::{Exchange, Table, Target};
use crate::limits::CHUNK_ENTRIES;
use crate::name::{Name, QueueId};
use crate::queue::Queue;
use crate::queue::chunk::{Bits, Chunk, Columns, Entries, Outline, Rare, Retained, Row};
use crate::queue::chunks::Place;
use crate::queue::page::{Contents, Page, put_rare};
use crate::queue::stored::Past;
use crate::snapshot::more;
use crate::state::durable::DurableState;
use crate::state::queues::Queues;
use crate::state::snapshots::Fresh;
use std::sync::Arc;

/// The version that counts deliveries only.
pub(crate) const WITHOUT_FAILED: u32 = 2;
/// The version that counts failed attempts too.
pub(crate) const WITH_FAILED: u32 = 3;
/// The version that has delays, ordering keys, priorities and all policies.
pub(crate) const WITH_RARE: u32 = 4;
/// The version that has all there is.
pub(crate) const WITH_ALL: u32 = 5;
/// A chunk that still grows gets a page if it has more living messages than that.
const INLINE_MAX: usize = CHUNK_ENTRIES / 128;

pub(crate) const INLINE: u8 = 1;
pub(crate) const ALL_ALIVE: u8 = 2;
pub(crate) const WITH_BITS: u8 = 3;
/// Added to the three above if some entry has a deadline, and nothing else that is rare.
pub(crate) const WITH_DEADLINES: u8 = 3;
/// Added if some entry has more.
pub(crate) const WITH_MORE: u8 = 6;
/// Added if some entries were handled and are kept.
pub(crate) const WITH_RETAINED: u8 = 64;
/// Added if the page names another queue.
pub(crate) const WITH_LENDER: u8 = 128;

pub(crate) const TO_QUEUE: u8 = 0;
pub(crate) const TO_EXCHANGE: u8 = 1;

/// Pages that a root refers to, and those of them that are new.
#[derive(Debug)]
pub(crate) struct Paging<'a> {
    pub(crate) next_page: &'a mut u64,
    pub(crate) new: Vec<Page>,
    pub(crate) fresh: Vec<Fresh>,
    /// The same of deduplication keys: the first message of each, and its page.
    pub(crate) fresh_keys: Vec<(u64, u64)>,
    pub(crate) all: Vec<u64>,
}

/// The version that says all of some queues, and no more.
pub(crate) fn version_of<'a>(queues: impl Iterator<Item = &'a Queue>) -> u32 {
    let of_queue = |queue: &Queue| {
        let mut past = queue.stored.past.values();
        let mut chunks = queue.stored.chunks.places.iter().map(|place| &*place.chunk);
        let is_new = |past: &Past| past.not_before_ms > 0 || past.notes[0] > 0;
        let has_more = |chunk: &Chunk| chunk.alive > 0 && added_for(chunk.outline) == WITH_MORE;
        let is_newest = |chunk: &Chunk| {
            let has_times = chunk.outline.mask & Rare::TIMES != 0;
            chunk.alive > 0 && (has_times || chunk.retained.is_some() || chunk.lender.is_some())
        };
        if queue.stored.suspect_below > 0 || chunks.clone().any(is_newest) {
            WITH_ALL
        } else if !queue.own_settings().is_old() || past.clone().any(is_new) || chunks.any(has_more)
        {
            WITH_RARE
        } else if past.any(|past| past.attempts.failed > 0) {
            WITH_FAILED
        } else {
            WITHOUT_FAILED
        }
    };
    queues.map(of_queue).max().unwrap_or(WITHOUT_FAILED)
}

/// What is added to the kind of a chunk for what its entries have.
fn added_for(outline: Outline) -> u8 {
    match outline.mask {
        0 => 0,
        Rare::DEADLINES => WITH_DEADLINES,
        _ => WITH_MORE,
    }
}

pub(crate) fn encode(
    (durable, queues): (&DurableState, &Queues),
    paging: &mut Paging<'_>,
    out: &mut Vec<u8>,
) {
    let queues = queues.durable();
    let of_queues = version_of(queues.iter().copied());
    let version = if more::is_empty(durable) { of_queues } else { WITH_ALL };
    put_u32(out, version);
    for number in [durable.term, durable.block, durable.suspect_below, durable.last_seq] {
        put_u64(out, number);
    }
    for number in [durable.next_namespace, durable.next_exchange, durable.next_queue] {
        put_u32(out, number);
    }
    put_count(out, durable.namespaces.len());
    for (id, space) in &durable.namespaces {
        put_u32(out, id.0);
        put_name(out, &space.name);
    }
    put_count(out, queues.len());
    for queue in queues {
        put_queue(queue, version, paging, out);
    }
    put_count(out, durable.exchanges.len());
    for exchange in durable.exchanges.values() {
        put_exchange(exchange, durable.bindings.of(exchange.id), out);
    }
    for space in durable.namespaces.values() {
        put_count(out, space.exchanges.len());
        space.exchanges.values().for_each(|id| put_u32(out, id.0));
        put_count(out, space.queues.len());
        space.queues.values().for_each(|id| put_u32(out, id.0));
    }
    put_u32(out, durable.next_worker);
    put_count(out, durable.workers.len());
    for (id, task) in &durable.workers {
        put_u32(out, id.0);
        out.push(task.kind as u8);
        put_u32(out, task.queue.0);
        put_u64(out, task.below);
    }
    if version == WITH_ALL {
        more::put(durable, paging, out);
    }
}

pub(super) fn put_name(out: &mut Vec<u8>, name: &Name) {
    let bytes = name.as_str().as_bytes();
    // A name has at most 255 bytes.
    out.push(u8::try_from(bytes.len()).unwrap_or(u8::MAX));
    out.extend_from_slice(bytes);
}

/// Policies: how many, then a tag and a value each.
fn put_tags(out: &mut Vec<u8>, tags: impl Iterator<Item = (u8, u64)>) {
    let count_at = out.len();
    put_count(out, 0);
    let mut count = 0u32;
    for (tag, value) in tags {
        out.push(tag);
        put_u64(out, value);
        count += 1;
    }
    out[count_at..count_at + 4].copy_from_slice(&count.to_le_bytes());
}

fn put_exchange(exchange: &Exchange, bindings: Option<&Table<Target>>, out: &mut Vec<u8>) {
    let Exchange { id, namespace, name, spec, .. } = exchange;
    put_u32(out, id.0);
    put_u32(out, namespace.0);
    out.push(spec.kind as u8);
    put_name(out, name);
    put_tags(out, spec.tags());
    put_count(out, bindings.map_or(0, Table::len));
    for (key, target) in bindings.into_iter().flat_map(Table::iter) {
        let (tag, id) = match target {
            Target::Queue(id) => (TO_QUEUE, id.0),
            Target::Exchange(id) => (TO_EXCHANGE, id.0),
        };
        out.push(tag);
        put_u32(out, id);
        put_count(out, key.len());
        out.extend_from_slice(key);
    }
}

fn put_queue(queue: &Queue, version: u32, paging: &mut Paging<'_>, out: &mut Vec<u8>) {
    put_u32(out, queue.id.0);
    put_u32(out, queue.namespace.0);
    if version >= WITH_RARE {
        let at = out.len();
        put_count(out, 0);
        queue.own_settings().encode(out);
        let len = u32::try_from(out.len() - at - 4).unwrap_or(u32::MAX);
        out[at..at + 4].copy_from_slice(&len.to_le_bytes());
    } else {
        put_tags(out, queue.own_settings().old_tags());
    }
    put_name(out, &queue.name);
    put_count(out, queue.stored.past.len());
    for (seq, Past { attempts, not_before_ms, notes }) in &queue.stored.past {
        put_u64(out, *seq);
        put_u16(out, attempts.deliveries);
        if version >= WITH_FAILED {
            put_u16(out, attempts.failed);
        }
        if version >= WITH_RARE {
            put_u64(out, *not_before_ms);
            for note in notes {
                put_u64(out, *note);
            }
        }
    }
    if version == WITH_ALL {
        put_u64(out, queue.stored.suspect_below);
    }
    let living = queue.stored.chunks.places.iter().filter(|place| place.chunk.alive > 0);
    put_count(out, living.clone().count());
    for place in living {
        match &place.chunk.entries {
            Entries::Sparse(..) => put_inline(place, out),
            Entries::Growing(_) if place.chunk.alive as usize <= INLINE_MAX => {
                put_inline(place, out);
            }
            _ => put_paged(queue.id, place, paging, out),
        }
    }
}

fn put_inline(place: &Place, out: &mut Vec<u8>) {
    let mut entries = Vec::new();
    // What the living ones have may be less than what all had.
    let mut living = Columns::default();
    place.show(&mut |seq, size, has| {
        entries.push((seq, size, has.deadline_ms));
        living.push(Row { delta: 0, size }, Some(&has));
    });
    let first = entries.first().map_or(0, |(seq, ..)| *seq);
    let added = added_for(living.outline());
    let kept = place.chunk.retained.as_deref();
    out.push(INLINE + added + if kept.is_some() { WITH_RETAINED } else { 0 });
    put_u64(out, first);
    if added == WITH_MORE {
        out.push(living.outline().mask);
    }
    put_count(out, entries.len());
    for (seq, size, deadline_ms) in entries {
        // Distances within a chunk fit.
        put_u32(out, u32::try_from(seq - first).unwrap_or(u32::MAX));
        put_u32(out, size);
        if added == WITH_DEADLINES {
            put_u64(out, deadline_ms);
        }
    }
    if let Some(rare) = living.rare.filter(|_| added == WITH_MORE) {
        put_rare(out, &rare);
    }
    if let Some(kept) = kept {
        put_words(out, &packed(&place.chunk, kept), living.rows.len());
    }
}

/// Which of the living entries are kept, counted without the dead.
fn packed(chunk: &Chunk, kept: &Retained) -> Bits {
    let mut bits = [0; _];
    for (nth, index) in chunk.alive_indexes().enumerate() {
        bits[nth / 64] |= (kept.bits[index / 64] >> (index % 64) & 1) << (nth % 64);
    }
    bits
}

/// Writes a bit for each of so many entries.
fn put_words(out: &mut Vec<u8>, bits: &Bits, len: usize) {
    bits[..len.div_ceil(64)].iter().for_each(|word| put_u64(out, *word));
}

fn put_paged(queue: QueueId, place: &Place, paging: &mut Paging<'_>, out: &mut Vec<u8>) {
    let (chunk, base) = (&place.chunk, place.base);
    let len = chunk.len();
    let mut page = chunk.page;
    if chunk.page_len != len {
        let columns = match &chunk.entries {
            Entries::Whole(columns) => Arc::clone(columns),
            Entries::Growing(columns) => Arc::new(columns.clone()),
            // Sparse ones stand in the root, cold ones have a page.
            Entries::Sparse(..) | Entries::Cold => return,
        };
        page = *paging.next_page;
        *paging.next_page += 1;
        let contents = Contents::Entries { queue, base, columns };
        paging.new.push(Page { number: page, contents });
        paging.fresh.push(Fresh { queue, base, page, len });
    }
    paging.all.push(page);
    let tag = if chunk.alive == len { ALL_ALIVE } else { WITH_BITS };
    let (added, outline) = (added_for(chunk.outline), chunk.outline);
    let lender = chunk.lender.filter(|_| chunk.page_len == len);
    let flags =
        chunk.retained.as_ref().map_or(0, |_| WITH_RETAINED) | lender.map_or(0, |_| WITH_LENDER);
    out.push(tag + added + flags);
    put_u64(out, base);
    if added == WITH_MORE {
        out.push(outline.mask);
    }
    put_u64(out, page);
    put_u32(out, len);
    put_u32(out, chunk.last_delta());
    put_u32(out, chunk.alive);
    put_u64(out, chunk.bytes);
    if added > 0 {
        put_u64(out, outline.earliest);
    }
    if added == WITH_MORE {
        outline.priorities.encode(out);
    }
    if outline.mask & Rare::TIMES != 0 {
        put_u64(out, outline.begun_ms);
    }
    if chunk.alive != len {
        put_words(out, &chunk.bits, len as usize);
    }
    if let Some(kept) = &chunk.retained {
        put_u32(out, kept.count);
        put_u64(out, kept.bytes);
        put_words(out, &kept.bits, len as usize);
    }
    if let Some(lender) = lender {
        put_u32(out, lender.0);
    }
}
