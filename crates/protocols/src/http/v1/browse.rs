//! Routes that browse and move the messages of a queue, and explain why they are waiting.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, Query};
use crate::http::message::{Id, Waiting, header};
use crate::http::problem::{Problem, Refusals};
use crate::http::schema;
use crate::http::v1::claim::NotSettled;
use crate::http::v1::dead_letters::died_in;
use crate::http::v1::publish::destination;
use crate::http::v1::resources::{Page, Place, ask, list_of};
use crate::http::v1::view::Binding;
use axum::Json as Answer;
use courant::{AdminAnswer, AdminRequest, Collection, Died, Finding, Header, Refusal};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};

/// Where a list of messages begins, and how long it is.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Part {
    /// `next` of the page before.
    #[param(nullable = false)]
    after: Option<String>,
    /// At most how many.
    #[param(nullable = false, minimum = 1, maximum = 1000, default = 100)]
    count: Option<usize>,
    /// Only dead letters that died of this: `rejected`, `max-attempts`, `expired` or `overflow`.
    #[param(nullable = false)]
    cause: Option<String>,
    /// Only dead letters of which the last consumer said this.
    #[param(nullable = false)]
    error: Option<String>,
    /// Only dead letters that died there: `queue:NAME`.
    #[param(schema_with = schema::died_in, required = false)]
    from: Option<String>,
}

/// Look at the messages of a queue, without side effects
#[utoipa::path(
    get, path = "/v1/queues/{queue}/messages", tag = "messages",
    params(("queue" = String, Path, description = "Name of the queue"), Part),
    responses((status = 200, body = Page<Waiting>), (status = "default", response = Refusals))
)]
pub(crate) async fn browse(
    caller: Caller,
    Path(queue): Path<String>,
    Query(part): Query<Part>,
) -> Result<Answer<Page<Waiting>>, Problem> {
    let of = Some(format!("queue:{queue}"));
    let place = Place { after: part.after, count: part.count, of, internal: false };
    let (cause, error) = (part.cause.as_deref(), part.error.as_deref());
    let died = Died { queue: died_in(part.from.as_deref())?, cause, error };
    let has_any = died.queue.or(cause).or(error).is_some();
    list_of(&caller, Collection::Messages, &place, has_any.then_some(died)).await
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Which {
    /// The id of a message in it; the whole queue if it is not said.
    #[param(schema_with = schema::id, required = false)]
    message: Option<String>,
}

/// What is so, the most important first.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Explained {
    /// Each with the command that helps.
    findings: Vec<Found>,
}

/// One thing that is so.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Found {
    /// A sentence for people.
    sentence: String,
    /// The command that helps; empty where none does.
    command: String,
}

impl From<Finding> for Found {
    fn from(Finding { sentence, command }: Finding) -> Self {
        Self { sentence, command }
    }
}

/// Explain what a queue or a message waits for
#[utoipa::path(
    get, path = "/v1/queues/{queue}/explain", tag = "queues",
    params(("queue" = String, Path, description = "Name of the queue"), Which),
    responses((status = 200, body = Explained), (status = "default", response = Refusals))
)]
pub(crate) async fn explain(
    caller: Caller,
    Path(queue): Path<String>,
    Query(which): Query<Which>,
) -> Result<Answer<Explained>, Problem> {
    let message = which.message.as_deref().map(Id::parse).transpose()?.map(|id| id.parts().0);
    let found = match ask(&caller, AdminRequest::Explain(&queue, message)).await {
        Ok(AdminAnswer::Explained(found)) => found,
        Err(problem) if problem.number == Refusal::NoSuchMessage.number() => {
            let message = which.message.unwrap_or_default();
            return Err(Problem::about(Refusal::NoSuchMessage, &message));
        }
        Err(problem) => return Err(problem),
        Ok(_) => return Err(Refusal::Closing.into()),
    };
    Ok(Answer(Explained { findings: found.into_iter().map(Found::from).collect() }))
}

/// A message that nobody publishes.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Probe {
    /// `queue:NAME`, `topic:NAME` or `exchange:NAME`.
    #[schema(schema_with = schema::place)]
    to: String,
    /// The routing key.
    #[serde(default)]
    #[schema(schema_with = schema::key, required = false)]
    key: String,
    /// Its headers.
    #[serde(default)]
    #[schema(schema_with = schema::headers, required = false)]
    headers: BTreeMap<String, serde_json::Value>,
}

/// The way of a message.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Way {
    /// What leads it on, in order; at most a thousand. One with an empty rule may stand for an
    /// alternate exchange.
    steps: Vec<Binding>,
    /// The queues that it reaches.
    queues: Vec<String>,
    /// How many live subscribers get it.
    live: usize,
}

/// Say where a message would go
///
/// What the user may not inspect is left out.
#[utoipa::path(
    post, path = "/v1/route", tag = "exchanges",
    request_body = Probe,
    responses((status = 200, body = Way), (status = "default", response = Refusals))
)]
pub(crate) async fn route(
    caller: Caller,
    Json(probe): Json<Probe>,
) -> Result<Answer<Way>, Problem> {
    let headers = probe.headers.iter();
    let headers = headers.map(|(name, value)| Ok(Header { name, value: header(name, value)? }));
    let headers = headers.collect::<Result<Vec<_>, Problem>>()?;
    let traced = caller.session()?.trace(destination(&probe.to, &probe.key)?, &headers);
    let name = probe.to.split_once(':').map_or("", |(_, name)| name);
    let traced = traced.map_err(|refusal| Problem::about(refusal, name))?;
    Ok(Answer(Way {
        steps: traced.steps.iter().map(Binding::new).collect(),
        queues: traced.queues.iter().map(ToString::to_string).collect(),
        live: traced.lives,
    }))
}

/// Messages to be moved.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Moves {
    /// Their ids.
    #[schema(schema_with = schema::ids)]
    messages: Vec<Id>,
    /// `queue:NAME`, `topic:NAME` or `exchange:NAME`; dead letters go back into the queue that they
    /// died in if it is not said.
    #[schema(schema_with = schema::some_place, required = false)]
    to: Option<String>,
}

/// What became of them.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MovedMessages {
    /// How many were moved.
    moved: u64,
    /// Those that were not.
    refused: Vec<NotSettled>,
}

/// Move messages that no consumer has
#[utoipa::path(
    post, path = "/v1/queues/{queue}/move", tag = "messages",
    params(("queue" = String, Path, description = "Name of the queue")),
    request_body = Moves,
    responses((status = 200, body = MovedMessages), (status = "default", response = Refusals))
)]
pub(crate) async fn move_messages(
    caller: Caller,
    Path(queue): Path<String>,
    Json(moves): Json<Moves>,
) -> Result<Answer<MovedMessages>, Problem> {
    let to = moves.to.as_deref().map(|to| destination(to, "")).transpose()?;
    let ids = moves.messages.iter().map(|id| id.parts().0).collect();
    let AdminAnswer::Moved(moved, refused) =
        ask(&caller, AdminRequest::Move(&queue, ids, to)).await?
    else {
        return Err(Refusal::Closing.into());
    };
    let refused = refused.into_iter().map(|(id, refusal)| NotSettled::new(id, refusal)).collect();
    Ok(Answer(MovedMessages { moved, refused }))
}
