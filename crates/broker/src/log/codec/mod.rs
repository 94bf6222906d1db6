//! Encodes and decodes records, as specified in `docs/internals/storage-format.md`. All integers
//! are little-endian.
//!
//! To change a record, add a new version and never modify an old one. Keep decoding the old
//! versions in `codec/decode.rs`, document the new layout in the specification, and add a fixture.

mod decode;

use courant_engine::internal::is_internal;
use courant_engine::limits::PRIORITY_DEFAULT_MAX;
use courant_engine::{
    Back, Cause, Conditions, ExchangeId, NEVER, Origin, Record, ReturnCause, UsedKey,
};
use courant_storage::limits;

pub(crate) use crate::log::codec::decode::{Scratch, decode, first_target};

/// Appends integers in little-endian order, each with the width of its type.
macro_rules! put {
    ($out:ident, $($number:expr),+) => {{ $($out.extend_from_slice(&$number.to_le_bytes());)+ }};
}

/// Defines the constant of each record type, and the functions `kind` and `name`.
macro_rules! record_types {
    ($($constant:ident = $number:literal, $name:literal, $variant:ident;)*) => {
        $(pub(crate) const $constant: u8 = $number;)*

        /// Returns the type of a record.
        pub(crate) fn kind(record: &Record<'_>) -> u8 {
            match record {
                $(Record::$variant { .. } => $constant,)*
            }
        }

        /// Returns the human-readable name of a record type.
        pub(crate) fn name(kind: u8) -> Option<&'static str> {
            match kind {
                $($constant => Some($name),)*
                _ => None,
            }
        }
    };
}

// Each row has the stored number, the name in reports, and the variant of `Record`.
record_types! {
    PUBLISHED = 0x10, "published", Published;
    SETTLED = 0x11, "settled", Settled;
    RETURNED = 0x12, "returned", Returned;
    ACKED = 0x13, "acked", Acked;
    FORKED = 0x15, "forked", Forked;
    REWOUND = 0x16, "rewound", Rewound;
    KEY_USED = 0x17, "key-used", KeyUsed;
    SCHEDULE_SET = 0x18, "schedule-set", ScheduleSet;
    SCHEDULE_ENDED = 0x19, "schedule-ended", ScheduleEnded;
    SCHEDULE_RAN = 0x1a, "schedule-ran", ScheduleRan;
    DEFINED = 0x1b, "defined", Defined;
    OPENED = 0x20, "opened", Opened;
    BLOCK_RESERVED = 0x21, "block-reserved", BlockReserved;
    NAMESPACE_DECLARED = 0x22, "namespace-declared", NamespaceDeclared;
    EXCHANGE_DECLARED = 0x23, "exchange-declared", ExchangeDeclared;
    EXCHANGE_DELETED = 0x24, "exchange-deleted", ExchangeDeleted;
    QUEUE_DECLARED = 0x25, "queue-declared", QueueDeclared;
    QUEUE_DELETED = 0x26, "queue-deleted", QueueDeleted;
    BOUND = 0x27, "bound", Bound;
    UNBOUND = 0x28, "unbound", Unbound;
    CUT_SHORT = 0x29, "cut-short", CutShort;
    EXCHANGE_BOUND = 0x2a, "exchange-bound", ExchangeBound;
    EXCHANGE_UNBOUND = 0x2b, "exchange-unbound", ExchangeUnbound;
    WORKER_BEGUN = 0x2c, "worker-begun", WorkerBegun;
    WORKER_ENDED = 0x2d, "worker-ended", WorkerEnded;
    QUEUE_CHANGED = 0x2e, "queue-changed", QueueChanged;
    QUEUE_RENAMED = 0x2f, "queue-renamed", QueueRenamed;
}

/// A part of a snapshot's root, in the state lane. The engine defines the types of pages.
pub(crate) const SNAPSHOT_ROOT: u8 = 0x32;
/// The history of messages, which follows a root.
pub(crate) const SNAPSHOT_HISTORY: u8 = 0x36;

/// The version of every record type above, except for those in [`newest_version`].
pub(crate) const VERSION: u8 = 1;

/// Bytes before the targets of a published record: flags, exchange, stamp.
const PUBLISHED_FIXED: usize = 2 + 4 + 8;
/// The flags of a published record. They indicate the fields between stamp and targets, in order.
const HAS_DEADLINE: u16 = 1;
const HAS_NOT_BEFORE: u16 = 2;
const HAS_KEY: u16 = 4;
const HAS_PRIORITY: u16 = 8;
const HAS_ORIGIN: u16 = 16;
const HAS_HEAD_BYTES: u16 = 32;
/// The origin: queue, number and cause.
const ORIGIN_BYTES: usize = 4 + 8 + 1;

/// The maximum size of a published record and its frame, excluding targets and body.
pub(crate) const PUBLISHED_BYTES_MAX: usize = PUBLISHED_FIXED
    + 3 * 8
    + 1
    + ORIGIN_BYTES
    + 4
    + limits::FRAME_HEADER_BYTES
    + limits::FRAME_ALIGN_BYTES;

