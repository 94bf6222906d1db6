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

/// From where on; from the first message that is kept, if nothing is said.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Start {
    /// From what was published at this time or later, in milliseconds since 1970.
    #[serde(deserialize_with = "some_whole")]
    since: Option<u64>,
    /// From this message on, instead.
    #[schema(schema_with = schema::some_id, required = false)]
    message: Option<Id>,
}

/// The queue to make, and from where on it has the messages.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewFork {
    /// Its name.
    #[schema(schema_with = schema::name)]
    name: String,
    /// From what was published at this time or later, in milliseconds since 1970.
    #[serde(default, deserialize_with = "some_whole")]
    since: Option<u64>,
    /// From this message on, instead.
    #[serde(default)]
    #[schema(schema_with = schema::some_id, required = false)]
    message: Option<Id>,
}

/// How many messages it was about.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Counted {
    /// Their number.
    messages: u64,
}

fn since(time_ms: Option<u64>, message: Option<Id>) -> Result<Since, Problem> {
    match (time_ms, message) {
        (None, None) => Ok(Since::Beginning),
        (Some(time_ms), None) => Ok(Since::Time(time_ms)),
        (None, Some(id)) => Ok(Since::Message(id.parts().0.seq)),
        _ => Err(Problem::bad("say since or message, not both")),
    }
}

async fn count(caller: &Caller, request: AdminRequest<'_>) -> Result<Answer<Counted>, Problem> {
    match ask(caller, request).await? {
        AdminAnswer::Messages(messages) => Ok(Answer(Counted { messages })),
        _ => Err(Refusal::Closing.into()),
    }
}

/// Deliver acknowledged messages again
///
/// A queue keeps what was acknowledged for as long as its policy `retain` says, and as many bytes
/// as `retain_bytes` says. The answer comes when it is on disk.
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

/// Make a queue with the messages of another one
///
/// Those that were acknowledged and are kept are among them. No body is copied, and the other queue
/// stays as it is.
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
