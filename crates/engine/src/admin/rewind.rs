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
            Since::Beginning => Some(0),
            Since::Time(time_ms) => queue.first_since(time_ms, &mut effects.wanted),
            Since::Message(seq) => queue.can_split_at(seq, &mut effects.wanted).then_some(seq),
        });
        first.unwrap_or(Some(0))
    }

    /// Keeps the entries that a record needs in memory until it is applied.
    fn pin(&mut self, queue: QueueId, first: u64) {
        self.queues.edit(queue, |queue| queue.retention.pins.push(first));
    }

    /// Returns the queue of a rewind, its first message, and the number of its messages.
    fn plan_rewind(
        &mut self,
        session: SessionId,
        (name, since): (&str, Since),
        effects: &mut Effects,
    ) -> Decided<(QueueId, u64, u64)> {
        let queue = self.queue_of(session, Operation::Consume, name)?;
        let there = self.queues.get(queue).ok_or(Refusal::NoSuchQueue)?;
        if !there.policies.retains() {
            return Err(Refusal::NothingRetained);
        }
        let Some(first) = self.first_since(queue, since, effects) else { return Ok(None) };
        let count = self.queues.get(queue).map_or(0, |queue| queue.retained_since(first));
        Ok(Some((queue, first, count)))
    }

    /// Admits a rewind, which redelivers retained messages. Also returns their number.
    pub fn admit_rewind(
        &mut self,
        session: SessionId,
        (name, since): (&str, Since),
        effects: &mut Effects,
    ) -> Decided<(u64, Record<'static>)> {
        let plan = self.plan_rewind(session, (name, since), effects)?;
        Ok(plan.map(|(queue, first, count)| {
            self.pin(queue, first);
            (count, Record::Rewound { queue, first, below: self.volatile.next_seq })
        }))
    }

    /// Returns the number of messages that a rewind would redeliver, without changing anything.
    pub fn preview_rewind(
        &mut self,
        session: SessionId,
        (name, since): (&str, Since),
        effects: &mut Effects,
    ) -> Decided<u64> {
        Ok(self.plan_rewind(session, (name, since), effects)?.map(|(.., count)| count))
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
                self.pin(from, first);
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
    /// Returns true if it is known which messages come before a seq. Otherwise this requests a
    /// page.
    fn can_split_at(&self, seq: u64, wanted: &mut Vec<u64>) -> bool {
        let place = self.stored.chunks.around(seq).filter(|it| it.chunk.is_cold() && it.base < seq);
        place.inspect(|place| place.want(wanted)).is_none()
    }
}
