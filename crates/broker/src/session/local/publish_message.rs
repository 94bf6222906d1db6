//! Admits one message of a batch: checks its limits, and writes it for its queues.

use super::ShardSession;
use super::dedup::{self, Sent};
use super::output::Overflowing;
use super::publish::{Outgoing, PublishBuffers, Published};
use super::publish_batch::{Admission, Transient};
use super::route_cache::CachedRoute;
use super::transaction::Transaction;
use crate::log::codec::{self, Form};
use crate::message::admission::{conditions_of, size_of_message};
use crate::message::confirm::ConfirmLevel;
use crate::message::envelope::{self, Envelope};
use crate::shard::Shard;
use crate::shard::state::State;
use crate::stats::Stats;
use courant_engine::{Conditions, MessageId, NoRoom, Origin, Refusal, Route, UsedKey};
use courant_storage::OpenBatch;

/// A message with its destination and its route.
#[derive(Clone, Copy)]
pub(super) struct Routed<'a> {
    pub(super) message: &'a Outgoing<'a>,
    pub(super) known: &'a CachedRoute,
    pub(super) route: &'a Route,
}

impl ShardSession {
    /// `log` is the WAL's open batch, unless the batch needs none or the disk is full.
    ///
    /// Nothing is delivered before the batch has been stored. A message that some queues miss does
    /// not use up its deduplication key, so that the publisher can send it again.
    #[inline]
    pub(super) fn admit_one(
        &self,
        state: &mut State,
        routed: Routed<'_>,
        mut log: Option<&mut OpenBatch>,
        admission: &mut Admission,
        buffers: &mut PublishBuffers,
    ) -> Result<Published, NoRoom> {
        let (Routed { message, known, route }, stamp) = (routed, admission.now_ms);
        let (body, is_plain) = (message.payload, message.properties.is_empty());
        let first_id = buffers.next_first_id().filter(|_| route.reach() > 0);
        let envelope = match first_id {
            None => envelope_of(known, message, is_plain, &mut buffers.envelope),
            Some(id) => envelope_of_copy(routed, id, &mut buffers.envelope),
        };
        let size = size_of_message(envelope.len(), body.len())?;
        let plain = Conditions { admitted_ms: stamp, ..Conditions::default() };
        let mut conditions =
            if is_plain { plain } else { conditions_of(stamp, message.properties)? };
        let (is_logged, is_placed) = (!route.durable.is_empty(), !route.transient.is_empty());
        let sent = (!is_plain)
            .then(|| dedup::look_up(&state.engine, &known.text, route, message.properties, stamp));
        let mut key = match sent.flatten() {
            Some(Sent::First(key)) => Some(key),
            Some(Sent::Again(seq)) => {
                first_id.inspect(|id| state.history.note_new_seq(id.seq, seq, stamp));
                return Ok(self.duplicate(state, routed, seq));
            }
            None => None,
        };
        let (shard, is_scarce) = (&*self.shard, is_placed && state.transient.is_scarce());
        if is_scarce || !state.transient.full_logged.is_empty() {
            self.check_shares(state, route, &buffers.transaction)?;
        }
        check_place(shard, is_placed && admission.is_over_quota, is_logged && log.is_none())?;
        let (mut partial, mut level) = (None, ConfirmLevel::Memory);
        if route.is_limited {
            let sizes = (size, u32::try_from(body.len()).unwrap_or(size));
            let limited = self.overflowing(routed, sizes, admission, &buffers.transaction);
            let (to, is_partial) = self.find_capacity(state, &limited)?;
            partial = to;
            buffers.partial.extend(is_partial.then_some(buffers.outcomes.len()));
            conditions.head_bytes = if route.counts_bodies { size - sizes.1 } else { 0 };
            key = key.filter(|_| !is_partial);
        }
        let seq = state.engine.admit(size)?;
        first_id.inspect(|id| state.history.note_new_seq(id.seq, seq, stamp));
        let route = partial.as_ref().map_or(route, |it| self.accept_partial(state, it, seq));
        let is_logged = !route.durable.is_empty();
        let is_resent = self.is_resent(buffers.outcome_log.as_deref());
        let flags = envelope::flags(!message.is_durable, is_resent);
        let write_body = |out: &mut Vec<u8>| envelope::put_body(out, envelope, flags, body);
        if is_logged && let Some(log) = &mut log {
            shard.put_message(log, seq, (route, &conditions, None), write_body);
            level = if message.is_durable { message.level } else { level }.max(shard.confirm_floor);
            state.engine.note_in_flight(size - conditions.head_bytes, &route.durable);
        }
        if !route.transient.is_empty() {
            push_transient(shard, &mut admission.transient, seq, write_body);
            let within_share = is_scarce.then(|| state.skip_full_clients(shard, route));
            let targets = within_share.as_deref().unwrap_or(&route.transient);
            conditions.first_seq = envelope::first_seq(envelope);
            let copies = state.engine.place(seq, size, conditions, targets);
            admission.transient.copies += u64::from(copies);
        }
        if let Some(key) = key {
            dedup::note(shard, state, (UsedKey { seq, ..key }, stamp), log.filter(|_| is_logged));
        }
        Ok(published(shard, route, seq, level))
    }

