//! The routes that each node of a cluster serves itself, because they must work without a leader:
//! health checks, metrics, the cluster's status and the dashboard's files.

use super::caller::{Common, is_management_api};
use super::input::{Json, Query};
use super::problem::Problem;
use super::v1::cluster::{ClusterNode, ShardCount, StatusQuery, StatusReply, allow_change};
use super::{dashboard, health, metrics, node_metrics, problem, tags};
use crate::net::acceptor::Port;
use crate::net::log::Stranger;
use crate::telemetry::metrics::{gather, of_cluster, of_logins};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use courant::access::ListenerKind;
use courant::audit::Entry;
use courant::cluster::{Cluster, ClusterStatus, Logins};
use courant::{Broker, Credentials, Operation, Principal, Refusal};
use std::net::IpAddr;
use std::sync::Arc;

const STATUS: &str = "/v1/cluster";
const LEAD: &str = "/v1/cluster/lead";
const REMOVE: &str = "/v1/cluster/remove";
const SHARDS: &str = "/v1/cluster/shards";
pub(super) const METRICS: &str = "/metrics";

/// What the routes need to know about a request and the node.
#[derive(Clone)]
pub(super) struct Context {
    pub(super) cluster: Arc<dyn Cluster>,
    pub(super) logins: Arc<Logins>,
    pub(super) port: Port,
    /// The brokers of the shards that the node leads.
    pub(super) brokers: Vec<Broker>,
    pub(super) source: IpAddr,
    pub(super) is_tls: bool,
}

/// Returns the user of a request without credentials. A proxy itself is never anonymous.
pub(super) fn anonymous_user(
    logins: &Logins,
    port: &Port,
    source: IpAddr,
) -> Option<Arc<Principal>> {
    logins.anonymous_user(ListenerKind::Http, source).filter(|_| !port.is_trusted(source))
}

/// Returns true if one of these routes has the path.
pub(super) fn has_route(path: &str) -> bool {
    [STATUS, LEAD, REMOVE, SHARDS, METRICS].contains(&path)
        || health::PATHS.contains(&path)
        || dashboard::has_file(path)
}

pub(super) fn routes() -> Router {
    let [livez, readyz, cluster] = health::PATHS;
    let probe = |check: fn(&Context) -> Response| {
        get(move |Extension(it): Extension<Context>| std::future::ready(check(&it)))
    };
    dashboard::routes()
        .route(livez, probe(|it| health::answer(it.cluster.failure())))
        .route(readyz, probe(|it| health::answer(problems(&*it.cluster, &it.brokers))))
        .route(cluster, probe(|it| health::answer(it.cluster.unready())))
        .route(METRICS, get(cluster_metrics))
        .route(STATUS, get(status))
        .route(LEAD, post(lead))
        .route(REMOVE, post(remove))
        .route(SHARDS, post(add_shards))
        .method_not_allowed_fallback(problem::no_method)
}

/// Returns the reasons why a node is not ready, each once.
pub(super) fn problems(cluster: &dyn Cluster, brokers: &[Broker]) -> Vec<String> {
    let mut problems: Vec<String> =
        cluster.failure().into_iter().chain(cluster.impairment()).collect();
    for problem in brokers.iter().flat_map(Broker::problems) {
        if problems.iter().all(|it| it != problem) {
            problems.push(problem.to_owned());
        }
    }
    problems
}

/// The authenticated user of a request.
pub(super) struct User {
    pub(super) context: Context,
    principal: Arc<Principal>,
    namespace: String,
}

impl<S: Send + Sync> FromRequestParts<S> for User {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let context = parts.extensions.get::<Context>().cloned().ok_or(Refusal::Closing)?;
        if !context.is_tls && context.port.tls().1 {
            return Err(Refusal::TlsRequired.into());
        }
        let (common, mut decoded) = (Common::of(&parts.uri)?, None);
        let credentials = common.credentials(&parts.headers, &mut decoded)?;
        // RabbitMQ's tools always send credentials, even if the broker has no users.
        let is_ignored = is_management_api(&parts.uri) && !context.logins.has_credentials();
        let credentials = if is_ignored { Credentials::None } else { credentials };
        let principal = match anonymous_user(&context.logins, &context.port, context.source) {
            Some(user) if matches!(credentials, Credentials::None) => Ok(user),
            _ => context.logins.login(&credentials, context.source, parts.method.is_safe()).await,
        };
        let principal = principal.inspect_err(|refusal| {
            context.port.log.refused(Stranger::with(context.source, &credentials), *refusal);
        })?;
        if is_management_api(&parts.uri) {
            tags::authorize(context.logins.tagged(&principal).as_ref(), parts)?;
        }
        let namespace = common.namespace.unwrap_or_else(|| "/".to_owned());
        Ok(Self { context, principal, namespace })
    }
}

