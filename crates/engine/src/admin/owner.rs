//! Finds the role of an existing queue, and keeps a queue in step with its owner.

use super::sample::POLLED_WITHIN_MS;
use crate::delivery::Cause;
use crate::effect::{Cancelled, Effects};
use crate::engine::Engine;
use crate::exchange::{ALL_TOPICS, BindTo, Exchange, Key, Target};
use crate::id::{SessionId, SubscriptionId};
use crate::internal::role::{
    QueueOwner, QueueRole, results_queue, subscriber_name, subscriber_queue,
};
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::queue::{Queue, QueuePolicies};
use crate::record::Record;
use crate::state::topology::Admission;

/// Why a subscriber's queue, which has no binding, receives nothing from its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unbound {
    /// The topic was deleted.
    TopicDeleted,
    /// The topic exists, and the queue was bound to it or to an earlier topic of that name.
    BindingLost,
    /// The topic exists, but only the name suggests that the queue is its subscriber.
    NameOnly,
}

impl Engine {
    /// Returns the role by which a queue is counted and diagnosed. Unlike the role for policies,
    /// it can depend on volatile state.
    pub(crate) fn role_of(&self, queue: &Queue) -> QueueRole {
        let (namespace, name) = (queue.namespace, queue.name.as_str());
        let exists = |owner: &str| self.find_queue(namespace, owner).is_some();
        let was_consumed = queue.totals.acked > 0 && !queue.own_settings().is_for_results();
        let is_consumed = was_consumed || !queue.consumers.all.is_empty();
        match queue.own_settings().role(name, exists) {
            // An application that consumes its results uses them as work.
            QueueRole::Results if is_consumed => QueueRole::Ordinary,
            // Without a TTL, the queue grows until something consumes it.
            QueueRole::Results if queue.policies.message_ttl_ms.is_none() => QueueRole::Ordinary,
            QueueRole::Ordinary if !queue.policies.follows_rabbitmq() => {
                let mut ends = name.rmatch_indices('/').map(|(end, _)| end);
                let end = ends.find(|end| self.find_exchange(namespace, &name[..*end]).is_some());
                let known = queue.topic_bytes.or_else(|| u8::try_from(end?).ok());
                known.map_or(QueueRole::Ordinary, |topic_bytes| QueueRole::Subscriber {
                    topic_bytes,
                })
            }
            role => role,
        }
    }

    /// Returns the role of a queue, or that of its name if it has been deleted.
    pub fn role_in(&self, namespace: NamespaceId, name: &str) -> QueueRole {
        let queue = self.find_queue(namespace, name).and_then(|id| self.queues.get(id));
        queue.map_or_else(|| QueueRole::of_name(name), |it| self.role_of(it))
    }

    pub(crate) fn has_binding(&self, queue: &Queue) -> bool {
        let both = [&self.durable.bindings, &self.volatile.bindings];
        both.iter().any(|all| all.leading_to(Target::Queue(queue.id)).next().is_some())
    }

    /// Keeps the filters of an MQTT session's queue that is being deleted.
    pub(crate) fn note_departure(&mut self, queue: &Queue) {
        const ACKS_MIN: u64 = 20;
        const FILTERS_MAX: usize = 32;
        let owner = self.role_of(queue).owner(queue.name.as_str());
        if queue.totals.acked < ACKS_MIN || !matches!(owner, Some(QueueOwner::MqttClient(_))) {
            return;
        }
        let volatile = &mut self.volatile;
        let both = [&self.durable.bindings, &volatile.bindings];
        let filters = both.into_iter().flat_map(|all| all.leading_to(Target::Queue(queue.id)));
        for (exchange, key) in filters.take(FILTERS_MAX) {
            volatile.departed.truncate(FILTERS_MAX - 1);
            volatile.departed.push_front((exchange, key.clone(), volatile.now_ms));
        }
    }

