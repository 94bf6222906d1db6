//! The part of `RabbitMQ`'s management API that probes, autoscalers and client libraries ask for.
//!
//! Only reading: what is changed has routes under `/v1`. Virtual hosts are namespaces.

use crate::amqp::arguments_of;
use crate::http::caller::Caller;
use crate::http::input::Path;
use crate::http::problem::Problem;
use crate::net::acceptor::Listening;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use courant::{
    AdminAnswer, AdminRequest, Alarm, Collection, Item, ListRequest, ListedExchange, ListedQueue,
    Refusal, Session,
};
use serde_json::{Value, json};
use std::sync::Arc;

/// What the broker calls itself where `RabbitMQ` has the name of a node.
const NODE: &str = "courant@localhost";
/// The version whose management API this is.
const VERSION: &str = "3.13.7";
/// Things of a page.
const PAGE: usize = 1000;

/// A port that the broker listens on, and what is spoken there.
#[derive(Debug)]
pub(crate) struct Listener {
    /// `amqp`, `http` or `courant`.
    pub(crate) protocol: &'static str,
    pub(crate) port: u16,
}

impl Listener {
    pub(crate) fn new(protocol: &'static str, door: &Listening) -> Self {
        Self { protocol, port: door.local_addr().port() }
    }
}

pub(crate) fn routes(listeners: Arc<[Listener]>) -> Router {
    Router::new()
        .route("/api/overview", get(overview))
        .route("/api/whoami", get(whoami))
        .route("/api/nodes", get(nodes))
        .route("/api/vhosts", get(vhosts))
        .route("/api/queues", get(queues))
        .route("/api/queues/{vhost}", get(queues_of))
        .route("/api/queues/{vhost}/{name}", get(queue))
        .route("/api/exchanges", get(exchanges))
        .route("/api/exchanges/{vhost}", get(exchanges_of))
        .route("/api/aliveness-test/{vhost}", get(is_alive))
        .route("/api/healthchecks/node", get(alarms))
        .route("/api/health/checks/alarms", get(alarms))
        .route("/api/health/checks/local-alarms", get(alarms))
        .route("/api/health/checks/virtual-hosts", get(alarms))
        .route("/api/health/checks/node-is-mirror-sync-critical", get(healthy))
        .route("/api/health/checks/node-is-quorum-critical", get(healthy))
        .route("/api/health/checks/port-listener/{port}", get(has_port))
        .route("/api/health/checks/protocol-listener/{protocol}", get(has_protocol))
        .layer(Extension(listeners))
}

type Answer = Result<Json<Value>, Problem>;

/// All of a collection.
async fn all(session: &mut Session, what: Collection) -> Result<Vec<Item>, Problem> {
    let (mut found, mut after) = (Vec::new(), None::<String>);
    loop {
        let mut wanted = ListRequest::new(what);
        (wanted.after, wanted.count) = (after.as_deref(), PAGE);
        let AdminAnswer::Listed(page) = session.admin(AdminRequest::List(wanted)).await? else {
            return Err(Refusal::Closing.into());
        };
        found.extend(page.items);
        after = page.next;
        if after.is_none() {
            return Ok(found);
        }
    }
}

async fn names_of_vhosts(caller: &Caller) -> Result<Vec<String>, Problem> {
    let found = all(&mut caller.session()?, Collection::Namespaces).await?;
    let names = found.into_iter().filter_map(|item| match item {
        Item::Namespace(name) => Some(name),
        _ => None,
    });
    Ok(names.collect())
}

/// Everything of that kind in one virtual host.
async fn listed(caller: &Caller, vhost: &str, what: Collection) -> Result<Vec<Value>, Problem> {
    let found = all(&mut caller.session_in(vhost)?, what).await?;
    let shown = found.iter().filter_map(|item| match item {
        Item::Queue(name, queue) => Some(queue_shown(vhost, name, queue)),
        Item::Exchange(name, exchange) => Some(exchange_shown(vhost, name, exchange)),
        _ => None,
    });
    Ok(shown.collect())
}

/// The same in all that somebody may enter.
async fn listed_everywhere(caller: &Caller, what: Collection) -> Result<Vec<Value>, Problem> {
    let mut found = Vec::new();
    for vhost in names_of_vhosts(caller).await? {
        match listed(caller, &vhost, what).await {
            Ok(some) => found.extend(some),
            Err(problem) if problem.number == Refusal::NotAllowed.number() => {}
            Err(problem) => return Err(problem),
        }
    }
    Ok(found)
}

fn queue_shown(vhost: &str, name: &str, queue: &ListedQueue) -> Value {
    let (counts, policies) = (&queue.counts, &queue.policies);
    let ready = counts.ready + counts.delayed;
    json!({
        "name": name,
        "vhost": vhost,
        "type": "classic",
        "durable": policies.durable,
        "auto_delete": policies.auto_delete,
        "exclusive": policies.exclusive,
        "arguments": arguments_of(policies),
        "node": NODE,
        "state": "running",
        "consumers": counts.subscriptions,
        "messages": ready + counts.leased,
        "messages_ready": ready,
        "messages_unacknowledged": counts.leased,
        "message_bytes": counts.bytes,
    })
}

