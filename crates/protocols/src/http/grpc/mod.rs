//! The gRPC service of `proto/courant/v1/courant.proto`, which shares the HTTP listener.
//!
//! `frame.rs` reads and writes length-prefixed messages, and `status.rs` maps errors. Each stream
//! has a session and a task (`stream.rs`), whose output reaches the client through `feed.rs`.
//! `link.rs` forwards them on a node without a home. `cargo xtask proto` writes `generated/`.
//! The design is in `docs/decisions/grpc.md`.

mod admin;
mod batch;
mod claim;
mod consume;
pub(super) mod deadline;
mod delivery;
mod feed;
mod frame;
mod health;
mod link;
#[allow(clippy::all, clippy::pedantic, dead_code, unreachable_pub, reason = "generated code")]
mod pb {
    include!("generated/messages.rs");
}
mod publish;
mod reflection;
mod status;
mod stream;

pub(super) use health::{CHECK as HEALTH_CHECK, Readiness};
pub(super) use link::Link;
pub(super) use status::translate_error;

use super::caller::{Caller, Connection};
use super::problem::Problem;
use crate::net::acceptor::Port;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, Request, Response, StatusCode, Version};
use batch::Trace;
use courant::Refusal;
use frame::{Reader, unary};
use std::sync::Arc;

/// The start of the path of every method of the broker's service.
const PREFIX: &str = "/courant.v1.BrokerService/";

/// The result of a method: a message, or by default a whole response.
type Reply<T = Response<Body>> = Result<T, Problem>;

/// Returns true if a request has the content type of gRPC and the path `/package.Service/Method`.
/// The content type alone is not enough, because a published message can have any.
pub(super) fn is_call<B>(request: &Request<B>) -> bool {
    let is_grpc = request.headers().get(CONTENT_TYPE).is_some_and(|value| {
        let name = value.as_bytes().split(|byte| *byte == b';').next();
        matches!(name, Some(b"application/grpc" | b"application/grpc+proto"))
    });
    let is_method = || {
        let service = request.uri().path().strip_prefix('/').and_then(|it| it.split_once('/'));
        service.is_some_and(|(service, method)| service.contains('.') && !method.contains('/'))
    };
    is_grpc && request.method() == Method::POST && is_method()
}

/// Returns the error for a request to one of the methods that has another content type.
pub(super) fn wrong_content_type<B>(request: &Request<B>) -> Option<Problem> {
    let path = request.uri().path();
    let is_method = path.starts_with(PREFIX) || path.starts_with("/grpc.");
    (is_method && request.method() == Method::POST && !is_call(request)).then(|| {
        let detail = "this is a gRPC method, so it needs the content type application/grpc";
        Problem::bad(detail).with(StatusCode::UNSUPPORTED_MEDIA_TYPE)
    })
}

/// Returns true if [`respond`] serves a call, and false if [`respond_without_broker`] does.
pub(super) fn needs_broker<B>(request: &Request<B>) -> bool {
    request.version() == Version::HTTP_2 && request.uri().path().starts_with(PREFIX)
}

/// Serves a call of the broker's service.
pub(super) async fn respond(request: Request<Body>, connection: Arc<Connection>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let called = std::pin::pin!(async {
        let caller = Caller::of_grpc(connection, &head.uri, &head.headers).await?;
        let mut reader = Reader::new(body);
        reader.has_encoding = head.headers.get("grpc-encoding").is_some_and(|it| it != "identity");
        call(head.uri.path(), caller, reader, Trace::read(&head.headers)).await
    });
    let called = deadline::enforce(deadline::limit(&head.headers), called).await;
    called.unwrap_or_else(|problem| status::response(&problem))
}

async fn call(path: &str, caller: Caller, mut reader: Reader, trace: Trace) -> Reply {
    Ok(match path.strip_prefix(PREFIX).unwrap_or_default() {
        "Publish" => unary(&publish::once(caller, reader, &trace).await?),
        "PublishStream" => publish::stream(&caller, reader, trace).await?,
        "Consume" => consume::consume(&caller, reader).await?,
        "Subscribe" => consume::subscribe(&caller, reader.only().await?).await?,
        "Claim" => unary(&claim::claim(&caller, reader.only().await?).await?),
        "Ack" => unary(&claim::ack(caller, reader.only().await?).await?),
        "Nack" => unary(&claim::nack(caller, reader.only().await?).await?),
        "Reject" => unary(&claim::reject(caller, reader.only().await?).await?),
        "Extend" => unary(&claim::extend(caller, reader.only().await?).await?),
        "Commit" => unary(&claim::commit(caller, reader, &trace).await?),
        "Declare" => unary(&admin::declare(&caller, reader.only().await?).await?),
        "Delete" => unary(&admin::delete(&caller, reader.only().await?).await?),
        "Bind" => unary(&admin::bind(&caller, reader.only().await?).await?),
        "Unbind" => unary(&admin::unbind(&caller, reader.only().await?).await?),
        "Purge" => unary(&admin::purge(&caller, reader.only().await?).await?),
        "List" => unary(&admin::list(&caller, reader.only().await?).await?),
        "Stats" => unary(&admin::stats(&caller, reader.only().await?).await?),
        "Explain" => unary(&admin::explain(&caller, reader.only().await?).await?),
        _ => return Err(unknown_method(path)),
    })
}

/// Serves health checks and reflection, which need no login, and rejects all other calls.
pub(super) async fn respond_without_broker(
    request: Request<Body>,
    port: Port,
    is_ready: Readiness,
) -> Response<Body> {
    if request.version() != Version::HTTP_2 {
        let detail = "gRPC requires HTTP/2. Configure the client and any proxy to use it";
        return status::response(&Problem::new(Refusal::NotSupported, detail.to_owned()));
    }
    let path = request.uri().path().to_owned();
    let called = match path.as_str() {
        health::CHECK => health::check(request.into_body(), is_ready).await,
        health::WATCH => health::watch(request.into_body(), port, is_ready).await,
        reflection::V1 | reflection::V1_ALPHA => Ok(reflection::respond(request, port).await),
        _ => Err(unknown_method(&path)),
    };
    called.unwrap_or_else(|problem| status::response(&problem))
}

fn unknown_method(path: &str) -> Problem {
    let detail = format!("unknown method {path}; see courant.proto or use reflection to list them");
    Problem::new(Refusal::UnknownVerb, detail)
}
