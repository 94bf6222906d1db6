//! Admits changes to namespaces, exchanges, queues and bindings.
//!
//! A durable change becomes a record and is *pending* until that record is applied. Meanwhile, an
//! identical request waits for it, and a different request for the same name is rejected. A
//! transient change updates the volatile state immediately.

use crate::delivery::{Cause, Outcome};
use crate::effect::{Cancelled, Effects};
use crate::engine::Engine;
use crate::exchange::Target;
use crate::id::{SessionId, SubscriptionId};
use crate::internal;
use crate::limits::{QUEUES_MAX, STEP_MESSAGES_MAX};
use crate::name::{Name, NamespaceId, QueueId};
use crate::queue::{Queue, QueuePolicies};
use crate::record::Record;
use crate::refusal::Refusal;
use crate::setting::definition::NamespaceState;
use crate::state::credit::Credit;
use crate::state::session::check_name;
use crate::state::topology::{Admission, GIVEN, Topology, is_generated};
use std::sync::Arc;

impl Engine {
    /// Decides a change of topology.
    pub fn admit_topology<'a>(
        &mut self,
        session: SessionId,
        request: Topology<'a>,
        effects: &mut Effects,
    ) -> Result<Admission<'a>, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let namespace = who.namespace;
        who.allow_change(&request, |name| self.is_own((session, namespace), name))?;
        let adds = !matches!(request, Topology::DeclareNamespace(_) | Topology::Unbind { .. })
            && !matches!(request, Topology::DeleteQueue { .. } | Topology::DeleteExchange { .. });
        if adds && self.durable.is_deleted(namespace) {
            return Err(Refusal::NoSuchNamespace);
        }
        self.check_shards(namespace, &request)?;
        match request {
            Topology::DeclareNamespace(name) => self.declare_namespace(name),
            Topology::DeclareExchange(name, options) => {
                self.declare_exchange(namespace, name, options)
            }
            Topology::DeleteExchange { name, if_unused } => {
                self.delete_exchange(namespace, name, if_unused)
            }
            Topology::DeclareQueue(name, options) => {
                self.declare_queue((session, namespace), name, &options.into())
            }
            Topology::DeclareQueueWith(name, policies) => {
                let admission = self.declare_queue((session, namespace), name, policies)?;
                let id = self.find_queue(namespace, name);
                match id.and_then(|id| Some((id, self.own_settings(id)?.completed_by(policies)?))) {
                    Some((id, completed)) => self.change_queue(id, &completed),
                    None => Ok(admission),
                }
            }
            Topology::ChangeQueue(name, policies) => {
                let id = self.find_open_queue((session, namespace), name)?;
                self.change_queue(id, policies)
            }
            Topology::DeleteQueue { name, if_empty, if_unused } => {
                let id = self.find_open_queue((session, namespace), name)?;
                self.delete_queue(id, (if_empty, if_unused), effects)
            }
            Topology::Bind { exchange, to, key } => {
                self.bind((session, namespace), exchange, to, key)
            }
            Topology::Unbind { exchange, to, key } => {
                self.unbind((session, namespace), exchange, to, key)
            }
        }
    }

    /// Returns true if the broker gave a session that queue, for itself alone.
    pub(crate) fn is_own(
        &self,
        (session, namespace): (SessionId, NamespaceId),
        name: &str,
    ) -> bool {
        let found = is_generated(name).then(|| self.find_queue(namespace, name)).flatten();
        let queue = found.and_then(|id| self.queues.get(id));
        queue.is_some_and(|queue| self.owns(session, queue))
    }

    fn declare_namespace<'a>(&mut self, name: &'a str) -> Result<Admission<'a>, Refusal> {
        if let Some(id) = self.durable.namespace_names.get(name) {
            let again = self.durable.is_deleted(*id).then(NamespaceState::default);
            let again = again.and_then(|state| self.namespace_record(name, &state));
            return Ok(again.map_or(Admission::Done, Admission::Log));
        }
        let pending = &mut self.volatile.pending;
        if pending.namespaces.contains_key(name) {
            return Ok(Admission::Pending);
        }
        let id = pending.next_namespace.max(self.durable.next_namespace);
        pending.next_namespace = id.saturating_add(1);
        let id = NamespaceId(id);
        pending.namespaces.insert(valid(name)?, id);
        Ok(Admission::Log(Record::NamespaceDeclared { id, name }))
    }

    /// Decides to make a queue, or finds that it is there like this.
    pub(crate) fn declare_queue(
        &mut self,
        (session, namespace): (SessionId, NamespaceId),
        name: &str,
        policies: &QueuePolicies,
    ) -> Result<Admission<'static>, Refusal> {
        if !policies.is_valid() {
            return Err(Refusal::BadPolicy);
        }
        let same = |is: bool, then| if is { Ok(then) } else { Err(Refusal::DeclaredOtherwise) };
        self.keep_after_all(namespace, name)?;
        if self.find_queue(namespace, name).is_some() {
            let id = self.find_open_queue((session, namespace), name)?;
            self.note_queue_use(session, id);
            let there = self.queues.all.get_mut(&id).ok_or(Refusal::NoSuchQueue)?;
            there.note_use(self.volatile.now_ms);
            return same(policies.differing(there.own_settings()).is_none(), Admission::Done);
        }
        let who = self.volatile.sessions.get(session.0);
        let is_granted =
            internal::is_internal(name) && who.is_some_and(|who| who.was_granted(name));
        if !self.is_given(name) && !is_granted {
            check_name(name)?;
        }
        self.check_new(namespace, name)?;
        let key = (namespace, valid(name)?);
        if let Some(first) = self.volatile.sessions.get_mut(self.connection_of(session).0) {
            first.queue_use.transient |= !policies.durable && !policies.exclusive;
        }
        if let Some((id, pending)) = self.volatile.pending.queues.get(&key) {
            let owner = self.volatile.pending.owners.get(id);
            if owner.is_some_and(|owner| *owner != self.connection_of(session).0) {
                return Err(Refusal::QueueExclusive);
            }
            return same(policies.differing(pending).is_none(), Admission::Pending);
        }
        if self.queues.all.len() + self.volatile.pending.queues.len() >= QUEUES_MAX {
            return Err(Refusal::TooManyQueues);
        }
        if !self.is_exempt_from_quota((namespace, name), policies) {
            self.room_for_queue(namespace)?;
        }
        let (id, admission) = if policies.durable || self.logs_transient_queues(session) {
            let (id, record) = self.reserve_queue(namespace, key.1, policies)?;
            (id, Admission::Log(record))
        } else {
            let id = self.new_transient_queue(namespace, key.1.clone(), policies.clone());
            self.volatile.transient_names.insert(key, id);
            self.note_queue_use(session, id);
            (id, Admission::Done)
        };
        if policies.exclusive {
            self.own(session, id);
        }
        Ok(admission)
    }

    /// Returns the record that creates a shared internal queue, unless it exists or is being
    /// created.
    pub fn declare_internal_in(&mut self, namespace: &str, name: &str) -> Option<Record<'static>> {
        let namespace = *self.durable.namespace_names.get(namespace)?;
        if self.find_queue(namespace, name).is_some() {
            return None;
        }
        match self.declare_durable(namespace, valid(name).ok()?, &QueuePolicies::default()) {
            Ok(Admission::Log(record)) => Some(record),
            _ => None,
        }
    }

    /// Gives a durable queue that is not there yet its number.
    pub(crate) fn declare_durable(
        &mut self,
        namespace: NamespaceId,
        name: Name,
        policies: &QueuePolicies,
    ) -> Result<Admission<'static>, Refusal> {
        if self.volatile.pending.queues.contains_key(&(namespace, name.clone())) {
            return Ok(Admission::Pending);
        }
        self.reserve_queue(namespace, name, policies).map(|(_, record)| Admission::Log(record))
    }

    /// Returns the ID and the record of a new queue in the log.
    pub(super) fn reserve_queue(
        &mut self,
        namespace: NamespaceId,
        name: Name,
        policies: &QueuePolicies,
    ) -> Result<(QueueId, Record<'static>), Refusal> {
        let (pending, key) = (&mut self.volatile.pending, (namespace, name.clone()));
        let id = pending.next_queue.max(self.durable.next_queue);
        if id >= QueueId::TRANSIENT {
            return Err(Refusal::TooManyQueues);
        }
        pending.next_queue = id + 1;
        let id = QueueId(id);
        pending.queues.insert(key, (id, policies.clone()));
        let policies = Arc::new(policies.clone());
        Ok((id, Record::QueueDeclared { id, namespace, name, policies }))
    }

    fn change_queue(
        &mut self,
        id: QueueId,
        policies: &QueuePolicies,
    ) -> Result<Admission<'static>, Refusal> {
        let there = self.queues.get(id).ok_or(Refusal::NoSuchQueue)?;
        let is_same = |of: &QueuePolicies| (of.durable, of.exclusive);
        if !policies.is_valid() || is_same(&there.policies) != is_same(policies) {
            return Err(Refusal::BadPolicy);
        }
        if id.is_durable() {
            let policies = Arc::new(policies.clone());
            return Ok(Admission::Log(Record::QueueChanged { id, policies }));
        }
        self.set_policies(id, policies);
        Ok(Admission::Done)
    }

    /// Replaces a queue's own settings, and applies the matching policies to them.
    pub(crate) fn set_policies(&mut self, id: QueueId, own: &QueuePolicies) -> bool {
        self.durable.has_written_format |= own.needs_written_format();
        self.queues.edit(id, |queue| {
            let applied = self.durable.applied(queue, own);
            queue.set_policies(own.clone(), applied.settings);
        });
        // Routes know whether a queue has limits.
        self.queue_changed(id);
        let consumers = self.queues.get(id).map(|queue| queue.consumers.all.clone());
        for id in consumers.iter().flatten() {
            self.offer_turn(*id);
        }
        consumers.is_some()
    }

    pub(super) fn new_transient_queue(
        &mut self,
        namespace: NamespaceId,
        name: Name,
        mut policies: QueuePolicies,
    ) -> QueueId {
        // Numbers of this opening: they wrap after 2³¹, and skip what is still there.
        let id = loop {
            let id = QueueId(self.volatile.next_transient | QueueId::TRANSIENT);
            self.volatile.next_transient = self.volatile.next_transient.wrapping_add(1);
            if !self.queues.all.contains_key(&id) {
                break id;
            }
        };
        policies.options.durable = false;
        self.volatile.routes.raise_name(namespace, name.as_str());
        self.add_queue(Queue::new(id, namespace, name, policies));
        id
    }

    /// A name for a queue that nobody has chosen: unique for ever, because it has the term.
    pub fn give_queue_name(&mut self) -> String {
        let number = self.volatile.names_given;
        self.volatile.names_given += 1;
        format!("{GIVEN}{}.{number}", self.durable.term)
    }

    /// Returns true if a name was given by this opening.
    fn is_given(&self, name: &str) -> bool {
        let number = name.strip_prefix(GIVEN).and_then(|rest| rest.split_once('.'));
        number.is_some_and(|(term, number)| {
            term.parse() == Ok(self.durable.term)
                && number.parse().is_ok_and(|number: u64| number < self.volatile.names_given)
        })
    }

    /// The first policy in which a queue differs from others; `None` if it does not, or is not
    /// there.
    pub fn queue_difference(
        &self,
        session: SessionId,
        name: &str,
        policies: &QueuePolicies,
    ) -> Option<&'static str> {
        let namespace = self.volatile.sessions.get(session.0)?.namespace;
        if let Some(id) = self.find_queue(namespace, name) {
            return policies.differing(self.queues.get(id)?.own_settings());
        }
        let (_, pending) = self.volatile.pending.queues.get(&(namespace, valid(name).ok()?))?;
        policies.differing(pending)
    }

    fn delete_queue(
        &mut self,
        id: QueueId,
        (if_empty, if_unused): (bool, bool),
        effects: &mut Effects,
    ) -> Result<Admission<'static>, Refusal> {
        let counts = self.counts(id).unwrap_or_default();
        let in_flight = self.queues.get(id).map_or(0, Queue::in_flight);
        let counts_unacked = !self.queue_policies(id).is_some_and(QueuePolicies::follows_rabbitmq);
        let unacked = if counts_unacked { counts.leased } else { 0 };
        if if_empty && counts.ready + counts.delayed + unacked + in_flight > 0 {
            return Err(Refusal::QueueNotEmpty);
        }
        if if_unused && counts.subscriptions > 0 {
            return Err(Refusal::QueueInUse);
        }
        if id.is_durable() {
            self.queue_changed(id);
            self.volatile.pending.gone_queues.insert(id);
            return Ok(Admission::Log(Record::QueueDeleted { id }));
        }
        self.delete_transient(id, effects);
        Ok(Admission::Done)
    }

    /// The broker ends, and all sessions with it. That takes no durable queue with it, whatever is
    /// in them: an orderly end keeps what a crash would keep.
    pub fn begin_close(&mut self) {
        self.volatile.is_closing = true;
    }

    /// Deletes an auto-delete queue if a session has ended its last subscription, unless an outage
    /// was the cause and the queue is meant to survive one.
    pub fn end_unused(&mut self, session: SessionId, id: QueueId) {
        let Some(queue) = self.queues.get(id) else { return };
        let is_excused = self.volatile.sessions.get(session.0).is_some_and(|it| it.is_excused);
        let stays =
            self.volatile.is_closing && id.is_durable() || is_excused && queue.policies.durable;
        if !stays && self.may_auto_delete(queue) {
            self.mark_deleted(id);
        }
    }

    /// Returns true for an auto-delete queue without consumers. Claims do not count.
    pub(crate) fn may_auto_delete(&self, queue: &Queue) -> bool {
        let is_passing = |id: &SubscriptionId| {
            self.volatile.subscriptions.get(id.0).is_some_and(|it| it.is_passing)
        };
        queue.policies.auto_delete && queue.consumers.all.iter().all(is_passing)
    }

    /// Lets a queue go. It cannot be found from now on; the record of a durable one follows with
    /// [`Self::write_settles`], a transient one goes with the next [`Self::delete_marked`].
    pub(crate) fn mark_deleted(&mut self, id: QueueId) {
        if id.is_durable() && !self.volatile.pending.gone_queues.insert(id) {
            return;
        }
        self.queue_changed(id);
        self.volatile.marked.push(id);
    }

    /// A durable queue that is to go, and whose record could not be written yet, is declared again:
    /// it stays. Otherwise the record of another queue of its name would come before its own.
    fn keep_after_all(&mut self, namespace: NamespaceId, name: &str) -> Result<(), Refusal> {
        let space = self.durable.namespaces.get(&namespace);
        let id = space.and_then(|space| space.queues.get(name));
        let mut marked = self.volatile.marked.iter().copied().enumerate();
        let Some((at, id)) = marked.find(|(_, marked)| Some(marked) == id) else { return Ok(()) };
        // Its messages belong to the previous owner.
        if self.queue_policies(id).is_some_and(|it| it.exclusive) {
            return Err(Refusal::QueueExclusive);
        }
        self.volatile.marked.swap_remove(at);
        self.volatile.pending.gone_queues.remove(&id);
        self.queue_changed(id);
        self.queues.edit(id, |queue| queue.keep(self.volatile.now_ms));
        Ok(())
    }

    /// Removes transient queues that are to go.
    pub fn delete_marked(&mut self, effects: &mut Effects) {
        if self.volatile.marked.is_empty() {
            return;
        }
        for id in self.volatile.marked.extract_if(.., |id| !id.is_durable()).collect::<Vec<_>>() {
            self.delete_transient(id, effects);
        }
    }

    /// Removes a transient queue with its messages and bindings.
    pub(crate) fn delete_transient(&mut self, id: QueueId, effects: &mut Effects) {
        self.queue_changed(id);
        let Some(queue) = self.take_queue(id, effects) else { return };
        let chunks = queue.stored.chunks;
        if chunks.alive() > STEP_MESSAGES_MAX as u64 {
            self.volatile.remains.push(chunks);
        } else {
            effects.freed.extend(chunks.iter().map(|entry| entry.seq));
        }
        self.volatile.transient_names.remove(&(queue.namespace, queue.name));
        for (exchange, _) in self.volatile.bindings.forget_target(Target::Queue(id)) {
            self.lost_binding(exchange);
        }
    }

    /// Takes a queue out: its subscriptions end, and their open deliveries.
    pub(crate) fn take_queue(&mut self, id: QueueId, effects: &mut Effects) -> Option<Queue> {
        let queue = self.queues.remove(id)?;
        self.note_departure(&queue);
        self.volatile.usage.queues.remove(&queue.namespace, 1);
        self.volatile.workers.retain(|_, worker| worker.task.queue != id);
        if let Some(owner) = queue.owner.and_then(|owner| self.volatile.sessions.get_mut(owner))
            && let Some(at) = owner.owned.iter().position(|owned| *owned == id)
        {
            owner.owned.swap_remove(at);
        }
        effects.note_left(Cause::QueueDeleted, queue.present());
        queue.note_dropped(Cause::QueueDeleted, queue.present(), effects);
        for subscription in &queue.consumers.all {
            self.drop_subscription(*subscription, effects);
        }
        Some(queue)
    }

    /// Ends one subscription of a queue that is gone.
    fn drop_subscription(&mut self, id: SubscriptionId, effects: &mut Effects) {
        let Some(mut subscription) = self.volatile.subscriptions.remove(id.0) else { return };
        while let Some(lease) = self.volatile.leases.first(subscription.open).map(|open| open.lease)
        {
            let open = self.volatile.leases.close(&mut subscription.open, lease);
            self.volatile.canceled.remove(&lease);
            if open.is_some_and(|open| open.is_watched) {
                self.volatile.note_closed(lease, Outcome::Gone(Cause::QueueDeleted), "");
            }
        }
        if let Some(alarm) = subscription.alarm_ms {
            self.volatile.alarms.remove(&(alarm, id));
        }
        if let Some(session) = self.volatile.sessions.get_mut(subscription.session) {
            session.subscriptions.retain(|other| *other != id);
            session.starved.retain(|other| *other != id);
            if subscription.is_counted() {
                let Credit { messages, bytes, .. } = subscription.credit;
                session.credit.close(messages, bytes);
            }
            if session.claims == Some(id) {
                session.claims = None;
            }
        }
        self.feed(subscription.session);
        if !subscription.is_ended {
            let session = subscription.session;
            let cause = Cause::QueueDeleted;
            effects.cancelled.push(Cancelled { session, subscription: id, cause });
        }
    }

    pub(crate) fn find_queue(&self, namespace: NamespaceId, name: &str) -> Option<QueueId> {
        let space = self.durable.namespaces.get(&namespace)?;
        let durable = space.queues.get(name).copied();
        if let Some(id) = durable
            && !self.volatile.pending.gone_queues.contains(&id)
        {
            return Some(id);
        }
        let key = (namespace, Name::new(name.as_bytes()).ok()?);
        self.volatile.transient_names.get(&key).copied()
    }

    /// A queue that does not belong to another session.
    pub(crate) fn find_open_queue(
        &self,
        (session, namespace): (SessionId, NamespaceId),
        name: &str,
    ) -> Result<QueueId, Refusal> {
        let id = self.find_queue(namespace, name).ok_or(Refusal::NoSuchQueue)?;
        if self.queues.get(id).is_some_and(|queue| self.is_shut_out(session, queue)) {
            return Err(Refusal::QueueExclusive);
        }
        Ok(id)
    }
}

pub(crate) fn valid(name: &str) -> Result<Name, Refusal> {
    Name::new(name.as_bytes()).map_err(|_| Refusal::BadName)
}
