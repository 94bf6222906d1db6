//! Resolves a destination to queues, following exchange-to-exchange bindings.
//!
//! The walk is breadth first and visits each exchange once, so cycles terminate. A queue receives a
//! message once, however many paths lead to it. An exchange with no matching binding passes the
//! message to its alternate exchange, which is also visited only once.
//!
//! Topics and the exchange [`ALL_TOPICS`] share one space. A message for a topic passes through the
//! exchange of that name without a key, and through `ALL_TOPICS` with the name as its key.
//! `ALL_TOPICS` in turn routes to the topic that the key names.
//!
//! A publisher resolves a destination once and caches the route until one of its version counters
//! increases ([`generations`](crate::exchange::generations)). A route that reaches a headers
//! exchange must be resolved for each message.

use crate::access::Operation;
use crate::access::Scope;
use crate::engine::Engine;
use crate::exchange::generations::{Generations, Slots, slot_of_binding};
use crate::exchange::hash::hashed_value;
use crate::exchange::{ALL_TOPICS, Exchange, ExchangeKind, Target, has_wildcard};
use crate::id::SessionId;
use crate::internal;
use crate::limits::{ROUTE_EXCHANGES_MAX, TARGETS_MAX};
use crate::message::{Header, Properties};
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::refusal::Refusal;
use crate::state::route::{Publish, Route, RouteBy, once, split_by_durability};
use crate::state::routing_table::RoutingItem;
use crate::state::session::Session;

/// How far a walk has come.
#[derive(Debug, Default)]
pub(super) struct Walk {
    pub(super) through: Vec<ExchangeId>,
    /// Where those begin that are entered with the name of a topic as the key.
    pub(super) with_name: Option<usize>,
    pub(super) queues: Vec<QueueId>,
    pub(super) is_branched: bool,
    needs_headers: bool,
}

impl Walk {
    /// Enters an exchange once with the same key; the first one is never entered again.
    fn enter(&mut self, exchange: ExchangeId) {
        let mut with_this_key = self.through.iter().skip(self.with_name.unwrap_or(0));
        if self.through.first() != Some(&exchange) && !with_this_key.any(|it| *it == exchange) {
            self.through.push(exchange);
        }
    }

    /// Follows a binding or an alternate.
    fn branch(&mut self, exchange: ExchangeId) {
        self.is_branched = true;
        self.enter(exchange);
    }
}

impl Engine {
    /// Finds out where messages for a destination go, and whether the session may send them.
    pub fn resolve(&self, session: SessionId, to: Publish<'_>) -> Result<Route, Refusal> {
        self.resolve_by(session, to, RouteBy::default())
    }

    /// Like [`Self::resolve`], for a message with these headers.
    pub fn resolve_with(
        &self,
        session: SessionId,
        to: Publish<'_>,
        headers: Option<&[Header<'_>]>,
    ) -> Result<Route, Refusal> {
        let properties = headers.map(|headers| Properties { headers, ..Properties::NONE });
        self.resolve_by(
            session,
            to,
            RouteBy { properties: properties.as_ref(), ..RouteBy::default() },
        )
    }

    /// Like [`Self::resolve`], for one message. If any of its keys is denied, all of it is.
    pub fn resolve_by(
        &self,
        session: SessionId,
        to: Publish<'_>,
        by: RouteBy<'_>,
    ) -> Result<Route, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        allow(who, to)?;
        for key in by.more_keys {
            match to {
                Publish::Queue(_) => allow(who, Publish::Queue(text(key)))?,
                Publish::Exchange(name, _) => allow(who, Publish::Exchange(name, key))?,
                Publish::Topic(_) => {}
            }
        }
        self.route(who.namespace, to, by)
    }

    /// Makes a route lead to those of the given queues that still exist.
    pub fn redirect(&self, mut route: Route, queues: &[QueueId]) -> Route {
        let existing: Vec<_> = queues.iter().filter_map(|id| self.queues.get(*id)).collect();
        route.set_queues(&existing.iter().map(|queue| queue.id).collect::<Vec<_>>());
        route.is_limited = existing.iter().any(|queue| queue.is_limited);
        route.counts_bodies = existing.iter().any(|queue| queue.policies.counts_bodies());
        route
    }

