//! Routes for push subscriptions, which deliver messages to webhooks or dial consumers.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, Query, Time};
use crate::http::problem::{Problem, Refusals};
use crate::http::schema;
use crate::http::v1::resources::Page;
use axum::Json as Answer;
use axum::http::StatusCode;
use axum::http::header::CACHE_CONTROL;
use axum::response::{IntoResponse as _, Response};
use courant::Refusal;
use courant_wire::admin::{self as model, Request};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};

/// The definition of a push subscription. Omitted fields keep their values. A new subscription
/// requires `url`, and a new webhook also `from`.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct NewPush {
    #[schema(schema_with = schema::some_died_in, required = false)]
    from: Option<String>,
    /// The `https://` or `http://` URL of a webhook, or `tcp://HOST:PORT` for dial-back. The
    /// broker's `push.allow` setting must permit it.
    #[schema(max_length = 2048)]
    url: Option<String>,
    /// The maximum number of concurrent requests. The default is 8.
    #[schema(minimum = 1, maximum = 1024)]
    concurrency: Option<u32>,
    #[schema(schema_with = schema::ttl, required = false)]
    timeout: Option<Time>,
    /// The timeout of a request in milliseconds, as an alternative to `timeout`.
    #[schema(minimum = 100, maximum = 1_800_000)]
    timeout_ms: Option<u64>,
    /// The maximum number of requests per second, or 0 for no limit.
    #[schema(minimum = 0, maximum = 1_000_000)]
    rate: Option<u32>,
    /// Replaces all custom headers. If a subscription has headers and its URL changes, they must be
    /// given again.
    headers: Option<BTreeMap<String, String>>,
    /// The content type of messages that have none. An empty value removes it.
    content_type: Option<String>,
    /// How the headers of a message are sent: `separate`, `json` or `none`.
    message_headers: Option<String>,
    /// A paused subscription sends nothing.
    paused: Option<bool>,
}

/// A push subscription, with its state.
#[derive(Serialize, ToSchema)]
#[allow(dead_code, reason = "it only describes the admin model's type for OpenAPI")]
pub(crate) struct Push {
    /// The name of the subscription.
    name: String,
    /// The queue that it consumes, as `queue:NAME`. It is absent for dial-back.
    from: Option<String>,
    /// The URL of the endpoint. Its path and query are hidden unless the user may change it.
    url: String,
    /// The maximum number of concurrent requests.
    concurrency: u32,
    /// The timeout of a request, in milliseconds.
    timeout_ms: u64,
    /// The maximum number of requests per second.
    rate: Option<u32>,
    /// The names of the custom headers, in lowercase. Their values are never returned.
    headers: Vec<String>,
    /// The content type of messages that have none.
    content_type: Option<String>,
    /// `json` or `none`. It is absent if the headers of a message are sent separately.
    message_headers: Option<String>,
    /// Whether the subscription is paused.
    paused: bool,
    /// The user whose permissions it runs with. It is absent if the subscription runs unrestricted.
    owner: Option<String>,
    /// `starting`, `active`, `paused`, `throttled`, `unreachable`, `denied`, `unauthorized`,
    /// `no_queue` or `stopped`.
    state: String,
    /// The cause of that state, and its fix.
    problem: Option<String>,
    /// The number of requests that are waiting for a response.
    in_flight: u32,
    /// The current adaptive limit on the requests in flight.
    current_concurrency: u32,
    /// The number of requests by outcome, since the broker started.
    counts: BTreeMap<String, u64>,
    /// The latest 10 responses, newest first.
    responses: Vec<PushResponse>,
    /// The latest response that was not a success.
    last_failure: Option<PushResponse>,
    /// The time at which the secret was last rotated, in Unix milliseconds.
    rotated: Option<u64>,
    /// The signing secret. Only the request that creates a webhook or rotates its secret gets it.
    secret: Option<String>,
}

/// A response of an endpoint, or the failure to get one.
#[derive(Serialize, ToSchema)]
#[allow(dead_code, reason = "it only describes the admin model's type for OpenAPI")]
pub(crate) struct PushResponse {
    /// The time of the response, in Unix milliseconds.
    at: u64,
    /// `delivered`, `failed`, `rejected`, `throttled`, `gone` or `unreachable`.
    outcome: String,
    /// The HTTP status, if a response arrived.
    status: Option<u16>,
    /// The duration of the request, in milliseconds.
    duration_ms: u64,
    /// The start of the body, or a description of the failure. This is untrusted text. It is empty
    /// unless the user may consume the queue.
    text: String,
}

/// The pagination parameters of the list.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct After {
    /// The `next` value of the previous page.
    #[param(nullable = false)]
    after: Option<String>,
    /// The maximum number of items on the page. A page has at most 100.
    #[param(nullable = false, minimum = 1, maximum = 1000, default = 100)]
    count: Option<usize>,
}

