//! Finds capacity for the output of a job: a message from a connection that has unacked deliveries.
//!
//! The acks of those deliveries wait until the message is stored. The message exceeds the limits of
//! a queue that waits for these acks, or that would reject it. That is the queue's *overdraft*.

use crate::access::Operation;
use crate::delivery::{Handle, Verdict};
use crate::effect::Effects;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::internal::role::QueueRole;
use crate::limits::{OVERDRAFT_BYTES_MAX, OVERDRAFT_MESSAGES_MAX};
use crate::name::QueueId;
use crate::queue::Overflow;
use crate::state::subscription::Subscription;
use crate::state::volatile::VolatileState;
use std::collections::BTreeSet;

/// The delay of jobs whose output has used up the overdraft of their own queue.
const EXHAUSTED_DELAY_MS: u64 = 5_000;
/// How long the jobs of a queue count as waiting for a queue that one of them has found full.
const FULL_TARGET_MS: u64 = 60_000;
/// The number of messages from which a control queue has a backlog.
const CONTROL_BACKLOG_MAX: u64 = 100;

/// A job's output that has found a queue full.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    /// The publisher.
    pub session: SessionId,
    /// The size of the message with its properties, and of its body, in bytes.
    pub sizes: (u32, u32),
    /// Whether a native queue takes the message even if it rejects others.
    pub must_not_fail: bool,
    /// Whether such a queue rejects it after all once the overdraft is used up. Otherwise it waits.
    pub may_be_dropped: bool,
    /// How long it has waited.
    pub wait_stage: WaitStage,
}

/// How long an [`Output`] has waited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitStage {
    /// Nothing shows yet that an ack depends on it, so it waits even for its own queue.
    Early,
    /// It waits unless that would deadlock.
    Normal,
    /// It has waited for as long as any publish does.
    Overdue,
    /// It is part of a transaction, which cannot wait.
    Transaction,
}

