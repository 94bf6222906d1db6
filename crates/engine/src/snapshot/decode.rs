//! Decodes a snapshot's root in any format version, and rejects an inconsistent one.

use super::root::{
    ALL_ALIVE, INLINE, TO_EXCHANGE, TO_QUEUE, WITH_ALL, WITH_BITS, WITH_DEADLINES, WITH_FAILED,
    WITH_LENDER, WITH_MORE, WITH_RARE, WITH_RETAINED, WITHOUT_FAILED, version_of,
};
use crate::collections::bytes::{Bad, Input};
use crate::conditions::NEVER;
use crate::delivery::Attempts;
use crate::exchange::{Exchange, ExchangeKind, ExchangeSpec, Table, Target};
use crate::id::WorkerId;
use crate::limits::CHUNK_ENTRIES;
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::queue::chunk::{Bits, Chunk, Entries, Outline, Rare, Retained, Row, set_bits};
use crate::queue::chunks::Chunks;
use crate::queue::page::{row_bytes, take_rare};
use crate::queue::priorities::Priorities;
use crate::queue::stored::{Past, Stored};
use crate::queue::{Queue, QueuePolicies};
use crate::record::WorkerKind;
use crate::snapshot::{OUTDATED, more};
use crate::state::durable::DurableState;
use crate::state::task::Task;
use std::collections::BTreeMap;

/// Decodes a root into the durable state and queues, and adds its page numbers to `pages`.
pub(crate) fn decode(root: &[u8], pages: &mut Vec<u64>) -> Result<(DurableState, Vec<Queue>), Bad> {
    let mut input = Input::new(root);
    let version = input.u32()?;
    if version < WITHOUT_FAILED {
        return Err(Bad { at: 0, what: OUTDATED });
    }
    if version > WITH_ALL {
        return Err(Bad { at: 0, what: "unknown snapshot version" });
    }
    let mut durable = DurableState {
        term: input.u64()?,
        block: input.u64()?,
        suspect_below: input.u64()?,
        last_seq: input.u64()?,
        next_namespace: input.u32()?,
        next_exchange: input.u32()?,
        next_queue: input.u32()?,
        ..DurableState::default()
    };
    durable.namespaces.clear();
    durable.namespace_names.clear();
    for _ in 0..input.count(5)? {
        let id = NamespaceId(input.u32()?);
        let is_new = durable.namespaces.last_key_value().is_none_or(|(last, _)| *last < id);
        if !is_new || id.0 >= durable.next_namespace {
            return Err(input.bad("invalid namespace number"));
        }
        durable.add_namespace(id, take_name(&mut input)?);
    }
    let mut queues: Vec<Queue> = Vec::new();
    for _ in 0..input.count(22)? {
        let queue = take_queue(&mut input, version, pages)?;
        let id = queue.id;
        let is_known = durable.namespaces.contains_key(&queue.namespace);
        let is_new = queues.last().is_none_or(|last| last.id < id);
        if !is_new || id.0 >= durable.next_queue || !is_known {
            return Err(input.bad("invalid queue or namespace number"));
        }
        queues.push(queue);
    }
    for _ in 0..input.count(14)? {
        take_exchange(&mut input, &mut durable)?;
    }
    let is_there = |target| match target {
        Target::Queue(id) => find(&queues, id).is_some(),
        Target::Exchange(id) => durable.exchanges.contains_key(&id),
    };
    let each = |(_, table): (_, &Table<Target>)| table.iter().all(|(_, to)| is_there(to));
    if !durable.bindings.iter().all(each) {
        return Err(input.bad("invalid binding"));
    }
    take_names(&mut input, &mut durable, &queues)?;
    take_workers(&mut input, &mut durable, &queues)?;
    if version == WITH_ALL {
        more::take(&mut input, &mut durable, pages)?;
    }
    if input.left() > 0 {
        return Err(input.bad("extra bytes after the end"));
    }
    // What made the last version necessary may be gone from a chunk whose other messages are there.
    if version < WITH_RARE && version != version_of(queues.iter()) {
        return Err(Bad { at: 0, what: "the contents do not match the declared version" });
    }
    Ok((durable, queues))
}

