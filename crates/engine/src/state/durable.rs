//! The state that is derived from records alone, other than the messages in queues. It is
//! replicated, hashed and included in snapshots.
//!
//! [`DurableState::apply`] never fails, routes or reads a clock. A record for an object that no
//! longer exists is counted and ignored, so the same records always produce the same durable state,
//! regardless of the volatile state. IDs increase along the WAL and are never reused, so a
//! declaration or message with an ID that was already seen is ignored too. Applying a prefix of the
//! WAL twice therefore changes nothing.

use crate::exchange::bindings::Bindings;
use crate::exchange::tally::Tally;
use crate::exchange::{Exchange, Target, bindable};
use crate::id::WorkerId;
use crate::internal::role::QueueRole;
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::partition::Layout;
use crate::record::Record;
use crate::setting::accounts::Accounts;
use crate::setting::definition::NamespaceState;
use crate::setting::home::Home;
use crate::setting::push::Push;
use crate::setting::rule::PolicyRules;
use crate::state::dedup::UsedKeys;
use crate::state::schedule::Schedule;
use crate::state::task::Task;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Names of one namespace.
#[derive(Debug)]
pub(crate) struct Namespace {
    pub(crate) name: Name,
    pub(crate) state: NamespaceState,
    pub(crate) exchanges: BTreeMap<Name, ExchangeId>,
    pub(crate) queues: BTreeMap<Name, QueueId>,
}

/// What records say of everything but messages.
#[derive(Debug, smart_default::SmartDefault)]
pub(crate) struct DurableState {
    pub(crate) term: u64,
    pub(crate) block: u64,
    /// Messages below may have been handed over without a trace of it.
    pub(crate) suspect_below: u64,
    #[default(root().map(|it| (NamespaceId::DEFAULT, Namespace::new(it))).collect())]
    pub(crate) namespaces: BTreeMap<NamespaceId, Namespace>,
    /// Which namespace a name means.
    #[default(root().map(|it| (it, NamespaceId::DEFAULT)).collect())]
    pub(crate) namespace_names: BTreeMap<Name, NamespaceId>,
    pub(crate) exchanges: BTreeMap<ExchangeId, Exchange>,
    /// Of how many exchanges each is the alternate.
    pub(crate) alternates: BTreeMap<ExchangeId, u32>,
    /// The names of alternate exchanges, with the number of exchanges that use each.
    pub(crate) named_alternates: Tally<(NamespaceId, Name)>,
    pub(crate) policies: PolicyRules,
    /// Bindings of durable queues and of exchanges.
    pub(crate) bindings: Bindings,
    #[default(1)]
    pub(crate) next_namespace: u32,
    #[default(1)]
    pub(crate) next_exchange: u32,
    pub(crate) next_queue: u32,
    pub(crate) next_worker: u32,
    /// Work that was begun and is not done.
    pub(crate) workers: BTreeMap<WorkerId, Task>,
    /// Deduplication keys.
    pub(crate) used_keys: UsedKeys,
    pub(crate) schedules: BTreeMap<(NamespaceId, Name), Schedule>,
    pub(crate) pushes: BTreeMap<(NamespaceId, Name), Push>,
    pub(crate) homes: BTreeMap<u64, Home>,
    /// See [`crate::Definition::Consumed`].
    pub(crate) consumed: BTreeSet<QueueId>,
    pub(crate) accounts: Accounts,
    /// The stored form of the routing table, which only shard 0 has.
    pub(crate) routes: Accounts,
    /// Set once the cluster has begun to add shards.
    pub(crate) layout: Option<Arc<Layout>>,
    pub(crate) last_seq: u64,
    /// Whether a definition of format 11 was applied or restored. This is not hashed.
    pub(crate) has_written_format: bool,
    /// The same for format 12.
    pub(crate) has_home_format: bool,
}

impl Namespace {
    pub(crate) fn new(name: Name) -> Self {
        let state = NamespaceState::default();
        Self { name, state, exchanges: BTreeMap::new(), queues: BTreeMap::new() }
    }
}