    /// Describes a message for the check of its queues' limits.
    #[inline]
    fn overflowing<'a>(
        &self,
        Routed { known, route, .. }: Routed<'a>,
        sizes: (u32, u32),
        &Admission { may_hold, .. }: &Admission,
        transaction: &'a Transaction,
    ) -> Overflowing<'a> {
        let rule = self.mode.partial_delivery;
        Overflowing { known, route, sizes, may_hold, rule, transaction }
    }

    /// Reports a message whose deduplication key was used by the message `seq`.
    #[cold]
    fn duplicate(&self, state: &mut State, routed: Routed<'_>, seq: u64) -> Published {
        let Routed { message, known, route } = routed;
        if let Some(queue) = route.queues().next() {
            let start = &message.payload[..message.payload.len().min(4096)];
            let checksum = courant_storage::crc32c_seeded(0, start);
            state.engine.note_duplicate(queue, (seq, checksum), self.shard.clock.now_ms());
        }
        Stats::add(&self.shard.stats.deduplicated, 1);
        self.reporter.dropped("duplicate", known.object(), 1);
        let level = message.level.max(self.shard.confirm_floor);
        let level = if route.durable.is_empty() { ConfirmLevel::Memory } else { level };
        Published { is_duplicate: true, ..published(&self.shard, route, seq, level) }
    }
}

/// Returns the route's cached envelope for a plain message, or else encodes one into `buffer`.
#[inline]
fn envelope_of<'a>(
    known: &'a CachedRoute,
    message: &Outgoing<'_>,
    is_plain: bool,
    buffer: &'a mut Vec<u8>,
) -> &'a [u8] {
    let text = &known.text;
    if is_plain {
        return text.envelope();
    }
    buffer.clear();
    envelope::encode(buffer, (text.exchange(), text.key()), text.publisher(), message.properties);
    buffer
}

/// Encodes the envelope of a message that another shard has already given an ID.
#[cold]
fn envelope_of_copy<'a>(routed: Routed<'_>, id: MessageId, buffer: &'a mut Vec<u8>) -> &'a [u8] {
    let (text, Outgoing { properties, payload, .. }) = (&routed.known.text, *routed.message);
    let original = envelope::decode(envelope_of(routed.known, routed.message, false, buffer));
    let first = original.map(|it| Envelope { payload, ..it }.first_id(id.shard, id.seq));
    let name = (text.exchange(), text.key());
    buffer.clear();
    envelope::encode_with_id(buffer, name, text.publisher(), (first, ""), properties);
    buffer
}

/// Appends a message to the batch of transient messages. The first one reserves the memory for all
/// of them, because a batch that grows by itself can take twice the memory.
#[inline]
fn push_transient(
    shard: &Shard,
    transient: &mut Transient,
    seq: u64,
    write_body: impl FnOnce(&mut Vec<u8>),
) {
    let capacity = std::mem::take(&mut transient.bytes_max);
    let open = transient.bodies.get_or_insert_with(OpenBatch::new);
    open.push_with(shard.meta(Form::PLAIN, seq), |out| out.reserve_exact(capacity), write_body);
}

/// Fails if a message exceeds its namespace's memory, or needs the log while the disk is full.
fn check_place(shard: &Shard, is_over_quota: bool, has_no_log: bool) -> Result<(), Refusal> {
    if is_over_quota {
        Err(Refusal::NamespaceQuota)
    } else if has_no_log {
        Stats::add(&shard.stats.disk_full, 1);
        Err(Refusal::DiskFull)
    } else {
        Ok(())
    }
}

/// Returns the outcome of a message that took this route.
fn published(shard: &Shard, route: &Route, seq: u64, level: ConfirmLevel) -> Published {
    let queues = u32::try_from(route.reach()).unwrap_or(u32::MAX);
    let id = Some(MessageId { shard: shard.number, seq });
    Published { id, queues, ..Published::new(level) }
}

impl PublishBuffers {
    /// Returns the ID that another shard has given to the message whose outcome comes next.
    #[inline]
    fn next_first_id(&self) -> Option<MessageId> {
        let at = self.first_ids.binary_search_by_key(&self.outcomes.len(), |it| it.0).ok()?;
        Some(self.first_ids[at].1)
    }
}

impl CachedRoute {
    /// Returns true if the route has to be resolved for each message.
    pub(crate) fn needs_headers(&self) -> bool {
        self.route.as_ref().is_ok_and(|route| route.needs_headers)
    }

    /// Returns an upper bound on the bytes that a message adds to the WAL, excluding its targets.
    pub(super) fn bytes_max(&self, message: &Outgoing<'_>) -> usize {
        let properties = envelope::properties_bytes_max(message.properties);
        let envelope = self.text.envelope_bytes() + properties;
        let key = message.properties.dedup_key.map_or(0, |_| codec::KEY_USED_BYTES_MAX);
        codec::PUBLISHED_BYTES_MAX + key + envelope + message.payload.len()
    }
}

impl Shard {
    /// Writes a message for durable queues into an open batch.
    #[inline]
    pub(crate) fn put_message(
        &self,
        open: &mut OpenBatch,
        seq: u64,
        (route, conditions, origin): (&Route, &Conditions, Option<Origin>),
        write_body: impl FnOnce(&mut Vec<u8>),
    ) {
        let form = Form::of_published(conditions, origin);
        if form != Form::PLAIN {
            open.needs_folder_version(form.folder);
        }
        let head = |out: &mut Vec<u8>| {
            codec::encode_published(out, route.exchange, (conditions, origin), &route.durable);
        };
        open.push_with(self.meta(form, seq), head, write_body);
    }
}
