//! The root of a snapshot. It holds all durable state except the entries of long chunks, for which
//! it refers to pages.
//!
//! Fields are little-endian and in this order, and each list is preceded by its length (u32):
//!
//! ```text
//!   version u32 (2 to 6) │ term u64 │ block u64 │ suspect below u64 │ last seq u64
//!   next namespace u32 │ next exchange u32 │ next queue u32
//!   namespaces:  id u32 │ name
//!   queues:      id u32 │ namespace u32 │ policies │ name │ past │ chunks
//!     policies:    tag u8, value u64 each: as in the record of the declaration
//!               or, from version 4 on, the length of all, then each as in that record
//!     past:        seq u64 │ deliveries u16 │ failed attempts u16, not in version 2
//!                  │ not before u64 │ 3 × record with a text u64, from version 4 on
//!     from version 5 on, behind that: messages below may have been handled before u64
//!     chunks:      as `chunks.rs` shows
//!   exchanges:   id u32 │ namespace u32 │ kind u8 │ name │ options │ bindings
//!     options:     tag u8 (1 internal, 2 auto-delete, 3 alternate) │ value u64
//!     bindings:    0 u8, queue u32, or 1 u8, exchange u32 │ length of the key u32 │ key
//!   of each namespace:  its exchanges: id u32, by name │ its queues: id u32, by name
//!   next worker u32 │ workers:  id u32 │ kind u8 (1 purge) │ queue u32 │ below u64
//!   from version 5 on, also what `more.rs` draws: deduplication keys and schedules
//!   name:  length u8 │ UTF-8
//! ```
//!
//! A root uses the lowest version that can represent the state, so that an older release can read
//! any state that it could have written itself.
//!
//! Queues, exchanges, namespaces, chunks and their contents are in ascending order. Chunks without
//! live messages are omitted. The decoder does not trust its input: it checks each count against
//! the remaining bytes before using it.

use super::chunks::ChunkWriter;
use super::more;
use super::pages::Paging;
use crate::collections::bytes::{put_count, put_u16, put_u32, put_u64};
use crate::exchange::{Exchange, Table, Target};
use crate::name::Name;
use crate::queue::Queue;
use crate::queue::chunk::history::Past;
use crate::state::durable::DurableState;
use crate::state::queues::Queues;

/// The version that counts deliveries only.
pub(crate) const WITHOUT_FAILED: u32 = 2;
/// The version that counts failed attempts too.
pub(crate) const WITH_FAILED: u32 = 3;
/// The version that has delays, ordering keys, priorities and all policies.
pub(crate) const WITH_RARE: u32 = 4;
/// The version that has retention, forks, deduplication keys, schedules and definitions.
pub(crate) const WITH_ALL: u32 = 5;
/// The version whose pages can have the past of messages, and omit entries that are gone.
pub(crate) const EXTENDED: u32 = 6;

pub(crate) const TO_QUEUE: u8 = 0;
pub(crate) const TO_EXCHANGE: u8 = 1;

/// Returns the lowest version that can hold some queues.
pub(crate) fn version_of<'a>(queues: impl Iterator<Item = &'a Queue>, is_extended: bool) -> u32 {
    let of_past = |(_, past): (u64, &Past)| match past {
        _ if past.not_before_ms > 0 || past.notes[0] > 0 => WITH_RARE,
        _ if past.attempts.failed > 0 => WITH_FAILED,
        _ => WITHOUT_FAILED,
    };
    let of_queue = |queue: &Queue| {
        let own = match queue.stored.suspect_below {
            0 if queue.own_settings().is_old() => WITHOUT_FAILED,
            0 => WITH_RARE,
            _ => WITH_ALL,
        };
        let chunks = queue.stored.chunks.places.iter().map(|it| it.chunk.root_version(is_extended));
        chunks.chain(past_in_root(queue).map(of_past)).fold(own, u32::max)
    };
    queues.map(of_queue).max().unwrap_or(WITHOUT_FAILED)
}

/// Returns the seq and the past of each returned message whose page does not have that.
fn past_in_root(queue: &Queue) -> impl Iterator<Item = (u64, &Past)> + Clone {
    let places = queue.stored.chunks.places.iter().filter(|it| it.chunk.has_past_in_root());
    places.flat_map(|place| {
        place.chunk.history.pasts().map(|item| (place.base + u64::from(item.delta), &item.past))
    })
}

pub(crate) fn encode(
    (durable, queues): (&DurableState, &Queues),
    paging: &mut Paging<'_>,
    out: &mut Vec<u8>,
) {
    let queues = queues.durable();
    let of_queues = version_of(queues.iter().copied(), paging.mode.is_extended());
    let version = if more::is_empty(durable) { of_queues } else { of_queues.max(WITH_ALL) };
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
    let mut chunks = ChunkWriter::new(version);
    for queue in queues {
        put_queue(queue, version, out);
        chunks.put(queue, &mut paging.all, out);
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
    if version >= WITH_ALL {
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

/// Writes everything of a queue but its chunks.
fn put_queue(queue: &Queue, version: u32, out: &mut Vec<u8>) {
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
    put_count(out, past_in_root(queue).count());
    for (seq, Past { attempts, not_before_ms, notes }) in past_in_root(queue) {
        put_u64(out, seq);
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
    if version >= WITH_ALL {
        put_u64(out, queue.stored.suspect_below);
    }
}
