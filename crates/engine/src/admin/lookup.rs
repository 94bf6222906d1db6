//! Looks up the names, IDs and counts of queues, exchanges and namespaces for the broker.

use crate::access::Operation;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::queue::{Queue, QueueCounts, QueuePolicies};
use crate::refusal::Refusal;

impl Engine {
    /// Returns the message and subscription counts of a queue.
    pub fn counts(&self, id: QueueId) -> Option<QueueCounts> {
        self.queues.get(id).map(Queue::counts)
    }

    /// Returns the policies of a queue.
    pub fn queue_policies(&self, id: QueueId) -> Option<&QueuePolicies> {
        self.queues.get(id).map(|queue| &queue.policies)
    }

    /// Returns the names of a queue's namespace and of the queue.
    pub fn queue_name(&self, id: QueueId) -> Option<(&Name, &Name)> {
        let queue = self.queues.get(id)?;
        Some((&self.durable.namespaces.get(&queue.namespace)?.name, &queue.name))
    }

    /// Returns the name of a namespace.
    pub fn namespace_name(&self, id: NamespaceId) -> Option<Name> {
        self.durable.namespaces.get(&id).map(|space| space.name.clone())
    }

    /// Returns the name of an exchange, if it still exists.
    pub fn exchange_name(&self, id: ExchangeId) -> Option<&Name> {
        self.durable.exchanges.get(&id).map(|exchange| &exchange.name)
    }

    /// Returns the ID of a queue, if the session is permitted to perform the operation on it.
    pub fn queue_of(
        &self,
        session: SessionId,
        operation: Operation,
        name: &str,
    ) -> Result<QueueId, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let found = self.find_queue(who.namespace, name);
        match found.and_then(|id| self.queues.get(id)) {
            Some(queue) => who.allow_queue(session.0, operation, queue)?,
            None => who.allow(operation, name)?,
        }
        self.find_open_queue((session, who.namespace), name)
    }

    /// Returns the ID of an exchange, if the session is permitted to perform the operation on it.
    pub fn exchange_of(
        &self,
        session: SessionId,
        operation: Operation,
        name: &str,
    ) -> Result<ExchangeId, Refusal> {
        let session = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        session.allow(operation, name)?;
        self.find_exchange(session.namespace, name).ok_or(Refusal::NoSuchExchange)
    }

    /// Returns every queue of the shard with its counts, durable ones first.
    pub fn queues(&self) -> Vec<(Name, QueueId, QueueCounts)> {
        let mut all: Vec<_> =
            self.each_queue().map(|(name, id, counts)| (name.clone(), id, counts)).collect();
        all.sort_unstable_by_key(|(_, id, _)| *id);
        all
    }

    /// Like [`Self::queues`], in any order and without the memory for a list.
    pub fn each_queue(&self) -> impl Iterator<Item = (&Name, QueueId, QueueCounts)> {
        self.queues.iter().map(|queue| (&queue.name, queue.id, queue.counts()))
    }

    /// Like [`Self::queues`], for one namespace and in any order.
    pub fn queues_in(&self, namespace: &str) -> Vec<(Name, QueueId, QueueCounts)> {
        let id = self.durable.namespace_names.get(namespace);
        let all = self.queues.iter().filter(|queue| Some(&queue.namespace) == id);
        all.map(|queue| (queue.name.clone(), queue.id, queue.counts())).collect()
    }

    /// Returns every queue with its namespace and its counts.
    pub fn all_queues(&self) -> Vec<(Name, Name, QueueCounts)> {
        let counted = |queue: &Queue| {
            let space = self.durable.namespaces.get(&queue.namespace)?;
            Some((space.name.clone(), queue.name.clone(), queue.counts()))
        };
        self.queues.iter().filter_map(counted).collect()
    }
}
