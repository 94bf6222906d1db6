//! Routes for topics and their durable subscribers.

use crate::http::caller::Caller;
use crate::http::input::{Json, Names, Path, Query};
use crate::http::v1::queues::Conditions;
use crate::http::v1::reply::{Named, Reply, run};
use crate::http::v1::settings::Policies;
use courant_wire::admin::{Exchange, Queue, Request};

/// Create a topic
///
/// The request also succeeds if the topic already exists.
#[utoipa::path(put, path = "/v1/topics/{topic}")]
pub(crate) async fn make_topic(caller: Caller, Path(name): Path<String>) -> Reply {
    run(&caller, Request::DeclareTopic { name }).await
}

/// Get a topic
#[utoipa::path(get, path = "/v1/topics/{topic}", responses((status = 200, body = Exchange)))]
pub(crate) async fn topic(caller: Caller, Path(name): Path<String>) -> Reply {
    run(&caller, Request::Show { target: format!("topic:{name}"), subscriber: None }).await
}

/// Delete a topic
///
/// Its durable subscribers keep the messages that they have already received.
#[utoipa::path(delete, path = "/v1/topics/{topic}", params(Conditions))]
pub(crate) async fn delete_topic(
    caller: Caller,
    Path(name): Path<String>,
    Query(conditions): Query<Conditions>,
) -> Reply {
    run(&caller, conditions.delete(format!("topic:{name}"), None)).await
}

/// Create a durable subscriber
///
/// A durable subscriber has its own queue, which collects the topic's messages even while no client
/// is connected. The body has the settings of that queue, and the response has its name.
#[utoipa::path(
    put, path = "/v1/topics/{topic}/subscribers/{subscriber}",
    request_body = Policies, responses((status = 200, body = Named))
)]
pub(crate) async fn make_subscriber(
    caller: Caller,
    Path((topic, name)): Names,
    Json(body): Json<Policies>,
) -> Reply {
    run(&caller, Request::DeclareSubscriber { topic, name, settings: body.declared()? }).await
}

/// Get the queue of a durable subscriber
#[utoipa::path(
    get, path = "/v1/topics/{topic}/subscribers/{subscriber}",
    responses((status = 200, body = Queue))
)]
pub(crate) async fn subscriber(caller: Caller, Path((topic, name)): Names) -> Reply {
    run(&caller, Request::Show { target: format!("topic:{topic}"), subscriber: Some(name) }).await
}

/// Delete a durable subscriber
///
/// The subscriber's queued messages are deleted with it.
#[utoipa::path(delete, path = "/v1/topics/{topic}/subscribers/{subscriber}", params(Conditions))]
pub(crate) async fn delete_subscriber(
    caller: Caller,
    Path((topic, name)): Names,
    Query(conditions): Query<Conditions>,
) -> Reply {
    run(&caller, conditions.delete(format!("topic:{topic}"), Some(name))).await
}
