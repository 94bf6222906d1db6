//! Samples all queues periodically, a batch of them in each step.

use crate::access::Principal;
use crate::admin::owner::Unbound;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::internal::role::{QueueRole, dead_letter_queue};
use crate::limits::{CREDIT_MAX, LOOKED_AT_MAX};
use crate::name::{Name, NamespaceId, QueueId};
use crate::queue::chunk::states::StateSet;
use crate::queue::chunks::Next;
use crate::queue::failures::Failures;
use crate::queue::totals::Totals;
use crate::queue::{DeadLetters, Overflow, Queue, QueueCounts};
use crate::refusal::Refusal;
use crate::state::route::Publish;
use crate::state::subscription::Subscription;
use std::sync::Arc;

/// A queue that was polled this recently counts as having a consumer.
pub(super) const POLLED_WITHIN_MS: u64 = 60_000;
/// A consumer that holds this many messages and acks none is unlikely to be running them all.
const LONG_JOBS_MAX: u32 = 100;
/// Consumers that have extended a lease this recently count as running long jobs.
const EXTENDED_WITHIN_MS: u64 = 300_000;

/// A queue as a round sees it.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct SampledQueue {
    /// Its number.
    pub id: QueueId,
    /// Its namespace.
    pub namespace: NamespaceId,
    /// Its name.
    pub name: Name,
    /// Its role.
    pub role: QueueRole,
    /// Set for a subscriber's queue that has no binding.
    pub unbound: Option<Unbound>,
    /// Whether it is durable and has a binding.
    pub is_bound: bool,
    /// How it is doing.
    pub counts: QueueCounts,
    /// What it did.
    pub totals: Totals,
    /// The number of the message that waits for a consumer longest; may be a little lower where
    /// that is not in memory.
    pub oldest: Option<u64>,
    /// Whether publishers find no room in it.
    pub is_full: bool,
    /// Whether a consumer has polled it within the last minute.
    pub is_polled: bool,
    /// Whether it is paused.
    pub is_paused: bool,
    /// Whether messages wait by design: for `key_rate`, or to expire into another queue.
    pub waits_by_design: bool,
    /// Whether a long wait for an ack is normal, because leases are extended or no work waits.
    pub has_long_jobs: bool,
    /// About how many of its messages have been delivered and returned.
    pub returned: usize,
    /// Whether `dead_letter` names a queue or an exchange of this shard that does not exist.
    pub lacks_dead_letter_destination: bool,
    /// Its failures.
    pub failures: Failures,
    /// The consumer with the oldest unacked message, if the queue has several consumers.
    pub holder: Option<Holder>,
}

/// A consumer with unacked messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder {
    /// Its session.
    pub session: SessionId,
    /// The seq of its first unacked message.
    pub seq: u64,
    /// The number of deliveries that it has finished.
    finished: u64,
    /// Whether it has filled a prefetch limit of several messages.
    pub is_full: bool,
}

impl Holder {
    /// Returns a value that stays the same while the consumer finishes no delivery.
    pub fn progress(self) -> (SessionId, u64, u64) {
        (self.session, self.seq, self.finished)
    }
}

impl SampledQueue {
    /// Returns the number of ready messages that wait to be consumed.
    pub fn ready_work(&self) -> u64 {
        if self.role.contents().is_backlog() { self.counts.ready } else { 0 }
    }
}

/// How far a round has come.
#[derive(Debug, Clone, Default)]
pub struct Round {
    /// The namespace, and behind which name; `None` before the first.
    at: Option<(NamespaceId, Option<Name>)>,
}

impl Engine {
    /// Shows the next queues of a round, in order of namespaces and names, and where their dead
    /// letters go. Returns true if there are more.
    pub fn sample(&self, round: &mut Round, see: &mut dyn FnMut(SampledQueue, &[QueueId])) -> bool {
        let first = round.at.as_ref().map_or(NamespaceId::DEFAULT, |(space, _)| *space);
        let after = round.at.as_ref().and_then(|(_, after)| after.clone());
        let mut spaces = self.durable.namespaces.range(first..);
        let Some((space, _)) = spaces.next() else { return false };
        let after = after.filter(|_| *space == first);
        let found = self.names_behind(*space, after.as_ref().map(Name::as_str), LOOKED_AT_MAX);
        for id in found.values() {
            if let Some(queue) = self.queues.get(*id) {
                see(self.sampled(queue), &self.dead_letters_of(queue));
            }
        }
        if found.len() == LOOKED_AT_MAX {
            round.at = Some((*space, found.last_key_value().map(|(name, _)| Name::clone(name))));
            return true;
        }
        let next = spaces.next().map(|(next, _)| *next);
        round.at = next.map(|next| (next, None));
        next.is_some()
    }

