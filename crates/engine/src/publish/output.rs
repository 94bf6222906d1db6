//! Finds capacity for the output of a job: a message from a connection that has unacked deliveries.
//!
//! The acks of those deliveries wait until the message is stored. If the full queue in turn waits
//! for these acks, the message may exceed its limits. That excess is the queue's *overdraft*.

use crate::delivery::Handle;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::limits::{OVERDRAFT_BYTES_MAX, OVERDRAFT_MESSAGES_MAX};
use crate::name::QueueId;
use crate::queue::Overflow;
use crate::state::subscription::Subscription;
use std::collections::BTreeSet;

/// A job's output that has found a queue full.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    /// The publisher.
    pub session: SessionId,
    /// The size of the message with its properties, and of its body, in bytes.
    pub sizes: (u32, u32),
    /// Whether a native queue blocks the message even if it rejects others.
    pub must_not_fail: bool,
    /// Whether the queue's consumers may be waiting for the publisher on another shard.
    pub suspects_deadlock: bool,
}

/// What a full queue does with an [`Output`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputRoom {
    /// The queue's `overflow` setting applies.
    Overflows,
    /// The publisher waits until [`Engine::has_new_room`] returns true.
    Waits,
    /// The queue takes the message beyond its limits.
    Overdraws,
    /// Waiting would deadlock, and the overdraft is used up.
    Exhausted,
}

impl Engine {
    /// Returns the subscriptions and claims of all sessions of a connection.
    fn holders_of(&self, session: SessionId) -> impl Iterator<Item = &Subscription> {
        let sessions = &self.volatile.sessions;
        let first = sessions.get(self.connection_of(session).0);
        let channels = first.into_iter().flat_map(|it| &it.channels);
        let all = first.into_iter().chain(channels.filter_map(|key| sessions.get(*key)));
        all.flat_map(|it| &it.subscriptions).filter_map(|id| self.volatile.subscriptions.get(id.0))
    }

    /// Returns the unacked deliveries of a session's connection, each with its queue.
    pub fn unacked_of(&self, session: SessionId) -> impl Iterator<Item = (QueueId, Handle)> {
        let holders = self.holders_of(session).filter(|it| !it.is_acked_by_node);
        let open = holders.flat_map(|it| self.volatile.leases.iter(it.open));
        open.map(|it| (it.queue, Handle { seq: it.taken.seq, lease: it.lease }))
    }

    /// Returns true if a queue waits for the acks of a session's connection, either directly or
    /// through consumers whose own output waits.
    pub fn awaits_acks_of(&self, queue: QueueId, session: SessionId) -> bool {
        let mut reached = BTreeSet::new();
        let mut sessions = vec![session];
        while let Some(session) = sessions.pop() {
            for (source, _) in self.unacked_of(session) {
                if source == queue {
                    return true;
                }
                if reached.insert(source) {
                    let waiting = self.volatile.waiting_outputs.iter();
                    sessions.extend(waiting.filter(|(_, it)| it.0 == source).map(|(id, _)| *id));
                }
            }
        }
        false
    }

    /// Decides what a full queue does with the output of a job.
    pub fn find_output_room(&mut self, id: QueueId, output: Output) -> OutputRoom {
        let Output { session, sizes: (size, body), must_not_fail, suspects_deadlock } = output;
        self.volatile.waiting_outputs.remove(&session);
        let Some(queue) = self.queues.get(id) else { return OutputRoom::Overflows };
        let settings = &queue.policies;
        let blocks =
            settings.overflow == Overflow::Block || must_not_fail && !settings.follows_rabbitmq();
        if !blocks {
            return OutputRoom::Overflows;
        }
        let size = if settings.counts_bodies() { body } else { size };
        let fits = !queue.is_full_beyond(size, OVERDRAFT_MESSAGES_MAX, OVERDRAFT_BYTES_MAX);
        let is_deadlock = self.awaits_acks_of(id, session);
        if fits && (is_deadlock || suspects_deadlock && queue.leased > 0) {
            return OutputRoom::Overdraws;
        }
        if is_deadlock {
            return OutputRoom::Exhausted;
        }
        self.volatile.waiting_outputs.insert(session, (id, size));
        OutputRoom::Waits
    }

    /// Forgets the outputs whose queues have capacity again. Returns true if there were any.
    pub(super) fn release_outputs(&mut self) -> bool {
        let Self { queues, volatile, .. } = self;
        let count = volatile.waiting_outputs.len();
        volatile.waiting_outputs.retain(|session, (id, size)| {
            volatile.sessions.get(session.0).is_some()
                && queues.get(*id).is_some_and(|it| it.is_full(*size) || it.is_full_of_dead_letters)
        });
        volatile.waiting_outputs.len() < count
    }

    /// Makes the leases of a session's connection start over if they end before `until_ms`. Its
    /// client cannot ack them while its output waits.
    pub fn keep_leases(&mut self, session: SessionId, until_ms: u64) {
        let connection = self.connection_of(session);
        if let Some(first) = self.volatile.sessions.get_mut(connection.0) {
            first.keeps_leases_until_ms = until_ms;
        }
    }
}