    /// Returns the binding keys of the MQTT sessions that have last ended, and those times.
    pub fn departed_from(&self, exchange: ExchangeId) -> Vec<(Key, u64)> {
        let all = self.volatile.departed.iter().filter(|it| it.0 == exchange);
        all.map(|(_, key, at_ms)| (key.clone(), *at_ms)).collect()
    }

    /// Returns why a queue with this role is cut off from its topic, if it is.
    pub(crate) fn unbound(&self, queue: &Queue, role: QueueRole) -> Option<Unbound> {
        let QueueOwner::Topic(topic) = role.owner(queue.name.as_str())? else { return None };
        if self.has_binding(queue) {
            return None;
        }
        Some(match (self.find_exchange(queue.namespace, topic), queue.topic_bytes) {
            (None, _) => Unbound::TopicDeleted,
            (Some(_), Some(_)) => Unbound::BindingLost,
            (Some(_), None) => Unbound::NameOnly,
        })
    }

    /// Returns true if a new queue may exceed its namespace's quota, because the jobs of an
    /// existing queue would fail without it. It cannot pass this exemption on.
    pub(crate) fn is_exempt_from_quota(
        &self,
        (namespace, name): (NamespaceId, &str),
        settings: &QueuePolicies,
    ) -> bool {
        let owner = QueueRole::Results.owning_queue(name).filter(|_| !settings.follows_rabbitmq());
        owner.is_some_and(|it| {
            QueueRole::of_name(it) == QueueRole::Ordinary
                && self.find_queue(namespace, it).is_some()
        })
    }

    /// Applies the policies to a queue's results again, after it has been declared or deleted.
    pub(crate) fn follow_owner(&mut self, namespace: NamespaceId, owner: &Name) {
        let Ok(name) = Name::new(results_queue(owner.as_str()).as_bytes()) else { return };
        // `find_queue` omits a queue whose deletion is pending, which a replay does not know.
        let stored = self.durable.namespaces.get(&namespace).and_then(|it| it.queues.get(&name));
        let id = stored.or_else(|| self.volatile.transient_names.get(&(namespace, name)));
        if let Some(queue) = id.and_then(|id| self.queues.get(*id))
            && self.durable.applied(queue, queue.own_settings()).settings != queue.policies
        {
            let (id, own) = (queue.id, queue.own_settings().clone());
            self.set_policies(id, &own);
        }
    }

    /// Makes the subscription of a durable subscriber end when its topic is deleted. The topic can
    /// be a pattern.
    pub fn end_with_topic(&mut self, id: SubscriptionId, topic: &str) {
        let queue = self.volatile.subscriptions.get(id.0).and_then(|it| self.queues.get(it.queue));
        let Some((queue, namespace)) = queue.map(|it| (it.id, it.namespace)) else { return };
        let named = self.find_exchange(namespace, topic);
        let source = named.or_else(|| self.find_exchange(namespace, ALL_TOPICS));
        if let Some(subscription) = self.volatile.subscriptions.get_mut(id.0) {
            subscription.topic = source;
        }
        if named.is_some() {
            self.queues.edit(queue, |it| it.topic_bytes = u8::try_from(topic.len()).ok());
        }
    }

    fn is_topic(&self, exchange: ExchangeId) -> bool {
        self.durable.exchanges.get(&exchange).is_some_and(Exchange::is_topic)
    }

    /// Returns the queues that are called `TOPIC/NAME`.
    fn named_like_subscribers(&self, namespace: NamespaceId, topic: &str) -> Vec<QueueId> {
        let prefix = subscriber_queue(topic, "");
        let (Ok(first), Some(space)) =
            (Name::new(prefix.as_bytes()), self.durable.namespaces.get(&namespace))
        else {
            return Vec::new();
        };
        let matches = |name: &Name| name.as_str().starts_with(&prefix);
        let durable = space.queues.range::<Name, _>(first.clone()..).take_while(|it| matches(it.0));
        let transient = self.volatile.transient_names.range((namespace, first)..);
        let transient = transient.take_while(|(key, _)| key.0 == namespace && matches(&key.1));
        durable.map(|it| *it.1).chain(transient.map(|it| *it.1)).collect()
    }

