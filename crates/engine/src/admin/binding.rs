//! Admits changes to exchanges and bindings, and deletes unused auto-delete exchanges.
//!
//! A binding to a durable queue or to an exchange is a record, and a binding to a transient queue
//! is volatile state. An auto-delete exchange is checked whenever one of its outgoing bindings is
//! removed, and is deleted by an ordinary record.

use crate::access::Operation;
use crate::admin::topology::valid;
use crate::consume::revocation::is_durable_group;
use crate::engine::Engine;
use crate::exchange::{
    ALL_TOPICS, BindTo, ExchangeKind, ExchangeOptions, ExchangeSpec, Key, Target, bindable,
    provided,
};
use crate::id::SessionId;
use crate::limits::{BINDINGS_MAX, EXCHANGES_MAX};
use crate::name::QueueId;
use crate::name::{ExchangeId, Name, NamespaceId};
use crate::queue::QueuePolicies;
use crate::record::Record;
use crate::refusal::Refusal;
use crate::state::topology::{Admission, Topology};

impl Engine {
    pub(crate) fn declare_exchange<'a>(
        &mut self,
        namespace: NamespaceId,
        name: &'a str,
        options: ExchangeOptions<'_>,
    ) -> Result<Admission<'a>, Refusal> {
        let same = |is: bool, then| if is { Ok(then) } else { Err(Refusal::DeclaredOtherwise) };
        if let Some(there) = self.exchange_named(namespace, name) {
            // An alternate that was declared over AMQP is not part of the spec.
            let named = there.extras.alternate.as_ref().map(Name::as_str);
            let alternate = options.alternate.filter(|it| Some(*it) != named);
            let spec = self.spec_of(namespace, ExchangeOptions { alternate, ..options })?;
            return same(there.spec == spec, Admission::Done);
        }
        let spec = self.spec_of(namespace, options)?;
        let key = (namespace, valid(name)?);
        if let Some((_, pending)) = self.volatile.pending.exchanges.get(&key) {
            return same(*pending == spec, Admission::Pending);
        }
        if self.durable.exchanges.len() + self.volatile.pending.exchanges.len() >= EXCHANGES_MAX {
            return Err(Refusal::TooManyExchanges);
        }
        // An AMQP connection cannot open without the built-in exchanges.
        if self.owns_name(namespace, name) && provided(name).is_none() {
            self.room_for_exchange(namespace)?;
        }
        let pending = &mut self.volatile.pending;
        let id = pending.next_exchange.max(self.durable.next_exchange);
        if id == u32::MAX {
            return Err(Refusal::TooManyExchanges);
        }
        pending.next_exchange = id + 1;
        let id = ExchangeId(id);
        pending.exchanges.insert(key, (id, spec));
        Ok(Admission::Log(Record::ExchangeDeclared { id, namespace, name, spec }))
    }

    pub(super) fn spec_of(
        &self,
        namespace: NamespaceId,
        options: ExchangeOptions<'_>,
    ) -> Result<ExchangeSpec, Refusal> {
        let ExchangeOptions { kind, is_internal, auto_delete, alternate } = options;
        let find = |name| self.find_exchange(namespace, name).ok_or(Refusal::NoSuchExchange);
        let alternate = alternate.map(find).transpose()?;
        Ok(ExchangeSpec { kind, is_internal, auto_delete, alternate })
    }

    /// The wire key of the first option by which an exchange that is there differs.
    pub fn exchange_difference(
        &self,
        session: SessionId,
        name: &str,
        options: ExchangeOptions<'_>,
    ) -> Option<&'static str> {
        let who = self.volatile.sessions.get(session.0)?;
        who.allow(Operation::Configure, name).ok()?;
        let there = self.exchange_named(who.namespace, name)?;
        let Ok(spec) = self.spec_of(who.namespace, options) else { return Some("alternate") };
        there.spec.differing(&spec)
    }

    /// How an exchange routes, for who may make this binding; `None` if it is not there, and for
    /// others.
    pub fn kind_of(
        &self,
        session: SessionId,
        exchange: &str,
        to: BindTo<'_>,
    ) -> Option<ExchangeKind> {
        self.permit_change(session, &Topology::Bind { exchange, to, key: b"" }).ok()?;
        self.kind_unchecked(session, exchange)
    }

    /// Returns true if an exchange of that name is there, whoever may use it.
    pub fn has_exchange(&self, session: SessionId, name: &str) -> bool {
        let who = self.volatile.sessions.get(session.0);
        who.is_some_and(|who| self.find_exchange(who.namespace, name).is_some())
    }

    /// Where a live subscription listens: an exchange that routes by key alone, to many.
    pub fn live_place(
        &self,
        session: SessionId,
        name: &str,
        key: &[u8],
    ) -> Result<(ExchangeId, ExchangeKind), Refusal> {
        let id = self.source_of(session, name, key)?;
        let there = self.durable.exchanges.get(&id).ok_or(Refusal::NoSuchExchange)?;
        let kind = there.spec.kind;
        match kind {
            ExchangeKind::Headers | ExchangeKind::Hash => Err(Refusal::NotSupported),
            _ if !bindable(kind, key) => Err(Refusal::BadBinding),
            _ => Ok((id, kind)),
        }
    }

    /// The number of an exchange from which a session may consume with that binding key.
    pub fn source_of(
        &self,
        session: SessionId,
        exchange: &str,
        key: &[u8],
    ) -> Result<ExchangeId, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        who.allow_hearing(exchange, key)?;
        self.find_exchange(who.namespace, exchange).ok_or(Refusal::NoSuchExchange)
    }

    /// Returns true if a queue has the messages of all topics that a key finds and no others: those
    /// who may hear these may share it.
    pub fn is_group(&self, session: SessionId, queue: &str, key: &str) -> bool {
        let namespace = self.volatile.sessions.get(session.0).map(|who| who.namespace);
        let found = namespace.and_then(|namespace| self.find_queue(namespace, queue));
        let is_open = |id: &QueueId| self.queue_policies(*id).is_some_and(is_shared_subscription);
        let Some(target) = found.filter(is_open).map(Target::Queue) else { return false };
        let is_of_group = |(exchange, of): (ExchangeId, &Key)| {
            let name = self.exchange_name(exchange).map(Name::as_str);
            name == Some(ALL_TOPICS) && **of == *key.as_bytes() || name == Some(key)
        };
        let both = [&self.durable.bindings, &self.volatile.bindings];
        let mut all = both.into_iter().flat_map(|bindings| bindings.leading_to(target)).peekable();
        all.peek().is_some() && all.all(is_of_group)
    }

    /// Lets a session share a queue that is a group's, or is not there yet, as long as it may hear
    /// what the group hears. Any other queue of that name is left to what is permitted besides.
    pub fn join_group(&mut self, session: SessionId, queue: &str, key: &str) {
        let is_group = self.is_group(session, queue, key);
        let Some(who) = self.volatile.sessions.get(session.0) else { return };
        let is_free = self.find_queue(who.namespace, queue).is_none();
        let Some(who) = self.volatile.sessions.get_mut(session.0) else { return };
        who.groups.retain(|(other, _)| **other != *queue);
        if is_group || is_free {
            who.groups.push((queue.into(), key.into()));
        }
    }

    /// Returns the key with which a session has joined the group of a queue.
    pub fn group_key(&self, session: SessionId, queue: &str) -> Option<&str> {
        let groups = &self.volatile.sessions.get(session.0)?.groups;
        groups.iter().find(|(name, _)| **name == *queue).map(|(_, key)| &**key)
    }

    pub(crate) fn delete_exchange(
        &mut self,
        namespace: NamespaceId,
        name: &str,
        if_unused: bool,
    ) -> Result<Admission<'static>, Refusal> {
        let id = self.find_exchange(namespace, name).ok_or(Refusal::NoSuchExchange)?;
        if if_unused && self.is_bound(id) {
            return Err(Refusal::ExchangeInUse);
        }
        self.exchange_changed(id);
        self.volatile.pending.gone_exchanges.insert(id);
        Ok(Admission::Log(Record::ExchangeDeleted { id }))
    }

    /// Returns true if a binding leads from an exchange, or is about to.
    pub(crate) fn is_bound(&self, id: ExchangeId) -> bool {
        self.durable.bindings.count(id) + self.volatile.bindings.count(id) > 0
            || self.volatile.pending.will_have_bindings(id)
    }

    /// Fails unless an exchange accepts a binding key. Returns the type of the exchange.
    pub(super) fn check_key(&self, id: ExchangeId, key: &[u8]) -> Result<ExchangeKind, Refusal> {
        let kind = self.durable.exchanges.get(&id).ok_or(Refusal::NoSuchExchange)?.spec.kind;
        if bindable(kind, key) { Ok(kind) } else { Err(Refusal::BadBinding) }
    }

    pub(crate) fn bind<'a>(
        &mut self,
        who: (SessionId, NamespaceId),
        exchange: &str,
        to: BindTo<'_>,
        key: &'a [u8],
    ) -> Result<Admission<'a>, Refusal> {
        let binding = self.found(who, (exchange, to, key))?;
        let (exchange, target, _) = binding;
        let kind = self.check_key(exchange, key)?;
        let is_there = || {
            let both = [&self.durable.bindings, &self.volatile.bindings];
            both.into_iter().any(|bindings| bindings.has(exchange, key, target))
        };
        match self.volatile.pending.is_bound(binding) {
            Some(true) => return Ok(Admission::Pending),
            None if is_there() => return Ok(Admission::Done),
            _ => {}
        }
        let there = self.durable.bindings.count(exchange) + self.volatile.bindings.count(exchange);
        if there + self.volatile.pending.bindings.len() >= BINDINGS_MAX {
            return Err(Refusal::TooManyBindings);
        }
        self.room_for_binding(who.1)?;
        match target {
            Target::Queue(queue) if !queue.is_durable() => {
                self.volatile.bindings.bind((exchange, who.1, kind), key, target);
                self.binding_changed(exchange, key);
                return Ok(Admission::Done);
            }
            _ => self.volatile.pending.will_be_bound(binding, true),
        }
        Ok(Admission::Log(match target {
            Target::Queue(queue) => Record::Bound { exchange, queue, key },
            Target::Exchange(to) => Record::ExchangeBound { from: exchange, to, key },
        }))
    }

    /// Returns true if a queue that is not there yet could be bound to an exchange with that key.
    pub fn could_bind(
        &self,
        session: SessionId,
        exchange: &str,
        key: &[u8],
    ) -> Result<(), Refusal> {
        let namespace = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?.namespace;
        let there = self.exchange_named(namespace, exchange).ok_or(Refusal::NoSuchExchange)?;
        if !bindable(there.spec.kind, key) {
            return Err(Refusal::BadBinding);
        }
        self.room_for_binding(namespace)
    }

    pub(crate) fn unbind<'a>(
        &mut self,
        who: (SessionId, NamespaceId),
        exchange: &str,
        to: BindTo<'_>,
        key: &'a [u8],
    ) -> Result<Admission<'a>, Refusal> {
        let binding = self.found(who, (exchange, to, key))?;
        let (exchange, target, _) = binding;
        if let Target::Queue(queue) = target
            && !queue.is_durable()
        {
            if !self.volatile.bindings.unbind(exchange, key, target) {
                return Err(Refusal::NoSuchBinding);
            }
            self.binding_changed(exchange, key);
            self.lost_binding(exchange);
            return Ok(Admission::Done);
        }
        let pending = self.volatile.pending.is_bound(binding);
        if !pending.unwrap_or_else(|| self.durable.bindings.has(exchange, key, target)) {
            return Err(Refusal::NoSuchBinding);
        }
        self.volatile.pending.will_be_bound(binding, false);
        Ok(Admission::Log(match target {
            Target::Queue(queue) => Record::Unbound { exchange, queue, key },
            Target::Exchange(to) => Record::ExchangeUnbound { from: exchange, to, key },
        }))
    }

    /// The binding that names mean, whether it is there or not.
    pub(crate) fn found<'a>(
        &self,
        who: (SessionId, NamespaceId),
        (exchange, to, key): (&str, BindTo<'_>, &'a [u8]),
    ) -> Result<(ExchangeId, Target, &'a [u8]), Refusal> {
        let find = |name| self.find_exchange(who.1, name).ok_or(Refusal::NoSuchExchange);
        let exchange = find(exchange)?;
        let target = match to {
            BindTo::Exchange(name) => Target::Exchange(find(name)?),
            BindTo::Queue(name) => Target::Queue(self.find_open_queue(who, name)?),
        };
        Ok((exchange, target, key))
    }

    /// A binding from an exchange is gone: perhaps it was the last one.
    pub(crate) fn lost_binding(&mut self, exchange: ExchangeId) {
        if self.is_unused(exchange) {
            self.volatile.unused_exchanges.insert(exchange);
        }
    }

    /// Returns true if an exchange goes because no binding leads from it any more.
    fn is_unused(&self, id: ExchangeId) -> bool {
        let there = self.durable.exchanges.get(&id);
        there.is_some_and(|there| there.spec.auto_delete && there.listeners.is_empty())
            && !self.volatile.pending.gone_exchanges.contains(&id)
            && !self.is_bound(id)
    }

    /// Returns true if the deletion of a queue or an exchange is due or has yet to be committed.
    pub fn has_pending_deletions(&self) -> bool {
        !self.volatile.unused_exchanges.is_empty()
            || !self.volatile.pending.gone_queues.is_empty()
            || !self.volatile.pending.gone_exchanges.is_empty()
    }

    /// Takes the next exchange that goes because no binding leads from it any more; its record is
    /// written now.
    pub(crate) fn take_unused_exchange(&mut self) -> Option<ExchangeId> {
        while let Some(id) = self.volatile.unused_exchanges.pop_first() {
            if self.is_unused(id) {
                self.exchange_changed(id);
                self.volatile.pending.gone_exchanges.insert(id);
                return Some(id);
            }
        }
        None
    }

    pub(crate) fn find_exchange(&self, namespace: NamespaceId, name: &str) -> Option<ExchangeId> {
        let id = *self.durable.namespaces.get(&namespace)?.exchanges.get(name)?;
        (!self.volatile.pending.gone_exchanges.contains(&id)).then_some(id)
    }
}

/// Returns true for the settings that an MQTT shared subscription gives its queue. A subscriber
/// that was declared in any other way needs the permission for its own name, on every protocol.
fn is_shared_subscription(policies: &QueuePolicies) -> bool {
    if policies.durable { is_durable_group(policies) } else { policies.auto_delete }
}
