//! Routes that create, get, change, purge and delete queues.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, Query};
use crate::http::v1::reply::{Named, Reply, create, run, run_without_body};
use crate::http::v1::settings::Policies;
use courant_wire::admin::{Queue, Request};
use serde::Deserialize;
use utoipa::IntoParams;

/// The conditions of a deletion.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
pub(crate) struct Conditions {
    /// Deletes a queue only if it has no messages.
    if_empty: bool,
    /// Deletes a queue only if it has no consumers, or an exchange only if it has no bindings.
    if_unused: bool,
}

impl Conditions {
    pub(crate) fn delete(self, target: String, subscriber: Option<String>) -> Request {
        Request::Delete { target, subscriber, if_empty: self.if_empty, if_unused: self.if_unused }
    }
}

/// Create a queue with a generated name
#[utoipa::path(
    post, path = "/v1/queues", request_body = Policies, responses((status = 201, body = Named))
)]
pub(crate) async fn make_some_queue(caller: Caller, Json(body): Json<Policies>) -> Reply {
    create(&caller, Request::DeclareQueue { name: String::new(), settings: body.declared()? }).await
}

/// Create a queue
///
/// The request also succeeds if the queue already exists. If a setting conflicts with an earlier
/// declaration, the request fails with status 409.
#[utoipa::path(put, path = "/v1/queues/{queue}", request_body = Policies)]
pub(crate) async fn make_queue(
    caller: Caller,
    Path(name): Path<String>,
    Json(body): Json<Policies>,
) -> Reply {
    run_without_body(&caller, Request::DeclareQueue { name, settings: body.declared()? }).await
}

/// Change the settings of a queue
///
/// Omitted settings keep their values. Null resets a setting to its default. The queue keeps its
/// messages and consumers.
#[utoipa::path(patch, path = "/v1/queues/{queue}", request_body = Policies)]
pub(crate) async fn change_queue(
    caller: Caller,
    Path(name): Path<String>,
    Json(body): Json<Policies>,
) -> Reply {
    run(&caller, Request::ChangeQueue { name, settings: body.checked()? }).await
}

/// Get a queue
///
/// Returns the queue's message counts, rates and settings.
#[utoipa::path(get, path = "/v1/queues/{queue}", responses((status = 200, body = Queue)))]
pub(crate) async fn queue(caller: Caller, Path(name): Path<String>) -> Reply {
    run(&caller, Request::Show { target: format!("queue:{name}"), subscriber: None }).await
}

/// Delete a queue
///
/// The queue's messages are deleted with it.
#[utoipa::path(delete, path = "/v1/queues/{queue}", params(Conditions))]
pub(crate) async fn delete_queue(
    caller: Caller,
    Path(name): Path<String>,
    Query(conditions): Query<Conditions>,
) -> Reply {
    run(&caller, conditions.delete(format!("queue:{name}"), None)).await
}

/// Purge a queue
///
/// Deletes all ready messages. Unacked messages are not affected.
#[utoipa::path(
    delete, path = "/v1/queues/{queue}/messages",
    responses((status = 200, body = ref("#/components/schemas/Purged")))
)]
pub(crate) async fn purge(caller: Caller, Path(queue): Path<String>) -> Reply {
    run(&caller, Request::Purge { queue }).await
}