fn find(queues: &[Queue], id: QueueId) -> Option<&Queue> {
    queues.binary_search_by_key(&id, |queue| queue.id).ok().and_then(|at| queues.get(at))
}

pub(crate) fn take_name(input: &mut Input<'_>) -> Result<Name, Bad> {
    let len = usize::from(input.u8()?);
    let bytes = input.take(len)?;
    Name::new(bytes).map_err(|_| input.bad("invalid name"))
}

/// Reads the unfinished background tasks.
fn take_workers(
    input: &mut Input<'_>,
    durable: &mut DurableState,
    queues: &[Queue],
) -> Result<(), Bad> {
    durable.next_worker = input.u32()?;
    for _ in 0..input.count(17)? {
        let id = WorkerId(input.u32()?);
        let kind = WorkerKind::from_number(input.u8()?).ok_or(input.bad("unknown worker type"))?;
        let (queue, below) = (QueueId(input.u32()?), input.u64()?);
        let is_new = durable.workers.last_key_value().is_none_or(|(last, _)| *last < id);
        if !is_new || id.0 >= durable.next_worker || find(queues, queue).is_none() {
            return Err(input.bad("invalid worker"));
        }
        durable.workers.insert(id, Task { kind, queue, below });
    }
    Ok(())
}

/// Reads the exchange and queue names of each namespace.
fn take_names(
    input: &mut Input<'_>,
    durable: &mut DurableState,
    queues: &[Queue],
) -> Result<(), Bad> {
    for (space_id, space) in &mut durable.namespaces {
        for _ in 0..input.count(4)? {
            let id = ExchangeId(input.u32()?);
            let named = durable.exchanges.get(&id).filter(|there| there.namespace == *space_id);
            let name = &named.ok_or(input.bad("reference to a missing exchange"))?.name;
            space.exchanges.insert(name.clone(), id);
        }
        for _ in 0..input.count(4)? {
            let id = QueueId(input.u32()?);
            let named = find(queues, id).filter(|there| there.namespace == *space_id);
            let name = &named.ok_or(input.bad("reference to a missing queue"))?.name;
            space.queues.insert(name.clone(), id);
        }
    }
    Ok(())
}

fn take_exchange(input: &mut Input<'_>, durable: &mut DurableState) -> Result<(), Bad> {
    let (id, namespace) = (ExchangeId(input.u32()?), NamespaceId(input.u32()?));
    let is_new = durable.exchanges.last_key_value().is_none_or(|(last, _)| *last < id);
    let is_known = durable.namespaces.contains_key(&namespace);
    if !is_new || id.0 >= durable.next_exchange || !is_known {
        return Err(input.bad("invalid exchange or namespace number"));
    }
    let kind = ExchangeKind::from_number(input.u8()?).ok_or(input.bad("unknown exchange type"))?;
    let name = take_name(input)?;
    let spec = ExchangeSpec::from_tags(kind, take_tags(input)?)
        .ok_or(input.bad("invalid exchange options"))?;
    durable.add_exchange(Exchange::new(id, namespace, name, spec));
    for _ in 0..input.count(8)? {
        let target = match input.u8()? {
            TO_QUEUE => Target::Queue(QueueId(input.u32()?)),
            TO_EXCHANGE => Target::Exchange(ExchangeId(input.u32()?)),
            _ => return Err(input.bad("invalid binding")),
        };
        let len = input.count(1)?;
        if !durable.bind(id, input.take(len)?, target) {
            return Err(input.bad("invalid binding"));
        }
    }
    Ok(())
}

