//! A copy of the routing table, which has the exchanges and bindings of all shards.
//!
//! It routes by the rules of `publish/route.rs`, but by name, because each shard has its own IDs.
//! Shard 0 stores the items and entries as JSON, so their names are part of the storage format.

use crate::exchange::hash::hashed_value;
use crate::exchange::{
    ALL_TOPICS, Endpoint, ExchangeExtras, ExchangeKind, ExchangeSpec, Key, Table, Target,
    has_wildcard,
};
use crate::id::SessionId;
use crate::limits::{ROUTE_EXCHANGES_MAX, TARGETS_MAX};
use crate::message::Properties;
use crate::name::{ExchangeId, Name};
use crate::partition::ShardSet;
use crate::refusal::Refusal;
use crate::state::plan::{BY_KEY, BY_TOPIC, DELAY, Plan, QUEUE, RESULTS};
use crate::state::route::{Publish, RouteBy};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The namespace and the name of an exchange.
pub(crate) type FullName = (Name, Name);

/// The shard and the ID of an exchange. Unlike its name, they change when it is created again.
pub type ExchangePlace = (u16, ExchangeId);

/// Something that a shard reports to the routing table. It reports them in this order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RoutingItem {
    /// A binding, with its destination, source and key.
    Binding(Target, ExchangeId, Key),
    /// The subscribers of an exchange whose keys only this shard knows.
    Subscribers(ExchangeId),
    /// An exchange that the shard owns.
    Exchange(ExchangeId),
    /// The end of the shard's first report.
    Ready,
}

/// What the table knows about the [`RoutingItem`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutingEntry {
    /// The source and its type, the checksum of a queue, whether the source is a copy, and the
    /// [connection](crate::Engine::set_id_at_home) that owns an exclusive queue.
    Binding(FullName, ExchangeKind, u32, bool, #[serde(default)] Option<SessionId>),
    /// The exchange.
    Subscribers(FullName),
    /// Its options. The extras name the alternate that is in effect.
    Exchange(FullName, ExchangeSpec, Box<ExchangeExtras>),
    /// The shard's next sequence number at that time.
    Ready(u64),
}

/// The destination of a binding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct End {
    shard: u16,
    target: Target,
    checksum: u32,
    source: ExchangeId,
    is_from_copy: bool,
}

impl Endpoint for End {
    /// Among the queues of its own shard, a hash exchange chooses as it does without a table.
    fn number(self) -> u64 {
        self.target.number() | if self.is_from_copy { u64::from(self.shard + 1) << 40 } else { 0 }
    }
}

/// The exchanges and bindings of all shards.
#[derive(Debug, Default)]
pub struct RoutingTable {
    pub(crate) entries: BTreeMap<(u16, RoutingItem), RoutingEntry>,
    /// The shards that have completed their first report.
    pub(crate) ready: ShardSet,
    pub(crate) exchanges: BTreeMap<FullName, ExchangePlace>,
    /// The bindings from each exchange and type. Its subscribers have no type.
    bindings: BTreeMap<(FullName, Option<ExchangeKind>), Table<End>>,
}

/// An exchange in the table.
#[derive(Clone, Copy)]
pub(crate) struct Found<'a> {
    name: &'a FullName,
    place: ExchangePlace,
    pub(crate) spec: ExchangeSpec,
    pub(crate) extras: &'a ExchangeExtras,
}

impl RoutingTable {
    /// Sets or removes the entry for an item of a shard.
    pub fn set(&mut self, key: (u16, RoutingItem), entry: Option<RoutingEntry>) {
        if let Some(old) = self.entries.remove(&key) {
            self.index(&key, &old, false);
        }
        if let Some(new) = entry {
            self.index(&key, &new, true);
            self.entries.insert(key, new);
        }
    }

