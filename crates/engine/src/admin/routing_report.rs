//! Finds the differences between a shard's exchanges and bindings and the routing table.

use crate::engine::Engine;
use crate::exchange::{ExchangeExtras, ExchangeSpec, Target};
use crate::id::SessionId;
use crate::name::ExchangeId;
use crate::partition::ShardSet;
use crate::publish::planned::checksum;
use crate::setting::accounts::Accounts;
use crate::state::routing_table::{ExchangePlace, RoutingEntry, RoutingItem, RoutingTable};
use std::collections::BTreeSet;

/// A shard, one of its items, and the entry for that item unless it is gone.
pub type RoutingChange = ((u16, RoutingItem), Option<RoutingEntry>);

impl Engine {
    /// Returns this engine's copy of the routing table.
    pub fn routing_table(&self) -> &RoutingTable {
        &self.volatile.routing_table
    }

    /// Returns the stored form of the routing table, which only shard 0 has.
    pub fn stored_routes(&self) -> &Accounts {
        &self.durable.routes
    }

    /// Updates the copy of the routing table, or replaces it if `is_whole` is set.
    pub fn update_routing_table(&mut self, changes: Vec<RoutingChange>, is_whole: bool) {
        if is_whole {
            (self.volatile.routing_table, self.volatile.unreported) = Default::default();
        }
        for (key, entry) in changes {
            // This can be a late report, or one of an earlier leader.
            if key.0 == self.shard() {
                self.mark_unreported(key.1.clone());
            }
            self.volatile.routing_table.set(key, entry);
        }
        self.forget_routes();
    }

    /// Notes that an exchange has a live subscriber.
    pub fn note_subscriber(&mut self, exchange: ExchangeId) {
        if self.volatile.partition.is_some() && self.volatile.subscribed.insert(exchange) {
            self.mark_unreported(RoutingItem::Subscribers(exchange));
        }
    }

    /// Notes which exchanges no longer have a live subscriber.
    pub fn forget_subscribers(&mut self, has_none: impl FnMut(&ExchangeId) -> bool) {
        let unused: Vec<_> = self.volatile.subscribed.extract_if(.., has_none).collect();
        for exchange in unused {
            self.mark_unreported(RoutingItem::Subscribers(exchange));
        }
    }

    /// Returns up to `count` changes that the routing table needs. They are returned again until
    /// the copy has them.
    pub fn unreported(&mut self, count: usize) -> Vec<RoutingChange> {
        let (here, is_first) = (self.shard(), self.volatile.unreported.is_none());
        let mut items = self.volatile.unreported.take().unwrap_or_default();
        for bindings in [&mut self.durable.bindings, &mut self.volatile.bindings] {
            let changed = bindings.changed.replace(Vec::new()).filter(|_| !is_first);
            for (to, from, key) in changed.unwrap_or_else(|| bindings.to.iter().cloned().collect())
            {
                items.extend([RoutingItem::Binding(to, from, key), RoutingItem::Subscribers(from)]);
            }
        }
        let (entries, mut changes) = (&self.volatile.routing_table.entries, Vec::new());
        if is_first {
            items.extend(entries.keys().filter(|it| it.0 == here).map(|it| it.1.clone()));
            items.extend(self.durable.exchanges.keys().copied().map(RoutingItem::Exchange));
            items.extend(self.volatile.subscribed.iter().copied().map(RoutingItem::Subscribers));
            items.insert(RoutingItem::Ready);
        }
        while changes.len() < count
            && let Some(key) = items.pop_first().map(|item| (here, item))
        {
            let new = self.routing_entry(&key.1);
            changes.extend((entries.get(&key) != new.as_ref()).then_some((key, new)));
        }
        items.extend(changes.iter().map(|((_, item), _)| item.clone()));
        self.volatile.unreported = Some(items);
        changes
    }

    /// Notes the ID that a home has given to a session's connection. It is unique in the cluster,
    /// and the same on all shards. A connection that owns a queue also has a session on shard 0.
    pub fn set_id_at_home(&mut self, session: SessionId, id: Option<SessionId>) {
        if let Some(who) = self.volatile.sessions.get_mut(session.0) {
            who.id_at_home = id;
        }
    }

    /// Returns the entries of stopped shards whose connections have ended: all live subscribers,
    /// and the bindings of exclusive queues. Only shard 0 knows the connections.
    pub fn abandoned_routes(&self, stopped: ShardSet) -> Vec<RoutingChange> {
        let open: BTreeSet<_> = self.volatile.sessions.iter().map(|it| it.1.id_at_home).collect();
        let entries = self.volatile.routing_table.entries.iter().filter(|it| stopped.has(it.0.0));
        let abandoned = entries.filter(|(_, entry)| match entry {
            RoutingEntry::Binding(.., owner @ Some(_)) => !open.contains(owner),
            other => matches!(other, RoutingEntry::Subscribers(_)),
        });
        abandoned.map(|(key, _)| (key.clone(), None)).collect()
    }

    /// Returns the exchange that will lose a binding when the table gets a change.
    pub fn unbound_by(&self, (key, new): &RoutingChange) -> Option<ExchangePlace> {
        let table = self.routing_table();
        let RoutingEntry::Binding(source, ..) = table.entries.get(key)? else { return None };
        table.exchanges.get(source).copied().filter(|_| new.is_none())
    }

    /// Returns what the routing table should have for an item.
    fn routing_entry(&self, item: &RoutingItem) -> Option<RoutingEntry> {
        use RoutingItem::{Binding, Exchange, Subscribers};
        let (Binding(_, id, _) | Subscribers(id) | Exchange(id)) = *item else {
            return Some(RoutingEntry::Ready(self.first_planned_seq().min(self.next_seq())));
        };
        let exchange = self.durable.exchanges.get(&id)?;
        let name = (self.namespace_name(exchange.namespace)?, exchange.name.clone());
        let is_copy = !self.owns_name(exchange.namespace, exchange.name.as_str());
        let matches_itself = self.matches_itself(exchange);
        match item {
            Binding(target, _, key) => {
                let (checksum, owner) = match target {
                    // An alternate depends on whether any queue matches.
                    Target::Queue(_) if matches_itself && exchange.named_alternate.is_none() => {
                        return None;
                    }
                    Target::Queue(id) => self.queues.get(*id).map(|it| (checksum(it), it.owner))?,
                    Target::Exchange(_) => (0, None),
                };
                let both = [&self.durable.bindings, &self.volatile.bindings];
                let owner = owner.and_then(|it| self.volatile.sessions.get(it)?.id_at_home);
                let entry =
                    RoutingEntry::Binding(name, exchange.spec.kind, checksum, is_copy, owner);
                both.iter().any(|it| it.has(id, key, *target)).then_some(entry)
            }
            Subscribers(_) => {
                let is_bound = matches_itself && self.is_bound(id);
                let has_any = is_bound || self.volatile.subscribed.contains(&id);
                has_any.then_some(RoutingEntry::Subscribers(name))
            }
            _ => {
                let by_id = exchange.spec.alternate.map(|id| self.exchange_name(id));
                let alternate = by_id.unwrap_or(exchange.named_alternate.as_ref()).cloned();
                let extras =
                    ExchangeExtras { alternate, arguments: None, ..exchange.extras.clone() };
                let spec = ExchangeSpec { alternate: None, ..exchange.spec };
                (!is_copy).then(|| RoutingEntry::Exchange(name, spec, extras.into()))
            }
        }
    }
}