    /// Returns the ID of a queue. This checks no permission.
    pub fn queue_id(&self, namespace: &str, name: &str) -> Option<QueueId> {
        self.find_queue(*self.durable.namespace_names.get(namespace)?, name)
    }

    /// Samples one queue that a session may inspect.
    pub fn sample_queue(&self, session: SessionId, name: &str) -> Result<SampledQueue, Refusal> {
        let queue = self.queues.get(self.queue_seen(session, name)?);
        Ok(self.sampled(queue.ok_or(Refusal::NoSuchQueue)?))
    }

    fn sampled(&self, queue: &Queue) -> SampledQueue {
        let (now_ms, counts, namespace) = (self.volatile.now_ms, queue.counts(), queue.namespace);
        let is_within = |at_ms: u64, ms| at_ms > 0 && now_ms.saturating_sub(at_ms) <= ms;
        let consumer = queue.consumers.all.first();
        let consumer = consumer.and_then(|id| self.volatile.subscriptions.get(id.0));
        // Celery raises its channel's prefetch limit for each task that it holds until later.
        let wants_more = |it: &Subscription| {
            let is_limited = it.is_counted()
                || it.credit.messages_max < CREDIT_MAX && it.credit.messages < LONG_JOBS_MAX;
            is_limited && it.credit.has_room() && counts.ready == 0
        };
        let target = queue.dead_letter_destination();
        let missing = match target {
            Some(Publish::Queue(name)) if self.find_queue(namespace, name).is_none() => Some(name),
            Some(Publish::Exchange(name, _)) if !name.starts_with("amq.") => {
                self.find_exchange(namespace, name).is_none().then_some(name)
            }
            _ => None,
        };
        let missing = missing.filter(|name| self.owns_name(namespace, name));
        // Messages that expire into a queue which nobody consumes are not merely delayed.
        let is_dead_end = |id| {
            let next = self.queues.get(id);
            next.is_some_and(|it| {
                it.consumers.all.is_empty() && it.polled_ms == 0 && !it.only_expires()
            })
        };
        let is_delay =
            target.filter(|_| queue.only_expires() && missing.is_none()).is_some_and(|to| {
                let route = self.resolve_in(namespace, to, &[], true);
                !route.is_ok_and(|it| it.reach() > 0 && it.queues().all(is_dead_end))
            });
        let role = self.role_of(queue);
        let has_waiting = counts.ready > 0 && role.contents().is_backlog();
        SampledQueue {
            id: queue.id,
            namespace,
            name: queue.name.clone(),
            role,
            unbound: self.unbound(queue, role),
            is_bound: queue.policies.durable && self.has_binding(queue),
            counts,
            totals: queue.totals,
            oldest: if has_waiting { queue.longest_waiting() } else { None },
            is_full: queue.is_full(0) && queue.policies.overflow != Overflow::DropOldest
                || queue.is_full_of_dead_letters,
            is_polled: is_within(queue.polled_ms, POLLED_WITHIN_MS),
            is_paused: queue.policies.paused,
            waits_by_design: consumer.map_or(is_delay, |_| queue.policies.key_rate.is_some()),
            has_long_jobs: consumer.is_some_and(|it| it.is_worker || wants_more(it))
                || is_within(queue.extended_ms, EXTENDED_WITHIN_MS),
            returned: queue.returned(),
            lacks_dead_letter_destination: missing.is_some(),
            failures: queue.failures(now_ms),
            holder: self.oldest_holder(queue),
        }
    }

