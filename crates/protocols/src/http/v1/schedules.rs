//! Routes for schedules, which publish messages at recurring times.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, Query, Time};
use crate::http::message::{header, payload};
use crate::http::problem::{Problem, Refusals};
use crate::http::schema;
use crate::http::v1::publish::destination;
use crate::http::v1::resources::{Page, Place, ask, list};
use crate::http::v1::view::Listed;
use axum::Json as Answer;
use axum::http::StatusCode;
use courant::{
    AdminRequest, Calendar, Collection, Header, Item, Missed, Properties, Refusal, ScheduleChange,
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};

/// What becomes of runs that the broker was not there for.
#[derive(Debug, Clone, Copy, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum MissedRuns {
    /// One run for all of them.
    Once,
    /// A run for each, the last thousand at most.
    All,
    /// None.
    Skip,
}

impl MissedRuns {
    fn of(missed: Missed) -> Self {
        match missed {
            Missed::All => Self::All,
            Missed::Skip => Self::Skip,
            _ => Self::Once,
        }
    }

    fn read(self) -> Missed {
        match self {
            Self::Once => Missed::Once,
            Self::All => Missed::All,
            Self::Skip => Missed::Skip,
        }
    }
}

/// What a schedule is to be like. What is left out stays as it is; a new one needs `cron` and `to`.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct NewSchedule {
    /// When it is due: minute, hour, day of the month, month and weekday.
    #[schema(schema_with = schema::some_text, required = false)]
    cron: Option<String>,
    /// The IANA name of the time zone in which that is meant; `UTC` if it was never said.
    #[schema(schema_with = schema::some_text, required = false)]
    zone: Option<String>,
    /// What becomes of runs that the broker was not there for; `once` if it was never said.
    #[schema(inline, required = false)]
    missed: Option<MissedRuns>,
    /// Nothing is published until it is false again.
    paused: Option<bool>,
    /// Where the message goes: `queue:NAME`, `topic:NAME` or `exchange:NAME`.
    #[schema(schema_with = schema::some_place, required = false)]
    to: Option<String>,
    /// The routing key; goes with `to`.
    #[schema(schema_with = schema::key, required = false)]
    key: String,
    /// How long each message is of use, as in `1h`.
    #[schema(schema_with = schema::ttl, required = false)]
    ttl: Option<Time>,
    /// The payload. Anything but text is sent as its JSON.
    #[schema(schema_with = schema::payload, required = false)]
    payload: Option<Box<RawValue>>,
    /// The payload in base64, instead.
    #[schema(schema_with = schema::base64, required = false)]
    payload_base64: Option<String>,
    /// MIME type of the payload; goes with it.
    #[schema(schema_with = schema::some_text, required = false)]
    content_type: Option<String>,
    /// Headers of the message; go with the payload.
    #[schema(schema_with = schema::headers, required = false)]
    headers: BTreeMap<String, serde_json::Value>,
}

/// A schedule.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Schedule {
    /// Its name.
    name: String,
    /// When it is due.
    cron: String,
    /// The same in words.
    about: String,
    /// The time zone in which that is meant.
    zone: String,
    /// What becomes of runs that the broker was not there for.
    #[schema(inline)]
    missed: MissedRuns,
    /// Whether it publishes nothing for now.
    paused: bool,
    /// Where the message goes.
    to: String,
    /// The routing key.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schema(required = false)]
    key: String,
    /// How long each message is of use, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    /// The next times at which it is due, in milliseconds since 1970.
    next: Vec<u64>,
    /// When it ran last, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    ran: Option<u64>,
    /// Why its last run waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    /// The user whose permissions it runs with. It is absent if the schedule runs unrestricted.
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
}

impl Listed for Schedule {
    fn new(item: Item) -> Option<Self> {
        let Item::Schedule(report) = item else { return None };
        Some(Self {
            missed: MissedRuns::of(report.missed),
            name: report.name,
            cron: report.cron,
            about: report.about,
            zone: report.zone,
            paused: report.paused,
            to: report.to,
            key: report.key,
            ttl_ms: report.ttl_ms,
            next: report.next_ms,
            ran: report.ran_ms,
            problem: report.problem,
            owner: report.owner,
        })
    }
}