/// Yields the name of the default namespace.
fn root() -> impl Iterator<Item = Name> {
    Name::new(b"/").into_iter()
}

impl DurableState {
    /// Applies one fact that is not about messages. `has_queue` knows which queues there are.
    /// Returns false if it changes nothing.
    pub(crate) fn apply(
        &mut self,
        record: &Record<'_>,
        has_queue: impl Fn(QueueId) -> bool,
    ) -> bool {
        match *record {
            Record::Opened { term, block } => {
                self.term = self.term.max(term);
                self.block = self.block.max(block);
                true
            }
            Record::CutShort { below } => {
                self.suspect_below = self.suspect_below.max(below);
                true
            }
            Record::BlockReserved { block } => {
                self.block = self.block.max(block);
                true
            }
            Record::WorkerBegun { id, kind, queue, below } => {
                let begins = is_new(id.0, &mut self.next_worker) && has_queue(queue);
                if begins {
                    self.workers.insert(id, Task { kind, queue, below });
                }
                begins
            }
            Record::WorkerEnded { id } => self.workers.remove(&id).is_some(),
            Record::NamespaceDeclared { id, name } => {
                if !is_new(id.0, &mut self.next_namespace) {
                    return false;
                }
                let Ok(name) = Name::new(name.as_bytes()) else { return false };
                self.add_namespace(id, name);
                true
            }
            Record::ExchangeDeclared { id, namespace, name, spec } => {
                is_new(id.0, &mut self.next_exchange)
                    && Name::new(name.as_bytes()).is_ok_and(|name| {
                        self.declare_exchange(Exchange::new(id, namespace, name, spec))
                    })
            }
            Record::ExchangeDeleted { id } => self.delete_exchange(id),
            Record::QueueDeclared { id, namespace, ref name, .. } => {
                if !id.is_durable() || !is_new(id.0, &mut self.next_queue) {
                    return false;
                }
                let Some(space) = self.namespaces.get_mut(&namespace) else { return false };
                if QueueRole::of_name(name.as_str()) != QueueRole::Subscription {
                    space.queues.insert(name.clone(), id);
                }
                true
            }
            Record::Bound { exchange, queue, key } => {
                has_queue(queue) && self.bind(exchange, key, Target::Queue(queue))
            }
            Record::Unbound { exchange, queue, key } => {
                self.bindings.unbind(exchange, key, Target::Queue(queue))
            }
            Record::ExchangeBound { from, to, key } => {
                self.exchanges.contains_key(&to) && self.bind(from, key, Target::Exchange(to))
            }
            Record::ExchangeUnbound { from, to, key } => {
                self.bindings.unbind(from, key, Target::Exchange(to))
            }
            Record::Defined(ref definition) => self.define(definition),
            Record::KeyUsed { key, time_ms } => self.used_keys.add(key, time_ms),
            _ => self.apply_schedule(record),
        }
    }

    fn declare_exchange(&mut self, exchange: Exchange) -> bool {
        let id = exchange.id;
        let Some(space) = self.namespaces.get_mut(&exchange.namespace) else { return false };
        space.exchanges.insert(exchange.name.clone(), id);
        self.add_exchange(exchange);
        self.name_alternate(id);
        true
    }

    fn apply_schedule(&mut self, record: &Record<'_>) -> bool {
        let (Record::ScheduleSet { namespace, name, .. }
        | Record::ScheduleEnded { namespace, name }
        | Record::ScheduleRan { namespace, name, .. }) = *record
        else {
            return false;
        };
        let Ok(name) = Name::new(name.as_bytes()) else { return false };
        let key = (namespace, name);
        match *record {
            Record::ScheduleSet { definition, done_ms, template, size, .. } => {
                let there = self.schedules.get(&key);
                let ran_ms = there.map_or(0, |there| there.ran_ms);
                let is_new = there.is_none_or(|there| there.template < template);
                if is_new && self.namespaces.contains_key(&namespace) {
                    let definition = definition.into();
                    let set = Schedule { definition, template, size, done_ms, ran_ms };
                    self.schedules.insert(key, set);
                }
                is_new
            }
            Record::ScheduleRan { done_ms, ran_ms, .. } => {
                let Some(there) = self.schedules.get_mut(&key) else { return false };
                let has_changed = done_ms > there.done_ms || ran_ms > there.ran_ms;
                there.done_ms = there.done_ms.max(done_ms);
                there.ran_ms = there.ran_ms.max(ran_ms);
                has_changed
            }
            _ => self.schedules.remove(&key).is_some(),
        }
    }