/// The maximum size of a deduplication key's record and its frame.
pub(crate) const KEY_USED_BYTES_MAX: usize =
    16 + 3 * 8 + limits::FRAME_HEADER_BYTES + limits::FRAME_ALIGN_BYTES;

/// The type and version with which a record is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Form {
    pub(crate) kind: u8,
    pub(crate) version: u8,
    /// The format version that the data directory needs first, because older releases cannot read
    /// this record.
    pub(crate) folder: u32,
}

impl Form {
    /// The form of a message without rare fields.
    pub(crate) const PLAIN: Self = Self { kind: PUBLISHED, version: VERSION, folder: 2 };

    /// Returns the form of a published record.
    pub(crate) fn of_published(conditions: &Conditions, origin: Option<Origin>) -> Self {
        if conditions.is_special() || origin.is_some() {
            let is_new = conditions.head_bytes > 0 || conditions.priority > PRIORITY_DEFAULT_MAX;
            Self { kind: PUBLISHED, version: 2, folder: if is_new { 7 } else { 4 } }
        } else {
            Self::PLAIN
        }
    }

    pub(crate) fn of(record: &Record<'_>) -> Self {
        let kind = kind(record);
        let (version, folder) = match record {
            Record::Published { conditions, origin, .. } => {
                return Self::of_published(conditions, *origin);
            }
            // An older release would ignore the MQTT state in these queues.
            Record::QueueDeclared { name, policies, .. } if is_internal(name.as_str()) => {
                (if policies.is_old() { 2 } else { 3 }, policies.folder_version().max(7))
            }
            Record::Defined(definition) => (VERSION, definition.format()),
            Record::QueueRenamed { .. } | Record::KeyUsed { .. } => (VERSION, 7),
            Record::QueueDeclared { policies, .. } if policies.is_old() => (2, 2),
            Record::QueueDeclared { policies, .. } => (3, policies.folder_version()),
            Record::QueueChanged { policies, .. } => (VERSION, policies.folder_version().max(4)),
            // Older programs do not know the cause.
            Record::Settled { cause: Cause::Moved, .. } => (VERSION, 4),
            Record::Settled { cause: Cause::Retained | Cause::Forgotten, .. }
            | Record::Forked { .. }
            | Record::Rewound { .. }
            | Record::ScheduleSet { .. }
            | Record::ScheduleEnded { .. }
            | Record::ScheduleRan { .. } => (VERSION, 6),
            Record::ExchangeDeclared { .. } => (2, 2),
            Record::Returned { messages, text, cause, .. } => {
                let is_new = *cause == Some(ReturnCause::Snoozed)
                    || !text.is_empty()
                    || messages.iter().any(|back| back.not_before_ms > 0);
                (2, if is_new { 4 } else { 3 })
            }
            _ => (VERSION, 2),
        };
        Self { kind, version, folder }
    }
}

/// Returns the newest version of a record type.
fn newest_version(kind: u8) -> u8 {
    match kind {
        QUEUE_DECLARED => 3,
        EXCHANGE_DECLARED | RETURNED | PUBLISHED => 2,
        _ => VERSION,
    }
}

/// Returns the oldest supported version of a record type, which is the one that commit 2a4f856
/// wrote.
fn oldest_version(kind: u8) -> u8 {
    match kind {
        QUEUE_DECLARED | EXCHANGE_DECLARED => 2,
        _ => VERSION,
    }
}

/// Writes the head of a published record.
pub(crate) fn encode_published(
    out: &mut Vec<u8>,
    exchange: ExchangeId,
    (conditions, origin): (&Conditions, Option<Origin>),
    to: &[u8],
) {
    let Conditions { admitted_ms, deadline_ms, .. } = *conditions;
    let is_rare = conditions.is_special() || origin.is_some();
    let mut flags = if deadline_ms == NEVER { 0 } else { HAS_DEADLINE };
    if is_rare {
        flags |= rare_flags(conditions, origin);
    }
    // Write each field directly. Copying a buffer that was just written in pieces stalls the CPU.
    put!(out, flags, exchange.0, admitted_ms);
    if deadline_ms != NEVER {
        put!(out, deadline_ms);
    }
    if is_rare {
        put_rare(out, conditions, origin);
    }
    out.extend_from_slice(to);
}

fn rare_flags(conditions: &Conditions, origin: Option<Origin>) -> u16 {
    let flag = |is: bool, flag| if is { flag } else { 0 };
    flag(conditions.not_before_ms > 0, HAS_NOT_BEFORE)
        | flag(conditions.key > 0, HAS_KEY)
        | flag(conditions.priority > 0, HAS_PRIORITY)
        | flag(origin.is_some(), HAS_ORIGIN)
        | flag(conditions.head_bytes > 0, HAS_HEAD_BYTES)
}