impl User {
    /// Checks the permission for a change of the cluster, makes it, and logs it.
    async fn change<F: Future<Output = Result<(), courant::Refused>>>(
        &self,
        action: &str,
        object: &str,
        change: impl FnOnce() -> F,
    ) -> StatusReply {
        let Self { context, principal, namespace } = self;
        let credential = &context.logins.credential(principal);
        let (user, source, protocol) = (&principal.name, Some(context.source), "http");
        let entry = Entry {
            user,
            credential,
            source,
            protocol,
            namespace,
            action,
            object,
            outcome: "denied",
        };
        allow_change(principal).inspect_err(|_| {
            self.log_denial(Operation::Configure);
            entry.write_to_file();
        })?;
        let changed = change().await;
        let outcome = changed.as_ref().map_or_else(|it| it.refusal.name(), |()| "ok");
        Entry { outcome, ..entry }.write();
        Ok(changed.map(|()| axum::Json(context.cluster.status()))?)
    }

    /// Logs a denial as the broker does. A follower has no broker that could count it.
    fn log_denial(&self, operation: Operation) {
        let (user, source) = (&*self.principal.name, tracing::field::display(self.context.source));
        let (object, permission) = ("cluster", operation.as_str());
        tracing::warn!(user, object, permission, protocol = "http", source, "permission denied");
    }

    fn status(&self) -> Result<ClusterStatus, Problem> {
        let Self { context, principal, namespace } = self;
        if principal.may_with_all(Operation::Inspect, namespace) {
            return Ok(context.cluster.status());
        }
        self.log_denial(Operation::Inspect);
        let detail = format!(
            "cannot inspect the cluster: user {:?} lacks the inspect permission for all names in \
             namespace {namespace:?}. Give the user the monitor role.",
            principal.name
        );
        Err(Problem { detail, ..Refusal::NotAllowed.into() })
    }
}

/// Returns the metrics of the shards that this node leads, and those of the cluster.
async fn cluster_metrics(user: User) -> Result<Response, Problem> {
    let status = user.status()?;
    let User { context: Context { brokers, logins, .. }, principal, .. } = user;
    let mut page = if brokers.is_empty() {
        metrics::page(of_logins(&logins.login_status()))
    } else {
        let is_visible = move |it: &str| principal.may_with_all(Operation::Inspect, it);
        let write = move || metrics::page(gather(&brokers, is_visible));
        tokio::task::spawn_blocking(write).await.map_err(|_| Refusal::Closing)?
    };
    page.push_str(&metrics::page(of_cluster(&status)));
    page.push_str(&metrics::page(node_metrics::of_shards(&status)));
    Ok((metrics::TEXT_FORMAT, page).into_response())
}

async fn status(user: User, Query(query): Query<StatusQuery>) -> StatusReply {
    let mut status = user.status()?;
    if let Some(name) = query.name {
        let layout = user.context.cluster.layout().await?;
        status.shard_of_name = Some(layout.owner(&user.namespace, &name));
    }
    Ok(axum::Json(status))
}

async fn add_shards(user: User, Json(ShardCount { count }): Json<ShardCount>) -> StatusReply {
    user.change("set", &format!("shards:{count}"), || user.context.cluster.add_shards(count)).await
}

async fn lead(user: User, Json(body): Json<ClusterNode>) -> StatusReply {
    user.change("lead", &format!("node:{}", body.node), || user.context.cluster.lead(&body.node))
        .await
}

async fn remove(user: User, Json(body): Json<ClusterNode>) -> StatusReply {
    user.change("remove", &format!("node:{}", body.node), || {
        user.context.cluster.remove(&body.node)
    })
    .await
}
