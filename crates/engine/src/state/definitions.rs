//! Applies [`Definition`]s to the durable state, and lists them for snapshots.

use std::sync::Arc;

use crate::exchange::ExchangeExtras;
use crate::name::{ExchangeId, Name, NamespaceId};
use crate::partition::ShardSet;
use crate::queue::{Queue, QueuePolicies};
use crate::setting::definition::{Definition, NamespaceState};
use crate::setting::policy::WRITTEN_FORMAT;
use crate::setting::rule::AppliedPolicies;
use crate::state::durable::DurableState;

impl DurableState {
    /// Stores a definition, and returns true if its object exists. After a change of policies, the
    /// caller has to apply them again.
    pub(crate) fn define(&mut self, definition: &Definition) -> bool {
        self.has_written_format |= definition.format() == WRITTEN_FORMAT;
        match definition {
            Definition::Home(id, change) => {
                self.has_home_format = true;
                change.apply(*id, &mut self.homes)
            }
            Definition::Accounts(version, changes) => self.accounts.apply(*version, changes),
            Definition::Routes(version, changes) => self.routes.apply(*version, changes),
            Definition::Layout(layout) => {
                self.layout.take_if(|old| old.stage() < layout.stage());
                self.layout.get_or_insert_with(|| Arc::clone(layout));
                true
            }
            Definition::Consumed(queue) => self.consumed.insert(*queue),
            Definition::Namespace(id, state) => {
                self.namespaces.get_mut(id).map(|it| it.state = state.clone()).is_some()
            }
            Definition::Policy(namespace, rule) => {
                let exists = self.namespaces.contains_key(namespace);
                if exists {
                    self.policies.set(*namespace, rule);
                }
                exists
            }
            Definition::PolicyDeleted(namespace, name, is_operator) => {
                self.policies.delete(*namespace, name, *is_operator)
            }
            Definition::Exchange(id, extras) => {
                let Some(exchange) = self.exchanges.get_mut(id) else { return false };
                exchange.extras = extras.clone();
                self.name_alternate(*id);
                true
            }
            Definition::Label { binding, label, is_added } => {
                self.bindings.label(binding, label, *is_added)
            }
            Definition::Push(namespace, name, push) => {
                let exists = self.namespaces.contains_key(namespace);
                if exists {
                    self.pushes.insert((*namespace, name.clone()), push.clone());
                }
                exists
            }
            Definition::PushDeleted(namespace, name) => {
                self.pushes.remove(&(*namespace, name.clone())).is_some()
            }
            Definition::Listeners { exchange, shards, are_added } => {
                let Some(exchange) = self.exchanges.get_mut(exchange) else { return false };
                exchange.listeners = if *are_added {
                    exchange.listeners.union(*shards)
                } else {
                    shards.iter().fold(exchange.listeners, ShardSet::without)
                };
                true
            }
        }
    }

    /// Applies the matching policies to `own`, which are or will be a queue's own settings.
    pub(crate) fn applied(&self, queue: &Queue, own: &QueuePolicies) -> AppliedPolicies {
        let name = queue.name.as_str();
        // A replay must derive the same settings, so only an owner in the WAL counts.
        let space = self.namespaces.get(&queue.namespace);
        let role = own.role(name, |owner| space.is_some_and(|it| it.queues.contains_key(owner)));
        self.policies.apply((queue.namespace, name), role, own)
    }

    pub(crate) fn is_deleted(&self, namespace: NamespaceId) -> bool {
        self.namespaces.get(&namespace).is_some_and(|it| it.state.is_deleted)
    }

    /// Updates the alternate exchange that an exchange has by its extras or by a policy.
    pub(crate) fn name_alternate(&mut self, id: ExchangeId) {
        let Some(exchange) = self.exchanges.get_mut(&id) else { return };
        let namespace = exchange.namespace;
        let named = exchange.extras.alternate.clone().or_else(|| {
            let rule = self.policies.of_exchange(namespace, exchange.name.as_str())?;
            Name::new(rule.alternate.as_ref()?.as_bytes()).ok()
        });
        if let Some(name) = &named {
            self.named_alternates.add(&(namespace, name.clone()));
        }
        if let Some(name) = std::mem::replace(&mut exchange.named_alternate, named) {
            self.named_alternates.remove(&(namespace, name), 1);
        }
    }

    /// Returns the definitions that recreate the current ones.
    pub(crate) fn definitions(&self) -> impl Iterator<Item = Definition> {
        let policies = self.namespaces.keys().flat_map(|namespace| {
            self.policies
                .of(*namespace)
                .map(|rule| Definition::Policy(*namespace, Arc::clone(rule)))
        });
        let exchanges = self.exchanges.values().filter(|it| it.extras != ExchangeExtras::default());
        let exchanges = exchanges.map(|it| Definition::Exchange(it.id, it.extras.clone()));
        let labels = self.bindings.labels.iter().flat_map(|(binding, labels)| {
            labels.iter().map(|label| Definition::Label {
                binding: binding.clone(),
                label: Arc::clone(label),
                is_added: true,
            })
        });
        let pushes = self.pushes.iter().map(|((namespace, name), push)| {
            Definition::Push(*namespace, name.clone(), push.clone())
        });
        let listeners = self.exchanges.values().filter(|it| !it.listeners.is_empty()).map(|it| {
            Definition::Listeners { exchange: it.id, shards: it.listeners, are_added: true }
        });
        let states = self.namespaces.iter().filter(|(_, it)| it.state != NamespaceState::default());
        let states = states.map(|(id, it)| Definition::Namespace(*id, it.state.clone()));
        let homes = self.homes.iter();
        let homes = homes.flat_map(|(id, it)| it.changes().map(|it| Definition::Home(*id, it)));
        let accounts = Some(&self.accounts).into_iter().filter(|it| it.version() > 0);
        let accounts =
            accounts.map(|it| Definition::Accounts(it.version(), it.after("").collect()));
        let routes = Some(&self.routes).filter(|it| it.version() > 0);
        let all = policies.chain(exchanges).chain(labels).chain(pushes).chain(listeners);
        all.chain(states)
            .chain(homes)
            .chain(self.consumed.iter().copied().map(Definition::Consumed))
            .chain(accounts)
            .chain(self.layout.clone().map(Definition::Layout))
            .chain(routes.map(|it| Definition::Routes(it.version(), it.after("").collect())))
    }
}
