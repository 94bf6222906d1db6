//! Paginated lists of the objects in a session's namespace, sorted by name, and lookups of single
//! objects. `connections.rs` lists sessions and subscriptions.
//!
//! A page starts after a given name and examines at most [`LOOKED_AT_MAX`] names or bindings,
//! whether or not the session may see them. This limits the cost of one step, however many objects
//! exist.

use crate::access::Operation;
use crate::engine::Engine;
use crate::exchange::{BindTo, Exchange, ExchangeKind, ExchangeSpec, Key, Target};
use crate::id::SessionId;
use crate::internal;
use crate::limits::LOOKED_AT_MAX;
use crate::name::{ExchangeId, Name, NamespaceId, QueueId, in_namespace};
use crate::queue::{Queue, QueueCounts, QueueOptions, QueuePolicies};
use crate::refusal::Refusal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound;

/// An entry in the list of queues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedQueue {
    /// The queue's own basic settings, before policies are applied.
    pub options: QueueOptions,
    /// All of the queue's own settings, before policies are applied.
    pub policies: QueuePolicies,
    /// Its message and subscription counts.
    pub counts: QueueCounts,
    /// The session that has exclusive use of it.
    pub owner: Option<SessionId>,
}

/// An entry in the list of exchanges.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedExchange {
    /// Its options.
    pub spec: ExchangeSpec,
    /// The name of its alternate exchange, if that still exists.
    pub alternate: Option<Name>,
    /// The number of its outgoing bindings.
    pub bindings: u64,
}

/// An entry in the list of bindings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedBinding {
    /// The source exchange.
    pub exchange: Name,
    /// The type of the source exchange.
    pub kind: ExchangeKind,
    /// The binding key, whose meaning depends on the exchange type.
    pub key: Key,
    /// The destination queue or exchange.
    pub target: Target,
    /// The name of the destination.
    pub to: Name,
}

/// A cursor in the list of bindings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingPlace {
    /// The source exchange.
    pub exchange: Name,
    /// The last binding of that exchange that was visited. `None` means after all of its bindings.
    pub at: Option<(Key, Target)>,
}

impl ListedQueue {
    fn of(queue: &Queue) -> Self {
        let (counts, owner) = (queue.counts(), queue.owner.map(SessionId));
        let policies = queue.own_settings().clone();
        Self { options: policies.options, policies, counts, owner }
    }
}

/// A part of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part<T> {
    /// What the session may see of it, in order.
    pub items: Vec<(Name, T)>,
    /// Behind which name it goes on, if it does.
    pub more: Option<Name>,
}

impl<T> Part<T> {
    /// Lists the visible ones among the first `limit - 1` names. One more name means that the list
    /// continues.
    fn of<'a, I>(
        names: impl IntoIterator<Item = (&'a Name, I)>,
        limit: usize,
        visible: impl Fn(&Name, I) -> Option<T>,
    ) -> Self {
        let (mut names, mut items, mut last) = (names.into_iter(), Vec::new(), None);
        for (name, id) in names.by_ref().take(limit - 1) {
            last = Some(name);
            items.extend(visible(name, id).map(|item| (name.clone(), item)));
        }
        Self { items, more: names.next().and(last).cloned() }
    }
}

impl Engine {
    /// Lists at most `count` queues after a name, without the internal ones.
    pub fn list_queues(
        &self,
        session: SessionId,
        after: Option<&str>,
        count: usize,
    ) -> Result<Part<ListedQueue>, Refusal> {
        // One page looks at a limited number of names, so the internal ones are skipped as a block.
        let (mut items, mut skipped) = (Vec::new(), None::<String>);
        loop {
            let left = count.saturating_sub(items.len()).max(1);
            let part = self.list_all_queues(session, skipped.as_deref().or(after), left)?;
            let found = part.items.into_iter();
            items.extend(found.filter(|(name, _)| !internal::is_internal(name.as_str())));
            let prefix = part.more.as_ref().and_then(|last| internal::prefix_of(last.as_str()));
            match prefix.map(|prefix| format!("{prefix}{}", char::MAX)) {
                Some(end) if skipped.as_ref() != Some(&end) => skipped = Some(end),
                _ => return Ok(Part { items, more: part.more }),
            }
        }
    }

