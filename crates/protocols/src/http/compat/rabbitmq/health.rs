//! The health checks. They require a login, but no permission.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use courant::{Alarm, Client, Principal};
use serde_json::json;

use super::{Listener, Reply};
use crate::http::caller::Caller;
use crate::http::erased::erased;
use crate::http::input::Path;
use crate::http::problem::Problem;

/// The checks that fail only while the broker is stopping.
const SERVICE_CHECKS: [&str; 9] = [
    "is-in-service",
    "ready-to-serve-clients",
    "below-node-connection-limit",
    "metadata-store/initialized",
    "metadata-store/initialized/with-data",
    "quorum-queues-without-elected-leaders/all-vhosts",
    "quorum-queues-without-elected-leaders/all-vhosts/pattern/{pattern}",
    "quorum-queues-without-elected-leaders/vhost/{vhost}",
    "quorum-queues-without-elected-leaders/vhost/{vhost}/pattern/{pattern}",
];

pub(super) fn routes() -> Router {
    let router = Router::new()
        .route("/api/aliveness-test/{vhost}", get(erased!(is_alive)))
        .route("/api/healthchecks/node", get(erased!(alarms)))
        .route("/api/healthchecks/node/{node}", get(erased!(alarms)))
        .route("/api/health/checks/alarms", get(erased!(alarms)))
        .route("/api/health/checks/local-alarms", get(erased!(alarms)))
        .route("/api/health/checks/virtual-hosts", get(erased!(alarms)))
        .route("/api/health/checks/node-is-mirror-sync-critical", get(erased!(healthy)))
        .route("/api/health/checks/node-is-quorum-critical", get(erased!(healthy)))
        .route(
            "/api/health/checks/certificate-expiration/{within}/{unit}",
            get(erased!(certificate)),
        )
        .route("/api/health/checks/port-listener/{port}", get(erased!(has_port)))
        .route("/api/health/checks/protocol-listener/{protocol}", get(erased!(has_protocols)));
    SERVICE_CHECKS.iter().fold(router, |router, check| {
        router.route(&format!("/api/health/checks/{check}"), get(erased!(is_in_service)))
    })
}

/// Returns a success, or the failure with the given reason.
fn result(failure: Option<String>) -> Response {
    let Some(reason) = failure else { return Json(json!({"status": "ok"})).into_response() };
    let body = Json(json!({"status": "failed", "reason": reason}));
    (StatusCode::SERVICE_UNAVAILABLE, body).into_response()
}

async fn is_alive(caller: Caller, Path(vhost): Path<String>) -> Reply {
    caller.session_in(&vhost)?;
    Ok(alarms(caller).await)
}

async fn alarms(caller: Caller) -> Response {
    let broker = &caller.connection.gate.broker;
    if broker.is_poisoned() {
        return result(Some("the write-ahead log cannot be written".to_owned()));
    }
    let on: Vec<_> = match alarms_on(&caller).await {
        Ok(on) => on.into_iter().map(Alarm::as_str).collect(),
        Err(problem) => return result(Some(problem.detail)),
    };
    result((!on.is_empty()).then(|| format!("resource alarms in effect: {}", on.join(", "))))
}

/// Returns the alarms that are active on any shard.
pub(super) async fn alarms_on(caller: &Caller) -> Result<Vec<Alarm>, Problem> {
    let broker = &caller.connection.gate.broker;
    if broker.partition().is_none() {
        return Ok(broker.alarms().collect());
    }
    // Any user may know the alarms, but the counters require a permission.
    let principal = Arc::new(Principal::unrestricted("health"));
    let mut session = broker.internal_session("/", &principal, Client::default())?;
    let stats = session.session().merged_stats().await?.complete()?;
    let all = [(Alarm::Memory, stats.memory_alarm_since), (Alarm::Disk, stats.disk_alarm_since)];
    Ok(all.into_iter().filter(|(_, since)| *since > 0).map(|(alarm, _)| alarm).collect())
}

async fn is_in_service(caller: Caller) -> Response {
    let broker = &caller.connection.gate.broker;
    let is_stopping = broker.is_poisoned() || broker.is_closing();
    result(is_stopping.then(|| "the broker is stopping".to_owned()))
}

async fn healthy(_: Caller) -> Response {
    result(None)
}

async fn certificate(caller: Caller, Path((within, unit)): Path<(u64, String)>) -> Reply {
    let days = match &*unit {
        "days" => 1,
        "weeks" => 7,
        "months" => 30,
        "years" => 365,
        _ => return Err(Problem::bad("the unit must be days, weeks, months or years")),
    };
    let now_s = crate::clock::wall_ms() / 1000;
    let until_s = now_s.saturating_add(within.saturating_mul(days * 86_400));
    let expiry_s = caller.connection.gate.broker.certificate_expiry();
    let expires = expiry_s.is_some_and(|expiry_s| expiry_s <= until_s);
    Ok(result(expires.then(|| format!("the certificate expires within {within} {unit}"))))
}

async fn has_port(
    _: Caller,
    Path(port): Path<u16>,
    Extension(listeners): Extension<Arc<[Listener]>>,
) -> Response {
    let is_missing = listeners.iter().all(|listener| listener.port != port);
    result(is_missing.then(|| format!("no active listener on port {port}")))
}

async fn has_protocols(
    _: Caller,
    Path(protocols): Path<String>,
    Extension(listeners): Extension<Arc<[Listener]>>,
) -> Response {
    let protocols = protocols.to_ascii_lowercase();
    let is_missing = |name: &&str| !listeners.iter().any(|it| name.starts_with(it.protocol));
    let missing = protocols.split(',').find(is_missing);
    result(missing.map(|protocol| format!("no active listener for {protocol}")))
}
