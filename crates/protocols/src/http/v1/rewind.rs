//! Routes that rewind or fork a queue to redeliver its retained messages.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path};
use crate::http::message::Id;
use crate::http::schema;
use crate::http::v1::reply::{Counted, Reply, create, run};
use courant_wire::admin::Request;
use courant_wire::quantity::some_whole;
use serde::Deserialize;
use utoipa::ToSchema;

/// The point to rewind to. The default is the oldest retained message.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Start {
    /// Starts with the messages published at or after this time, in Unix milliseconds.
    #[serde(deserialize_with = "some_whole")]
    since: Option<u64>,
    #[schema(schema_with = schema::some_id)]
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
    #[schema(schema_with = schema::some_id)]
    message: Option<Id>,
}

/// Rewind a queue
///
/// Redelivers acknowledged messages that the queue has retained. The `retain` and `retain_bytes`
/// settings control which messages are kept. The broker responds once the rewind is on disk.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/rewind", request_body = Start,
    responses((status = 200, body = Counted))
)]
pub(crate) async fn rewind(
    caller: Caller,
    Path(queue): Path<String>,
    Json(Start { since, message }): Json<Start>,
) -> Reply {
    let (target, message) = (format!("queue:{queue}"), message.map(|id| id.to_string()));
    run(&caller, Request::Rewind { target, subscriber: None, since, message, dry_run: false }).await
}

/// Fork a queue
///
/// Creates a queue with the messages of this one, including retained messages that were already
/// acknowledged. The two queues share the stored payloads, and the original queue does not change.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/fork", request_body = NewFork,
    responses((status = 201, body = Counted))
)]
pub(crate) async fn fork(
    caller: Caller,
    Path(queue): Path<String>,
    Json(NewFork { name, since, message }): Json<NewFork>,
) -> Reply {
    let (target, message) = (format!("queue:{queue}"), message.map(|id| id.to_string()));
    create(&caller, Request::Fork { target, subscriber: None, name, since, message }).await
}
