//! Routes for schedules, which publish messages at recurring times.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, Query, Time};
use crate::http::message::payload;
use crate::http::problem::Problem;
use crate::http::schema;
use crate::http::v1::reply::{Page, Place, Reply, list, run};
use axum::Json as Answer;
use courant::convert::input;
use courant::convert::properties::value_out;
use courant::{Calendar, Refusal};
use courant_wire::admin::{self as model, Collection, Request, Schedule};
use courant_wire::envelope::Envelope;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};

/// How the schedule handles runs that were missed while the broker was down: `once` publishes one
/// message, `all` publishes one per run (up to the last 1,000), and `skip` publishes none.
#[derive(Debug, Clone, Copy, Deserialize, Serialize, ToSchema, derive_more::Display)]
#[serde(rename_all = "lowercase")]
#[display(rename_all = "lowercase")]
pub(crate) enum MissedRuns {
    /// Runs once for all missed runs.
    Once,
    /// Repeats each missed run, up to the last 1,000.
    All,
    /// Skips the missed runs.
    Skip,
}

/// The definition of a schedule. Omitted fields keep their values. A new schedule requires `cron`
/// and `to`.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct NewSchedule {
    #[schema(schema_with = schema::some_text)]
    cron: Option<String>,
    #[serde(alias = "timezone")]
    #[schema(schema_with = schema::some_text)]
    zone: Option<String>,
    /// How to handle runs that were missed while the broker was down: `once` (the default)
    /// publishes one message, `all` publishes one per run (up to the last 1,000), and `skip`
    /// publishes none.
    #[schema(inline)]
    missed: Option<MissedRuns>,
    /// A paused schedule publishes nothing.
    paused: Option<bool>,
    #[schema(schema_with = schema::some_place)]
    to: Option<String>,
    #[schema(schema_with = schema::key)]
    key: String,
    #[schema(schema_with = schema::duration)]
    ttl: Option<Time>,
    #[schema(schema_with = schema::payload)]
    payload: Option<Box<RawValue>>,
    #[schema(schema_with = schema::base64)]
    payload_base64: Option<String>,
    #[schema(schema_with = schema::some_text)]
    content_type: Option<String>,
    #[schema(schema_with = schema::headers)]
    headers: BTreeMap<String, serde_json::Value>,
}

/// List schedules
#[utoipa::path(
    get, path = "/v1/schedules", params(Place), responses((status = 200, body = Page<Schedule>))
)]
pub(crate) async fn list_schedules(caller: Caller, Query(place): Query<Place>) -> Reply {
    list(&caller, Collection::Schedules, place).await
}

/// Create or update a schedule
#[utoipa::path(put, path = "/v1/schedules/{schedule}", request_body = NewSchedule)]
pub(crate) async fn set_schedule(
    caller: Caller,
    Path(name): Path<String>,
    Json(body): Json<NewSchedule>,
) -> Reply {
    let has_payload = body.payload.is_some() || body.payload_base64.is_some();
    if !has_payload && (body.content_type.is_some() || !body.headers.is_empty()) {
        return Err(Problem::bad("content_type and headers require a payload in the same request"));
    }
    let payload = payload(body.payload.as_deref(), body.payload_base64.as_deref())?;
    let mut message = Envelope { payload, content_type: body.content_type, ..Envelope::default() };
    for (name, value) in &body.headers {
        message.headers.0.push((name.clone(), value_out(input::header(name, value)?).into()));
    }
    let new = model::NewSchedule {
        name,
        cron: body.cron,
        zone: body.zone,
        missed: body.missed.map(|missed| missed.to_string()),
        paused: body.paused,
        to: body.to,
        key: body.key,
        ttl_ms: body.ttl.map(Time::ms),
        message: has_payload.then_some(message),
    };
    run(&caller, Request::SetSchedule(new.into())).await
}

/// Delete a schedule
#[utoipa::path(delete, path = "/v1/schedules/{schedule}")]
pub(crate) async fn end_schedule(caller: Caller, Path(name): Path<String>) -> Reply {
    run(&caller, Request::DeleteSchedule { name }).await
}

/// Run a schedule now
///
/// Publishes the schedule's message immediately.
#[utoipa::path(post, path = "/v1/schedules/{schedule}/run")]
pub(crate) async fn run_schedule(caller: Caller, Path(name): Path<String>) -> Reply {
    run(&caller, Request::RunSchedule { name }).await
}

/// A cron expression and its time zone.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Line {
    /// A cron expression: minute, hour, day of the month, month and day of the week.
    cron: String,
    /// The IANA time zone of the cron expression. `timezone` is an alias of this parameter.
    #[serde(default = "utc", alias = "timezone")]
    #[param(default = "UTC")]
    zone: String,
    /// Returns the run times after this time, in Unix milliseconds. The default is the current
    /// time.
    from: Option<u64>,
    /// The number of run times to return.
    #[param(minimum = 1, maximum = 1000, default = 5)]
    count: Option<usize>,
}

fn utc() -> String {
    "UTC".to_owned()
}

/// The next run times of a cron expression.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Due {
    /// The cron expression in plain English.
    about: String,
    /// The next run times, in Unix milliseconds.
    next: Vec<u64>,
    /// The run times as local times in the time zone.
    local: Vec<String>,
}

/// Preview a cron expression
///
/// Returns the next run times of a cron expression without creating a schedule.
#[utoipa::path(
    get, path = "/v1/calendar", tag = "schedules", params(Line),
    responses((status = 200, body = Due))
)]
pub(crate) async fn upcoming(
    caller: Caller,
    Query(Line { cron, zone, from, count }): Query<Line>,
) -> Result<Answer<Due>, Problem> {
    let count = input::count(count)?.unwrap_or(5);
    let calendar =
        Calendar::new(&cron, &zone).map_err(|why| Problem::about(Refusal::BadSchedule, &why))?;
    let from_ms = match from {
        Some(ms) => ms,
        None => caller.session().await?.now().wall().0,
    };
    let next = calendar.upcoming(from_ms, count);
    let local = next.iter().map(|ms| calendar.local(*ms)).collect();
    Ok(Answer(Due { about: calendar.describe(), next, local }))
}