fn take_tags(input: &mut Input<'_>) -> Result<Vec<(u8, u64)>, Bad> {
    (0..input.count(9)?).map(|_| Ok((input.u8()?, input.u64()?))).collect()
}

fn take_queue(input: &mut Input<'_>, version: u32, pages: &mut Vec<u64>) -> Result<Queue, Bad> {
    let (id, namespace) = (QueueId(input.u32()?), NamespaceId(input.u32()?));
    let policies = if version >= WITH_RARE {
        let len = input.count(1)?;
        QueuePolicies::decode(input.take(len)?)
    } else {
        QueuePolicies::from_old_tags(take_tags(input)?)
    };
    let policies = policies.ok_or(input.bad("invalid queue settings"))?;
    let name = take_name(input)?;
    let mut past = BTreeMap::new();
    for _ in 0..input.count(10)? {
        let (seq, deliveries) = (input.u64()?, input.u16()?);
        let failed = if version >= WITH_FAILED { input.u16()? } else { 0 };
        let mut known = Past { attempts: Attempts { deliveries, failed }, ..Past::default() };
        if version >= WITH_RARE {
            known.not_before_ms = input.u64()?;
            for note in &mut known.notes {
                *note = input.u64()?;
            }
        }
        past.insert(seq, known);
    }
    let suspect_below = if version == WITH_ALL { input.u64()? } else { 0 };
    let mut chunks = Chunks::default();
    let mut previous = None;
    let count = input.count(21)?;
    for nth in 0..count {
        let tag = input.u8()?;
        let flags = if version == WITH_ALL { tag & (WITH_RETAINED | WITH_LENDER) } else { 0 };
        let tag = tag - flags;
        let base = input.u64()?;
        let added = tag.saturating_sub(1) / 3 * 3;
        let mask = match added {
            0 => 0,
            WITH_DEADLINES => Rare::DEADLINES,
            WITH_MORE if version >= WITH_RARE => input.u8()?,
            _ => return Err(input.bad("invalid chunk type")),
        };
        let is_known = mask <= Rare::ALL && (added < WITH_MORE || mask & !Rare::DEADLINES != 0);
        let mut chunk = match tag - added {
            INLINE if is_known => take_inline(input, nth + 1 == count, (added, mask))?,
            tag @ (ALL_ALIVE | WITH_BITS) if is_known => take_paged(input, tag, (added, mask))?,
            _ => return Err(input.bad("invalid chunk type")),
        };
        take_flagged(input, flags, &mut chunk)?;
        let last = base.checked_add(u64::from(chunk.last_delta()));
        if previous >= Some(base) || last.is_none() {
            return Err(input.bad("invalid chunk numbers"));
        }
        previous = last;
        if chunk.page != 0 {
            pages.push(chunk.page);
        }
        chunks.adopt(base, Box::new(chunk));
    }
    let mut queue = Queue::new(id, namespace, name, policies);
    queue.stored = Stored { chunks, past, suspect_below };
    Ok(queue)
}

/// Reads a chunk's retention data and the owner of its page.
fn take_flagged(input: &mut Input<'_>, flags: u8, chunk: &mut Chunk) -> Result<(), Bad> {
    if flags & WITH_RETAINED != 0 {
        let sums = if chunk.is_cold() { Some((input.u32()?, input.u64()?)) } else { None };
        let len = if chunk.is_cold() { chunk.len() } else { chunk.alive };
        let bits = take_words(input, len as usize)?;
        let count: u32 = bits.iter().map(|word| word.count_ones()).sum();
        let is_alive = bits.iter().zip(&chunk.bits).all(|(kept, alive)| kept & !alive == 0);
        let size = |index| chunk.entry(index).map_or(0, |(_, size)| u64::from(size));
        let (told, bytes) = sums.unwrap_or_else(|| (count, set_bits(&bits).map(size).sum()));
        if !is_alive || count == 0 || told != count || bytes > chunk.bytes {
            return Err(input.bad("invalid retention data in a chunk"));
        }
        chunk.retained = Some(Box::new(Retained::new(&bits, count, bytes)));
        chunk.hold_retained();
    }
    if flags & WITH_LENDER != 0 {
        if !chunk.is_cold() {
            return Err(input.bad("invalid chunk page"));
        }
        chunk.lender = Some(QueueId(input.u32()?));
    }
    Ok(())
}