fn exchange_shown(vhost: &str, name: &str, exchange: &ListedExchange) -> Value {
    let alternate = exchange.alternate.as_ref().map(courant::Name::as_str);
    let alternate = alternate.map(|name| name.trim_start_matches(crate::amqp::STAND_IN));
    json!({
        "name": name,
        "vhost": vhost,
        "type": exchange.spec.kind.as_str(),
        "durable": true,
        "auto_delete": exchange.spec.auto_delete,
        "internal": exchange.spec.is_internal,
        "arguments": alternate.map_or(json!({}), |name| json!({"alternate-exchange": name})),
    })
}

async fn overview(caller: Caller, Extension(listeners): Extension<Arc<[Listener]>>) -> Answer {
    let queues = listed_everywhere(&caller, Collection::Queues).await?;
    let sum = |key: &str| queues.iter().filter_map(|queue| queue[key].as_u64()).sum::<u64>();
    let sessions = all(&mut caller.session()?, Collection::Sessions).await?;
    let exchanges = listed_everywhere(&caller, Collection::Exchanges).await?;
    let listeners = listeners.iter().map(
        |listener| json!({"node": NODE, "protocol": listener.protocol, "port": listener.port}),
    );
    Ok(Json(json!({
        "management_version": VERSION,
        "rabbitmq_version": VERSION,
        "product_name": "Courant",
        "product_version": env!("CARGO_PKG_VERSION"),
        "cluster_name": "courant",
        "node": NODE,
        "queue_totals": {
            "messages": sum("messages"),
            "messages_ready": sum("messages_ready"),
            "messages_unacknowledged": sum("messages_unacknowledged"),
        },
        "object_totals": {
            "queues": queues.len(),
            "exchanges": exchanges.len(),
            "consumers": sum("consumers"),
            "connections": sessions.len(),
            "channels": sessions.len(),
        },
        "listeners": listeners.collect::<Vec<_>>(),
    })))
}

async fn whoami(caller: Caller) -> Answer {
    Ok(Json(json!({"name": caller.user(), "tags": ["monitoring"]})))
}

async fn nodes(caller: Caller) -> Answer {
    caller.session()?;
    let broker = &caller.connection.gate.broker;
    let has = |alarm| broker.alarms().any(|on| on == alarm);
    Ok(Json(json!([{
        "name": NODE,
        "running": !broker.is_poisoned(),
        "mem_alarm": has(Alarm::Memory),
        "disk_free_alarm": has(Alarm::Disk),
    }])))
}

async fn vhosts(caller: Caller) -> Answer {
    let names = names_of_vhosts(&caller).await?;
    Ok(Json(names.into_iter().map(|name| json!({"name": name})).collect()))
}

async fn queues(caller: Caller) -> Answer {
    listed_everywhere(&caller, Collection::Queues).await.map(|found| Json(found.into()))
}

async fn queues_of(caller: Caller, Path(vhost): Path<String>) -> Answer {
    listed(&caller, &vhost, Collection::Queues).await.map(|found| Json(found.into()))
}

async fn queue(caller: Caller, Path((vhost, name)): Path<(String, String)>) -> Answer {
    let queue = caller.session_in(&vhost)?.queue(&name);
    let queue = queue.map_err(|refusal| Problem::about(refusal, &name))?;
    Ok(Json(queue_shown(&vhost, &name, &queue)))
}

async fn exchanges(caller: Caller) -> Answer {
    listed_everywhere(&caller, Collection::Exchanges).await.map(|found| Json(found.into()))
}

async fn exchanges_of(caller: Caller, Path(vhost): Path<String>) -> Answer {
    listed(&caller, &vhost, Collection::Exchanges).await.map(|found| Json(found.into()))
}

fn ok() -> Response {
    Json(json!({"status": "ok"})).into_response()
}

fn failed(reason: &str) -> Response {
    let answer = Json(json!({"status": "failed", "reason": reason}));
    (StatusCode::SERVICE_UNAVAILABLE, answer).into_response()
}

async fn is_alive(caller: Caller, Path(vhost): Path<String>) -> Result<Response, Problem> {
    caller.session_in(&vhost)?;
    alarms(caller).await
}

async fn alarms(caller: Caller) -> Result<Response, Problem> {
    let broker = &caller.connection.gate.broker;
    if broker.is_poisoned() {
        return Ok(failed("the log cannot be written any more"));
    }
    let on: Vec<_> = broker.alarms().map(Alarm::as_str).collect();
    Ok(if on.is_empty() { ok() } else { failed(&format!("short of {}", on.join(" and "))) })
}

async fn healthy(_: Caller) -> Response {
    ok()
}

async fn has_port(
    _: Caller,
    Path(port): Path<u16>,
    Extension(listeners): Extension<Arc<[Listener]>>,
) -> Response {
    let found = listeners.iter().any(|listener| listener.port == port);
    if found { ok() } else { failed("no active listener") }
}

async fn has_protocol(
    _: Caller,
    Path(protocol): Path<String>,
    Extension(listeners): Extension<Arc<[Listener]>>,
) -> Response {
    let protocol = protocol.to_ascii_lowercase();
    let found = listeners.iter().any(|it| protocol.starts_with(it.protocol));
    if found { ok() } else { failed("no active listener") }
}
