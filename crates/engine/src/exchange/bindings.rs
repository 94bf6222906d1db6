//! The bindings of all exchanges, indexed by source and by destination, so that deleting a queue
//! removes its bindings without scanning the others.

use crate::exchange::tally::Tally;
use crate::exchange::{ExchangeKind, Key, Table, Target};
use crate::name::{ExchangeId, NamespaceId};
use std::collections::{BTreeMap, BTreeSet};

/// Every binding that records (or the floor) know.
///
/// Invariants: `to` has an entry for each binding of `from`, and no other; `counts` has as many in
/// a namespace as there are from its exchanges.
#[derive(Debug, Default)]
pub(crate) struct Bindings {
    from: BTreeMap<ExchangeId, (NamespaceId, Table<Target>)>,
    pub(crate) to: BTreeSet<Ends>,
    counts: Tally<NamespaceId>,
    /// AMQP distinguishes bindings by arguments that do not affect routing. Such a binding is
    /// stored once, with a label for each variant.
    pub(crate) labels: BTreeMap<Ends, BTreeSet<Key>>,
    /// The bindings that have come or gone, if the shard reports to a routing table.
    pub(crate) changed: Option<Vec<Ends>>,
}

impl Bindings {
    /// Adds a binding; says whether it is new.
    pub(crate) fn bind(
        &mut self,
        (exchange, namespace, kind): (ExchangeId, NamespaceId, ExchangeKind),
        key: &[u8],
        target: Target,
    ) -> bool {
        let new = || (namespace, Table::new(kind));
        let (_, table) = self.from.entry(exchange).or_insert_with(new);
        let key = Key::from(key);
        let is_new = table.bind(&key, target);
        if is_new {
            self.changed.iter_mut().for_each(|it| it.push((target, exchange, Key::clone(&key))));
            self.to.insert((target, exchange, key));
            self.counts.add(&namespace);
        }
        is_new
    }

    /// Removes a binding; says whether it was there.
    pub(crate) fn unbind(&mut self, exchange: ExchangeId, key: &[u8], target: Target) -> bool {
        let Some((namespace, table)) = self.from.get_mut(&exchange) else { return false };
        if !table.unbind(key, target) {
            return false;
        }
        self.counts.remove(namespace, 1);
        if table.is_empty() {
            self.from.remove(&exchange);
        }
        let ends = (target, exchange, Key::from(key));
        self.changed.iter_mut().for_each(|it| it.push(ends.clone()));
        self.labels.remove(&ends);
        self.to.remove(&ends)
    }

    /// Adds or removes a label of an existing binding. Returns true if that is a change.
    pub(crate) fn label(&mut self, ends: &Ends, label: &Key, is_added: bool) -> bool {
        if is_added && self.to.contains(ends) {
            return self.labels.entry(ends.clone()).or_default().insert(Key::clone(label));
        }
        let Some(labels) = self.labels.get_mut(ends) else { return false };
        labels.len() > 1 && labels.remove(label)
    }

    /// The bindings from an exchange, if there are any.
    pub(crate) fn of(&self, exchange: ExchangeId) -> Option<&Table<Target>> {
        self.from.get(&exchange).map(|(_, table)| table)
    }

    /// Returns true if a binding is there.
    pub(crate) fn has(&self, exchange: ExchangeId, key: &[u8], target: Target) -> bool {
        self.of(exchange).is_some_and(|table| table.has(key, target))
    }

    /// How many bindings lead from an exchange.
    pub(crate) fn count(&self, exchange: ExchangeId) -> usize {
        self.of(exchange).map_or(0, Table::len)
    }

    /// How many bindings lead from the exchanges of a namespace.
    pub(crate) fn count_in(&self, namespace: NamespaceId) -> usize {
        self.counts.of(&namespace)
    }

    /// Returns the number of bindings in all namespaces.
    pub(crate) fn total(&self) -> usize {
        self.counts.0.values().sum()
    }

    /// The bindings that lead to a target.
    pub(crate) fn leading_to(&self, target: Target) -> impl Iterator<Item = (ExchangeId, &Key)> {
        self.to.range(around(target)).map(|(_, exchange, key)| (*exchange, key))
    }

    /// Removes what leads to a target that is gone; gives it.
    pub(crate) fn forget_target(&mut self, target: Target) -> Vec<(ExchangeId, Key)> {
        let gone: Vec<_> = self.leading_to(target).map(|(from, key)| (from, key.clone())).collect();
        for (exchange, key) in &gone {
            self.unbind(*exchange, key, target);
        }
        gone
    }

    /// Removes what leads from an exchange that is gone; gives it.
    pub(crate) fn forget_exchange(&mut self, exchange: ExchangeId) -> Option<Table<Target>> {
        let (namespace, gone) = self.from.remove(&exchange)?;
        self.counts.remove(&namespace, gone.len());
        for (key, target) in gone.iter() {
            let ends = (target, exchange, Key::clone(key));
            self.to.remove(&ends);
            self.labels.remove(&ends);
            self.changed.iter_mut().for_each(|it| it.push(ends.clone()));
        }
        Some(gone)
    }

    /// Every exchange with bindings.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ExchangeId, &Table<Target>)> {
        self.from.iter().map(|(exchange, (_, table))| (*exchange, table))
    }
}

/// The destination, the source and the key of a binding.
pub(crate) type Ends = (Target, ExchangeId, Key);

/// All that a target can be an end of; no exchange has the highest number.
fn around(target: Target) -> std::ops::Range<Ends> {
    let none = Key::from(&b""[..]);
    (target, ExchangeId(0), Key::clone(&none))..(target, ExchangeId(u32::MAX), none)
}