#[cold]
fn put_rare(out: &mut Vec<u8>, conditions: &Conditions, origin: Option<Origin>) {
    let Conditions { not_before_ms, key, priority, .. } = *conditions;
    for number in [not_before_ms, key].into_iter().filter(|number| *number > 0) {
        put!(out, number);
    }
    if priority > 0 {
        put!(out, priority);
    }
    if let Some(Origin { queue, seq, cause }) = origin {
        put!(out, queue.0, seq, cause as u8);
    }
    if conditions.head_bytes > 0 {
        put!(out, conditions.head_bytes);
    }
}

/// Writes the head of any record but a published one.
pub(crate) fn encode(record: &Record<'_>, out: &mut Vec<u8>) {
    match *record {
        Record::Published { exchange, ref conditions, targets, origin, .. } => {
            encode_published(out, exchange, (conditions, origin), targets.as_bytes());
        }
        Record::Settled { queue, cause, ranges } => {
            put!(out, queue.0, u32::from(cause as u8));
            for (first, last) in ranges {
                put!(out, first, last);
            }
        }
        Record::Acked { each } => out.extend_from_slice(each.as_bytes()),
        Record::Returned { queue, cause, time_ms, messages, .. } => {
            put!(out, queue.0, cause.map_or(0_u8, |cause| cause as u8), time_ms);
            for Back { seq, attempts, not_before_ms } in messages {
                put!(out, seq, attempts.deliveries, attempts.failed, not_before_ms);
            }
        }
        Record::Opened { term, block } => put!(out, term, block),
        Record::CutShort { below } => put!(out, below),
        Record::BlockReserved { block } => put!(out, block),
        Record::Forked { from, to, first } => put!(out, from.0, to.0, first),
        Record::Rewound { queue, first, below } => put!(out, queue.0, first, below),
        Record::KeyUsed { key: UsedKey { hash, seq, until_ms }, time_ms } => {
            put!(out, hash, seq, until_ms, time_ms);
        }
        Record::ScheduleSet { namespace, name, definition, done_ms, .. } => {
            put!(out, namespace.0);
            put_name(out, name);
            put!(out, done_ms);
            out.extend_from_slice(definition.as_bytes());
        }
        Record::ScheduleEnded { namespace, name } => {
            put!(out, namespace.0);
            put_name(out, name);
        }
        Record::ScheduleRan { namespace, name, done_ms, ran_ms } => {
            put!(out, namespace.0);
            put_name(out, name);
            put!(out, done_ms, ran_ms);
        }
        _ => encode_topology(record, out),
    }
}

/// Encodes the records about namespaces, exchanges, queues and workers.
fn encode_topology(record: &Record<'_>, out: &mut Vec<u8>) {
    match *record {
        Record::NamespaceDeclared { id, name } => {
            put!(out, id.0);
            out.extend_from_slice(name.as_bytes());
        }
        Record::ExchangeDeclared { id, namespace, name, spec } => {
            put!(out, id.0, namespace.0, spec.kind as u8);
            put_name(out, name);
            put_tags(out, spec.tags());
        }
        Record::ExchangeDeleted { id } => put!(out, id.0),
        Record::QueueDeclared { id, namespace, ref name, ref policies } => {
            put!(out, id.0, namespace.0);
            put_name(out, name.as_str());
            if policies.is_old() {
                put_tags(out, policies.old_tags());
            } else {
                policies.encode(out);
            }
        }
        Record::QueueChanged { id, ref policies } => {
            put!(out, id.0);
            policies.encode(out);
        }
        Record::QueueRenamed { id, ref name } => {
            put!(out, id.0);
            out.extend_from_slice(name.as_str().as_bytes());
        }
        Record::WorkerBegun { id, kind, queue, below } => {
            put!(out, id.0, kind as u8, queue.0, below);
        }
        Record::Defined(ref definition) => definition.encode(out),
        Record::WorkerEnded { id } => put!(out, id.0),
        Record::QueueDeleted { id } => put!(out, id.0),
        Record::Bound { exchange, queue, key } | Record::Unbound { exchange, queue, key } => {
            put!(out, exchange.0, queue.0);
            out.extend_from_slice(key);
        }
        Record::ExchangeBound { from, to, key } | Record::ExchangeUnbound { from, to, key } => {
            put!(out, from.0, to.0);
            out.extend_from_slice(key);
        }
        // The other records are about messages and sequence number blocks.
        _ => {}
    }
}

fn put_name(out: &mut Vec<u8>, name: &str) {
    // A name has at most 255 bytes.
    let len = u16::try_from(name.len()).unwrap_or(u16::MAX);
    put!(out, len);
    out.extend_from_slice(name.as_bytes());
}

fn put_tags(out: &mut Vec<u8>, tags: impl Iterator<Item = (u8, u64)>) {
    for (tag, value) in tags {
        put!(out, tag, value);
    }
}

#[cfg(test)]
mod tests;