/// Runs a request that returns a subscription. The response may contain its secret.
async fn one(caller: &Caller, request: Request) -> Result<Response, Problem> {
    let model::Answer::Push(push) = caller.session()?.execute(&request).await? else {
        return Err(Refusal::Closing.into());
    };
    let status = if push.created { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, [(CACHE_CONTROL, "no-store")], Answer(push)).into_response())
}

async fn set_paused(caller: &Caller, name: String, is_paused: bool) -> Result<Response, Problem> {
    let mut new = model::NewPush::new(name);
    new.paused = Some(is_paused);
    one(caller, Request::SetPush(new.into())).await
}

/// List push subscriptions
#[utoipa::path(
    get, path = "/v1/pushes", tag = "pushes",
    params(After),
    responses((status = 200, body = Page<Push>), (status = "default", response = Refusals))
)]
pub(crate) async fn list_pushes(
    caller: Caller,
    Query(After { after, count }): Query<After>,
) -> Result<Answer<Page<model::Push>>, Problem> {
    let request = Request::ListPushes { after, count };
    let model::Answer::Pushes(page) = caller.session()?.execute(&request).await? else {
        return Err(Refusal::Closing.into());
    };
    Ok(Answer(Page::new(page.items, page.next)))
}

/// Get a push subscription
#[utoipa::path(
    get, path = "/v1/pushes/{push}", tag = "pushes",
    params(("push" = String, Path, description = "Name of the push subscription")),
    responses((status = 200, body = Push), (status = "default", response = Refusals))
)]
pub(crate) async fn show_push(
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    one(&caller, Request::ShowPush { name }).await
}

/// Create or update a push subscription
///
/// The user becomes its owner, unless the request has only `paused`. The response that creates a
/// webhook has its signing secret, which is not shown again.
#[utoipa::path(
    put, path = "/v1/pushes/{push}", tag = "pushes",
    params(("push" = String, Path, description = "Name of the push subscription")),
    request_body = NewPush,
    responses(
        (status = 200, body = Push), (status = 201, body = Push),
        (status = "default", response = Refusals)
    )
)]
pub(crate) async fn set_push(
    caller: Caller,
    Path(name): Path<String>,
    Json(body): Json<NewPush>,
) -> Result<Response, Problem> {
    if body.timeout.is_some() && body.timeout_ms.is_some() {
        return Err(Problem::bad("cannot set both timeout and timeout_ms; remove one of them"));
    }
    let mut new = model::NewPush::new(name);
    (new.from, new.url, new.headers) = (body.from, body.url, body.headers);
    (new.concurrency, new.rate, new.paused) = (body.concurrency, body.rate, body.paused);
    (new.content_type, new.message_headers) = (body.content_type, body.message_headers);
    new.timeout_ms = body.timeout.map(Time::ms).or(body.timeout_ms);
    one(&caller, Request::SetPush(new.into())).await
}

/// Delete a push subscription
///
/// The queue keeps its messages.
#[utoipa::path(
    delete, path = "/v1/pushes/{push}", tag = "pushes",
    params(("push" = String, Path, description = "Name of the push subscription")),
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn delete_push(
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, Problem> {
    caller.session()?.execute(&Request::DeletePush { name }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Test a push subscription
///
/// Sends a signed test request and returns the endpoint's response. The status is 200 even if the
/// endpoint fails, so check `outcome`.
#[utoipa::path(
    post, path = "/v1/pushes/{push}/test", tag = "pushes",
    params(("push" = String, Path, description = "Name of the push subscription")),
    responses((status = 200, body = PushResponse), (status = "default", response = Refusals))
)]
pub(crate) async fn test_push(
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Answer<model::PushResponse>, Problem> {
    match caller.session()?.execute(&Request::TestPush { name }).await? {
        model::Answer::PushResponse(response) => Ok(Answer(response)),
        _ => Err(Refusal::Closing.into()),
    }
}

/// Rotate the secret of a push subscription
///
/// Returns the new secret, which is not shown again. For 24 hours, requests are signed with both
/// the new and the previous secret. The user becomes the owner.
#[utoipa::path(
    post, path = "/v1/pushes/{push}/rotate", tag = "pushes",
    params(("push" = String, Path, description = "Name of the push subscription")),
    responses((status = 200, body = Push), (status = "default", response = Refusals))
)]
pub(crate) async fn rotate_push(
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    one(&caller, Request::RotatePush { name }).await
}

/// Pause a push subscription
#[utoipa::path(
    post, path = "/v1/pushes/{push}/pause", tag = "pushes",
    params(("push" = String, Path, description = "Name of the push subscription")),
    responses((status = 200, body = Push), (status = "default", response = Refusals))
)]
pub(crate) async fn pause_push(
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    set_paused(&caller, name, true).await
}

/// Resume a push subscription
#[utoipa::path(
    post, path = "/v1/pushes/{push}/resume", tag = "pushes",
    params(("push" = String, Path, description = "Name of the push subscription")),
    responses((status = 200, body = Push), (status = "default", response = Refusals))
)]
pub(crate) async fn resume_push(
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    set_paused(&caller, name, false).await
}