    /// Returns the queues that lost their bindings with the predecessor of a new topic, and are
    /// still being consumed. AMQP's queues stay unbound, as in `RabbitMQ`.
    pub fn waiting_subscribers(&self, session: SessionId, topic: &str) -> Vec<Name> {
        let Some(who) = self.volatile.sessions.get(session.0) else { return Vec::new() };
        if !self.find_exchange(who.namespace, topic).is_some_and(|id| self.is_topic(id)) {
            return Vec::new();
        }
        let polled_from_ms = self.volatile.now_ms.saturating_sub(POLLED_WITHIN_MS);
        self.named_like_subscribers(who.namespace, topic)
            .into_iter()
            .filter_map(|id| self.queues.get(id))
            .filter(|it| it.lost_topic_bytes.map(usize::from) == Some(topic.len()))
            .filter(|it| !it.policies.follows_rabbitmq())
            .filter(|it| !it.consumers.all.is_empty() || it.polled_ms > polled_from_ms)
            .map(|it| it.name.clone())
            .collect()
    }

    /// Binds the [waiting subscribers](Self::waiting_subscribers) again, and returns the records.
    /// This checks no permission, because each binding was permitted for the same two names.
    pub fn restore_subscribers(&mut self, session: SessionId, topic: &str) -> Vec<Record<'static>> {
        let Some(who) = self.volatile.sessions.get(session.0) else { return Vec::new() };
        let (who, mut records) = ((session, who.namespace), Vec::new());
        for queue in self.waiting_subscribers(session, topic) {
            // A queue that cannot be bound, as at a quota, is diagnosed as unbound.
            let admitted = self.bind(who, topic, BindTo::Queue(queue.as_str()), b"");
            if let Ok(Admission::Log(record)) = admitted {
                records.push(record);
            }
        }
        records
    }

    /// Cancels the durable subscribers of an exchange that is about to be deleted. Their queues
    /// keep their messages, and the consumers that have subscribed to a queue by its own name.
    pub(crate) fn cancel_subscribers(&mut self, exchange: ExchangeId, effects: &mut Effects) {
        let Some(topic) = self.exchange_name(exchange).cloned() else { return };
        let tables = [self.durable.bindings.of(exchange), self.volatile.bindings.of(exchange)];
        let mut bound = std::collections::BTreeSet::new();
        for table in tables.into_iter().flatten() {
            bound.extend(table.iter().map(|(_, target)| target));
        }
        if let Some(namespace) = self.durable.exchanges.get(&exchange).map(|it| it.namespace) {
            let is_topic = self.is_topic(exchange);
            let bytes = u8::try_from(topic.as_str().len()).ok();
            for id in self.named_like_subscribers(namespace, topic.as_str()) {
                let Some(queue) = self.queues.all.get_mut(&id) else { continue };
                if is_topic && bound.contains(&Target::Queue(id)) {
                    queue.lost_topic_bytes = bytes;
                } else if queue.lost_topic_bytes == bytes {
                    queue.lost_topic_bytes = None;
                }
            }
        }
        for target in bound {
            let Target::Queue(id) = target else { continue };
            let Some(queue) = self.queues.all.get_mut(&id) else { continue };
            if subscriber_name(topic.as_str(), queue.name.as_str()).is_some() {
                queue.topic_bytes = u8::try_from(topic.as_str().len()).ok();
            }
            for subscription in queue.consumers.all.clone() {
                let found = self.volatile.subscriptions.get(subscription.0);
                let Some(found) = found.filter(|it| it.topic == Some(exchange)) else { continue };
                // Other subscribers of a deleted topic get this cause too, and all clients know it.
                let (session, cause) = (found.session, Cause::QueueDeleted);
                effects.cancelled.push(Cancelled { session, subscription, cause });
                _ = self.unsubscribe(SessionId(session), subscription);
            }
        }
    }
}