    /// Like [`Self::resolve_with`], without checking permissions.
    pub(crate) fn resolve_in(
        &self,
        namespace: NamespaceId,
        to: Publish<'_>,
        headers: &[Header<'_>],
        is_forwarded: bool,
    ) -> Result<Route, Refusal> {
        let properties = Some(&Properties { headers, ..Properties::NONE });
        self.route(namespace, to, RouteBy { more_keys: &[], properties, is_forwarded, plan: None })
    }

    /// Finds a route without checking permissions.
    pub(crate) fn route(
        &self,
        namespace: NamespaceId,
        to: Publish<'_>,
        by: RouteBy<'_>,
    ) -> Result<Route, Refusal> {
        let name = to.name();
        let slots = self.slots_in(namespace, to);
        let mut walk = Walk::default();
        let (mut exchange, mut is_undeclared) = (ExchangeId::DEFAULT, false);
        let is_unplanned = by.plan.is_none() && self.has_routing_table();
        let own_plan = is_unplanned.then(|| self.plan_in(namespace, to, by)).flatten();
        match (to, by.plan.or(own_plan.as_ref())) {
            (_, Some(plan)) => {
                walk.needs_headers =
                    is_unplanned && plan.reads_properties && by.properties.is_none();
                (exchange, is_undeclared) = self.walk_plan(&mut walk, (namespace, to), plan, by)?;
            }
            (Publish::Queue(_), None) => {
                let more = by.more_keys.iter().map(|key| text(key));
                let names = [name].into_iter().chain(more.filter(|it| !internal::is_internal(it)));
                walk.queues.extend(names.filter_map(|name| self.find_queue(namespace, name)));
                if walk.queues.is_empty() {
                    return Err(Refusal::NoSuchQueue);
                }
            }
            (Publish::Topic(_), None) => {
                let own = self.exchange_of_topic(namespace, name);
                exchange = self.walk_topic(
                    &mut walk,
                    (namespace, name, own),
                    RouteBy { more_keys: &[], ..by },
                )?;
                is_undeclared = own.is_none();
            }
            (Publish::Exchange(_, key), None) => {
                exchange = self.walk_exchange(&mut walk, (namespace, name, key), by)?;
            }
        }
        once(&mut walk.queues);
        let queues = || walk.queues.iter().filter_map(|id| self.queues.get(*id));
        let is_limited = queues().any(|it| it.is_limited);
        let counts_bodies = is_limited && queues().any(|it| it.policies.counts_bodies());
        let (durable, transient) = split_by_durability(&walk.queues);
        Ok(Route {
            slots,
            version: self.volatile.routes.at(slots),
            exchange,
            with_key: walk.with_name.unwrap_or(walk.through.len()),
            through: walk.through.into(),
            is_branched: walk.is_branched,
            is_undeclared,
            is_deserted: !is_undeclared
                && matches!(to, Publish::Topic(_))
                && self.volatile.deserted.contains(&exchange),
            durable,
            transient,
            is_limited,
            counts_bodies,
            needs_headers: walk.needs_headers,
            is_forwarded: by.is_forwarded,
        })
    }

    /// Follows a message that is published to an exchange, and returns the first that it enters.
    #[inline]
    fn walk_exchange(
        &self,
        walk: &mut Walk,
        (namespace, name, key): (NamespaceId, &str, &[u8]),
        by: RouteBy<'_>,
    ) -> Result<ExchangeId, Refusal> {
        // Before anything is bound to the exchange of all topics, it leads to these.
        let found = match self.find_exchange(namespace, name) {
            None if name == ALL_TOPICS => {
                // A shard can be without that exchange while another one has it.
                let keys = by.more_keys.iter().filter(|_| self.volatile.partition.is_some());
                let mut more = keys.filter_map(|key| Some((self.find_topic(namespace, key)?, key)));
                more.try_for_each(|(topic, key)| self.walk(walk, topic, key, by))?;
                self.find_topic(namespace, key)
            }
            found => Some(found.ok_or(Refusal::NoSuchExchange)?),
        };
        found.map_or(Ok(ExchangeId::DEFAULT), |id| self.walk(walk, id, key, by).map(|()| id))
    }

    /// What a route to a destination hangs on, whether there is one or not.
    pub fn slots(&self, session: SessionId, to: Publish<'_>) -> Slots {
        let who = self.volatile.sessions.get(session.0);
        who.map_or_else(Slots::default, |who| self.slots_in(who.namespace, to))
    }

    fn slots_in(&self, namespace: NamespaceId, to: Publish<'_>) -> Slots {
        let (name, key) = match to {
            Publish::Queue(name) => return Slots::of_name(namespace, name),
            Publish::Topic(name) => (name, &b""[..]),
            Publish::Exchange(name, key) => (name, key),
        };
        let slots_of = |found: Option<&Exchange>, name, key| match found {
            Some(there) => Slots::of(there.id, there.spec.kind, key),
            None => Slots::of_name(namespace, name),
        };
        let found = match to {
            Publish::Topic(_) => self.exchange_of_topic(namespace, name),
            _ => self.exchange_named(namespace, name),
        };
        let slots = slots_of(found, name, key);
        match to {
            Publish::Exchange(ALL_TOPICS, key) => match std::str::from_utf8(key) {
                Ok(topic) => {
                    let own = self.exchange_named(namespace, topic);
                    Slots::of_topic(slots_of(own, topic, b""), slots)
                }
                Err(_) => slots,
            },
            Publish::Topic(name) if found.is_none_or(Exchange::is_topic) => {
                let all = self.exchange_named(namespace, ALL_TOPICS);
                Slots::of_topic(slots, slots_of(all, ALL_TOPICS, name.as_bytes()))
            }
            _ => slots,
        }
    }

    /// The counters that routes hang on.
    pub fn generations(&self) -> &Generations {
        &self.volatile.routes
    }

    /// Returns true if a route still holds.
    pub fn is_current(&self, route: &Route) -> bool {
        route.version == self.volatile.routes.at(route.slots)
    }

    /// No kept route holds any more: what somebody may do has changed.
    pub fn forget_routes(&mut self) {
        self.volatile.routes.raise_all();
    }

    pub(crate) fn exchange_named(&self, namespace: NamespaceId, name: &str) -> Option<&Exchange> {
        self.durable.exchanges.get(&self.find_exchange(namespace, name)?)
    }

    /// The topic of which a key on [`ALL_TOPICS`] is the name.
    pub(super) fn find_topic(&self, namespace: NamespaceId, key: &[u8]) -> Option<ExchangeId> {
        let found = self.exchange_named(namespace, std::str::from_utf8(key).ok()?);
        found.filter(|there| there.is_topic()).map(|there| there.id)
    }

    /// Returns the exchange that stands for a topic on a route, whichever way it was named.
    pub fn topic_exchange(&self, route: &Route, name: &[u8]) -> ExchangeId {
        let first = self.durable.exchanges.get(&route.exchange);
        first.and_then(|it| self.find_topic(it.namespace, name)).unwrap_or(route.exchange)
    }

    fn find_all_topics(&self, namespace: NamespaceId) -> Option<ExchangeId> {
        let found = self.exchange_named(namespace, ALL_TOPICS);
        found.filter(|there| there.has_all_topics()).map(|there| there.id)
    }

    /// Follows a message for a topic, of which `own` is the exchange if it was declared. Gives the
    /// exchange that it comes through first.
    fn walk_topic(
        &self,
        walk: &mut Walk,
        (namespace, name, own): (NamespaceId, &str, Option<&Exchange>),
        by: RouteBy<'_>,
    ) -> Result<ExchangeId, Refusal> {
        if let Some(own) = own {
            self.walk(walk, own.id, b"", by)?;
            if !own.is_topic() {
                // An exchange of another kind can be published to like a topic, but is none.
                // Its listeners could mistake the message for that of an undeclared topic.
                let is_local = self.listeners_of(own).is_empty();
                return if is_local { Ok(own.id) } else { Err(Refusal::CrossShard) };
            }
        } else if has_wildcard(name.as_bytes()) && self.owns_name(namespace, name) {
            // A pattern is for those who listen. Only its owner knows that it was not declared.
            return Err(Refusal::NoSuchTopic);
        }
        let all = self.find_all_topics(namespace);
        if let Some(all) = all {
            walk.with_name = Some(walk.through.len());
            self.walk(walk, all, name.as_bytes(), by)?;
        }
        own.map(|own| own.id).or(all).ok_or(Refusal::NoSuchTopic)
    }

    /// Follows a message from one exchange on.
    fn walk(
        &self,
        walk: &mut Walk,
        first: ExchangeId,
        key: &[u8],
        by: RouteBy<'_>,
    ) -> Result<(), Refusal> {
        let entrance = self.durable.exchanges.get(&first);
        if !by.is_forwarded && entrance.is_some_and(|there| there.spec.is_internal) {
            return Err(Refusal::ExchangeInternal);
        }
        let mut found = Vec::with_capacity(4);
        let mut at = walk.through.len();
        walk.through.reserve_exact(1);
        walk.enter(first);
        while let Some(id) = walk.through.get(at) {
            at += 1;
            let exchange = self.durable.exchanges.get(id);
            let Some(exchange) = exchange.filter(|there| !self.is_going(there.id)) else {
                continue;
            };
            if by.properties.is_none() && exchange.reads_properties() {
                walk.needs_headers = true;
                continue;
            }
            found.clear();
            self.find_all_targets(exchange, key, by, &mut found);
            if found.is_empty()
                && let Some(alternate) = self.alternate_of(exchange)
            {
                walk.branch(alternate);
            }
            for target in &found {
                match target {
                    Target::Queue(queue) => walk.queues.push(*queue),
                    Target::Exchange(exchange) => walk.branch(*exchange),
                }
            }
            if exchange.has_all_topics() {
                for key in [&key].into_iter().chain(by.more_keys) {
                    if let Some(topic) = self.find_topic(exchange.namespace, key) {
                        walk.enter(topic);
                    }
                }
            }
            if walk.queues.len() > TARGETS_MAX {
                once(&mut walk.queues);
            }
            if walk.queues.len() > TARGETS_MAX || walk.through.len() > ROUTE_EXCHANGES_MAX {
                return Err(Refusal::TooManyTargets);
            }
        }
        if entrance.is_some_and(|there| there.extras.is_delayed) {
            self.hold_if_delayed(walk, first, by);
        }
        Ok(())
    }

    /// Diverts a message that is not due yet into the queue of its delayed exchange.
    #[cold]
    fn hold_if_delayed(&self, walk: &mut Walk, exchange: ExchangeId, by: RouteBy<'_>) {
        walk.needs_headers |= by.properties.is_none();
        let due_ms = by.properties.and_then(|it| it.deliver_at_ms);
        if due_ms.is_some_and(|due_ms| due_ms > self.volatile.now_ms)
            && let Some(queue) = self.holding_queue(exchange)
        {
            walk.queues = vec![queue];
        }
    }

    /// Returns the alternate of an exchange, if it exists.
    pub(crate) fn alternate_of(&self, exchange: &Exchange) -> Option<ExchangeId> {
        let named =
            || self.find_exchange(exchange.namespace, exchange.named_alternate.as_ref()?.as_str());
        exchange.spec.alternate.or_else(named)
    }

    /// Like [`Self::find_targets`], for all keys of a message. A hash exchange chooses one target.
    #[inline]
    pub(super) fn find_all_targets(
        &self,
        exchange: &Exchange,
        key: &[u8],
        by: RouteBy<'_>,
        found: &mut Vec<Target>,
    ) {
        let properties = by.properties.unwrap_or(&Properties::NONE);
        let is_hash = exchange.spec.kind == ExchangeKind::Hash;
        if is_hash && exchange.reads_properties() {
            return self.find_targets(
                exchange,
                &hashed_value(&exchange.extras, properties),
                &[],
                found,
            );
        }
        self.find_targets(exchange, key, properties.headers, found);
        if matches!(exchange.spec.kind, ExchangeKind::Direct | ExchangeKind::Topic) {
            for key in by.more_keys {
                self.find_targets(exchange, key, &[], found);
                found.sort_unstable();
                found.dedup();
            }
        }
    }

    /// Where one exchange sends a message, but for what is about to go.
    pub(crate) fn find_targets(
        &self,
        exchange: &Exchange,
        key: &[u8],
        headers: &[Header<'_>],
        found: &mut Vec<Target>,
    ) {
        let pending = &self.volatile.pending;
        let stays = |target: Target| match target {
            Target::Queue(id) => !pending.gone_queues.contains(&id),
            Target::Exchange(id) => !pending.gone_exchanges.contains(&id),
        };
        let both = [&self.durable.bindings, &self.volatile.bindings];
        let tables = both.into_iter().filter_map(|bindings| bindings.of(exchange.id));
        if exchange.spec.kind == ExchangeKind::Hash {
            let chosen = tables.filter_map(|table| table.choose(key, stays));
            let best = chosen.reduce(|best, next| if next.0.beats(best.0) { next } else { best });
            found.extend(best.map(|(_, target)| target));
            return;
        }
        for table in tables {
            table.find(key, headers, found);
        }
        if !pending.gone_queues.is_empty() || !pending.gone_exchanges.is_empty() {
            found.retain(|target| stays(*target));
        }
    }

    fn is_going(&self, exchange: ExchangeId) -> bool {
        self.volatile.pending.gone_exchanges.contains(&exchange)
    }

    /// Routes that a binding is about have to be found again.
    pub(crate) fn binding_changed(&mut self, exchange: ExchangeId, key: &[u8]) {
        let Some(there) = self.durable.exchanges.get(&exchange) else { return };
        if self.is_fed(exchange) {
            self.volatile.routes.raise_all();
        } else {
            self.volatile.routes.raise(slot_of_binding(exchange, there.spec.kind, key));
        }
    }

    /// Routes through an exchange have to be found again.
    pub(crate) fn exchange_changed(&mut self, exchange: ExchangeId) {
        self.mark_unreported(RoutingItem::Exchange(exchange));
        if self.is_fed(exchange) {
            self.volatile.routes.raise_all();
        } else {
            self.volatile.routes.raise_exchange(exchange);
        }
    }

    /// Notes that an exchange has lost a durable queue, which its routes show.
    pub(crate) fn desert(&mut self, exchange: ExchangeId) {
        if self.volatile.deserted.insert(exchange) {
            self.volatile.routes.raise_exchange(exchange);
        }
    }

    /// Routes to a queue, and to what its name may mean, have to be found again.
    pub(crate) fn queue_changed(&mut self, id: QueueId) {
        if let Some(queue) = self.queues.get(id) {
            self.volatile.routes.raise_name(queue.namespace, queue.name.as_str());
        }
        let target = Target::Queue(id);
        let both = [&self.durable.bindings, &self.volatile.bindings];
        let leading = both.into_iter().flat_map(|bindings| bindings.leading_to(target));
        let leading: Vec<_> = leading.map(|(exchange, key)| (exchange, key.clone())).collect();
        for (exchange, key) in leading {
            self.binding_changed(exchange, &key);
        }
    }

    /// Routes to the name of an exchange that is new have to be found again.
    pub(crate) fn exchange_appeared(&mut self, namespace: NamespaceId, name: &str) {
        let all = self.find_all_topics(namespace);
        if all.is_some_and(|all| self.is_bound_to(all)) || self.is_named_alternate(namespace, name)
        {
            self.volatile.routes.raise_all();
        } else {
            self.volatile.routes.raise_name(namespace, name);
        }
    }

    /// Returns true if other exchanges send messages to that one, be it as a topic.
    fn is_fed(&self, exchange: ExchangeId) -> bool {
        let there = self.durable.exchanges.get(&exchange).filter(|there| there.is_topic());
        let all = there.and_then(|there| self.find_all_topics(there.namespace));
        self.is_bound_to(exchange) || all.is_some_and(|all| self.is_bound_to(all))
    }

    fn is_named_alternate(&self, namespace: NamespaceId, name: &str) -> bool {
        Name::new(name.as_bytes())
            .is_ok_and(|it| self.durable.named_alternates.of(&(namespace, it)) > 0)
    }

    fn is_bound_to(&self, exchange: ExchangeId) -> bool {
        let there = self.durable.exchanges.get(&exchange);
        // An exchange of any other shard can lead to it.
        self.volatile.routing_table.is_started()
            || self.durable.alternates.contains_key(&exchange)
            || there.is_some_and(|it| self.is_named_alternate(it.namespace, it.name.as_str()))
            || self.durable.bindings.leading_to(Target::Exchange(exchange)).next().is_some()
    }
}

/// A routing key that is not UTF-8 names no queue.
fn text(key: &[u8]) -> &str {
    std::str::from_utf8(key).unwrap_or_default()
}

/// Checks the permission to publish to a destination.
fn allow(who: &Session, to: Publish<'_>) -> Result<(), Refusal> {
    let topic = match to {
        Publish::Queue(name) => return who.allow_publishing(Scope::Queue, name),
        Publish::Exchange(ALL_TOPICS, _) if who.may_publish(Scope::Exchange, ALL_TOPICS) => {
            return Ok(());
        }
        // The routing key names a topic, and the permission for that topic is enough.
        Publish::Exchange(ALL_TOPICS, key) => std::str::from_utf8(key).unwrap_or(ALL_TOPICS),
        Publish::Topic(name) => name,
        Publish::Exchange(name, _) => return who.allow_publishing(Scope::Exchange, name),
    };
    if who.may_publish(Scope::Key, topic) {
        Ok(())
    } else {
        Err(who.deny(Operation::Publish, "topic", Some(topic)))
    }
}
