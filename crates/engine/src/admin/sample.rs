//! Samples all queues periodically, a batch of them in each step.

use crate::access::Principal;
use crate::consume::moving::dead_letter_queue;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::limits::LOOKED_AT_MAX;
use crate::name::{Name, NamespaceId, QueueId};
use crate::queue::chunks::{Next, Position};
use crate::queue::totals::Totals;
use crate::queue::{DeadLetters, Overflow, Queue, QueueCounts};
use crate::state::route::Publish;
use std::sync::Arc;

/// Messages that are looked at to find the one that waits.
const WAITING_MAX: usize = 64;

/// A queue that was polled this recently counts as having a consumer.
const POLLED_WITHIN_MS: u64 = 60_000;

/// A queue as a round sees it.
#[derive(Debug, Clone)]
pub struct SampledQueue {
    /// Its number.
    pub id: QueueId,
    /// Its namespace.
    pub namespace: NamespaceId,
    /// Its name.
    pub name: Name,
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
                see(queue.sampled(self.volatile.now_ms), &self.dead_letters_of(queue));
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

    /// Returns the queues that hold the dead letters of another one.
    fn dead_letters_of(&self, queue: &Queue) -> Vec<QueueId> {
        let route = |to| self.resolve_in(queue.namespace, to, &[], true).ok();
        let route = queue.dead_letter_destination().and_then(route);
        let mut found: Vec<_> = route.map(|route| route.queues().collect()).unwrap_or_default();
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
        let queues = self.queues.all.values().filter(|queue| Some(queue.namespace) == namespace);
        queues.filter_map(Queue::dead_letter_destination).collect()
    }

    /// Returns true if a consumer has polled the queue within the last minute.
    pub fn is_polled(&self, session: SessionId, name: &str) -> bool {
        let queue = self.queue_seen(session, name).ok().and_then(|id| self.queues.get(id));
        queue.is_some_and(|queue| queue.is_polled(self.volatile.now_ms))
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
    fn dead_letter_destination(&self) -> Option<Publish<'_>> {
        let policies = &self.policies;
        let is_delay = policies.message_ttl_ms.is_some() && policies.max_attempts.is_none();
        let to = match policies.dead_letters() {
            DeadLetters::To(to) if !is_delay => to,
            _ => return None,
        };
        let key = policies.dead_letter_key.as_deref().unwrap_or(self.name.as_str());
        Some(match to.split_once(':') {
            Some(("topic", name)) => Publish::Topic(name),
            Some(("exchange", "")) => Publish::Queue(key),
            Some(("exchange", name)) => Publish::Exchange(name, key.as_bytes()),
            Some((_, name)) => Publish::Queue(name),
            None => Publish::Queue(to),
        })
    }

    fn sampled(&self, now_ms: u64) -> SampledQueue {
        let counts = self.counts();
        let oldest = if counts.ready == 0 { None } else { self.longest_waiting(now_ms) };
        let (id, namespace, name) = (self.id, self.namespace, self.name.clone());
        let is_full = self.is_full(0) && self.policies.overflow != Overflow::DropOldest
            || self.is_full_of_dead_letters;
        let is_polled = self.is_polled(now_ms);
        SampledQueue {
            id,
            namespace,
            name,
            counts,
            totals: self.totals,
            oldest,
            is_full,
            is_polled,
        }
    }

    fn is_polled(&self, now_ms: u64) -> bool {
        self.polled_ms > 0 && now_ms.saturating_sub(self.polled_ms) <= POLLED_WITHIN_MS
    }

    /// The first message that is free and not about to wait for its time.
    fn longest_waiting(&self, now_ms: u64) -> Option<u64> {
        let mut from = self.oldest;
        for _ in 0..WAITING_MAX {
            let entry = match self.stored.chunks.next_free(from) {
                Next::Entry(entry) => entry,
                Next::Cold(absent) => return Some(absent.seq_min),
                Next::None => return None,
            };
            let of_past = self.past_of(entry.seq).not_before_ms;
            if self.conditions_of(entry.position).not_before_ms.max(of_past) <= now_ms {
                return Some(entry.seq);
            }
            from = Position(entry.position.0 + 1);
        }
        None
    }
}
