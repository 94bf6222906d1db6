//! The channels of a connection, and the route that closes a connection.

use crate::http::caller::Caller;
use crate::http::input::Path;
use crate::http::problem::{Problem, Refusals};
use axum::http::StatusCode;
use courant::Refusal;
use serde::Serialize;
use utoipa::ToSchema;

/// An AMQP channel.
#[derive(Debug, Serialize, ToSchema)]
#[allow(dead_code, reason = "it only describes the admin model's type for OpenAPI")]
pub(crate) struct Channel {
    /// The channel number.
    number: u16,
    /// The number of consumers.
    consumers: u32,
    /// The number of unacked deliveries.
    unacked: u64,
    /// The number of messages that were published on the channel.
    published: u64,
    /// The number of messages that were acked, nacked or rejected on the channel.
    settled: u64,
}

/// Close a connection
///
/// The client's unacked messages are requeued and its exclusive queues are deleted. Nothing stops
/// the client from reconnecting. Requires the configure permission for the whole namespace.
#[utoipa::path(
    delete, path = "/v1/sessions/{session}", tag = "overview",
    params((
        "session" = String, Path,
        description = "The connection's ID, from the `session` field of `GET /v1/sessions`"
    )),
    responses((status = 204), (status = "default", response = Refusals))
)]
pub(crate) async fn close_connection(
    caller: Caller,
    Path(session): Path<String>,
) -> Result<StatusCode, Problem> {
    if caller.session()?.close_any_connection(&session).await? {
        return Ok(StatusCode::NO_CONTENT);
    }
    let detail = format!(
        "connection {session:?} does not exist in namespace {:?}. It may have closed already.",
        caller.namespace()
    );
    Err(Problem::new(Refusal::BadName, detail).with(StatusCode::NOT_FOUND))
}
