//! Liveness and readiness checks for orchestrators and load balancers.

use super::caller::Connection;
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, HeaderValue};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Extension, Json, Router};
use serde::Serialize;
use std::sync::Arc;

/// Where they are.
pub(crate) const PATHS: [&str; 2] = ["/livez", "/readyz"];

pub(crate) fn routes() -> Router {
    let [livez, readyz] = PATHS;
    Router::new().route(livez, get(live)).route(readyz, get(ready))
}

/// How the broker is.
#[derive(Debug, Serialize)]
struct Health {
    /// `ok`, or `failing`.
    status: &'static str,
    /// What is wrong, and what to do about it.
    problems: Vec<&'static str>,
}

/// A broker whose log has failed has to be started again.
async fn live(Extension(connection): Extension<Arc<Connection>>) -> impl IntoResponse {
    let broker = &connection.gate.broker;
    answer(if broker.is_poisoned() { broker.problems() } else { Vec::new() })
}

/// One that is full or short of memory lives, and takes no messages.
async fn ready(Extension(connection): Extension<Arc<Connection>>) -> impl IntoResponse {
    answer(connection.gate.broker.problems())
}

fn answer(problems: Vec<&'static str>) -> impl IntoResponse {
    let (code, status) = if problems.is_empty() {
        (StatusCode::OK, "ok")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "failing")
    };
    let fresh = [(CACHE_CONTROL, HeaderValue::from_static("no-store"))];
    (code, fresh, Json(Health { status, problems }))
}
