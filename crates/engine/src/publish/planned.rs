//! Routes with the routing table, and finds this shard's part of a plan.

use super::route::Walk;
use crate::engine::Engine;
use crate::exchange::hash::hash;
use crate::exchange::{ALL_TOPICS, Exchange, Target};
use crate::internal::DELAYED;
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::partition::ShardSet;
use crate::queue::{Leaving, Queue};
use crate::refusal::Refusal;
use crate::state::plan::{BY_KEY, BY_TOPIC, DELAY, Plan, QUEUE, RESULTS};
use crate::state::route::{Publish, RouteBy};
use crate::state::routing_table::{RoutingEntry, RoutingItem};

/// Tells a queue from an earlier one with the same ID. A new leader reuses transient IDs.
pub(crate) fn checksum(queue: &Queue) -> u32 {
    (hash(queue.name.as_str().as_bytes()) >> 32) as u32
}

impl Engine {
    /// Returns true if all shards have reported to the routing table.
    pub fn has_routing_table(&self) -> bool {
        let ready = self.volatile.routing_table.ready;
        self.layout().is_some_and(|it| ready.union(ShardSet::all(it.count)) == ready)
    }

    /// Returns the recipients of a message on all shards, unless it is for a queue or there is no
    /// routing table. This checks no permission.
    pub fn plan(&self, namespace: &str, to: Publish<'_>, by: RouteBy<'_>) -> Option<Plan> {
        (self.has_routing_table() && !matches!(to, Publish::Queue(_))).then_some(())?;
        let namespace = Name::new(namespace.as_bytes()).ok()?;
        Some(self.volatile.routing_table.plan(&namespace, to, by, self.volatile.now_ms))
    }

    pub(crate) fn plan_in(
        &self,
        id: NamespaceId,
        to: Publish<'_>,
        by: RouteBy<'_>,
    ) -> Option<Plan> {
        self.plan(self.namespace_name(id)?.as_str(), to, by)
    }

    /// Returns the first sequence number that this shard assigned with a routing table.
    pub(crate) fn first_planned_seq(&self) -> u64 {
        match self.volatile.routing_table.entries.get(&(self.shard(), RoutingItem::Ready)) {
            Some(RoutingEntry::Ready(seq)) => *seq,
            _ => u64::MAX,
        }
    }

    /// Returns true for a message of a delayed exchange that was published without a routing table.
    /// Each listener then holds a copy for its own queues.
    pub fn holds_for_own_queues(&self, leaving: &Leaving, exchange: &str) -> bool {
        let had_listeners = self.layout().is_some_and(|it| it.first_count > 1);
        let is_old = had_listeners && leaving.seq < self.first_planned_seq();
        let queue =
            self.queues.get(leaving.queue).filter(|it| it.name.as_str().starts_with(DELAYED));
        queue.is_some_and(|it| is_old || !self.owns_name(it.namespace, exchange))
    }

    pub(crate) fn mark_unreported(&mut self, item: RoutingItem) {
        self.volatile.unreported.as_mut().map(|all| all.insert(item));
    }

    /// Returns true if this shard matches the queues of an exchange when a message arrives. That
    /// keeps MQTT's many filters out of the routing table.
    pub(crate) fn matches_itself(&self, exchange: &Exchange) -> bool {
        self.shard() == 0 && exchange.has_all_topics()
    }

    /// Adds this shard's recipients. Returns the first exchange, if the shard has it or a copy, and
    /// whether the destination is an undeclared topic.
    #[inline(never)]
    pub(super) fn walk_plan(
        &self,
        walk: &mut Walk,
        (namespace, to): (NamespaceId, Publish<'_>),
        plan: &Plan,
        by: RouteBy<'_>,
    ) -> Result<(ExchangeId, bool), Refusal> {
        let is_undeclared =
            (*RESULTS.get(usize::from(plan.result)).ok_or(Refusal::NotSupported)?)?;
        let (_, name, key) = to.parts();
        // Only a route to a queue by its name passes through no exchange.
        (walk.through, walk.is_branched) = (vec![ExchangeId::DEFAULT], true);
        let mut matched = Vec::new();
        for (kind, id, sum) in plan.on(self.shard()) {
            if kind == QUEUE {
                let is_same = |it: &&Queue| it.namespace == namespace && checksum(it) == sum;
                walk.queues.extend(self.queues.get(QueueId(id)).filter(is_same).map(|it| it.id));
                continue;
            }
            let exchange = self.durable.exchanges.get(&ExchangeId(id));
            let Some(exchange) = exchange.filter(|it| it.namespace == namespace) else { continue };
            if kind == DELAY {
                walk.queues.extend(self.holding_queue(exchange.id));
                continue;
            }
            walk.with_name = walk.with_name.or((kind == BY_TOPIC).then_some(walk.through.len()));
            walk.through.push(exchange.id);
            if self.matches_itself(exchange) {
                let key = if kind == BY_KEY { key } else { name.as_bytes() };
                self.find_all_targets(exchange, key, by, &mut matched);
            }
        }
        for target in matched {
            if let Target::Queue(id) = target {
                walk.queues.push(id);
            }
        }
        walk.queues.retain(|id| !self.volatile.pending.gone_queues.contains(id));
        let first = self.find_exchange(namespace, name).or_else(|| match to {
            Publish::Exchange(ALL_TOPICS, _) => self.find_topic(namespace, key),
            _ => self.find_exchange(namespace, ALL_TOPICS),
        });
        Ok((first.unwrap_or(ExchangeId::DEFAULT), is_undeclared))
    }
}