/// List schedules, and when each is due next
#[utoipa::path(
    get, path = "/v1/schedules", tag = "schedules",
    params(Place),
    responses((status = 200, body = Page<Schedule>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_schedules(
    caller: Caller,
    Query(place): Query<Place>,
) -> Result<Answer<Page<Schedule>>, Problem> {
    list(&caller, Collection::Schedules, &place).await
}

/// Make a schedule, or change one that is there
#[utoipa::path(
    put, path = "/v1/schedules/{schedule}", tag = "schedules",
    params(("schedule" = String, Path, description = "Name of the schedule")),
    request_body = NewSchedule,
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn set_schedule(
    caller: Caller,
    Path(schedule): Path<String>,
    Json(new): Json<NewSchedule>,
) -> Result<StatusCode, Problem> {
    let has_payload = new.payload.is_some() || new.payload_base64.is_some();
    if !has_payload && (new.content_type.is_some() || !new.headers.is_empty()) {
        return Err(Problem::bad("content_type and headers go with a payload: say that too"));
    }
    let body = payload(new.payload.as_deref(), new.payload_base64.as_deref())?;
    let mut headers = Vec::with_capacity(new.headers.len());
    for (name, value) in &new.headers {
        headers.push(Header { name, value: header(name, value)? });
    }
    let properties = Properties {
        headers: &headers,
        content_type: new.content_type.as_deref(),
        ..Properties::default()
    };
    let mut change = ScheduleChange::default();
    (change.cron, change.zone) = (new.cron.as_deref(), new.zone.as_deref());
    (change.missed, change.paused) = (new.missed.map(MissedRuns::read), new.paused);
    change.to = new.to.as_deref().map(|to| destination(to, &new.key)).transpose()?;
    change.ttl_ms = new.ttl.map(Time::ms);
    change.message = has_payload.then_some((&properties, &body[..]));
    ask(&caller, AdminRequest::SetSchedule(&schedule, change)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Delete a schedule
#[utoipa::path(
    delete, path = "/v1/schedules/{schedule}", tag = "schedules",
    params(("schedule" = String, Path, description = "Name of the schedule")),
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn end_schedule(
    caller: Caller,
    Path(schedule): Path<String>,
) -> Result<StatusCode, Problem> {
    ask(&caller, AdminRequest::EndSchedule(&schedule)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Publish the message of a schedule now
#[utoipa::path(
    post, path = "/v1/schedules/{schedule}/run", tag = "schedules",
    params(("schedule" = String, Path, description = "Name of the schedule")),
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn run_schedule(
    caller: Caller,
    Path(schedule): Path<String>,
) -> Result<StatusCode, Problem> {
    ask(&caller, AdminRequest::RunSchedule(&schedule)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// A cron line in a time zone.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Line {
    /// Minute, hour, day of the month, month and weekday.
    cron: String,
    /// The IANA name of the time zone in which that is meant.
    #[serde(default = "utc")]
    #[param(required = false, default = "UTC")]
    zone: String,
    /// The first times after this one, in milliseconds since 1970, instead of now.
    #[param(nullable = false)]
    from: Option<u64>,
    /// How many.
    #[param(nullable = false, minimum = 1, maximum = 1000, default = 5)]
    count: Option<usize>,
}

fn utc() -> String {
    "UTC".to_owned()
}

/// When it is due.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Due {
    /// The line in words.
    about: String,
    /// The next times, in milliseconds since 1970.
    next: Vec<u64>,
    /// The same as a clock in that zone shows them.
    local: Vec<String>,
}

/// Say when a cron line is due
#[utoipa::path(
    get, path = "/v1/calendar", tag = "schedules",
    params(Line),
    responses((status = 200, body = Due), (status = "default", response = Refusals))
)]
pub(crate) async fn upcoming(
    caller: Caller,
    Query(Line { cron, zone, from, count }): Query<Line>,
) -> Result<Answer<Due>, Problem> {
    let count = crate::http::v1::resources::count(count)?.unwrap_or(5);
    let calendar =
        Calendar::new(&cron, &zone).map_err(|why| Problem::about(Refusal::BadSchedule, &why))?;
    let from_ms = from.map_or_else(|| caller.session().map(|session| session.now_ms()), Ok)?;
    let next = calendar.upcoming(from_ms, count);
    let local = next.iter().map(|ms| calendar.local(*ms)).collect();
    Ok(Answer(Due { about: calendar.describe(), next, local }))
}