    pub(crate) fn add_namespace(&mut self, id: NamespaceId, name: Name) {
        self.namespace_names.entry(name.clone()).or_insert(id);
        self.namespaces.insert(id, Namespace::new(name));
    }

    pub(crate) fn add_exchange(&mut self, exchange: Exchange) {
        if let Some(alternate) = exchange.spec.alternate {
            *self.alternates.entry(alternate).or_insert(0) += 1;
        }
        self.exchanges.insert(exchange.id, exchange);
    }

    /// Adds a binding from an exchange that is there, if the key says something to it.
    pub(crate) fn bind(&mut self, exchange: ExchangeId, key: &[u8], target: Target) -> bool {
        let Some(there) = self.exchanges.get(&exchange) else { return false };
        let kind = there.spec.kind;
        bindable(kind, key) && self.bindings.bind((exchange, there.namespace, kind), key, target)
    }

    fn delete_exchange(&mut self, id: ExchangeId) -> bool {
        let Some(gone) = self.exchanges.remove(&id) else { return false };
        if let Some(space) = self.namespaces.get_mut(&gone.namespace)
            && space.exchanges.get(&gone.name) == Some(&id)
        {
            space.exchanges.remove(&gone.name);
        }
        if let Some(alternate) = gone.spec.alternate
            && let Some(count) = self.alternates.get_mut(&alternate)
        {
            *count -= 1;
            if *count == 0 {
                self.alternates.remove(&alternate);
            }
        }
        if let Some(name) = gone.named_alternate {
            self.named_alternates.remove(&(gone.namespace, name), 1);
        }
        self.bindings.forget_exchange(id);
        self.bindings.forget_target(Target::Exchange(id));
        true
    }

    /// Forgets a queue that is gone.
    pub(crate) fn delete_queue(&mut self, id: QueueId, namespace: NamespaceId, name: &Name) {
        if let Some(space) = self.namespaces.get_mut(&namespace)
            && space.queues.get(name) == Some(&id)
        {
            space.queues.remove(name);
        }
        self.bindings.forget_target(Target::Queue(id));
        self.workers.retain(|_, task| task.queue != id);
        self.consumed.remove(&id);
        for home in self.homes.values_mut() {
            home.owners.remove(&id);
        }
    }

    /// Adds all it says to a hash, but who has which queue.
    pub(crate) fn hash_into(&self, hasher: &mut impl Hasher) {
        (self.term, self.block, self.suspect_below, self.last_seq).hash(hasher);
        (self.next_namespace, self.next_exchange, self.next_queue).hash(hasher);
        for (id, space) in &self.namespaces {
            (id, &space.name, &space.exchanges, &space.queues).hash(hasher);
        }
        for (id, exchange) in &self.exchanges {
            (id, exchange.id, exchange.namespace, &exchange.name, exchange.spec).hash(hasher);
        }
        for (exchange, table) in self.bindings.iter() {
            for (key, target) in table.iter() {
                (exchange, key, target).hash(hasher);
            }
        }
        (self.next_worker, &self.workers).hash(hasher);
        for key in self.used_keys.parts.iter().flat_map(|part| &*part.keys) {
            key.hash(hasher);
        }
        for schedule in &self.schedules {
            schedule.hash(hasher);
        }
        for definition in self.definitions() {
            let mut bytes = Vec::new();
            definition.encode(&mut bytes);
            bytes.hash(hasher);
        }
    }
}

/// Returns true if a number was not given before; from now on it was. The highest one never is.
fn is_new(number: u32, next: &mut u32) -> bool {
    let is_new = number >= *next && number < u32::MAX;
    if is_new {
        *next = number + 1;
    }
    is_new
}
