//! Routes that browse and move the messages of a queue, and explain why they are not delivered.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, Query};
use crate::http::message::{Id, Waiting};
use crate::http::problem::Problem;
use crate::http::schema;
use crate::http::v1::claim::NotSettled;
use crate::http::v1::publish::destination;
use crate::http::v1::reply::{Explained, Page, Reply, cursor_error, run, with_sorted_headers};
use axum::Json as Answer;
use courant::convert::{input, object};
use courant::{
    AdminAnswer, AdminRequest, Collection, Died, Header, Item, ListRequest, Refusal, Resource,
};
use courant_wire::admin::{Binding, Request};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};

/// The page and the filters of a list of messages.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Part {
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The maximum number of messages.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    count: Option<usize>,
    /// Only dead letters with this cause: `rejected`, `max-attempts`, `expired` or `overflow`.
    cause: Option<String>,
    /// Only dead letters for which the last consumer reported this error.
    error: Option<String>,
    /// Only dead letters from this queue, written as `queue:NAME`.
    #[param(schema_with = schema::died_in)]
    from: Option<String>,
}

/// Browse the messages of a queue
///
/// Returns the oldest messages first. Browsing neither removes nor locks them.
#[utoipa::path(
    get, path = "/v1/queues/{queue}/messages", tag = "messages", params(Part),
    responses((status = 200, body = Page<Waiting>))
)]
pub(crate) async fn browse(
    caller: Caller,
    Path(queue): Path<String>,
    Query(part): Query<Part>,
) -> Result<Answer<Page<Waiting>>, Problem> {
    let (cause, error) = (part.cause.as_deref(), part.error.as_deref());
    let died = Died { queue: input::original_queue(part.from.as_deref())?, cause, error };
    let mut wanted = ListRequest::new(Collection::Messages);
    (wanted.of, wanted.after) = (Some(Resource::Queue(&queue)), part.after.as_deref());
    wanted.count = input::count(part.count)?.unwrap_or(wanted.count);
    wanted.died = died.queue.or(cause).or(error).map(|_| died);
    let mut session = caller.session().await?;
    let page = session.merged_list(&wanted).await.map_err(|it| cursor_error(it.into()))?.value;
    let items = page.entries.into_iter().filter_map(|entry| match entry.item {
        Item::Message(message) => Some(*message),
        _ => None,
    });
    let items: Vec<_> = items.collect();
    let times = session.arrival_times(&items).await;
    let items = items.iter().zip(times).map(|(message, time)| Waiting::new(message, time));
    Ok(Answer(Page::new(items.collect(), page.next)))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Which {
    /// The ID of a message to explain. By default, the whole queue is explained.
    #[param(schema_with = schema::id)]
    message: Option<String>,
}

/// Explain why a queue or a message is stuck
#[utoipa::path(
    get, path = "/v1/queues/{queue}/explain", params(Which),
    responses((status = 200, body = Explained))
)]
pub(crate) async fn explain(
    caller: Caller,
    Path(queue): Path<String>,
    Query(which): Query<Which>,
) -> Reply {
    let message = which.message.as_deref().map(Id::parse).transpose()?.map(|id| id.to_string());
    let target = format!("queue:{queue}");
    run(&caller, Request::Explain { target, message, key: String::new() }).await
}

/// A message whose routing is tested. It is not published.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Probe {
    /// The destination: `queue:NAME`, `topic:NAME` or `exchange:NAME`.
    #[schema(schema_with = schema::place)]
    to: String,
    /// The routing key.
    #[serde(default)]
    #[schema(schema_with = schema::key)]
    key: String,
    /// The message headers.
    #[serde(default)]
    #[schema(schema_with = schema::headers)]
    headers: BTreeMap<String, serde_json::Value>,
}

/// The route that a message would take.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Way {
    /// The matching bindings in order, at most 1,000. A step with an empty rule can also be an
    /// alternate exchange.
    steps: Vec<Binding>,
    /// The queues that would receive the message.
    queues: Vec<String>,
    /// The number of live subscribers that would receive it.
    live: usize,
}

/// Test how a message would be routed
///
/// Nothing is published. Queues and exchanges that the user may not inspect are omitted.
#[utoipa::path(
    post, path = "/v1/route", tag = "exchanges", request_body = Probe,
    responses((status = 200, body = Way))
)]
pub(crate) async fn route(
    caller: Caller,
    Json(probe): Json<Probe>,
) -> Result<Answer<Way>, Problem> {
    let headers = probe.headers.iter();
    let headers =
        headers.map(|(name, value)| Ok(Header { name, value: input::header(name, value)? }));
    let headers = headers.collect::<Result<Vec<_>, Problem>>()?;
    let mut session = caller.session().await?;
    let traced = session.routed().trace(destination(&probe.to, &probe.key)?, &headers).await;
    let name = probe.to.split_once(':').map_or("", |(_, name)| name);
    let traced = traced.map_err(|refusal| Problem::about(refusal, name))?;
    Ok(Answer(Way {
        steps: traced.steps.iter().map(object::binding).map(with_sorted_headers).collect(),
        queues: traced.queues.iter().map(ToString::to_string).collect(),
        live: traced.lives,
    }))
}

/// The messages to move.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Moves {
    /// The message IDs.
    #[schema(schema_with = schema::ids)]
    messages: Vec<Id>,
    /// The destination: `queue:NAME`, `topic:NAME` or `exchange:NAME`. By default, dead letters
    /// return to the queue that dead-lettered them.
    #[schema(schema_with = schema::some_place)]
    to: Option<String>,
}

/// The result of a move.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MovedMessages {
    /// The number of messages that were moved.
    moved: u64,
    /// The messages that could not be moved, each with its error.
    refused: Vec<NotSettled>,
}

/// Move messages
///
/// A message that is delivered to a consumer and still unacked cannot be moved.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/move", tag = "messages", request_body = Moves,
    responses((status = 200, body = MovedMessages))
)]
pub(crate) async fn move_messages(
    caller: Caller,
    Path(queue): Path<String>,
    Json(moves): Json<Moves>,
) -> Result<Answer<MovedMessages>, Problem> {
    let to = moves.to.as_deref().map(|to| destination(to, "")).transpose()?;
    let ids = moves.messages.iter().map(|id| id.parts().0).collect();
    let AdminAnswer::Moved(moved, refused) =
        caller.session().await?.admin(AdminRequest::Move(&queue, ids, to)).await?
    else {
        return Err(Refusal::Closing.into());
    };
    let refused = refused.into_iter().map(|(id, refusal)| NotSettled::new(id, refusal)).collect();
    Ok(Answer(MovedMessages { moved, refused }))
}
