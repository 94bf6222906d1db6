//! Encodes messages and their outcomes for a link.
//!
//! A message is a byte of flags, a destination unless it is that of the message before, and its
//! body as a field. A destination is its type (u8), and fields with its exchange, its further queue
//! and, after their number (u32), its keys. A body has a first ID if another shard already has a
//! copy of the message. A planned destination is followed by the receiver's part of the plan: its
//! result (u8), and its recipients as a field.

use super::ShardSession;
use super::publish::{DestinationId, Outgoing, Published};
use super::route_cache::CachedRoute;
use super::way::{Outcome, Share, Way};
use crate::clock::Clock;
use crate::delivery::link::frame::{Fields, put_field, put_field_with};
use crate::delivery::link::{decode, encode};
use crate::limits::SHARD;
use crate::message::confirm::ConfirmLevel;
use crate::message::destination::Destination;
use crate::message::envelope::{self, FirstId};
use courant_engine::{Header, MessageId, Properties};
use courant_storage::Ticket;

const LEVELS: [ConfirmLevel; 3] =
    [ConfirmLevel::Memory, ConfirmLevel::Written, ConfirmLevel::Committed];
const SHARES: [Share; 3] = [Share::Whole, Share::First, Share::Further];

/// The flags of a message or an outcome. The two lowest bits are the level.
const LEVEL: u8 = 0b11;
const IS_DURABLE: u8 = 1 << 2;
const HAS_DESTINATION: u8 = 1 << 3;
const SHARE_SHIFT: u8 = 4;
const HAS_PLAN: u8 = 1 << 6;
const IS_UNROUTABLE: u8 = 1 << 2;
const IS_DUPLICATE: u8 = 1 << 3;
const IS_PARTIAL: u8 = 1 << 4;
const WAITS: u8 = 1 << 5;
const IS_ERROR: u8 = 1 << 7;

fn flag(is_set: bool, flag: u8) -> u8 {
    if is_set { flag } else { 0 }
}

/// Appends messages for a shard. `has_queue` tells whether it owns a destination's further queue.
pub(crate) fn put_messages<'a>(
    out: &mut Vec<u8>,
    known: &[CachedRoute],
    clock: &Clock,
    (shard, has_queue): (u16, impl Fn(&str) -> bool),
    messages: impl Iterator<Item = (&'a Outgoing<'a>, &'a Way, Option<MessageId>)> + Clone,
) {
    out.reserve(messages.clone().map(|it| it.0.payload.len() + 32).sum::<usize>() + 64);
    let (mut last, offset) = (None, clock.offset_to(shard));
    for (message, way, first_id) in messages {
        let (share, part) = (way.share(shard), way.plan.as_ref().map(|it| it.part(shard)));
        let is_new = last.replace((message.to, share, part)) != last;
        let flags = flag(message.is_durable, IS_DURABLE) | flag(is_new, HAS_DESTINATION);
        let flags = flags | flag(part.is_some(), HAS_PLAN);
        out.push(message.level as u8 | flags | (share as u8) << SHARE_SHIFT);
        if let Some(known) = known.get(message.to.0 as usize).filter(|_| is_new) {
            out.push(known.kind as u8);
            put_field(out, known.text.exchange());
            let queue = known.also_queue.as_deref().filter(|name| has_queue(name));
            put_field(out, queue.unwrap_or_default().as_bytes());
            out.extend(u32::try_from(known.more_keys.len() + 1).unwrap_or(0).to_le_bytes());
            put_field(out, known.text.key());
            known.more_keys.iter().for_each(|key| put_field(out, key));
            if let Some((result, recipients)) = part {
                out.push(result);
                put_field(out, recipients);
            }
        }
        put_field_with(out, |out| {
            let first = first_id.map(|id| FirstId { id, checksum: 0, was_dead_lettered: false });
            let converted = offset.convert(message.properties);
            let properties = converted.as_ref().unwrap_or(message.properties);
            envelope::encode_with_id(out, (b"", b""), b"", (first, ""), properties);
            out.extend_from_slice(message.payload);
        });
    }
}

/// The messages that [`put_messages`] has encoded.
#[derive(Default)]
pub(crate) struct Received<'a> {
    messages: Vec<Outgoing<'a>>,
    /// The encoded properties of the messages that have any, each with its index.
    encoded: Vec<(usize, &'a [u8])>,
}

