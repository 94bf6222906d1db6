//! Rewinds and forks, which redeliver a queue's retained messages in that queue or in a new one.

use crate::access::Operation;
use crate::effect::Effects;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::name::QueueId;
use crate::queue::Queue;
use crate::record::Record;
use crate::refusal::Refusal;
use crate::state::topology::Admission;
use serde::{Deserialize, Serialize};

/// The point from which a rewind or fork starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Since {
    /// The oldest retained message.
    Beginning,
    /// The first message that arrived at or after this time, in Unix milliseconds.
    Time(u64),
    /// The message with this sequence number, followed by all later ones.
    Message(u64),
}

/// The result of an admission, or `None` if a page of the queue must be loaded first.
pub type Decided<T> = Result<Option<T>, Refusal>;

impl Engine {
    /// The first message from there on. `None` if a part of the queue has to be loaded first: ask
    /// again once what is in [`Effects::wanted`] was installed.
    fn first_since(&mut self, queue: QueueId, since: Since, effects: &mut Effects) -> Option<u64> {
        let first = self.queues.edit(queue, |queue| match since {
            Since::Beginning => Ok(0),
            Since::Time(time_ms) => queue.first_since(time_ms),
            Since::Message(seq) => queue.pin(seq).map(|()| seq),
        });
        match first {
            Some(Err(page)) => {
                effects.wanted.push(page);
                None
            }
            first => Some(first.and_then(Result::ok).unwrap_or(0)),
        }
    }

    /// Decides to deliver again what was handled and is kept. Says how many messages that are.
    pub fn admit_rewind(
        &mut self,
        session: SessionId,
        (name, since): (&str, Since),
        effects: &mut Effects,
    ) -> Decided<(u64, Record<'static>)> {
        let queue = self.queue_of(session, Operation::Consume, name)?;
        let there = self.queues.get(queue).ok_or(Refusal::NoSuchQueue)?;
        if !there.policies.retains() {
            return Err(Refusal::NothingRetained);
        }
        let Some(first) = self.first_since(queue, since, effects) else { return Ok(None) };
        let below = self.volatile.next_seq;
        let count = self.queues.get(queue).map_or(0, |queue| queue.retained_since(first));
        Ok(Some((count, Record::Rewound { queue, first, below })))
    }

    /// Returns the number of messages that a rewind would redeliver, without changing anything.
    pub fn preview_rewind(
        &mut self,
        session: SessionId,
        (name, since): (&str, Since),
        effects: &mut Effects,
    ) -> Decided<u64> {
        let queue = self.queue_of(session, Operation::Consume, name)?;
        let places = &self.queues.get(queue).ok_or(Refusal::NoSuchQueue)?.stored.chunks.places;
        let pins: Vec<bool> = places.iter().map(|place| place.chunk.is_pinned).collect();
        let decided = self.admit_rewind(session, (name, since), effects);
        // The admission pins a chunk until its record is applied, but no record will follow.
        self.queues.edit(queue, |queue| {
            for (place, was_pinned) in queue.stored.chunks.places.iter_mut().zip(pins) {
                place.chunk.is_pinned = was_pinned;
            }
        });
        Ok(decided?.map(|(count, _)| count))
    }

    /// Decides to make a queue that begins with the messages of another one, with the policies of
    /// that. The records are to be written together, in this order.
    pub fn admit_fork(
        &mut self,
        session: SessionId,
        (name, since): (&str, Since),
        fork: &str,
        effects: &mut Effects,
    ) -> Decided<[Record<'static>; 2]> {
        let from = self.queue_of(session, Operation::Consume, name)?;
        let there = self.queues.get(from).ok_or(Refusal::NoSuchQueue)?;
        if !there.policies.durable {
            return Err(Refusal::NothingRetained);
        }
        let (namespace, policies) = (there.namespace, there.own_settings().clone());
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        who.allow(Operation::Configure, fork)?;
        who.allow_dead_letters(&policies)?;
        // Also one that is about to go: to declare it would keep it.
        let space = self.durable.namespaces.get(&namespace);
        let is_taken = space.is_some_and(|space| space.queues.contains_key(fork));
        if is_taken || self.find_queue(namespace, fork).is_some() {
            return Err(Refusal::QueueExists);
        }
        let Some(first) = self.first_since(from, since, effects) else { return Ok(None) };
        match self.declare_queue((session, namespace), fork, &policies) {
            Ok(Admission::Log(record @ Record::QueueDeclared { id: to, .. })) => {
                Ok(Some([record, Record::Forked { from, to, first }]))
            }
            Err(Refusal::ShardsChanging) if !self.owns_name(namespace, fork) => {
                Err(Refusal::CrossShard)
            }
            other => other.and(Err(Refusal::QueueExists)),
        }
    }
}

impl Queue {
    /// Keeps the chunk in memory that may have a message, until a record about it is applied. `Err`
    /// is the page that is needed for that.
    fn pin(&mut self, seq: u64) -> Result<(), u64> {
        let chunks = &mut self.stored.chunks;
        let slot = chunks.slot_of(seq);
        match chunks.places.get_mut(slot) {
            Some(place) if place.chunk.is_cold() && place.base < seq => Err(place.chunk.page),
            Some(place) => {
                place.chunk.is_pinned = true;
                Ok(())
            }
            None => Ok(()),
        }
    }
}
