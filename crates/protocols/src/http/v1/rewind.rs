//! Routes that rewind or fork a queue to redeliver its retained messages.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, some_whole};
use crate::http::message::Id;
use crate::http::problem::{Problem, Refusals};
use crate::http::schema;
use crate::http::v1::resources::ask;
use axum::Json as Answer;
use axum::http::StatusCode;
use courant::{AdminAnswer, AdminRequest, Refusal, Resource, Since};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The point to rewind to. The default is the oldest retained message.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Start {
    /// Starts with the messages published at or after this time, in Unix milliseconds.
    #[serde(deserialize_with = "some_whole")]
    since: Option<u64>,
    #[schema(schema_with = schema::some_id, required = false)]
    message: Option<Id>,
}

/// The name of a fork and its starting point. The default is the oldest message.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewFork {
    #[schema(schema_with = schema::name)]
    name: String,
    /// Starts with the messages published at or after this time, in Unix milliseconds.
    #[serde(default, deserialize_with = "some_whole")]
    since: Option<u64>,
    #[serde(default)]
    #[schema(schema_with = schema::some_id, required = false)]
    message: Option<Id>,
}

/// The result of a rewind or a fork.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Counted {
    /// The number of messages that were rewound or copied.
    messages: u64,
}

fn since(time_ms: Option<u64>, message: Option<Id>) -> Result<Since, Problem> {
    match (time_ms, message) {
        (None, None) => Ok(Since::Beginning),
        (Some(time_ms), None) => Ok(Since::Time(time_ms)),
        (None, Some(id)) => Ok(Since::Message(id.parts().0.seq)),
        _ => Err(Problem::bad("cannot set both since and message; remove one of them")),
    }
}

async fn count(caller: &Caller, request: AdminRequest<'_>) -> Result<Answer<Counted>, Problem> {
    match ask(caller, request).await? {
        AdminAnswer::Messages(messages) => Ok(Answer(Counted { messages })),
        _ => Err(Refusal::Closing.into()),
    }
}

/// Rewind a queue
///
/// Redelivers acknowledged messages that the queue has retained. The `retain` and `retain_bytes`
/// settings control which messages are kept. The broker responds once the rewind is on disk.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/rewind", tag = "queues",
    params(("queue" = String, Path, description = "Name of the queue")),
    request_body = Start,
    responses((status = 200, body = Counted), (status = "default", response = Refusals))
)]
pub(crate) async fn rewind(
    caller: Caller,
    Path(queue): Path<String>,
    Json(Start { since: time_ms, message }): Json<Start>,
) -> Result<Answer<Counted>, Problem> {
    let since = since(time_ms, message)?;
    count(&caller, AdminRequest::Rewind(Resource::Queue(&queue), since)).await
}

/// Fork a queue
///
/// Creates a queue with the messages of this one, including retained messages that were already
/// acknowledged. The two queues share the stored payloads, and the original queue does not change.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/fork", tag = "queues",
    params(("queue" = String, Path, description = "Name of the queue")),
    request_body = NewFork,
    responses((status = 201, body = Counted), (status = "default", response = Refusals))
)]
pub(crate) async fn fork(
    caller: Caller,
    Path(queue): Path<String>,
    Json(NewFork { name, since: time_ms, message }): Json<NewFork>,
) -> Result<(StatusCode, Answer<Counted>), Problem> {
    let since = since(time_ms, message)?;
    let counted = count(&caller, AdminRequest::Fork(Resource::Queue(&queue), since, &name)).await?;
    Ok((StatusCode::CREATED, counted))
}