impl<'a> Received<'a> {
    /// Decodes messages, and adds their destinations to the session.
    pub(crate) fn read(session: &mut ShardSession, bytes: &'a [u8]) -> Option<Self> {
        let (mut fields, mut all, mut to) = (Fields(bytes), Self::default(), None);
        while let Some(flags) = fields.u8() {
            if flags & HAS_DESTINATION != 0 {
                let share = *SHARES.get(usize::from((flags & !HAS_PLAN) >> SHARE_SHIFT))?;
                to = Some(read_destination(session, &mut fields)?);
                if flags & HAS_PLAN != 0 {
                    let (here, part) = (session.here(), (fields.u8()?, fields.field()?));
                    to = Some(session.known.planned(to?, here, part));
                }
                session.set_share(to?, share);
            }
            let body = envelope::decode(fields.field()?)?;
            if !body.properties.is_empty() {
                all.encoded.push((all.messages.len(), body.properties));
            }
            all.messages.push(Outgoing {
                to: to?,
                properties: &Properties::NONE,
                payload: body.payload,
                level: *LEVELS.get(usize::from(flags & LEVEL))?,
                is_durable: flags & IS_DURABLE != 0,
            });
        }
        Some(all)
    }

    /// Returns the first IDs of the messages that have one, each with its index.
    pub(crate) fn first_ids(&self) -> Vec<(usize, MessageId)> {
        let each = self.encoded.iter();
        each.filter_map(|(index, it)| Some((*index, envelope::stored_first_id(it)?.id))).collect()
    }

    /// Returns the storage that [`Self::properties`] needs.
    pub(crate) fn header_buffers<'h>(&self) -> Vec<Vec<Header<'h>>> {
        vec![Vec::new(); self.encoded.len()]
    }

    /// Decodes the properties of the messages that have any.
    pub(crate) fn properties<'h>(&self, buffers: &'h mut [Vec<Header<'h>>]) -> Vec<Properties<'h>>
    where
        'a: 'h,
    {
        let each = self.encoded.iter().zip(buffers);
        each.map(|((_, bytes), headers)| envelope::decode_properties(bytes, headers)).collect()
    }

    /// Returns the messages with their properties.
    pub(crate) fn messages<'p>(self, properties: &'p [Properties<'p>]) -> Vec<Outgoing<'p>>
    where
        'a: 'p,
    {
        let mut messages: Vec<Outgoing<'p>> = self.messages;
        for ((index, _), properties) in self.encoded.iter().zip(properties) {
            messages[*index].properties = properties;
        }
        messages
    }
}

fn read_destination(session: &mut ShardSession, fields: &mut Fields<'_>) -> Option<DestinationId> {
    let (kind, exchange, queue) = (fields.u8()?, fields.text()?, fields.text()?);
    let (count, key) = (fields.u32()?, fields.field()?);
    if count > 1 {
        let more = (1..count).map(|_| fields.field());
        let keys: Option<Vec<_>> = [Some(key)].into_iter().chain(more).collect();
        return Some(session.destination_with_keys(exchange, &keys?));
    }
    if !queue.is_empty() {
        return Some(session.destination_and_queue((exchange, key), queue));
    }
    Some(session.destination(match kind {
        0 => Destination::Queue(std::str::from_utf8(key).unwrap_or_default()),
        1 => Destination::Topic(exchange),
        _ => Destination::Exchange(exchange, key),
    }))
}

/// Appends outcomes. Each is a byte of flags, and either an error as a field, or a seq (u64; 0 if
/// none) and a number of queues (u32).
pub(crate) fn put_outcomes(out: &mut Vec<u8>, outcomes: &[Outcome]) {
    for Outcome { result, is_partial } in outcomes {
        match result {
            Ok(it) => {
                let flags = flag(it.is_unroutable, IS_UNROUTABLE)
                    | flag(it.is_duplicate, IS_DUPLICATE)
                    | flag(*is_partial, IS_PARTIAL)
                    | flag(it.after.is_some(), WAITS);
                out.push(it.level as u8 | flags);
                out.extend_from_slice(&it.id.map_or(0, |id| id.seq).to_le_bytes());
                out.extend_from_slice(&it.queues.to_le_bytes());
            }
            Err(refusal) => {
                out.push(IS_ERROR);
                put_field(out, &encode(refusal).unwrap_or_default());
            }
        }
    }
}

/// Reads the next outcome. If its confirm has to wait, it gets a placeholder for the ticket.
pub(crate) fn read_outcome(fields: &mut Fields<'_>) -> Option<Outcome> {
    let flags = fields.u8()?;
    if flags & IS_ERROR != 0 {
        return Some(Outcome { result: Err(decode(fields.field()?)?), is_partial: false });
    }
    let published = Published {
        id: Some(fields.u64()?).filter(|seq| *seq > 0).map(|seq| MessageId { shard: SHARD, seq }),
        queues: fields.u32()?,
        level: *LEVELS.get(usize::from(flags & LEVEL))?,
        is_unroutable: flags & IS_UNROUTABLE != 0,
        after: (flags & WAITS != 0).then_some(Ticket(u64::MAX)),
        is_duplicate: flags & IS_DUPLICATE != 0,
    };
    Some(Outcome { result: Ok(published), is_partial: flags & IS_PARTIAL != 0 })
}
