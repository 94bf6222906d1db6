//! Decodes a snapshot's root in any format version, and rejects an inconsistent one.

use super::chunks::ChunkReader;
use super::root::{
    EXTENDED, TO_EXCHANGE, TO_QUEUE, WITH_ALL, WITH_FAILED, WITH_RARE, WITHOUT_FAILED, version_of,
};
use crate::collections::bytes::{Bad, Input};
use crate::delivery::Attempts;
use crate::exchange::{Exchange, ExchangeKind, ExchangeSpec, Table, Target};
use crate::id::WorkerId;
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::queue::chunk::history::Past;
use crate::queue::chunk::states::StateSet;
use crate::queue::chunks::Chunks;
use crate::queue::stored::Stored;
use crate::queue::{Queue, QueuePolicies};
use crate::record::WorkerKind;
use crate::snapshot::{OUTDATED, more};
use crate::state::durable::DurableState;
use crate::state::task::Task;

/// Decodes a root into the durable state and queues, and adds its pages with their sizes to
/// `pages`.
pub(crate) fn decode(
    root: &[u8],
    pages: &mut Vec<(u64, u32)>,
) -> Result<(DurableState, Vec<Queue>), Bad> {
    let mut input = Input::new(root);
    let version = input.u32()?;
    if version < WITHOUT_FAILED {
        return Err(Bad { at: 0, what: OUTDATED });
    }
    if version > EXTENDED {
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
    let mut chunks = ChunkReader::new(version);
    for _ in 0..input.count(22)? {
        let queue = take_queue(&mut input, &mut chunks, pages)?;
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
    if version >= WITH_ALL {
        more::take(&mut input, &mut durable, pages)?;
    }
    if input.left() > 0 {
        return Err(input.bad("extra bytes after the end"));
    }
    // What made the last version necessary may be gone from a chunk whose other messages are there.
    if version < WITH_RARE && version != version_of(queues.iter(), false) {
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

fn take_queue(
    input: &mut Input<'_>,
    reader: &mut ChunkReader,
    pages: &mut Vec<(u64, u32)>,
) -> Result<Queue, Bad> {
    let version = reader.version;
    let (id, namespace) = (QueueId(input.u32()?), NamespaceId(input.u32()?));
    let policies = if version >= WITH_RARE {
        let len = input.count(1)?;
        QueuePolicies::decode(input.take(len)?)
    } else {
        QueuePolicies::from_old_tags(take_tags(input)?)
    };
    let policies = policies.ok_or(input.bad("invalid queue settings"))?;
    let name = take_name(input)?;
    let mut past = Vec::new();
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
        past.push((seq, known));
    }
    let suspect_below = if version >= WITH_ALL { input.u64()? } else { 0 };
    let mut chunks = reader.take(input, pages)?;
    if !past.is_sorted_by(|one, other| one.0 < other.0) {
        return Err(input.bad("invalid order of returned messages"));
    }
    for (seq, past) in past {
        add_past(&mut chunks, seq, past);
    }
    let mut queue = Queue::new(id, namespace, name, policies);
    queue.stored = Stored { chunks, suspect_below };
    Ok(queue)
}

/// Gives a message its past, unless it is known to be gone.
fn add_past(chunks: &mut Chunks, seq: u64, past: Past) {
    let Some(place) = chunks.around(seq) else { return };
    let state = chunks.get(seq).map(|entry| chunks.state(entry.position));
    if state.map_or(place.chunk.is_cold(), |state| StateSet::UNHANDLED.contains(state)) {
        let delta = place.delta(seq);
        chunks.edit(place.number, |chunk| {
            chunk.set_past(delta, past);
            if past.not_before_ms > 0 && chunk.delay.at_ms > 0 {
                chunk.presume_delayed();
            }
        });
    }
}
