//! The overview, and the broker as a cluster of one node.

use std::sync::Arc;

use axum::{Extension, Json};
use courant::{Alarm, Operation, SortBy};
use serde_json::{Value, json};

use super::listing::{Listing, Scope, merge};
use super::queues::Totals;
use super::{Answer, Listener, NODE, Reply, VERSION, connections, exchanges, health};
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
    Extension(listeners): Extension<Arc<[Listener]>>,
) -> Answer {
    let (mut totals, mut exchanges, mut connections) = (Totals::default(), 0, 0);
    for vhost in Scope(None).vhosts(&caller).await? {
        let mut session = caller.session_in(&vhost)?;
        totals.add_vhost(&mut session).await?;
        exchanges += exchanges::of_vhost(&mut session, &vhost).await?.len();
        connections += connections::reports(&mut session).await?.len();
    }
    if caller.principal().may_everywhere(Operation::Inspect)
        && let Some(mut session) = caller.any_session()?
    {
        // The sums of the queues would count a message once for each queue that it reaches.
        totals.activity.published = session.merged_stats().await?.complete()?.published;
        let (overview, _) = session.merged_overview(SortBy::Name, 0).await?.complete()?;
        totals.activity.rates.published = overview.rates.published;
    }
    let listeners =
        listeners.iter().map(|it| json!({"node": NODE, "protocol": it.protocol, "port": it.port}));
    let exchange_type = |name| json!({"name": name, "description": "", "enabled": true});
    Ok(Json(listing.select(json!({
        "management_version": VERSION,
        "rabbitmq_version": VERSION,
        "product_name": "Courant",
        "product_version": env!("CARGO_PKG_VERSION"),
        "erlang_version": "",
        "erlang_full_version": "",
        "cluster_name": CLUSTER,
        "node": NODE,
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
            "connections": connections,
            "channels": connections,
        },
        "listeners": listeners.collect::<Vec<_>>(),
        "contexts": [],
    }))))
}

/// Describes the node. Its memory and disk figures require `inspect` on a whole namespace.
async fn render(caller: &Caller) -> Result<Value, Problem> {
    let broker = &caller.connection.gate.broker;
    let alarms = health::alarms_on(caller).await?;
    let has = |alarm| alarms.contains(&alarm);
    let mut node = json!({
        "name": NODE,
        "type": "disc",
        "running": !broker.is_poisoned(),
        "being_drained": broker.is_closing(),
        "partitions": [],
        "mem_alarm": has(Alarm::Memory),
        "disk_free_alarm": has(Alarm::Disk),
    });
    let vhosts = Scope(None).vhosts(caller).await?;
    let Some(vhost) = vhosts.iter().find(|it| caller.may_inspect_all(it)) else { return Ok(node) };
    let mut session = caller.session_in(vhost)?;
    let (overview, _) = session.merged_overview(SortBy::Name, 0).await?.complete()?;
    let (memory, disk) = (overview.memory.unwrap_or_default(), overview.disk.unwrap_or_default());
    let figures = json!({
        "os_pid": std::process::id().to_string(),
        "uptime": overview.now_ms.saturating_sub(overview.started_ms),
        "processors": std::thread::available_parallelism().map_or(1, usize::from),
        "mem_used": memory.used_bytes,
        "mem_limit": memory.max_bytes,
        "disk_free": disk.free_bytes,
        "disk_free_limit": broker.limits().disk_free_min_bytes,
    });
    merge(&mut node, figures);
    Ok(node)
}

pub(super) async fn list(caller: Caller, listing: Listing) -> Reply {
    listing.values(vec![render(&caller).await?])
}

pub(super) async fn show(caller: Caller, Path(name): Path<String>, listing: Listing) -> Answer {
    if name != NODE {
        return Err(not_found("node", &name));
    }
    Ok(Json(listing.select(render(&caller).await?)))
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
