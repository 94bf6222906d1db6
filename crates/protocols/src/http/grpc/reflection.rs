//! Server reflection, which lets tools such as `grpcurl` work without the `.proto` file.

use super::status;
use crate::net::acceptor::Port;
use axum::Router;
use axum::body::Body;
use axum::http::{Request, Response};
use courant::Refusal;
use futures_util::StreamExt as _;
use std::sync::LazyLock;
use tokio::sync::Semaphore;
use tonic_reflection::server::{Builder, Error};
use tower_service::Service as _;

pub(super) const V1: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
pub(super) const V1_ALPHA: &str = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo";

/// The size limit of a request, which anybody may send.
const REQUEST_BYTES_MAX: usize = 4 << 10;
/// Limits the open streams, because each can fill its window and has no user to count it for.
static STREAMS: Semaphore = Semaphore::const_new(128);

/// Built on first use. The descriptors are constants, and a test shows that they are valid.
static ROUTES: LazyLock<Router> = LazyLock::new(|| routes().unwrap_or_default());

fn routes() -> Result<Router, Error> {
    let builder = || {
        Builder::configure()
            .register_encoded_file_descriptor_set(include_bytes!("generated/descriptors.bin"))
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
    };
    let v1 = builder().build_v1()?.max_decoding_message_size(REQUEST_BYTES_MAX);
    let v1_alpha = builder().build_v1alpha()?.max_decoding_message_size(REQUEST_BYTES_MAX);
    Ok(Router::new().route_service(V1, v1).route_service(V1_ALPHA, v1_alpha))
}

pub(super) async fn respond(request: Request<Body>, port: Port) -> Response<Body> {
    let Ok(permit) = STREAMS.try_acquire() else {
        return status::response(&Refusal::TooManyRequests.into());
    };
    // Tools keep this stream open, which must not delay a shutdown.
    let stopped = async move {
        port.stopped().await;
        drop(permit);
    };
    let request =
        request.map(|body| Body::from_stream(body.into_data_stream().take_until(stopped)));
    let mut routes = ROUTES.clone();
    routes.call(request).await.unwrap_or_else(|never| match never {})
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_descriptors_are_valid() {
        assert!(super::routes().unwrap().has_routes());
    }
}