    fn index(&mut self, key: &(u16, RoutingItem), entry: &RoutingEntry, is_added: bool) {
        use {RoutingEntry as Entry, RoutingItem as Item};
        let shard = key.0;
        let (from, key, end) = match (key.1.clone(), entry.clone()) {
            (Item::Binding(target, source, key), Entry::Binding(from, kind, sum, is_copy, _)) => {
                let end = End { shard, target, checksum: sum, source, is_from_copy: is_copy };
                ((from, Some(kind)), key, end)
            }
            (Item::Subscribers(source), Entry::Subscribers(from)) => {
                let target = Target::Exchange(source);
                let end = End { shard, target, checksum: 0, source, is_from_copy: false };
                ((from, None), Key::default(), end)
            }
            (Item::Exchange(id), Entry::Exchange(name, ..)) => {
                // A new exchange can arrive before the deletion of its predecessor.
                if is_added {
                    self.exchanges.insert(name, (shard, id));
                } else if self.exchanges.get(&name) == Some(&(shard, id)) {
                    self.exchanges.remove(&name);
                }
                return;
            }
            _ => return self.ready = self.ready.with(shard),
        };
        let new = || Table::new(from.1.unwrap_or(ExchangeKind::Fanout));
        let table = self.bindings.entry(from.clone()).or_insert_with(new);
        if is_added {
            table.bind(&key, end);
        } else if table.unbind(&key, end) && table.is_empty() {
            self.bindings.remove(&from);
        }
    }

    /// Returns true once any shard has reported. From then on, nothing is routed without the table.
    pub fn is_started(&self) -> bool {
        !self.entries.is_empty()
    }

    /// Returns the name of an auto-delete exchange that has no bindings.
    pub fn unused(&self, place: ExchangePlace) -> Option<FullName> {
        let Found { name, spec, .. } = self.at(place)?;
        let is_bound = self.bindings.contains_key(&(name.clone(), Some(spec.kind)));
        (spec.auto_delete && !is_bound).then(|| name.clone())
    }

    pub(crate) fn find(&self, namespace: &Name, name: impl AsRef<[u8]>) -> Option<Found<'_>> {
        self.at(*self.exchanges.get(&(namespace.clone(), Name::new(name.as_ref()).ok()?))?)
    }

    fn at(&self, place: ExchangePlace) -> Option<Found<'_>> {
        let entry = self.entries.get(&(place.0, RoutingItem::Exchange(place.1)))?;
        let RoutingEntry::Exchange(name, spec, extras) = entry else { return None };
        Some(Found { name, place, spec: *spec, extras })
    }

    /// Routes a message for a topic or an exchange.
    pub(crate) fn plan(&self, space: &Name, to: Publish<'_>, by: RouteBy<'_>, now_ms: u64) -> Plan {
        let (plan, recipients) = Default::default();
        let mut walk = Walk { table: self, space, by, now_ms, plan, recipients };
        let result = walk.start(to);
        let Walk { mut plan, recipients, .. } = walk;
        plan.result = (0..).zip(RESULTS).find(|it| it.1 == result).map_or(0, |it| it.0);
        for (shard, recipient) in recipients.into_iter().filter(|_| result.is_ok()) {
            plan.add(shard, recipient);
        }
        plan
    }
}

/// The routing of one message.
struct Walk<'a> {
    table: &'a RoutingTable,
    space: &'a Name,
    by: RouteBy<'a>,
    now_ms: u64,
    plan: Plan,
    recipients: BTreeSet<(u16, (u8, u32, u32))>,
}

impl<'a> Walk<'a> {
    /// Returns true for a topic that was not declared.
    fn start(&mut self, to: Publish<'_>) -> Result<bool, Refusal> {
        let name = to.name();
        let own = self.table.find(self.space, name);
        if let Publish::Exchange(_, key) = to {
            let first = match own {
                None if name == ALL_TOPICS => self.topics(key),
                own => vec![own.ok_or(Refusal::NoSuchExchange)?],
            };
            return self.walk(first, key, BY_KEY).map(|()| false);
        }
        self.by.more_keys = &[];
        let is_topic = own.map_or(!has_wildcard(name.as_bytes()), |it| it.spec.is_topic());
        let all = self.table.find(self.space, ALL_TOPICS).filter(|_| is_topic);
        self.walk(Vec::from_iter(own), b"", BY_KEY)?;
        self.walk(Vec::from_iter(all), name.as_bytes(), BY_TOPIC)?;
        own.or(all).map(|_| own.is_none()).ok_or(Refusal::NoSuchTopic)
    }

