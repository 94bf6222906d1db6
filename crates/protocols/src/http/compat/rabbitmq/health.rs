//! The health checks about the whole broker. They require a login, but no permission.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use courant::Alarm;
use serde_json::json;

use super::Reply;
use crate::http::caller::Caller;
use crate::http::erased::erased;
use crate::http::input::Path;
use crate::http::problem::Problem;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/api/aliveness-test/{vhost}", get(erased!(is_alive)))
        .route("/api/healthchecks/node", get(erased!(alarms)))
        .route("/api/healthchecks/node/{node}", get(erased!(alarms)))
        .route("/api/health/checks/alarms", get(erased!(alarms)))
        .route("/api/health/checks/virtual-hosts", get(erased!(alarms)))
        .route(
            "/api/health/checks/certificate-expiration/{within}/{unit}",
            get(erased!(certificate)),
        )
}

/// Returns a success, or the failure with the given reason.
pub(super) fn result(failure: Option<String>) -> Response {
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
    let is_poisoned = broker.is_poisoned();
    match broker.alarms_of_all_shards().await {
        Ok(on) => alarm_result(is_poisoned, on.into_iter().map(|(_, alarm)| alarm)),
        Err(error) => result(Some(Problem::from(error).detail)),
    }
}

pub(super) fn alarm_result(is_poisoned: bool, alarms: impl Iterator<Item = Alarm>) -> Response {
    if is_poisoned {
        return result(Some("the write-ahead log cannot be written".to_owned()));
    }
    let mut on: Vec<_> = alarms.map(Alarm::as_str).collect();
    on.sort_unstable();
    on.dedup();
    result((!on.is_empty()).then(|| format!("resource alarms in effect: {}", on.join(", "))))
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
