//! Stores the outcomes of a home's request in the same append as its messages, so that the next
//! leader can answer that request without running it again.
//!
//! Consecutive outcomes that differ only in their seq form a run, whose layout is in
//! `docs/internals/storage-format.md`.

use super::ShardSession;
use super::publish::{Outgoing, PublishBuffers, Published};
use super::way::Outcome;
use crate::delivery::link::frame::Fields;
use crate::limits::SHARD;
use crate::message::confirm::ConfirmLevel;
use crate::shard::state::State;
use courant_engine::{Definition, Handled, HomeChange, MessageId, Record, Refusal};
use courant_storage::OpenBatch;
use std::sync::Arc;

/// The size of a record with one run, and its frame. A message reserves enough for a further run.
const RECORD_BYTES: usize = 128;
const RUN_BYTES: usize = 19;

const IS_STORED: u8 = 1;
const IS_UNROUTABLE: u8 = 1 << 1;
const IS_DUPLICATE: u8 = 1 << 2;
const IS_PARTIAL: u8 = 1 << 3;

/// The outcomes that the running request of a home's link has logged, and has yet to log.
#[derive(Debug, Default)]
pub(crate) struct OutcomeLog {
    pub(super) home: u64,
    pub(super) link: u64,
    pub(super) request: u64,
    /// The size of the outcomes that are in the WAL.
    pub(super) logged_bytes: usize,
    /// The number of those outcomes.
    pub(super) logged: usize,
    /// The later outcomes that earlier attempts have had.
    unlogged: Vec<Outcome>,
    /// Whether live subscribers may have received the messages from an earlier leader.
    pub(super) skips_live: bool,
}

impl OutcomeLog {
    /// Notes all outcomes so far, before the remaining messages are offered.
    pub(crate) fn note(&mut self, outcomes: &[Outcome]) {
        let known = self.logged + self.unlogged.len();
        self.unlogged.extend(outcomes.iter().skip(known));
    }

    /// Returns true if the request has written to the WAL.
    pub(crate) fn is_logged(&self) -> bool {
        self.logged > 0
    }
}

impl PublishBuffers {
    /// Returns the bytes that the log of outcomes adds to an append.
    pub(super) fn outcome_log_bytes(&self) -> usize {
        self.outcome_log.as_ref().map_or(0, |_| RECORD_BYTES)
    }
}

/// The fields of an outcome other than its seq: the error number or 0, the queues and the flags.
type Shape = (u16, u32, u8);

