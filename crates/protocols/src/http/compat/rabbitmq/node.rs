//! The overview, and the nodes.

use std::sync::Arc;

use axum::http::HeaderMap;
use axum::{Extension, Json};
use courant::cluster::NodeStatus;
use courant::{Alarm, Operation, SortBy};
use serde_json::{Value, json};

use super::listing::{Listing, Scope, merge};
use super::members::{Members, STANDALONE, name_of};
use super::queues::Totals;
use super::{ADDRESSED_NODE, Answer, Listener, Reply, VERSION, connections, exchanges};
use crate::http::caller::Caller;
use crate::http::input::Path;
use crate::http::problem::{Problem, not_found};

const CLUSTER: &str = "courant";
const EXCHANGE_TYPES: [&str; 6] =
    ["direct", "fanout", "headers", "topic", "x-consistent-hash", "x-delayed-message"];
/// The flags that every supported version of `RabbitMQ` has enabled. Clients test them as a
/// substitute for the version: `NServiceBus` requires `stream_queue`, but declares no stream.
const FEATURE_FLAGS: [&str; 9] = [
    "classic_queue_type_delivery_support",
    "direct_exchange_routing_v2",
    "feature_flags_v2",
    "implicit_default_bindings",
    "maintenance_mode_status",
    "quorum_queue",
    "stream_queue",
    "user_limits",
    "virtual_host_metadata",
];

pub(super) async fn overview(
    caller: Caller,
    listing: Listing,
    members: Members,
    headers: HeaderMap,
    Extension(listeners): Extension<Arc<[Listener]>>,
) -> Answer {
    let (mut totals, mut exchanges) = (Totals::default(), 0);
    let connections = connections::visible(&caller, &Scope(None)).await?;
    for vhost in Scope(None).vhosts(&caller).await? {
        let mut session = caller.session_in(&vhost)?;
        totals.add_vhost(&mut session).await?;
        exchanges += exchanges::of_vhost(&mut session, &vhost).await?.len();
    }
    if caller.principal().may_everywhere(Operation::Inspect)
        && let Some(mut session) = caller.any_session()?
    {
        // The sums of the queues would count a message once for each queue that it reaches.
        totals.activity.published = session.merged_stats().await?.complete()?.published;
        let (overview, _) = session.merged_overview(SortBy::Name, 0).await?.complete()?;
        totals.activity.rates.published = overview.rates.published;
    }
    let channels: usize = connections.iter().map(connections::Connection::channel_count).sum();
    let addressed = headers.get(ADDRESSED_NODE).and_then(|it| it.to_str().ok());
    let own = members.own();
    let listeners =
        listeners.iter().map(|it| json!({"node": own, "protocol": it.protocol, "port": it.port}));
    let exchange_type = |name| json!({"name": name, "description": "", "enabled": true});
    Ok(Json(listing.select(json!({
        "management_version": VERSION,
        "rabbitmq_version": VERSION,
        "product_name": "Courant",
        "product_version": env!("CARGO_PKG_VERSION"),
        "erlang_version": "",
        "erlang_full_version": "",
        "cluster_name": CLUSTER,
        "node": addressed.map_or_else(|| members.own(), name_of),
        "rates_mode": "basic",
        "disable_stats": false,
        "enable_queue_totals": false,
        "statistics_db_event_queue": 0,
        "default_queue_type": "classic",
        "exchange_types": EXCHANGE_TYPES.map(exchange_type),
        "message_stats": totals.message_stats(),
        "queue_totals": totals.backlog(),
        "object_totals": {
            "queues": totals.queues,
            "exchanges": exchanges,
            "consumers": totals.consumers,
            "connections": connections.len(),
            "channels": channels,
        },
        "listeners": listeners.collect::<Vec<_>>(),
        "contexts": [],
    }))))
}

/// Returns the memory and disk figures of the broker, which require `inspect` on a whole namespace.
async fn figures(caller: &Caller) -> Result<Option<Value>, Problem> {
    let vhosts = Scope(None).vhosts(caller).await?;
    let Some(vhost) = vhosts.iter().find(|it| caller.may_inspect_all(it)) else { return Ok(None) };
    let mut session = caller.session_in(vhost)?;
    let (overview, _) = session.merged_overview(SortBy::Name, 0).await?.complete()?;
    let (memory, disk) = (overview.memory.unwrap_or_default(), overview.disk.unwrap_or_default());
    Ok(Some(json!({
        "os_pid": std::process::id().to_string(),
        "uptime": overview.now_ms.saturating_sub(overview.started_ms),
        "processors": std::thread::available_parallelism().map_or(1, usize::from),
        "mem_used": memory.used_bytes,
        "mem_limit": memory.max_bytes,
        "disk_free": disk.free_bytes,
        "disk_free_limit": caller.connection.gate.broker.limits().disk_free_min_bytes,
    })))
}

