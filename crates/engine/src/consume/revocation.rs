//! Changes the permissions of an open session.
//!
//! The new principal applies immediately, and cached routes are resolved again. A subscription that
//! is no longer permitted ends with [`Cause::NotAllowed`], and its unacked messages are requeued.
//! So are the messages that the session claimed from a queue that it may no longer consume from.
//! Other consumers therefore do not wait for the leases of a user who has lost access.

use crate::access::{Operation, Principal};
use crate::delivery::{Cause, Lease, Outcome, ReturnCause};
use crate::effect::{Cancelled, Effects};
use crate::engine::Engine;

use crate::exchange::{ALL_TOPICS, Key, Target};
use crate::id::{SessionId, SubscriptionId};
use crate::limits::{STEP_MESSAGES_MAX, VISIBILITY_MS_MAX};
use crate::name::Name;
use crate::name::{ExchangeId, QueueId};
use crate::queue::{Overflow, QueuePolicies};
use std::sync::Arc;

impl Engine {
    /// Every session and whose it is.
    pub fn principals(&self) -> Vec<(SessionId, Arc<Principal>)> {
        let all = self.volatile.sessions.iter();
        all.map(|(key, session)| (SessionId(key), Arc::clone(&session.principal))).collect()
    }

    /// Returns true if a session has a subscription, a claim or an exclusive queue.
    pub fn is_consumer(&self, id: SessionId) -> bool {
        let who = self.volatile.sessions.get(id.0);
        who.is_some_and(|who| !who.subscriptions.is_empty() || !who.owned.is_empty())
    }

    /// Lets a session bind the queues that it was granted to any topics. Its adapter has to check
    /// each delivery with [`Principal::may_receive`].
    pub fn check_topics_on_delivery(&mut self, id: SessionId) {
        if let Some(who) = self.volatile.sessions.get_mut(id.0) {
            who.checks_topics = true;
        }
    }

    /// Returns the keys with which a queue is bound to `amq.topic`.
    pub fn topic_keys(&self, queue: QueueId) -> impl Iterator<Item = &[u8]> {
        let both = [&self.durable.bindings, &self.volatile.bindings];
        let all = both.into_iter().flat_map(move |all| all.leading_to(Target::Queue(queue)));
        all.filter(|(id, _)| self.exchange_name(*id).map(Name::as_str) == Some(ALL_TOPICS))
            .map(|(_, key)| &**key)
    }

    /// Puts another principal in a session's place and takes back what that one may not have, a
    /// step's worth of messages at a time. Returns true if there is more to take back: call it
    /// again.
    pub fn set_principal(
        &mut self,
        id: SessionId,
        principal: Arc<Principal>,
        effects: &mut Effects,
    ) -> bool {
        let Some(who) = self.volatile.sessions.get_mut(id.0) else { return false };
        let before = std::mem::replace(&mut who.principal, principal);
        let now = Arc::clone(&who.principal);

        let (claims, subscriptions) = (who.claims, who.subscriptions.clone());
        if let Some(tally) = self.volatile.usage.tally_of(who) {
            tally.remove(&before.name, 1);
            tally.add(&now.name);
        }
        if who.is_limited() {
            self.volatile.change_user(&before.name, &now.name);
        }
        self.forget_routes();
        let mut left = STEP_MESSAGES_MAX;
        for subscription in subscriptions {
            left = if claims == Some(subscription) {
                self.revoke_claims(id, subscription, left, effects)
            } else {
                self.revoke(id, subscription, left, effects)
            };
            if left == 0 {
                return true;
            }
        }
        let owned = self.volatile.sessions.get(id.0).map(|who| who.owned.clone());
        owned.into_iter().flatten().for_each(|queue| self.revoke_bindings_of(id, queue));
        false
    }

    /// Ends the bindings of a session's exclusive queue to exchanges that it may no longer consume
    /// from.
    pub(crate) fn revoke_bindings_of(&mut self, session: SessionId, id: QueueId) {
        let who = self.volatile.sessions.get(session.0);
        let Some((who, queue)) = who.zip(self.queues.get(id)) else { return };
        let (target, name) = (Target::Queue(id), queue.name.as_str());
        // These are the rules for making the binding.
        let is_revoked = |(exchange, key): &(ExchangeId, &Key)| {
            self.exchange_name(*exchange).map(Name::as_str).is_some_and(|from| {
                let is_configured = !name.starts_with('$') && who.may_route(from);
                !who.may_hear(from, key) && !is_configured && !who.filters(name)
            })
        };
        let all = if id.is_durable() { &self.durable.bindings } else { &self.volatile.bindings };
        let pending = self.volatile.pending.bindings.iter();
        let pending = pending.filter(|((_, to, _), (is_bound, _))| *to == target && *is_bound);
        let pending: Vec<_> =
            pending.map(|((from, _, key), _)| (*from, Key::from(&**key))).collect();
        let pending = pending.iter().map(|(exchange, key)| (*exchange, key));
        let revoked = all.leading_to(target).chain(pending).filter(is_revoked);
        let revoked: Vec<_> = revoked.map(|(exchange, key)| (exchange, key.clone())).collect();
        for (exchange, key) in revoked {
            if id.is_durable() {
                self.volatile.pending.will_be_bound((exchange, target, &key), false);
                self.volatile.revoked.push((exchange, key, id));
            } else {
                self.volatile.bindings.unbind(exchange, &key, target);
                self.binding_changed(exchange, &key);
                self.lost_binding(exchange);
            }
        }
    }