/// What a full queue does with an [`Output`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputCapacity {
    /// The queue's `overflow` setting applies.
    Overflows,
    /// The publisher waits until [`Engine::has_new_room`] returns true.
    Waits,
    /// The queue takes the message beyond its limits.
    Overdraws,
    /// The message cannot wait, and the overdraft is used up.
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

    /// Returns the queues that deliver more once a session's connection acks.
    fn sources_of(&self, session: SessionId) -> impl Iterator<Item = QueueId> {
        self.holders_of(session).filter(|it| !it.is_acked_by_node).flat_map(|it| {
            // Only claims, which have no prefetch, can be from several queues.
            let count = if it.credit.messages_max == 0 { usize::MAX } else { 1 };
            let held = self.volatile.leases.iter(it.open).take(count).map(|open| open.queue);
            held.chain(it.is_counted().then_some(it.queue))
        })
    }

    /// Returns true if a queue waits for the acks of a session's connection, either directly or
    /// through consumers whose own output waits.
    fn awaits_acks_of(&self, queue: QueueId, session: SessionId) -> bool {
        let mut reached = BTreeSet::new();
        let mut sessions = vec![session];
        while let Some(session) = sessions.pop() {
            for source in self.sources_of(session) {
                if source == queue {
                    return true;
                }
                if reached.insert(source) {
                    let waiting = self.volatile.waiting_outputs.get(&source);
                    sessions.extend(waiting.into_iter().flat_map(|(_, all)| all));
                }
            }
        }
        false
    }

    /// Returns true if a session's user may consume from a queue, which can be on another shard.
    pub fn may_name_job_queue(&self, session: SessionId, queue: &str) -> bool {
        let Some(who) = self.volatile.sessions.get(session.0) else { return false };
        // The queue of a subscriber, `TOPIC/NAME`, needs the permission on its topic.
        let topic = queue.rsplit_once('/').map(|(topic, _)| topic);
        topic.into_iter().chain([queue]).any(|name| who.may(Operation::Consume, name))
    }

    /// Notes that the output of a job from `source` has found the queue `id` full.
    pub fn note_full_target(&mut self, id: QueueId, source: QueueId, now_ms: u64) {
        let (queues, all) = (&self.queues, &mut self.volatile.output_targets);
        if !all.contains_key(&source) && all.len().is_power_of_two() {
            all.retain(|it, _| queues.get(*it).is_some());
        }
        let targets = all.entry(source).or_default();
        if targets.insert(id, now_ms + FULL_TARGET_MS).is_none() && targets.len().is_power_of_two()
        {
            targets.retain(|_, until_ms| now_ms < *until_ms);
        }
    }

    /// Returns true if the full queue `id` takes the output of a job from `source` beyond its
    /// limits. It does if it is that queue, or if its own jobs wait for capacity there.
    pub fn overdraws_for(
        &self,
        id: QueueId,
        source: QueueId,
        sizes: (u32, u32),
        now_ms: u64,
    ) -> bool {
        let (queues, all) = (&self.queues, &self.volatile.output_targets);
        let is_full = |id| queues.get(id).is_some_and(|it| it.is_full(sizes.0));
        let (mut reached, mut next) = (BTreeSet::from([id]), vec![id]);
        while let Some(queue) = next.pop() {
            let targets = all.get(&queue).into_iter().flatten();
            let targets = targets.filter(|(_, until_ms)| now_ms < **until_ms).map(|(it, _)| *it);
            next.extend(targets.filter(|it| is_full(*it) && reached.insert(*it)));
        }
        reached.contains(&source) && self.has_overdraft(id, sizes)
    }

    /// Returns true for an AMQP queue that ends with its client and has no backlog. Frameworks use
    /// such queues to coordinate their workers.
    pub fn is_control_queue(&self, id: QueueId) -> bool {
        self.queues.get(id).is_some_and(|queue| {
            let settings = &queue.policies;
            settings.follows_rabbitmq()
                && (settings.auto_delete || settings.exclusive)
                && queue.limited_load().0 + queue.leased < CONTROL_BACKLOG_MAX
        })
    }

    fn has_overdraft(&self, id: QueueId, (size, body): (u32, u32)) -> bool {
        self.queues.get(id).is_some_and(|queue| {
            let size = if queue.policies.counts_bodies() { body } else { size };
            !queue.is_full_of_dead_letters
                && !queue.is_full_beyond(size, OVERDRAFT_MESSAGES_MAX, OVERDRAFT_BYTES_MAX)
        })
    }

    /// Decides what a full queue does with the output of a job.
    pub fn find_output_capacity(&mut self, id: QueueId, output: Output) -> OutputCapacity {
        let Output { session, sizes: (size, body), wait_stage, .. } = output;
        let Some(queue) = self.queues.get(id) else { return OutputCapacity::Overflows };
        let settings = &queue.policies;
        let blocks = settings.overflow == Overflow::Block;
        if !blocks && (!output.must_not_fail || settings.follows_rabbitmq()) {
            return OutputCapacity::Overflows;
        }
        let size = if settings.counts_bodies() { body } else { size };
        let fits = self.has_overdraft(id, output.sizes);
        // A slow listener or device must not stop the workers.
        let is_dropped = match self.role_of(queue) {
            QueueRole::MqttSession => output.may_be_dropped || !fits,
            QueueRole::Subscription => !fits,
            QueueRole::Ordinary
            | QueueRole::DeadLetters
            | QueueRole::Results
            | QueueRole::Subscriber { .. }
            | QueueRole::MqttState
            | QueueRole::Delayed
            | QueueRole::Records => output.may_be_dropped && !fits,
        };
        if is_dropped && !blocks {
            return OutputCapacity::Overflows;
        }
        let is_own = wait_stage != WaitStage::Early && self.awaits_acks_of(id, session);
        let is_overdue = wait_stage == WaitStage::Overdue;
        let capacity = if fits && (is_own || is_overdue || !blocks) {
            OutputCapacity::Overdraws
        } else if wait_stage == WaitStage::Transaction {
            OutputCapacity::Overflows
        } else if is_overdue || is_own && self.stalled_deliveries(id, session) >= queue.leased {
            OutputCapacity::Exhausted
        } else {
            OutputCapacity::Waits
        };
        let VolatileState { waiting_outputs, sessions, .. } = &mut self.volatile;
        if capacity == OutputCapacity::Waits {
            let (smallest, waiting) = waiting_outputs.entry(id).or_insert((size, BTreeSet::new()));
            *smallest = size.min(*smallest);
            if waiting.insert(session) && waiting.len().is_power_of_two() {
                waiting.retain(|it| sessions.get(it.0).is_some());
            }
        } else if let Some((_, waiting)) = waiting_outputs.get_mut(&id) {
            waiting.remove(&session);
        }
        capacity
    }

    /// Counts the unacked deliveries of a queue that this connection and the waiting ones hold.
    fn stalled_deliveries(&self, queue: QueueId, session: SessionId) -> u64 {
        let waiting = self.volatile.waiting_outputs.values().flat_map(|(_, all)| all);
        let all: BTreeSet<_> =
            waiting.chain([&session]).map(|it| self.connection_of(*it)).collect();
        let held = all.into_iter().flat_map(|it| self.unacked_of(it));
        held.filter(|(source, _)| *source == queue).count() as u64
    }

    /// Snoozes the jobs that a connection has from a queue whose overdraft is used up. At the head
    /// of that queue, they would keep its backlog from draining.
    pub fn snooze_jobs(
        &mut self,
        session: SessionId,
        queue: QueueId,
        now_ms: u64,
        effects: &mut Effects,
    ) {
        let holders = self.holders_of(session).filter(|it| !it.is_acked_by_node);
        let held = holders.flat_map(|it| self.volatile.leases.iter(it.open));
        let jobs: Vec<_> =
            held.filter(|it| it.queue == queue).map(|it| (it.subscription, it.lease)).collect();
        for (id, lease) in jobs {
            self.settle_one(id, lease, (Verdict::Snooze(EXHAUSTED_DELAY_MS), ""), now_ms, effects);
        }
    }

    /// Forgets the outputs whose queues have capacity again. Returns true if there were any.
    pub(super) fn release_outputs(&mut self) -> bool {
        let Self { queues, volatile, .. } = self;
        let count = volatile.waiting_outputs.len();
        volatile.waiting_outputs.retain(|id, (size, _)| {
            queues.get(*id).is_some_and(|it| it.is_full(*size) || it.is_full_of_dead_letters)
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