    /// Returns the topics that the keys of a message name.
    fn topics(&self, key: &[u8]) -> Vec<Found<'a>> {
        let keys = [&key].into_iter().chain(self.by.more_keys);
        let found = keys.filter_map(|key| self.table.find(self.space, key));
        found.filter(|it| it.spec.is_topic()).collect()
    }

    /// Follows a message through `all`, and through the exchanges that they lead to.
    fn walk(&mut self, mut all: Vec<Found<'a>>, key: &[u8], how: u8) -> Result<(), Refusal> {
        let Some(first) = all.first().copied() else { return Ok(()) };
        if first.spec.is_internal && !self.by.is_forwarded {
            return Err(Refusal::ExchangeInternal);
        }
        while let Some(exchange) = all.pop() {
            let (visit, through) = ((exchange.name.1.clone(), how), &mut self.plan.through);
            if through.first().is_none_or(|it| it.0 != visit.0) && !through.contains(&visit) {
                through.push(visit);
                self.visit(exchange, (key, how), &mut all);
            }
            if self.recipients.len() > TARGETS_MAX || self.plan.through.len() > ROUTE_EXCHANGES_MAX
            {
                return Err(Refusal::TooManyTargets);
            }
        }
        self.plan.reads_properties |= first.extras.is_delayed;
        let due_ms = self.by.properties.and_then(|it| it.deliver_at_ms);
        if first.extras.is_delayed && due_ms > Some(self.now_ms) {
            // The subscribers of later exchanges can be queues, which must wait too.
            let own = (first.place.0, (how, first.place.1.0, 0));
            self.recipients.retain(|it| *it == own);
            self.recipients.insert((first.place.0, (DELAY, first.place.1.0, 0)));
        }
        Ok(())
    }

    /// Adds the recipients of one exchange, and the exchanges that come `next`.
    fn visit(&mut self, exchange: Found<'a>, (key, how): (&[u8], u8), next: &mut Vec<Found<'a>>) {
        let (table, Found { name, spec, extras, .. }) = (self.table, exchange);
        let bindings = |kind| table.bindings.get(&(name.clone(), kind));
        for (_, end) in bindings(None).into_iter().flat_map(Table::iter) {
            self.recipients.insert((end.shard, (how, end.source.0, 0)));
        }
        let reads_properties = extras.reads_properties(spec.kind);
        self.plan.reads_properties |= reads_properties;
        let (properties, mut ends) = (self.by.properties.unwrap_or(&Properties::NONE), Vec::new());
        if let Some(bindings) = bindings(Some(spec.kind)) {
            let hashed = reads_properties.then(|| hashed_value(extras, properties));
            ends.extend(bindings.choose(hashed.as_deref().unwrap_or(key), |_| true).map(|it| it.1));
            bindings.find(key, properties.headers, &mut ends);
            let uses_keys = matches!(spec.kind, ExchangeKind::Direct | ExchangeKind::Topic);
            for key in self.by.more_keys.iter().filter(|_| uses_keys) {
                bindings.find(key, &[], &mut ends);
                ends.sort_unstable();
                ends.dedup();
            }
        }
        let alternate = extras.alternate.as_ref().filter(|_| ends.is_empty());
        next.extend(alternate.and_then(|it| table.find(self.space, it.as_str())));
        for End { shard, target, checksum, .. } in ends {
            match target {
                Target::Queue(id) => _ = self.recipients.insert((shard, (QUEUE, id.0, checksum))),
                Target::Exchange(id) => next.extend(table.at((shard, id))),
            }
        }
        if name.1.as_str() == ALL_TOPICS {
            next.extend(self.topics(key));
        }
    }
}
