//! Queues that belong to one connection: exclusive queues, and those behind topic subscriptions.
//!
//! They are in memory, unless the session [logs them](Engine::log_transient_queues). A logged one
//! outlives its leader, and the next leader gives it back to its connection or deletes it.

use super::topology::valid;
use crate::effect::Effects;
use crate::engine::Engine;
use crate::exchange::{ExchangeKind, Target};
use crate::id::SessionId;
use crate::internal::SESSION_QUEUE;
use crate::internal::role::QueueRole;
use crate::limits::{BINDINGS_MAX, QUEUES_MAX};
use crate::name::{ExchangeId, NamespaceId, QueueId};
use crate::queue::{Queue, QueuePolicies};
use crate::record::Record;
use crate::refusal::Refusal;
use crate::state::topology::GIVEN;

impl Engine {
    /// Creates a queue in memory that is bound to an exchange, and that ends with the session.
    pub fn open_session_queue(
        &mut self,
        session: SessionId,
        exchange: ExchangeId,
        key: &[u8],
    ) -> Result<QueueId, Refusal> {
        let (namespace, kind) = self.check_session_queue(session, exchange, key)?;
        let name = valid(&format!("{SESSION_QUEUE}{}", self.volatile.next_transient))?;
        let id = self.new_transient_queue(namespace, name, QueuePolicies::default());
        self.own(session, id);
        if let Some(queue) = self.queues.all.get_mut(&id) {
            queue.source = Some(exchange);
        }
        self.volatile.bindings.bind((exchange, namespace, kind), key, Target::Queue(id));
        self.binding_changed(exchange, key);
        Ok(id)
    }

    /// Returns the ID and the records of such a queue in the log. Once they have been applied, the
    /// session has to [adopt](Self::adopt_queue) it.
    pub fn admit_session_queue<'a>(
        &mut self,
        session: SessionId,
        exchange: ExchangeId,
        key: &'a [u8],
    ) -> Result<(QueueId, [Record<'a>; 2]), Refusal> {
        let (namespace, _) = self.check_session_queue(session, exchange, key)?;
        // Unlike the numbers of queues in memory, these do not repeat in the next term.
        let name = valid(&self.give_queue_name().replace(GIVEN, SESSION_QUEUE))?;
        let mut policies = QueuePolicies::default();
        (policies.options.durable, policies.options.exclusive) = (false, true);
        let (queue, declared) = self.reserve_queue(namespace, name, &policies)?;
        self.own(session, queue);
        self.volatile.pending.will_be_bound((exchange, Target::Queue(queue), key), true);
        Ok((queue, [declared, Record::Bound { exchange, queue, key }]))
    }

    /// Returns the namespace of a new session queue, and the type of its exchange.
    fn check_session_queue(
        &self,
        session: SessionId,
        exchange: ExchangeId,
        key: &[u8],
    ) -> Result<(NamespaceId, ExchangeKind), Refusal> {
        if self.queues.all.len() + self.volatile.pending.queues.len() >= QUEUES_MAX {
            return Err(Refusal::TooManyQueues);
        }
        let kind = self.check_key(exchange, key)?;
        let there = self.durable.bindings.count(exchange) + self.volatile.bindings.count(exchange);
        if there >= BINDINGS_MAX {
            return Err(Refusal::TooManyBindings);
        }
        let namespace = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?.namespace;
        self.room_for_queue(namespace)?;
        self.room_for_binding(namespace)?;
        Ok((namespace, kind))
    }

    /// Deletes the queue of a topic subscription.
    pub fn close_session_queue(&mut self, session: SessionId, id: QueueId, effects: &mut Effects) {
        if self.queues.get(id).is_some_and(|queue| self.owns(session, queue)) {
            self.delete_owned(id, effects);
        }
    }

    /// Deletes a queue because its owner has ended. A closing engine leaves a logged one to the
    /// next leader.
    pub(crate) fn delete_owned(&mut self, id: QueueId, effects: &mut Effects) {
        if !id.is_durable() {
            self.delete_transient(id, effects);
        } else if !self.volatile.is_closing {
            self.mark_deleted(id);
        }
    }

    /// Gives a logged exclusive queue to a session's connection, with the bindings that its user
    /// may still have.
    pub fn adopt_queue(&mut self, session: SessionId, id: QueueId) -> Result<(), Refusal> {
        let queue = self.queues.get(id).filter(|it| it.policies.exclusive);
        let queue =
            queue.filter(|it| !self.is_shut_out(session, it)).ok_or(Refusal::NoSuchQueue)?;
        let is_session_queue = QueueRole::of_name(queue.name.as_str()) == QueueRole::Subscription;
        if queue.owner.is_none() {
            self.own(session, id);
        }
        if !is_session_queue {
            self.revoke_bindings_of(session, id);
            return Ok(());
        }
        let binding = self.durable.bindings.leading_to(Target::Queue(id)).next();
        let checked = binding.ok_or(Refusal::NoSuchQueue).and_then(|(exchange, key)| {
            let is_allowed = self.may_consume_from(session, exchange, key);
            is_allowed.then_some(exchange).ok_or(Refusal::NotAllowed)
        });
        let source = checked.inspect_err(|_| self.mark_deleted(id))?;
        self.queues.edit(id, |queue| queue.source = Some(source));
        Ok(())
    }

    /// Makes a session's connection the owner of a queue, which may still be pending.
    pub(super) fn own(&mut self, session: SessionId, id: QueueId) {
        let owner = self.connection_of(session).0;
        match self.queues.all.get_mut(&id) {
            Some(queue) => queue.owner = Some(owner),
            None => drop(self.volatile.pending.owners.insert(id, owner)),
        }
        if let Some(who) = self.volatile.sessions.get_mut(owner) {
            who.owned.push(id);
        }
    }

    /// Returns true if a queue belongs to a session's connection alone.
    pub(super) fn owns(&self, session: SessionId, queue: &Queue) -> bool {
        queue.owner.is_some() && !self.is_shut_out(session, queue)
    }

    pub(super) fn is_shut_out(&self, session: SessionId, queue: &Queue) -> bool {
        self.volatile.sessions.get(session.0).is_none_or(|who| who.is_shut_out(session.0, queue))
    }
}