/// Describes all nodes. As in `RabbitMQ`, a node that is not running has no figures.
async fn render(caller: &Caller, members: &Members) -> Result<Vec<Value>, Problem> {
    let broker = &caller.connection.gate.broker;
    // The list matters most while a shard is down, so it does not fail with that shard.
    let (alarms, figures) = match broker.alarms_of_all_shards().await {
        Ok(alarms) => (alarms, figures(caller).await?),
        Err(_) => (broker.alarms().map(|alarm| (0, alarm)).collect(), None),
    };
    let leaders: Vec<_> = members.quorums().map(|it| it.leader).collect();
    let describe = |status: &NodeStatus| {
        let name = name_of(&status.address);
        let is_own = name == members.own();
        let leads =
            |shard: u16| leaders.get(usize::from(shard)).and_then(Option::as_ref) == Some(&name);
        let has = |alarm| alarms.iter().any(|&(shard, it)| it == alarm && leads(shard));
        let mut node = json!({
            "name": name,
            "type": "disc",
            "running": status.online && !(is_own && broker.is_poisoned()),
            "being_drained": is_own && broker.is_closing(),
            // These are nodes whose data has diverged, which Raft prevents.
            "partitions": [],
            "mem_alarm": has(Alarm::Memory),
            "disk_free_alarm": status.disk_low || has(Alarm::Disk),
        });
        if let Some(Value::Object(mut figures)) = figures.clone().filter(|_| status.online) {
            figures.retain(|key, _| is_own || key.ends_with("_limit"));
            for (key, bytes) in
                [("mem_used", status.memory_bytes), ("disk_free", status.disk_free_bytes)]
            {
                figures.extend(bytes.map(|it| (key.to_owned(), it.into())));
            }
            merge(&mut node, figures.into());
        }
        node
    };
    Ok(members.nodes().iter().map(describe).collect())
}

async fn find(caller: &Caller, members: &Members, name: String) -> Result<Value, Problem> {
    // Tools that were set up for an earlier release use this name in a cluster too.
    let name = if name == name_of(STANDALONE) { members.own() } else { name };
    let mut nodes = render(caller, members).await?.into_iter();
    nodes.find(|it| it["name"] == name).ok_or_else(|| not_found("node", &name))
}

pub(super) async fn list(caller: Caller, members: Members, listing: Listing) -> Reply {
    listing.values(render(&caller, &members).await?)
}

pub(super) async fn show(
    caller: Caller,
    members: Members,
    Path(name): Path<String>,
    listing: Listing,
) -> Answer {
    Ok(Json(listing.select(find(&caller, &members, name).await?)))
}

/// Returns the memory of a node. `RabbitMQ`'s other categories are parts of the Erlang runtime.
pub(super) async fn memory(caller: Caller, members: Members, Path(name): Path<String>) -> Answer {
    let memory = find(&caller, &members, name).await?["mem_used"].as_u64().map(|used| {
        let total = json!({"rss": used, "allocated": used, "erlang": used});
        json!({"strategy": "rss", "other_system": used, "total": total})
    });
    Ok(Json(json!({"memory": memory.unwrap_or_else(|| "not_available".into())})))
}

pub(super) async fn cluster_name(_: Caller) -> Json<Value> {
    Json(json!({"name": CLUSTER}))
}

pub(super) async fn version(_: Caller) -> Json<Value> {
    Json(json!(VERSION))
}

pub(super) async fn feature_flags(_: Caller, listing: Listing) -> Reply {
    let flag = |name| {
        json!({"name": name, "state": "enabled", "stability": "required", "provided_by": "rabbit",
               "desc": "", "doc_url": ""})
    };
    listing.values(FEATURE_FLAGS.map(flag).into())
}

/// Lists a type of object that Courant does not have.
pub(super) async fn nothing(_: Caller, listing: Listing) -> Reply {
    listing.values(Vec::new())
}
