//! Decodes records in every supported version.

use crate::error::CodecError;
use crate::log::codec::{
    ACKED, BLOCK_RESERVED, BOUND, CUT_SHORT, DEFINED, EXCHANGE_BOUND, EXCHANGE_DECLARED,
    EXCHANGE_DELETED, EXCHANGE_UNBOUND, FORKED, HAS_DEADLINE, HAS_HEAD_BYTES, HAS_KEY,
    HAS_NOT_BEFORE, HAS_ORIGIN, HAS_PRIORITY, KEY_USED, NAMESPACE_DECLARED, OPENED, ORIGIN_BYTES,
    PUBLISHED, PUBLISHED_FIXED, QUEUE_CHANGED, QUEUE_DECLARED, QUEUE_DELETED, QUEUE_RENAMED,
    RETURNED, REWOUND, SCHEDULE_ENDED, SCHEDULE_RAN, SCHEDULE_SET, SETTLED, UNBOUND, VERSION,
    WORKER_BEGUN, WORKER_ENDED, newest_version, oldest_version, rare_flags,
};
use courant_engine::record::{Acked, SeqRange, Targets};
use courant_engine::worker::{WorkerId, WorkerKind};
use courant_engine::{
    Attempts, Back, Cause, Conditions, Definition, ExchangeId, ExchangeKind, ExchangeSpec, NEVER,
    Name, NamespaceId, Origin, QueueId, QueuePolicies, Record, ReturnCause, UsedKey,
};
use std::sync::Arc;

/// Reusable buffers for the parts of a record that cannot be borrowed.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    ranges: Vec<SeqRange>,
    messages: Vec<Back>,
}

/// Reads bytes from the front.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], CodecError> {
        let (front, rest) = self.0.split_first_chunk::<N>().ok_or(CodecError::Length)?;
        self.0 = rest;
        Ok(*front)
    }

    fn u32(&mut self) -> Result<u32, CodecError> {
        self.take().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64, CodecError> {
        self.take().map(u64::from_le_bytes)
    }

    /// Reads a length-prefixed name.
    fn name(&mut self) -> Result<&'a str, CodecError> {
        let len = usize::from(u16::from_le_bytes(self.take()?));
        let (name, rest) = self.0.split_at_checked(len).ok_or(CodecError::Length)?;
        self.0 = rest;
        std::str::from_utf8(name).map_err(|_| CodecError::Value)
    }

    /// Reads pairs of tag and value up to the end.
    fn tags(self) -> Result<impl Iterator<Item = (u8, u64)> + 'a, CodecError> {
        let (whole, rest) = self.0.as_chunks::<9>();
        if !rest.is_empty() {
            return Err(CodecError::Length);
        }
        let number = |[_, value @ ..]: &[u8; 9]| u64::from_le_bytes(*value);
        Ok(whole.iter().map(move |both| (both[0], number(both))))
    }

    fn text(self) -> Result<&'a str, CodecError> {
        std::str::from_utf8(self.0).map_err(|_| CodecError::Value)
    }
}

/// Decodes a record. `seq` and `size` come from its frame in the WAL.
pub(crate) fn decode<'a>(
    (kind, version): (u8, u8),
    (seq, size): (u64, u32),
    head: &'a [u8],
    scratch: &'a mut Scratch,
) -> Result<Record<'a>, CodecError> {
    if version > newest_version(kind) || version < VERSION {
        return Err(CodecError::Version);
    }
    if version < oldest_version(kind) {
        return Err(CodecError::Outdated);
    }
    let mut fields = Fields(head);
    match kind {
        PUBLISHED => {
            let flags = u16::from_le_bytes(fields.take()?);
            let exchange = ExchangeId(fields.u32()?);
            let admitted_ms = fields.u64()?;
            let deadline_ms = if flags & HAS_DEADLINE == 0 { NEVER } else { fields.u64()? };
            let mut conditions = Conditions { admitted_ms, deadline_ms, ..Conditions::default() };
            let mut origin = None;
            if flags & !HAS_DEADLINE != 0 {
                origin = take_rare(flags, &mut fields, &mut conditions)?;
                let is_so = rare_flags(&conditions, origin) == flags & !HAS_DEADLINE;
                if version == VERSION || !is_so {
                    return Err(CodecError::Value);
                }
            }
            let targets = Targets::new(fields.0).ok_or(CodecError::Length)?;
            Ok(Record::Published { seq, size, conditions, exchange, targets, origin })
        }
        SETTLED => {
            let queue = QueueId(fields.u32()?);
            let number = u8::try_from(fields.u32()?).map_err(|_| CodecError::Value)?;
            let cause = Cause::from_number(number).ok_or(CodecError::Value)?;
            scratch.ranges.clear();
            while !fields.0.is_empty() {
                let range = (fields.u64()?, fields.u64()?);
                scratch.ranges.push(range);
            }
            Ok(Record::Settled { queue, cause, ranges: &scratch.ranges })
        }
        ACKED => Ok(Record::Acked { each: Acked::new(fields.0).ok_or(CodecError::Length)? }),
        RETURNED => {
            let note = if size > 0 { seq } else { 0 };
            decode_returned(version, note, fields, &mut scratch.messages)
        }
        FORKED | REWOUND | KEY_USED => {
            let record = decode_memory(kind, &mut fields)?;
            if fields.0.is_empty() { Ok(record) } else { Err(CodecError::Length) }
        }
        SCHEDULE_SET | SCHEDULE_ENDED | SCHEDULE_RAN => decode_schedule(kind, (seq, size), fields),
        DEFINED => {
            Ok(Record::Defined(Arc::new(Definition::decode(head).ok_or(CodecError::Value)?)))
        }
        _ => decode_topology((kind, version), fields),
    }
}