    fn oldest_holder(&self, queue: &Queue) -> Option<Holder> {
        let consumers = Some(&queue.consumers.all).filter(|it| it.len() > 1 && queue.leased > 0)?;
        let all = consumers.iter().take(LOOKED_AT_MAX).filter_map(|id| {
            let it = self.volatile.subscriptions.get(id.0)?;
            let seq = self.volatile.leases.first(it.open)?.taken.seq;
            let who = self.volatile.sessions.get(it.session)?;
            let is_full =
                it.credit.messages > 1 && (!it.credit.has_room() || it.is_without_room(who));
            Some(Holder { session: SessionId(it.session), seq, finished: it.settled, is_full })
        });
        all.min_by_key(|it| it.seq)
    }

    /// Notes a duplicate of the message `seq`, with the checksum of its payload.
    pub fn note_duplicate(&mut self, queue: QueueId, (seq, checksum): (u64, u32), now_ms: u64) {
        self.queues.edit(queue, |it| it.note_duplicate(seq, checksum, now_ms));
    }

    /// Notes how often consumers have sent a message from a queue to the dead letters.
    pub fn note_deaths(&mut self, queue: QueueId, first_seq: u64, count: u64, now_ms: u64) {
        self.queues.edit(queue, |it| it.note_circling(first_seq, count, now_ms));
    }

    /// Returns the queues that hold the dead letters of another one.
    fn dead_letters_of(&self, queue: &Queue) -> Vec<QueueId> {
        let route = |to| self.resolve_in(queue.namespace, to, &[], true).ok();
        let route = queue.failure_destination().and_then(route);
        let mut found: Vec<_> = route.map_or_default(|route| route.queues().collect());
        if queue.keeps_failures() {
            let own = self.find_queue(queue.namespace, &dead_letter_queue(queue.name.as_str()));
            let own = own.filter(|id| !found.contains(id));
            found.extend(own);
        }
        found
    }

    /// Returns the destinations that the `dead_letter` settings in a session's namespace name. This
    /// checks no permission.
    pub fn dead_letter_destinations(&self, session: SessionId) -> Vec<Publish<'_>> {
        let namespace = self.volatile.sessions.get(session.0).map(|who| who.namespace);
        let queues = self.queues.iter().filter(|queue| Some(queue.namespace) == namespace);
        queues.filter_map(Queue::failure_destination).collect()
    }

    /// The number that the next message gets.
    pub fn next_seq(&self) -> u64 {
        self.volatile.next_seq
    }

    /// How many connections a namespace has.
    pub fn connections(&self, namespace: NamespaceId) -> usize {
        self.volatile.usage.connections.of(&namespace)
    }

    /// How many connections a user has, in all namespaces together.
    pub fn connections_of(&self, user: &String) -> usize {
        self.volatile.usage.users.of(user)
    }

    /// Whose a session is, and in which namespace.
    pub fn principal_of(&self, session: SessionId) -> Option<(Arc<Principal>, NamespaceId, Name)> {
        let who = self.volatile.sessions.get(session.0)?;
        Some((Arc::clone(&who.principal), who.namespace, who.namespace_name.clone()))
    }
}

impl Queue {
    /// Returns the destination in the `dead_letter` setting. A queue that only lets messages expire
    /// is a way to delay them, so it has none.
    fn failure_destination(&self) -> Option<Publish<'_>> {
        self.dead_letter_destination().filter(|_| !self.only_expires())
    }

    /// Returns the destination in the `dead_letter` setting, whatever its purpose is.
    fn dead_letter_destination(&self) -> Option<Publish<'_>> {
        let policies = &self.policies;
        let DeadLetters::To(to) = policies.dead_letters() else { return None };
        let key = policies.dead_letter_key.as_deref().unwrap_or(self.name.as_str());
        Some(match to.split_once(':') {
            Some(("topic", name)) => Publish::Topic(name),
            Some(("exchange", "")) => Publish::Queue(key),
            Some(("exchange", name)) => Publish::Exchange(name, key.as_bytes()),
            Some((_, name)) => Publish::Queue(name),
            None => Publish::Queue(to),
        })
    }

    /// Returns the first message that is neither held nor delayed.
    fn longest_waiting(&self) -> Option<u64> {
        let chunks = &self.stored.chunks;
        match chunks.next_in(&StateSet::READY_OR_BLOCKED, self.oldest) {
            Next::Entry(entry) => Some(entry.seq),
            Next::Cold(absent) => Some(absent.seq_min),
            Next::None => None,
        }
    }
}
