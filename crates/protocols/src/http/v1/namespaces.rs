//! Routes that list and create namespaces.

use crate::http::caller::Caller;
use crate::http::input::{Path, Query};
use crate::http::v1::reply::{Page, Place, Reply, list, run};
use courant_wire::admin::{Collection, Namespace, Request};

/// List namespaces
#[utoipa::path(
    get, path = "/v1/namespaces", params(Place), responses((status = 200, body = Page<Namespace>))
)]
pub(crate) async fn list_namespaces(caller: Caller, Query(place): Query<Place>) -> Reply {
    list(&caller, Collection::Namespaces, place).await
}

/// Create a namespace
///
/// The request also succeeds if the namespace already exists.
#[utoipa::path(put, path = "/v1/namespaces/{namespace}")]
pub(crate) async fn make_namespace(caller: Caller, Path(name): Path<String>) -> Reply {
    run(&caller, Request::DeclareNamespace { name }).await
}