    /// Returns true if a session may consume a queue; what it consumes from an exchange through a
    /// queue of its own, with or without a name, it consumes from the exchange.
    fn may_consume(&self, id: SessionId, queue: QueueId) -> bool {
        let Some(who) = self.volatile.sessions.get(id.0) else { return false };
        let Some(there) = self.queues.get(queue) else { return true };
        if there.source.is_none() && !who.was_granted(there.name.as_str()) {
            return who.allow_queue(id.0, Operation::Consume, there).is_ok();
        }
        let both = [&self.durable.bindings, &self.volatile.bindings];
        let mut all = both.into_iter().flat_map(|all| all.leading_to(Target::Queue(queue)));
        who.filters(there.name.as_str())
            || all.all(|(exchange, key)| self.may_consume_from(id, exchange, key))
    }

    /// Returns true if a session may consume from an exchange that exists, with that binding key.
    pub fn may_consume_from(&self, id: SessionId, exchange: ExchangeId, key: &[u8]) -> bool {
        let Some(who) = self.volatile.sessions.get(id.0) else { return false };
        let name = self.exchange_name(exchange);
        name.is_none_or(|name| who.allow_hearing(name.as_str(), key).is_ok())
    }

    /// Like [`Self::join_group`], for the queue of a group that has lost its binding. The grant
    /// applies only while the session may consume the topics that `key` matches.
    pub fn join_unbound_group(&mut self, id: SessionId, queue: &str, key: &str) {
        let Some(who) = self.volatile.sessions.get(id.0) else { return };
        let Some(found) = self.find_queue(who.namespace, queue) else { return };
        let both = [&self.durable.bindings, &self.volatile.bindings];
        let is_bound = both.iter().any(|all| all.leading_to(Target::Queue(found)).next().is_some());
        if !is_bound
            && self.queue_policies(found).is_some_and(is_durable_group)
            && let Some(who) = self.volatile.sessions.get_mut(id.0)
        {
            who.groups.push((queue.into(), key.into()));
        }
    }

    /// Returns true if a queue has the settings of a durable MQTT shared subscription.
    pub fn is_durable_group(&self, queue: QueueId) -> bool {
        let is_internal = |(_, name): (&Name, &Name)| crate::internal::is_internal(name.as_str());
        self.queue_policies(queue).is_some_and(is_durable_group)
            && !self.queue_name(queue).is_some_and(is_internal)
    }

    /// Ends a subscription that is not allowed. Says how many of `max` messages are left.
    fn revoke(
        &mut self,
        session: SessionId,
        id: SubscriptionId,
        max: usize,
        effects: &mut Effects,
    ) -> usize {
        let Some(subscription) = self.volatile.subscriptions.get(id.0) else { return max };
        let (queue, is_ended) = (subscription.queue, subscription.is_ended);
        if self.may_consume(session, queue) {
            return max;
        }
        if !is_ended {
            let cause = Cause::NotAllowed;
            effects.cancelled.push(Cancelled { session: session.0, subscription: id, cause });
            let _ = self.unsubscribe(session, id);
        }
        let left = self.give_back(id, max, effects);
        if left > 0 {
            self.forget_subscription(session, id);
            if self.queues.get(queue).is_some_and(|queue| queue.source.is_some()) {
                self.close_session_queue(session, queue, effects);
            }
        }
        left
    }

    /// Gives back what was claimed from queues that are not allowed.
    fn revoke_claims(
        &mut self,
        session: SessionId,
        id: SubscriptionId,
        max: usize,
        effects: &mut Effects,
    ) -> usize {
        let Some(claims) = self.volatile.subscriptions.get(id.0) else { return max };
        let all = self.volatile.leases.iter(claims.open);
        let denied = all.filter(|open| !self.may_consume(session, open.queue));
        let revoked: Vec<Lease> = denied.take(max).map(|open| open.lease).collect();
        let left = max - revoked.len();
        for lease in revoked {
            self.close((id, lease), &Outcome::Ready(ReturnCause::Released).into(), effects);
        }
        left
    }
}

pub(crate) fn is_durable_group(policies: &QueuePolicies) -> bool {
    policies.durable
        && policies.visibility_ms == VISIBILITY_MS_MAX
        && policies.max_priority == 0
        && policies.overflow == Overflow::DropOldest
}