    /// Like [`Self::list_queues`], with the internal queues.
    pub fn list_all_queues(
        &self,
        session: SessionId,
        after: Option<&str>,
        count: usize,
    ) -> Result<Part<ListedQueue>, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        if !self.durable.namespaces.contains_key(&who.namespace) {
            return Err(Refusal::NoSuchNamespace);
        }
        let limit = count.min(LOOKED_AT_MAX) + 1;
        let found = self.names_behind(who.namespace, after, limit);
        Ok(Part::of(found, limit, |_, id| {
            let queue = self.queues.get(id)?;
            who.allow_queue(session.0, Operation::Inspect, queue)
                .ok()
                .map(|()| ListedQueue::of(queue))
        }))
    }

    /// Names of queues in a namespace behind one, at most `limit`.
    pub(crate) fn names_behind(
        &self,
        namespace: NamespaceId,
        after: Option<&str>,
        limit: usize,
    ) -> BTreeMap<&Name, QueueId> {
        // The names of durable and of transient queues never meet.
        let durable = self.durable.namespaces.get(&namespace).into_iter().flat_map(|space| {
            space.queues.range::<str, _>((range_after(after), Bound::Unbounded)).take(limit)
        });
        let transient = in_namespace(&self.volatile.transient_names, namespace, after).take(limit);
        let mut found: BTreeMap<&Name, QueueId> =
            durable.chain(transient).map(|(name, id)| (name, *id)).collect();
        while found.len() > limit {
            found.pop_last();
        }
        found
    }

    /// One queue as it is listed; also one that is exclusive to another session.
    pub fn list_queue(&self, session: SessionId, name: &str) -> Result<ListedQueue, Refusal> {
        let id = self.queue_seen(session, name)?;
        let queue = self.queues.get(id).ok_or(Refusal::NoSuchQueue)?;
        Ok(ListedQueue::of(queue))
    }

    /// The number of a queue that the session may look at.
    pub(crate) fn queue_seen(&self, session: SessionId, name: &str) -> Result<QueueId, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let id = self.find_queue(who.namespace, name);
        match id.and_then(|id| self.queues.get(id)) {
            Some(queue) => who.allow_queue(session.0, Operation::Inspect, queue)?,
            None => who.allow(Operation::Inspect, name)?,
        }
        id.ok_or(Refusal::NoSuchQueue)
    }

    /// Namespaces that the session's user may enter, behind a name, at most `count`.
    pub fn list_namespaces(
        &self,
        session: SessionId,
        after: Option<&str>,
        count: usize,
    ) -> Result<Part<()>, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let start = range_after(after);
        let count = count.clamp(1, LOOKED_AT_MAX);
        let names = self.durable.namespace_names.range::<str, _>((start, Bound::Unbounded));
        let names = names.filter(|(_, id)| !self.durable.is_deleted(**id)).map(|(name, _)| name);
        let mut names: Vec<&Name> =
            names.filter(|name| who.principal.may_enter(name.as_str())).take(count + 1).collect();
        let is_cut = names.len() > count;
        names.truncate(count);
        let more = names.last().filter(|_| is_cut).map(|name| Name::clone(name));
        Ok(Part { items: names.into_iter().map(|name| (name.clone(), ())).collect(), more })
    }

    /// Returns up to `count` bindings after a cursor, in the order of their exchanges' names. `of`
    /// selects those that lead to a queue, or to or from an exchange. If `is_included`, a cursor
    /// that has only an exchange is before that exchange's bindings instead of after them.
    pub fn list_bindings_from(
        &self,
        session: SessionId,
        of: Option<BindTo<'_>>,
        (after, is_included): (Option<&BindingPlace>, bool),
        count: usize,
    ) -> Result<(Vec<ListedBinding>, Option<BindingPlace>), Refusal> {
        let of = of.map(|of| self.target_of(session, of)).transpose()?;
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let space = self.durable.namespaces.get(&who.namespace).ok_or(Refusal::NoSuchNamespace)?;
        let first = after.map_or(Bound::Unbounded, |after| match after.at {
            None if !is_included => Bound::Excluded(after.exchange.as_str()),
            _ => Bound::Included(after.exchange.as_str()),
        });
        let mut found = Vec::new();
        let (mut last, mut left) = (None, LOOKED_AT_MAX);
        for (name, id) in space.exchanges.range::<str, _>((first, Bound::Unbounded)) {
            if left == 0 {
                return Ok((found, last));
            }
            left -= 1;
            let there = self.durable.exchanges.get(id);
            let there = there.filter(|_| who.may(Operation::Inspect, name.as_str()));
            if let Some(there) = there {
                let behind = after.filter(|after| after.exchange == *name);
                let behind = behind.and_then(|after| after.at.as_ref());
                let behind = behind.map(|(key, target)| (&key[..], *target));
                let max = if of.is_some() { left } else { left.min(count.max(1) - found.len()) };
                for (key, target) in self.bindings_behind(*id, behind, max + 1) {
                    if found.len() >= count.max(1) || left == 0 {
                        return Ok((found, last));
                    }
                    left -= 1;
                    let at = Some((key.clone(), target));
                    last = Some(BindingPlace { exchange: name.clone(), at });
                    let is_wanted = of.is_none_or(|of| of == Target::Exchange(*id))
                        && self.is_listed(session, target);
                    if is_wanted || of == Some(target) {
                        found.extend(self.listed_binding(there, key, target));
                    }
                }
            }
            last = Some(BindingPlace { exchange: name.clone(), at: None });
        }
        Ok((found, None))
    }

    /// Returns the ID of an exchange and its first binding keys. This checks no permission.
    pub fn binding_keys(
        &self,
        session: SessionId,
        exchange: &str,
        count: usize,
    ) -> Option<(ExchangeId, Vec<Key>)> {
        let id = self.find_exchange(self.session(session).ok()?.namespace, exchange)?;
        Some((id, self.bindings_behind(id, None, count).into_iter().map(|it| it.0).collect()))
    }

    /// Returns true if a list of bindings may name their destination.
    fn is_listed(&self, session: SessionId, target: Target) -> bool {
        let Some(who) = self.volatile.sessions.get(session.0) else { return false };
        match target {
            Target::Queue(id) => self.queues.get(id).is_some_and(|queue| {
                !internal::is_internal(queue.name.as_str())
                    && who.allow_queue(session.0, Operation::Inspect, queue).is_ok()
            }),
            Target::Exchange(id) => self
                .exchange_name(id)
                .is_some_and(|name| who.may(Operation::Inspect, name.as_str())),
        }
    }

    pub(crate) fn listed_binding(
        &self,
        from: &Exchange,
        key: Key,
        target: Target,
    ) -> Option<ListedBinding> {
        let to = match target {
            Target::Queue(id) => self.queues.get(id)?.name.clone(),
            Target::Exchange(id) => self.exchange_name(id)?.clone(),
        };
        Some(ListedBinding { exchange: from.name.clone(), kind: from.spec.kind, key, target, to })
    }

    /// The next bindings of an exchange, durable and transient ones in one order.
    fn bindings_behind(
        &self,
        exchange: ExchangeId,
        after: Option<(&[u8], Target)>,
        wanted: usize,
    ) -> Vec<(Key, Target)> {
        let tables = [self.durable.bindings.of(exchange), self.volatile.bindings.of(exchange)];
        let parts = tables.into_iter().flatten().flat_map(|table| table.after(after).take(wanted));
        let mut all: Vec<_> = parts.map(|(key, target)| (key.clone(), target)).collect();
        all.sort_unstable();
        all.truncate(wanted);
        all
    }

    /// Exchanges and topics behind a name, at most `count`, each with the name of its alternate.
    pub fn list_exchanges(
        &self,
        session: SessionId,
        after: Option<&str>,
        count: usize,
    ) -> Result<Part<ListedExchange>, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let space = self.durable.namespaces.get(&who.namespace).ok_or(Refusal::NoSuchNamespace)?;
        let limit = count.min(LOOKED_AT_MAX) + 1;
        let behind = space.exchanges.range::<str, _>((range_after(after), Bound::Unbounded));
        Ok(Part::of(behind, limit, |name, id| {
            let exchange = self.durable.exchanges.get(id)?;
            who.may(Operation::Inspect, name.as_str()).then(|| self.listed_exchange(exchange))
        }))
    }

    /// One exchange or topic as it is listed.
    pub fn list_exchange(&self, session: SessionId, name: &str) -> Result<ListedExchange, Refusal> {
        let id = self.exchange_of(session, Operation::Inspect, name)?;
        let exchange = self.durable.exchanges.get(&id).ok_or(Refusal::NoSuchExchange)?;
        Ok(self.listed_exchange(exchange))
    }

    fn listed_exchange(&self, exchange: &Exchange) -> ListedExchange {
        let Exchange { id, spec, .. } = *exchange;
        let alternate = spec
            .alternate
            .and_then(|id| self.exchange_name(id))
            .or(exchange.extras.alternate.as_ref())
            .cloned();
        let bindings = self.durable.bindings.count(id) + self.volatile.bindings.count(id);
        ListedExchange { spec, alternate, bindings: bindings as u64 }
    }
}

fn range_after(after: Option<&str>) -> Bound<&str> {
    after.map_or(Bound::Unbounded, Bound::Excluded)
}
