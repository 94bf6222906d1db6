//! The routes about the cluster, as a standalone broker serves them. In a cluster, each node serves
//! them itself (`http/node_routes.rs`).

use crate::http::caller::Caller;
use crate::http::input::{Json, some_whole};
use crate::http::problem::Problem;
use courant::cluster::ClusterStatus;
use courant::{Operation, Principal, Refusal};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

/// A member of the cluster.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClusterNode {
    /// The node's cluster address or ID, as in `GET /v1/cluster`.
    pub(crate) node: String,
}

/// The number of shards that a cluster should have.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ShardCount {
    /// The total, which is at most 16.
    #[schema(minimum = 1, maximum = 16)]
    #[serde(deserialize_with = "whole_count")]
    pub(crate) count: u16,
}

fn whole_count<'de, D: serde::Deserializer<'de>>(from: D) -> Result<u16, D::Error> {
    let count = some_whole(from)?.and_then(|it| it.try_into().ok());
    count.ok_or_else(|| serde::de::Error::custom("expected a count from 1 to 16"))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct StatusQuery {
    /// A queue, topic or exchange. A cluster then reports its shard as `shard_of_name`.
    pub(crate) name: Option<String>,
}

/// The result of every cluster route.
pub(crate) type StatusReply = Result<axum::Json<ClusterStatus>, Problem>;

/// Fails unless the user may change the cluster.
pub(crate) fn allow_change(principal: &Principal) -> Result<(), Problem> {
    if principal.may_everywhere(Operation::Configure) {
        return Ok(());
    }
    let detail = format!(
        "cannot change the cluster: user {:?} lacks the configure permission for all names in all \
         namespaces. Use an administrator's login.",
        principal.name
    );
    Err(Problem { detail, ..Refusal::NotAllowed.into() })
}

fn standalone(caller: &Caller) -> StatusReply {
    if let Err(denial) = allow_change(caller.principal()) {
        if let Some(session) = caller.any_session()? {
            session.reporter().denied(Operation::Configure, "cluster");
        }
        return Err(denial);
    }
    Err(Problem::about(Refusal::ClusterConflict, "this broker is standalone"))
}

/// Get the status of the cluster
///
/// Every node responds with its own view, also while there is no leader. The `state` is
/// `standalone`, `forming`, `healthy`, `degraded`, `no-leader` or `no-majority`. A cluster with
/// several shards also reports `shards` and `placement`. The schema `ClusterStatus` has all fields.
/// Requires the inspect permission for the whole namespace.
#[utoipa::path(
    get, path = "/v1/cluster", tag = "overview", params(StatusQuery),
    responses((status = 200, body = Object))
)]
pub(crate) async fn cluster_status(caller: Caller) -> StatusReply {
    caller.session().await?.stats().map_err(|refusal| Problem::about(refusal, "the cluster"))?;
    Ok(axum::Json(ClusterStatus::default()))
}

/// Make a node the leader
///
/// All clients are disconnected once. With several shards, this moves only shard 0. Returns the
/// new status. Requires the configure permission for everything.
#[utoipa::path(
    post, path = "/v1/cluster/lead", tag = "overview", request_body = ClusterNode,
    responses((status = 200, body = Object))
)]
pub(crate) async fn lead_cluster(caller: Caller, Json(_): Json<ClusterNode>) -> StatusReply {
    standalone(&caller)
}

/// Remove a node from the cluster
///
/// The request fails if the remaining members that are online would not be a majority. Returns the
/// new status. Requires the configure permission for everything.
#[utoipa::path(
    post, path = "/v1/cluster/remove", tag = "overview", request_body = ClusterNode,
    responses((status = 200, body = Object))
)]
pub(crate) async fn remove_cluster_node(caller: Caller, Json(_): Json<ClusterNode>) -> StatusReply {
    standalone(&caller)
}

/// Add shards
///
/// Existing names keep their shards. All nodes must be online. Returns the new status. Requires the
/// configure permission for everything.
#[utoipa::path(
    post, path = "/v1/cluster/shards", tag = "overview", request_body = ShardCount,
    responses((status = 200, body = Object))
)]
pub(crate) async fn add_cluster_shards(caller: Caller, Json(_): Json<ShardCount>) -> StatusReply {
    standalone(&caller)
}
