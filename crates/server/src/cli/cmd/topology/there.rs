//! Reads the broker's current topology, without the objects that are created and deleted
//! automatically.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum as _;
use courant::queue_role::QueueRole;
use courant::{POLICIES, QueuePolicies};
use courant_wire::admin::Collection;
use courant_wire::text::Fields;

use crate::cli::cmd::declare::{Exchange, ExchangeKind};
use crate::cli::cmd::list::Pages;
use crate::cli::cmd::policy::options_of;
use crate::cli::cmd::topology::file::{Binding, Topology};
use crate::cli::item::Item;
use crate::cli::session::Session;

/// Names with these prefixes belong to a protocol.
const OWN: &[&str] = &["amq.", "mqtt/sys", "$mqtt/"];

/// The broker's current topology.
#[derive(Debug, Default)]
pub(super) struct There {
    pub(super) topology: Topology,
    /// The queues that are created and deleted automatically. They are ignored unless the file
    /// names them.
    pub(super) passing: BTreeSet<String>,
    /// How many messages the queues have.
    pub(super) messages: BTreeMap<String, u64>,
}

pub(super) async fn all(session: &Session, what: Collection) -> anyhow::Result<Vec<Item>> {
    Pages::of(what, None).all(session).await
}

/// Lists the queues with a text command, whose reply has only the settings that were declared.
async fn queues(session: &Session) -> anyhow::Result<Vec<Item>> {
    let (mut all, mut after) = (Vec::new(), String::new());
    loop {
        let page = session.client.command(&format!("LIST queues{after}")).await;
        let page = page.map_err(|error| session.failed(error))?;
        all.extend(page.items.iter().map(|item| Item::of(Fields::new(item.as_bytes()))));
        let end = Fields::new(page.fields.as_bytes());
        if end.get("missing_shards").is_some() {
            anyhow::bail!("cannot list the queues of all shards. Check courant cluster status");
        }
        let Some(next) = end.get("after") else { return Ok(all) };
        after = format!(" after:{}", String::from_utf8_lossy(next.raw()));
    }
}

pub(super) fn is_own(name: &str) -> bool {
    OWN.iter().any(|own| name.starts_with(own))
}

fn is_set(item: &Item, key: &str) -> bool {
    item.get(key) == Some("yes")
}

impl There {
    /// Reads everything except the schedules from the broker.
    pub(super) async fn read(session: &Session) -> anyhow::Result<Self> {
        let exchanges = all(session, Collection::Exchanges).await?;
        let queues = queues(session).await?;
        let mut there = Self::of(&queues, &exchanges, &all(session, Collection::Bindings).await?);
        for item in all(session, Collection::Policies).await? {
            let key =
                (is_set(&item, "operator"), item.get("policy").unwrap_or_default().to_owned());
            there.topology.policies.insert(key, options_of(&item));
        }
        Ok(there)
    }

    /// Returns the part that belongs in an exported file.
    pub(super) fn lasting(self) -> Topology {
        let Self { mut topology, mut passing, .. } = self;
        // A worker would create its results queue again, but not with an operator's settings.
        passing.retain(|name| !topology.queues.get(name).is_some_and(|it| is_changed(name, it)));
        topology.queues.retain(|name, _| !passing.contains(name));
        topology.bindings.retain(|binding| !binding.to.0 || !passing.contains(&binding.to.1));
        topology
    }

    fn of(queues: &[Item], exchanges: &[Item], bindings: &[Item]) -> Self {
        let mut there = Self::default();
        let names: BTreeSet<_> = queues.iter().filter_map(|item| item.get("queue")).collect();
        for item in queues {
            let Some(name) = item.get("queue") else { continue };
            let settings = policies(item);
            let role = settings.role(name, |owner| names.contains(owner));
            let is_made = role.owning_queue(name).is_some_and(|owner| names.contains(owner));
            if is_own(name) || is_set(item, "exclusive") {
                continue;
            }
            if is_made || is_set(item, "auto_delete") {
                there.passing.insert(name.to_owned());
            }
            there.topology.queues.insert(name.to_owned(), settings);
            let counts = ["ready", "open", "delayed"].map(|key| item.get(key));
            let counts = counts.iter().flatten().filter_map(|text| text.parse::<u64>().ok());
            there.messages.insert(name.to_owned(), counts.sum());
        }
        for item in exchanges {
            if let Some(name) =
                item.get("exchange").filter(|name| !name.is_empty() && !is_own(name))
            {
                there.topology.exchanges.insert(name.to_owned(), exchange(item));
            }
        }
        for item in bindings {
            there.topology.bindings.extend(binding(item, &there.topology));
        }
        there
    }
}

/// Returns true for a lasting results queue whose settings are not those that the SDKs declare.
fn is_changed(name: &str, settings: &QueuePolicies) -> bool {
    let mut declared = QueuePolicies::default();
    (declared.options.message_ttl_ms, declared.dead_letter) =
        (Some(86_400_000), Some("none".into()));
    QueueRole::of_name(name) == QueueRole::Results
        && !settings.auto_delete
        && POLICIES.iter().any(|it| it.get(settings) != it.get(&declared))
}

fn policies(item: &Item) -> QueuePolicies {
    let mut policies = QueuePolicies::default();
    // The ranges of some settings depend on the type, which is among the last.
    for policy in POLICIES.iter().rev() {
        if let Some(Ok(value)) = item.get(policy.name).map(|text| policy.parse(text)) {
            // The broker has already validated the value.
            let _ = policy.set(&mut policies, value);
        }
    }
    policies
}

fn exchange(item: &Item) -> Exchange {
    let kind = ExchangeKind::from_str(item.get("kind").unwrap_or_default(), false);
    Exchange {
        kind: kind.unwrap_or_default(),
        internal: is_set(item, "internal"),
        auto_delete: is_set(item, "auto_delete"),
        alternate: item.get("alternate").map(str::to_owned),
        delayed: is_set(item, "delayed"),
        hash_header: item.get("hash_header").map(str::to_owned),
        hash_property: item.get("hash_property").map(str::to_owned),
    }
}

/// A binding that leads to something of the topology.
fn binding(item: &Item, topology: &Topology) -> Option<Binding> {
    let from = item.get("from")?.to_owned();
    let to = match (item.get("queue"), item.get("exchange")) {
        (Some(name), _) if topology.queues.contains_key(name) => (true, name.to_owned()),
        (None, Some(name)) if topology.exchanges.contains_key(name) => (false, name.to_owned()),
        _ => return None,
    };
    let rule = item.iter().filter(|(key, _)| !["from", "queue", "exchange"].contains(key));
    let rule = rule.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    Some(Binding { from, to, rule })
}
