//! Liveness and readiness checks for orchestrators and load balancers.

use super::caller::Connection;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, HeaderValue};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use serde::Serialize;
use std::sync::Arc;

/// The paths of the liveness check and the two readiness checks.
pub(crate) const PATHS: [&str; 3] = ["/livez", "/readyz", "/readyz/cluster"];

const STANDALONE: &str = "this broker is not a cluster node. Add its [cluster] settings, or check \
                          a standalone broker with /readyz";

pub(crate) fn routes() -> Router {
    let [livez, readyz, cluster] = PATHS;
    Router::new()
        .route(livez, get(live))
        .route(readyz, get(ready))
        .route(cluster, get(async || answer([STANDALONE])))
}

/// The result of a health check.
#[derive(Debug, Serialize)]
struct Health {
    /// `ok`, or `failing`.
    status: &'static str,
    /// The current problems, each with a suggested fix.
    problems: Vec<String>,
}

/// Fails if the WAL cannot be written, which requires a restart.
async fn live(Extension(connection): Extension<Arc<Connection>>) -> impl IntoResponse {
    let broker = &connection.gate.broker;
    answer(if broker.is_poisoned() { broker.problems() } else { Vec::new() })
}

/// Also fails while the broker cannot do its work, such as when it is low on disk space.
async fn ready(Extension(connection): Extension<Arc<Connection>>) -> impl IntoResponse {
    answer(connection.gate.broker.problems())
}

pub(super) fn answer(problems: impl IntoIterator<Item = impl Into<String>>) -> Response {
    let problems: Vec<String> = problems.into_iter().map(Into::into).collect();
    let (code, status) = if problems.is_empty() {
        (StatusCode::OK, "ok")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "failing")
    };
    let fresh = [(CACHE_CONTROL, HeaderValue::from_static("no-store"))];
    (code, fresh, Json(Health { status, problems })).into_response()
}