/// Decodes the records for forks, rewinds and deduplication keys.
fn decode_memory(kind: u8, fields: &mut Fields<'_>) -> Result<Record<'static>, CodecError> {
    Ok(match kind {
        FORKED => Record::Forked {
            from: QueueId(fields.u32()?),
            to: QueueId(fields.u32()?),
            first: fields.u64()?,
        },
        REWOUND => Record::Rewound {
            queue: QueueId(fields.u32()?),
            first: fields.u64()?,
            below: fields.u64()?,
        },
        _ => {
            let hash = u128::from_le_bytes(fields.take()?);
            let key = UsedKey { hash, seq: fields.u64()?, until_ms: fields.u64()? };
            Record::KeyUsed { key, time_ms: fields.u64()? }
        }
    })
}

fn decode_schedule(
    kind: u8,
    (template, size): (u64, u32),
    mut fields: Fields<'_>,
) -> Result<Record<'_>, CodecError> {
    let (namespace, name) = (NamespaceId(fields.u32()?), fields.name()?);
    if kind == SCHEDULE_SET {
        let (done_ms, definition) = (fields.u64()?, fields.text()?);
        return Ok(Record::ScheduleSet { namespace, name, definition, done_ms, template, size });
    }
    let record = if kind == SCHEDULE_RAN {
        let (done_ms, ran_ms) = (fields.u64()?, fields.u64()?);
        Record::ScheduleRan { namespace, name, done_ms, ran_ms }
    } else {
        Record::ScheduleEnded { namespace, name }
    };
    if fields.0.is_empty() { Ok(record) } else { Err(CodecError::Length) }
}

/// Decodes the fields that few messages have.
#[cold]
fn take_rare(
    flags: u16,
    fields: &mut Fields<'_>,
    conditions: &mut Conditions,
) -> Result<Option<Origin>, CodecError> {
    if flags & HAS_NOT_BEFORE != 0 {
        conditions.not_before_ms = fields.u64()?;
    }
    if flags & HAS_KEY != 0 {
        conditions.key = fields.u64()?;
    }
    if flags & HAS_PRIORITY != 0 {
        [conditions.priority] = fields.take()?;
    }
    let mut origin = None;
    if flags & HAS_ORIGIN != 0 {
        let (queue, seq) = (QueueId(fields.u32()?), fields.u64()?);
        let [cause] = fields.take()?;
        let cause = Cause::from_number(cause).ok_or(CodecError::Value)?;
        origin = Some(Origin { queue, seq, cause });
    }
    if flags & HAS_HEAD_BYTES != 0 {
        conditions.head_bytes = fields.u32()?;
    }
    Ok(origin)
}

/// Version 1 counts only deliveries, so its failed attempts are decoded as 0.
fn decode_returned<'a>(
    version: u8,
    note: u64,
    mut fields: Fields<'_>,
    messages: &'a mut Vec<Back>,
) -> Result<Record<'a>, CodecError> {
    let queue = QueueId(fields.u32()?);
    let (mut cause, mut time_ms) = (None, 0);
    if version > VERSION {
        let [number] = fields.take()?;
        if number != 0 {
            cause = Some(ReturnCause::from_number(number).ok_or(CodecError::Value)?);
        }
        time_ms = fields.u64()?;
    }
    messages.clear();
    while !fields.0.is_empty() {
        let (seq, deliveries) = (fields.u64()?, u16::from_le_bytes(fields.take()?));
        let (mut failed, mut not_before_ms) = (0, 0);
        if version > VERSION {
            (failed, not_before_ms) = (u16::from_le_bytes(fields.take()?), fields.u64()?);
        }
        messages.push(Back { seq, attempts: Attempts { deliveries, failed }, not_before_ms });
    }
    Ok(Record::Returned { queue, cause, time_ms, messages, text: "", note })
}