fn shape_of(outcome: &Outcome) -> (Shape, u64) {
    let it = match outcome.result {
        Ok(published) => published,
        Err(refusal) => return ((refusal.number(), 0, 0), 0),
    };
    let flags = [
        (IS_STORED, it.level == ConfirmLevel::Committed),
        (IS_UNROUTABLE, it.is_unroutable),
        (IS_DUPLICATE, it.is_duplicate),
        (IS_PARTIAL, outcome.is_partial),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum();
    ((0, it.queues, flags), it.id.map_or(0, |id| id.seq))
}

fn encode(outcomes: impl Iterator<Item = Outcome>) -> Vec<u8> {
    let (mut out, mut all) =
        (Vec::with_capacity(RUN_BYTES), outcomes.map(|it| shape_of(&it)).peekable());
    while let Some((shape @ (error, queues, flags), first)) = all.next() {
        let mut count = 1_u32;
        while all.next_if_eq(&(shape, nth_seq(first, count))).is_some() {
            count += 1;
        }
        out.extend_from_slice(&count.to_le_bytes());
        out.extend_from_slice(&first.to_le_bytes());
        out.extend_from_slice(&queues.to_le_bytes());
        out.extend_from_slice(&error.to_le_bytes());
        out.push(flags);
    }
    out
}

fn nth_seq(first: u64, nth: u32) -> u64 {
    if first == 0 { 0 } else { first.saturating_add(nth.into()) }
}

/// Decodes at most `count_max` outcomes. They are committed, so none waits for a ticket.
pub(super) fn decode(bytes: &[u8], count_max: usize) -> Vec<Outcome> {
    let mut fields = Fields(bytes);
    let next = || Some((fields.u32()?, fields.u64()?, fields.u32()?, fields.u16()?, fields.u8()?));
    let expand = |(count, first, queues, error, flags): (u32, u64, u32, u16, u8)| {
        let has = move |flag| flags & flag != 0;
        let refusal = (error != 0).then(|| Refusal::closest_to(error));
        let level = if has(IS_STORED) { ConfirmLevel::Committed } else { ConfirmLevel::Memory };
        (0..count).map(move |nth| {
            let published = Published {
                id: (first > 0).then(|| MessageId { shard: SHARD, seq: nth_seq(first, nth) }),
                queues,
                is_unroutable: has(IS_UNROUTABLE),
                is_duplicate: has(IS_DUPLICATE),
                ..Published::new(level)
            };
            let result = refusal.map_or(Ok(published), Err);
            Outcome { result, is_partial: has(IS_PARTIAL) }
        })
    };
    std::iter::from_fn(next).flat_map(expand).take(count_max).collect()
}

impl ShardSession {
    /// Returns the number of first outcomes that are final. The other messages are resent.
    pub(super) fn final_count(&self, outcomes: &[Result<Published, Refusal>]) -> usize {
        let is_final = |outcome: &Result<Published, Refusal>| {
            !outcome.is_err_and(|it| self.mode.ends_batch(it) && !self.voids_rest(it))
        };
        outcomes.iter().rposition(is_final).map_or(0, |last| last + 1)
    }

    /// Writes the outcomes of a batch that has just been admitted into its append.
    pub(super) fn put_outcome_log(
        &self,
        state: &mut State,
        batch: &[Outgoing<'_>],
        buffers: &mut PublishBuffers,
        log: &mut OpenBatch,
    ) {
        let Some(outcome_log) = &mut buffers.outcome_log else { return };
        let count = self.final_count(&buffers.outcomes);
        // A transaction may have only acks.
        if count == 0 && !batch.is_empty() {
            return;
        }
        let new = buffers.outcomes[..count].iter().zip(batch).enumerate();
        let new = new.map(|(index, (result, message))| Outcome {
            result: result.and_then(|published| self.with_live_result(published, message)),
            is_partial: buffers.partial.binary_search(&index).is_ok(),
        });
        outcome_log.logged += outcome_log.unlogged.len() + count;
        let outcomes = encode(outcome_log.unlogged.drain(..).chain(new));
        let at = u32::try_from(outcome_log.logged_bytes).unwrap_or(u32::MAX);
        outcome_log.logged_bytes += outcomes.len();
        let handled = Handled { request: outcome_log.request, outcomes };
        let change = HomeChange::Handled { link: outcome_log.link, at, handled };
        self.shard.put(log, state.engine.number(), &home_record(outcome_log.home, change));
    }

    /// Anticipates what `send_live` makes of a message that has entered no queue.
    fn with_live_result(
        &self,
        it: Published,
        message: &Outgoing<'_>,
    ) -> Result<Published, Refusal> {
        let known = self.known.get(message.to.0 as usize);
        match known.filter(|known| it.queues == 0 && known.live.is_empty()) {
            None => Ok(it),
            Some(known) if known.route.as_ref().is_ok_and(|route| route.is_undeclared) => {
                Err(Refusal::NoSuchTopic)
            }
            Some(_) => Ok(Published { is_unroutable: true, ..it }),
        }
    }
}

/// Returns the record of a change to a home.
pub(crate) fn home_record(home: u64, change: HomeChange) -> Record<'static> {
    Record::Defined(Arc::new(Definition::Home(home, change)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_outcomes_share_a_run() {
        let stored = |seq| {
            let id = Some(MessageId { shard: SHARD, seq });
            let published = Published { id, queues: 2, ..Published::new(ConfirmLevel::Committed) };
            Outcome { result: Ok(published), is_partial: false }
        };
        let full = Outcome { result: Err(Refusal::QueueFull), is_partial: false };
        let outcomes = [stored(7), stored(8), stored(9), full, full, stored(11)];
        let bytes = encode(outcomes.into_iter());
        assert_eq!(bytes[..19], *b"\x03\0\0\0\x07\0\0\0\0\0\0\0\x02\0\0\0\0\0\x01");
        assert_eq!(bytes.len(), 3 * 19);
        assert_eq!(decode(&bytes, usize::MAX), outcomes);
        assert_eq!(decode(&bytes, 2), outcomes[..2]);
    }
}
