//! The health checks about the node that receives the request. A cluster node serves them itself,
//! so they also work without a leader.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use courant::Broker;
use courant::cluster::Cluster;

use super::Listener;
use super::health::result;
use super::members::{Members, name_of};
use crate::http::caller::Caller;
use crate::http::erased::{Erased, erased};
use crate::http::input::Path;
use crate::http::node_routes::{Context, User};
use crate::http::problem::{self, Problem};

const PREFIX: &str = "/api/health/checks/";
const QUEUE_SCOPES: &[&str] = &[
    "/all-vhosts",
    "/all-vhosts/pattern/{pattern}",
    "/vhost/{vhost}",
    "/vhost/{vhost}/pattern/{pattern}",
];

/// Each check, with the paths that can follow its name.
const CHECKS: [(&str, &[&str], Erased); 11] = [
    ("is-in-service", &[""], erased!(is_in_service)),
    ("ready-to-serve-clients", &[""], erased!(is_ready)),
    ("metadata-store", &["/initialized", "/initialized/with-data"], erased!(is_in_service)),
    ("local-alarms", &[""], erased!(local_alarms)),
    ("below-node-connection-limit", &[""], erased!(has_capacity)),
    ("node-is-quorum-critical", &[""], erased!(can_stop)),
    ("node-is-mirror-sync-critical", &[""], erased!(can_stop)),
    ("quorum-queues-without-elected-leaders", QUEUE_SCOPES, erased!(has_leaders)),
    ("reached-target-cluster-size", &[""], erased!(is_complete)),
    ("port-listener", &["/{port}"], erased!(has_port)),
    ("protocol-listener", &["/{protocol}"], erased!(has_protocols)),
];

/// Returns true if a path belongs to one of these checks.
pub(crate) fn has_route(path: &str) -> bool {
    let name = path.strip_prefix(PREFIX).and_then(|rest| rest.split('/').next());
    name.is_some_and(|name| CHECKS.iter().any(|it| it.0 == name))
}

pub(crate) fn routes(listeners: Arc<[Listener]>) -> Router {
    let mut router = Router::new();
    for (name, paths, check) in CHECKS {
        for path in paths {
            router = router.route(&format!("{PREFIX}{name}{path}"), get(check));
        }
    }
    router.method_not_allowed_fallback(problem::no_method).layer(Extension(listeners))
}

/// The node that has received an authenticated request.
struct Probe {
    cluster: Option<Arc<dyn Cluster>>,
    /// The standalone broker, or the brokers of the shards that the node leads.
    brokers: Vec<Broker>,
}

impl<S: Send + Sync> FromRequestParts<S> for Probe {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        if parts.extensions.get::<Context>().is_some() {
            let context = User::from_request_parts(parts, state).await?.context;
            return Ok(Self { cluster: Some(context.cluster), brokers: context.brokers });
        }
        let caller = Caller::from_request_parts(parts, state).await?;
        // A node of an earlier release forwards these requests to the leader.
        let cluster = parts.extensions.get().cloned();
        Ok(Self { cluster, brokers: vec![caller.connection.gate.broker.clone()] })
    }
}

impl Probe {
    fn members(&self) -> Members {
        self.cluster.as_deref().map_or_else(Members::standalone, Members::of)
    }

    /// Returns the reason why the node cannot serve clients, if there is one.
    fn outage(&self) -> Option<String> {
        if let Some(cluster) = &self.cluster {
            return cluster.failure().or_else(|| cluster.unready());
        }
        let is_stopping = self.brokers.iter().any(|it| it.is_poisoned() || it.is_closing());
        is_stopping.then(|| "the broker is stopping".to_owned())
    }
}

async fn is_in_service(probe: Probe) -> Response {
    result(probe.outage())
}

async fn is_ready(probe: Probe, Extension(listeners): Extension<Arc<[Listener]>>) -> Response {
    result(probe.outage().or_else(|| full_listener(&listeners)))
}

async fn has_capacity(_: Probe, Extension(listeners): Extension<Arc<[Listener]>>) -> Response {
    result(full_listener(&listeners))
}

fn full_listener(listeners: &[Listener]) -> Option<String> {
    let full = listeners.iter().find(|it| it.permits.available_permits() == 0)?;
    Some(format!("the {} listener has reached native.connections_max", full.protocol))
}

async fn local_alarms(probe: Probe) -> Response {
    let members = probe.members();
    let is_disk_low =
        members.nodes().iter().any(|it| it.disk_low && name_of(&it.address) == members.own());
    let alarms = probe
        .brokers
        .iter()
        .flat_map(Broker::alarms)
        .chain(is_disk_low.then_some(courant::Alarm::Disk));
    super::health::alarm_result(probe.brokers.iter().any(Broker::is_poisoned), alarms)
}

async fn can_stop(probe: Probe) -> Response {
    let members = probe.members();
    let own = members.own();
    let critical = members.quorums().position(|it| it.depends_on(&own));
    // As in RabbitMQ, the check passes on a single node.
    result(critical.filter(|_| members.nodes().len() > 1).map(|shard| {
        format!("shard {shard} has no majority without {own}. Start the other nodes first")
    }))
}

async fn has_leaders(probe: Probe) -> Response {
    let shard = probe.members().quorums().position(|it| it.leader.is_none());
    result(shard.map(|it| format!("shard {it} has no leader. See `courant cluster status`")))
}

async fn is_complete(probe: Probe) -> Response {
    let members = probe.members();
    result(match members.nodes().iter().find(|node| !node.online) {
        Some(node) => Some(format!("{} is offline", name_of(&node.address))),
        None => probe.outage(),
    })
}

async fn has_port(
    _: Probe,
    Path(port): Path<u16>,
    Extension(listeners): Extension<Arc<[Listener]>>,
) -> Response {
    let is_missing = listeners.iter().all(|listener| listener.port != port);
    result(is_missing.then(|| format!("no active listener on port {port}")))
}

async fn has_protocols(
    _: Probe,
    Path(protocols): Path<String>,
    Extension(listeners): Extension<Arc<[Listener]>>,
) -> Response {
    let protocols = protocols.to_ascii_lowercase();
    let is_missing = |name: &&str| !listeners.iter().any(|it| name.starts_with(it.protocol));
    let missing = protocols.split(',').find(is_missing);
    result(missing.map(|protocol| format!("no active listener for {protocol}")))
}