/// Returns the first queue of a published record without decoding the rest.
pub(crate) fn first_target(kind: u8, head: &[u8]) -> Option<QueueId> {
    if kind != PUBLISHED {
        return None;
    }
    let flags = u16::from_le_bytes(*head.first_chunk()?);
    let has = |flag, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    let wide = has(HAS_DEADLINE, 8) + has(HAS_NOT_BEFORE, 8) + has(HAS_KEY, 8);
    let rest = has(HAS_PRIORITY, 1) + has(HAS_ORIGIN, ORIGIN_BYTES) + has(HAS_HEAD_BYTES, 4);
    let targets = head.get(PUBLISHED_FIXED + wide + rest..)?;
    targets.first_chunk().map(|id| QueueId(u32::from_le_bytes(*id)))
}

fn decode_topology(
    (kind, version): (u8, u8),
    mut fields: Fields<'_>,
) -> Result<Record<'_>, CodecError> {
    Ok(match kind {
        OPENED => Record::Opened { term: fields.u64()?, block: fields.u64()? },
        CUT_SHORT => Record::CutShort { below: fields.u64()? },
        BLOCK_RESERVED => Record::BlockReserved { block: fields.u64()? },
        NAMESPACE_DECLARED => {
            Record::NamespaceDeclared { id: NamespaceId(fields.u32()?), name: fields.text()? }
        }
        EXCHANGE_DECLARED => {
            let (id, namespace) = (ExchangeId(fields.u32()?), NamespaceId(fields.u32()?));
            let [kind] = fields.take()?;
            let kind = ExchangeKind::from_number(kind).ok_or(CodecError::Value)?;
            let name = fields.name()?;
            let spec = ExchangeSpec::from_tags(kind, fields.tags()?).ok_or(CodecError::Value)?;
            Record::ExchangeDeclared { id, namespace, name, spec }
        }
        EXCHANGE_DELETED => Record::ExchangeDeleted { id: ExchangeId(fields.u32()?) },
        QUEUE_DECLARED => {
            let (id, namespace) = (QueueId(fields.u32()?), NamespaceId(fields.u32()?));
            let name = Name::new(fields.name()?.as_bytes()).map_err(|_| CodecError::Value)?;
            let policies = if version < 3 {
                QueuePolicies::from_old_tags(fields.tags()?)
            } else {
                QueuePolicies::decode(fields.0)
            };
            let policies = Arc::new(policies.ok_or(CodecError::Value)?);
            Record::QueueDeclared { id, namespace, name, policies }
        }
        QUEUE_CHANGED => {
            let id = QueueId(fields.u32()?);
            let policies = QueuePolicies::decode(fields.0).ok_or(CodecError::Value)?;
            Record::QueueChanged { id, policies: Arc::new(policies) }
        }
        QUEUE_RENAMED => {
            let id = QueueId(fields.u32()?);
            Record::QueueRenamed { id, name: Name::new(fields.0).map_err(|_| CodecError::Value)? }
        }
        WORKER_BEGUN => {
            let id = WorkerId(fields.u32()?);
            let [kind] = fields.take()?;
            let kind = WorkerKind::from_number(kind).ok_or(CodecError::Value)?;
            let (queue, below) = (QueueId(fields.u32()?), fields.u64()?);
            Record::WorkerBegun { id, kind, queue, below }
        }
        WORKER_ENDED => Record::WorkerEnded { id: WorkerId(fields.u32()?) },
        QUEUE_DELETED => Record::QueueDeleted { id: QueueId(fields.u32()?) },
        BOUND | UNBOUND => {
            let (exchange, queue) = (ExchangeId(fields.u32()?), QueueId(fields.u32()?));
            let key = fields.0;
            if kind == BOUND {
                Record::Bound { exchange, queue, key }
            } else {
                Record::Unbound { exchange, queue, key }
            }
        }
        EXCHANGE_BOUND | EXCHANGE_UNBOUND => {
            let (from, to) = (ExchangeId(fields.u32()?), ExchangeId(fields.u32()?));
            let key = fields.0;
            if kind == EXCHANGE_BOUND {
                Record::ExchangeBound { from, to, key }
            } else {
                Record::ExchangeUnbound { from, to, key }
            }
        }
        _ => return Err(CodecError::Kind),
    })
}
