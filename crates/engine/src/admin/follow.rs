//! Finds the messages that descend from a published one: its moved copies and its result.
//!
//! Each of them has the *first seq* of that message in a column of its chunk, and the chunk's range
//! of first seqs stays in memory. `docs/decisions/following-messages.md` has the design.

use crate::delivery::Cause;
use crate::effect::Effects;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::name::{Name, QueueId};
use crate::queue::chunk::states::StateSet;
use crate::queue::chunks::Place;
use crate::queue::{DeadLetters, Queue};
use crate::record::{Record, SeqRange};

/// A search for the descendants of a message, which may have to wait for pages.
#[derive(Debug)]
pub struct Descendants {
    first_seq: u64,
    /// The queue and the base of each chunk that has yet to be examined.
    chunks: Vec<(QueueId, u64)>,
    /// The queue and the seq of each descendant so far.
    pub found: Vec<(Name, u64)>,
}

impl Engine {
    /// Sets whether the first descendant in a durable queue may extend the format of snapshots.
    pub fn allow_extended_snapshots(&mut self, is_allowed: bool) {
        self.snapshots.may_extend = is_allowed;
    }

    /// Returns the seq from which on [`Self::descendants`] finds every message.
    pub fn unindexed_below(&self) -> u64 {
        self.snapshots.unindexed_below
    }

    /// Notes that the messages with lower seqs may lack their first seq.
    pub fn note_unindexed_below(&mut self, seq: u64) {
        self.snapshots.unindexed_below = self.snapshots.unindexed_below.max(seq);
    }

    /// Returns true if snapshots can store the first seq of a message that arrives.
    #[cold]
    pub(crate) fn indexes_first_seq(&mut self, seq: u64) -> bool {
        if self.snapshots.may_extend {
            self.extend_snapshots();
        } else if !self.has_extended_snapshots() {
            self.note_unindexed_below(seq.saturating_add(1));
        }
        self.has_extended_snapshots()
    }

    /// Starts a search in the readable queues, or `only` in one.
    pub fn descendants(
        &self,
        session: SessionId,
        first_seq: u64,
        only: Option<&str>,
    ) -> Descendants {
        let may_have = |place: &&Place| {
            let (lowest, highest) = place.chunk.outline.first_seqs;
            (lowest..=highest).contains(&first_seq)
        };
        let mut chunks = Vec::new();
        for queue in self.queues.iter() {
            let mut places = queue.stored.chunks.places.iter().filter(may_have).peekable();
            let name = places.peek().and_then(|_| self.readable_queue(session, queue.id));
            if name.is_some_and(|it| only.is_none_or(|name| name == it.as_str())) {
                chunks.extend(places.map(|place| (queue.id, place.base)));
            }
        }
        Descendants { first_seq, chunks, found: Vec::new() }
    }

    /// Examines one chunk. Returns whether the search is complete, or `None` if the pages in
    /// [`Effects::wanted`] have to be installed first.
    pub fn find_descendants(
        &self,
        search: &mut Descendants,
        effects: &mut Effects,
    ) -> Option<bool> {
        let Some((id, base)) = search.chunks.last().copied() else { return Some(true) };
        if let Some(queue) = self.queues.get(id)
            && let Some(place) = queue.stored.chunks.find(base)
        {
            if place.chunk.is_cold() {
                place.want(&mut effects.wanted);
                return None;
            }
            let columns = place.chunk.columns();
            let first_seqs = columns.rare.as_ref().map_or(&[][..], |it| &it.first_seqs);
            place.chunk.each_resident(&StateSet::ALIVE, |_, row| {
                if first_seqs.get(row) == Some(&search.first_seq) {
                    let seq = base + u64::from(columns.rows[row].delta);
                    search.found.push((queue.name.clone(), seq));
                }
            });
        }
        search.chunks.pop();
        Some(search.chunks.is_empty())
    }

    /// Reports the departures that the writer of a record has reported. Call it before the record
    /// is replayed.
    pub fn replay_departures(&self, record: &Record<'_>, effects: &mut Effects) {
        match *record {
            Record::Published { origin: Some(from), .. } => {
                effects.note_departure(from.queue, from.seq, from.cause, true);
            }
            Record::Acked { each } => each
                .iter()
                .for_each(|(queue, seq)| effects.note_departure(queue, seq, Cause::Acked, false)),
            Record::Settled { queue, cause, ranges } if cause != Cause::Forgotten => {
                self.queues.get(queue).inspect(|it| it.replay_settled(cause, ranges, effects));
            }
            _ => {}
        }
    }
}

impl Queue {
    /// Omits the messages whose entries are not in memory, which only a purge removes.
    fn replay_settled(&self, cause: Cause, ranges: &[SeqRange], effects: &mut Effects) {
        let cause = if cause == Cause::Retained { Cause::Acked } else { cause };
        // Such a record also ends a move to another shard.
        let is_moved = cause == Cause::Moved
            || cause.is_death() && self.policies.dead_letters() != DeadLetters::None;
        let mut note = |seq| effects.note_departure(self.id, seq, cause, is_moved);
        let chunks = &self.stored.chunks;
        for &(first, last) in ranges {
            if first == last {
                note(first);
                continue;
            }
            let places = chunks.places.range(chunks.slot_of(first)..);
            for place in places.take_while(|it| it.base <= last) {
                let rows = &place.chunk.columns().rows;
                let from = rows.partition_point(|it| it.delta < place.delta(first));
                let seqs = rows[from..].iter().map(|it| place.base + u64::from(it.delta));
                seqs.take_while(|seq| *seq <= last).for_each(&mut note);
            }
        }
    }
}
