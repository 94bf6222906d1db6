//! Routes that list connections, consumers and background jobs, and close a connection.

use crate::http::caller::Caller;
use crate::http::input::{Path, Query};
use crate::http::v1::reply::{Page, Place, Reply, list, run};
use axum::http::StatusCode;
use courant::Refusal;
use courant_wire::admin::{CloseConnection, Collection, Consumer, Request, Session, Worker};

/// List sessions
///
/// The list is empty without the inspect permission for the whole namespace.
#[utoipa::path(
    get, path = "/v1/sessions", tag = "overview", params(Place),
    responses((status = 200, body = Page<Session>))
)]
pub(crate) async fn list_sessions(caller: Caller, Query(place): Query<Place>) -> Reply {
    list(&caller, Collection::Sessions, place).await
}

/// List consumers
#[utoipa::path(
    get, path = "/v1/subscriptions", tag = "overview", params(Place),
    responses((status = 200, body = Page<Consumer>))
)]
pub(crate) async fn list_subscriptions(caller: Caller, Query(place): Query<Place>) -> Reply {
    list(&caller, Collection::Subscriptions, place).await
}

/// List background jobs
///
/// Returns the jobs that are running, which are purges and redrives, with their progress.
#[utoipa::path(
    get, path = "/v1/workers", tag = "overview", params(Place),
    responses((status = 200, body = Page<Worker>))
)]
pub(crate) async fn list_workers(caller: Caller, Query(place): Query<Place>) -> Reply {
    list(&caller, Collection::Workers, place).await
}

/// Close a connection
///
/// The client's unacked messages are requeued and its exclusive queues are deleted. Nothing stops
/// the client from reconnecting. Requires the configure permission for the whole namespace.
#[utoipa::path(
    delete, path = "/v1/sessions/{session}", tag = "overview",
    params((
        "session" = String, Path,
        description = "The connection's ID, from the `session` field of `GET /v1/sessions`"
    ))
)]
pub(crate) async fn close_connection(caller: Caller, Path(session): Path<String>) -> Reply {
    run(&caller, Request::CloseConnection(CloseConnection::new(session))).await.map_err(|it| {
        if it.number == Refusal::BadName.number() { it.with(StatusCode::NOT_FOUND) } else { it }
    })
}