/// Reads a chunk whose entries are in the root. The last chunk of a queue keeps growing.
fn take_inline(
    input: &mut Input<'_>,
    is_last: bool,
    (added, mask): (u8, u8),
) -> Result<Chunk, Bad> {
    let count = input.count(8 + row_bytes(mask))?;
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
        if added == WITH_DEADLINES {
            rare.deadlines.push(input.u64()?);
        }
    }
    if added == WITH_MORE {
        rare = take_rare(mask, count, input)?.map(|rare| *rare).unwrap_or_default();
    }
    let mut chunk = Chunk::growing(if is_last { count } else { 0 });
    for (index, Row { delta, size }) in rows.into_iter().enumerate() {
        chunk.push(delta, size, Some(&rare.at(index)));
    }
    if chunk.outline.mask != mask {
        return Err(input.bad("invalid entry attributes in a chunk"));
    }
    if !is_last {
        chunk.close();
        chunk.thin_out();
    }
    Ok(chunk)
}

fn take_paged(input: &mut Input<'_>, tag: u8, (added, mask): (u8, u8)) -> Result<Chunk, Bad> {
    let mut chunk = Chunk::growing(0);
    chunk.page = input.u64()?;
    chunk.len = input.u32()?;
    chunk.page_len = chunk.len;
    chunk.last_delta = input.u32()?;
    chunk.alive = input.u32()?;
    chunk.bytes = input.u64()?;
    let earliest = if added > 0 { input.u64()? } else { NEVER };
    let priorities =
        if added == WITH_MORE { Priorities::decode(input)? } else { Priorities::default() };
    let begun_ms = if mask & Rare::TIMES != 0 { input.u64()? } else { 0 };
    chunk.outline = Outline { mask, earliest, priorities, begun_ms };
    chunk.entries = Entries::Cold;
    let len = chunk.len as usize;
    let fits = (1..=CHUNK_ENTRIES).contains(&len) && chunk.last_delta >= chunk.len - 1;
    let has = |is: bool, bit: u8| is == (mask & bit != 0);
    if !has(earliest != NEVER, Rare::DEADLINES) || !has(!priorities.is_empty(), Rare::PRIORITIES) {
        return Err(input.bad("invalid entry attributes in a chunk"));
    }
    if chunk.page == 0 || !fits || chunk.bytes > u64::from(chunk.alive) * u64::from(u32::MAX) {
        return Err(input.bad("invalid chunk totals"));
    }
    if tag == ALL_ALIVE {
        for (nth, word) in chunk.bits[..len.div_ceil(64)].iter_mut().enumerate() {
            *word = u64::MAX >> (64 - (len - nth * 64).min(64));
        }
    } else {
        chunk.bits = take_words(input, len)?;
    }
    let alive: u32 = chunk.bits.iter().map(|word| word.count_ones()).sum();
    if alive != chunk.alive || alive == 0 {
        return Err(input.bad("invalid chunk bitmap"));
    }
    Ok(chunk)
}

/// Reads a bitmap with one bit per entry.
fn take_words(input: &mut Input<'_>, len: usize) -> Result<Bits, Bad> {
    let mut bits: Bits = [0; _];
    for (nth, word) in bits[..len.div_ceil(64)].iter_mut().enumerate() {
        let ends = (len - nth * 64).min(64);
        *word = input.u64()?;
        if *word & !(u64::MAX >> (64 - ends)) != 0 {
            return Err(input.bad("a bit is set after the last entry"));
        }
    }
    Ok(bits)
}
