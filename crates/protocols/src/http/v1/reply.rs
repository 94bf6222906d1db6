//! Runs the request that a route has built, and turns the answer into the route's response.

use crate::http::caller::Caller;
use crate::http::problem::Problem;
use crate::http::schema;
use axum::Json;
use axum::http::StatusCode;
use axum::http::header::CACHE_CONTROL;
use axum::response::{IntoResponse as _, Response};
use courant::Refusal;
use courant::convert::input;
use courant_wire::admin::{
    self as model, Answer, Binding, Collection, Finding, List, Ordered, Request,
};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

pub(crate) type Reply = Result<Response, Problem>;

/// The pagination parameters of a list that has no filter.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct After {
    /// The `next` value of the previous page.
    pub(crate) after: Option<String>,
    /// The maximum number of items on the page.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub(crate) count: Option<usize>,
}

/// The pagination parameters of a list.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Place {
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The maximum number of items on the page.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    count: Option<usize>,
    /// Lists only the bindings or subscriptions of this `queue:NAME`, `topic:NAME` or
    /// `exchange:NAME`.
    #[param(schema_with = schema::place)]
    of: Option<String>,
}

/// One page of a list.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Page<T> {
    /// The items, in name order by default. A short page is not necessarily the last one.
    pub(crate) items: Vec<T>,
    /// The value of `after` for the next page. It is null on the last page.
    pub(crate) next: Option<String>,
    /// The number of items on all pages. It is present only for a search or a sorted list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) total: Option<usize>,
    /// The shards of a cluster that did not respond, so that their items are missing. It is absent
    /// if the page is complete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) missing_shards: Vec<u16>,
}

impl<T> Page<T> {
    /// Returns a complete page without a total.
    pub(crate) fn new(items: Vec<T>, next: Option<String>) -> Self {
        Self { items, next, total: None, missing_shards: Vec::new() }
    }
}

/// The queue that was created.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Named {
    /// The name of the queue.
    name: String,
}

/// The result of a purge, a rewind or a fork.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Counted {
    /// The number of messages that were removed, rewound or copied.
    messages: u64,
}

/// An explanation of a queue or a message.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Explained {
    /// The findings, the most important first.
    findings: Vec<Finding>,
}

/// A result that covers the shards that responded.
#[derive(Serialize)]
struct Partial<T> {
    #[serde(flatten)]
    value: T,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_shards: Vec<u16>,
}

/// Runs a request, and responds with the fields of its answer.
pub(crate) async fn run(caller: &Caller, request: Request) -> Reply {
    response(caller.session().await?.execute(&request).await?, Vec::new())
}

/// Like [`run`], with status 201.
pub(crate) async fn create(caller: &Caller, request: Request) -> Reply {
    Ok((StatusCode::CREATED, run(caller, request).await?).into_response())
}

/// Like [`run`], with status 204 and no body.
pub(crate) async fn run_without_body(caller: &Caller, request: Request) -> Reply {
    caller.session().await?.execute(&request).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Responds with one page of a list.
pub(crate) async fn list(caller: &Caller, what: Collection, place: Place) -> Reply {
    let Place { after, count, of } = place;
    list_page(caller, List { what, of, after, count, ..List::default() }).await
}

pub(crate) async fn list_page(caller: &Caller, list: List) -> Reply {
    // After these checks, only the cursor can be invalid.
    list.of.as_deref().map(|of| input::destination(of, b"")).transpose()?;
    input::count(list.count)?;
    run(caller, Request::Partial { request: Box::new(Request::List(list)) })
        .await
        .map_err(cursor_error)
}

/// Gives an invalid cursor the status 404.
pub(crate) fn cursor_error(problem: Problem) -> Problem {
    if problem.number == Refusal::BadOption.number() { no_page() } else { problem }
}

pub(crate) fn no_page() -> Problem {
    let detail = "this list has no such page; set after to the next value of the previous page";
    Problem::bad(detail).with(StatusCode::NOT_FOUND)
}

/// Sorts the headers of a binding, and keeps the last value of a repeated one.
pub(crate) fn with_sorted_headers(mut binding: Binding) -> Binding {
    binding.rule.headers.iter_mut().for_each(Ordered::sort);
    binding
}

fn response(answer: Answer, missing_shards: Vec<u16>) -> Reply {
    fn page<T: Serialize>(page: model::Page<T>, missing_shards: Vec<u16>) -> Response {
        Json(Page { missing_shards, ..Page::new(page.items, page.next) }).into_response()
    }
    Ok(match answer {
        Answer::Partial { answer, missing_shards } => return response(*answer, missing_shards),
        Answer::Done => StatusCode::NO_CONTENT.into_response(),
        Answer::Named { name } => Json(Named { name }).into_response(),
        Answer::Count { messages } => Json(Counted { messages }).into_response(),
        Answer::Findings { findings } => Json(Explained { findings }).into_response(),
        Answer::Redriven(it) => Json(it).into_response(),
        Answer::Queue(it) => Json(it).into_response(),
        Answer::Exchange(it) => Json(it).into_response(),
        Answer::PushResponse(it) => Json(it).into_response(),
        Answer::Overview(value) => Json(Partial { value, missing_shards }).into_response(),
        Answer::Stats { mut counters } => {
            counters.sort();
            Json(counters).into_response()
        }
        Answer::Push(push) => {
            let status = if push.created { StatusCode::CREATED } else { StatusCode::OK };
            // The response may contain the subscription's secret.
            (status, [(CACHE_CONTROL, "no-store")], Json(push)).into_response()
        }
        Answer::Token(it) => {
            (StatusCode::CREATED, [(CACHE_CONTROL, "no-store")], Json(it)).into_response()
        }
        Answer::User(it) => Json(it).into_response(),
        Answer::Role(it) => Json(it).into_response(),
        Answer::Roles(it) => page(it, missing_shards),
        Answer::Queues(it) => page(it, missing_shards),
        Answer::Exchanges(it) => page(it, missing_shards),
        Answer::Bindings(mut it) => {
            it.items = it.items.into_iter().map(with_sorted_headers).collect();
            page(it, missing_shards)
        }
        Answer::Subscriptions(it) => page(it, missing_shards),
        Answer::Sessions(it) => page(it, missing_shards),
        Answer::Workers(it) => page(it, missing_shards),
        Answer::Namespaces(it) => page(it, missing_shards),
        Answer::Schedules(it) => page(it, missing_shards),
        Answer::Pushes(it) => page(it, missing_shards),
        _ => return Err(Problem::about(Refusal::NotSupported, "this admin request")),
    })
}
