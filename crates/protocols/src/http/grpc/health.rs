//! The standard service `grpc.health.v1.Health`, which reports the same state as `/readyz`.

use super::frame::{self, Reader};
use super::{Reply, status};
use crate::http::problem::Problem;
use crate::net::acceptor::Port;
use axum::body::{Body, Bytes};
use courant::Refusal;
use http_body_util::StreamBody;
use hyper::body::Frame;
use std::convert::Infallible;
use std::time::Duration;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

pub(crate) const CHECK: &str = "/grpc.health.v1.Health/Check";
pub(super) const WATCH: &str = "/grpc.health.v1.Health/Watch";

/// The names of the whole server and of the broker's service.
const SERVICES: [&str; 2] = ["", "courant.v1.BrokerService"];
/// The size limit of a request, which anybody may send.
const REQUEST_BYTES_MAX: usize = 1024;
/// How often `Watch` checks for a change.
const WATCH_EVERY: Duration = Duration::from_millis(500);

/// Returns true while `/readyz` would succeed.
pub(crate) type Readiness = Box<dyn Fn() -> bool + Send + Sync>;

/// Reads the request. Returns true if it names a known service.
async fn is_known(body: Body) -> Result<bool, Problem> {
    let received = Reader::new(body).single(REQUEST_BYTES_MAX).await?;
    Ok(SERVICES.contains(&received.decode::<HealthCheckRequest>()?.service.as_str()))
}

fn report(is_known: bool, is_ready: bool) -> HealthCheckResponse {
    let status = match (is_known, is_ready) {
        (false, _) => ServingStatus::ServiceUnknown,
        (true, true) => ServingStatus::Serving,
        (true, false) => ServingStatus::NotServing,
    };
    HealthCheckResponse { status: status.into() }
}

pub(super) async fn check(body: Body, is_ready: Readiness) -> Reply {
    if !is_known(body).await? {
        let detail = "unknown service; use an empty name or courant.v1.BrokerService";
        return Err(Problem { grpc: tonic::Code::NotFound, ..Problem::bad(detail) });
    }
    Ok(frame::unary(&report(true, is_ready())))
}

/// Streams the current state and each change, until the listener stops.
pub(super) async fn watch(body: Body, port: Port, is_ready: Readiness) -> Reply {
    let watch = Watch { is_known: is_known(body).await?, port, is_ready, last: None };
    let frames = futures_util::stream::unfold(Some(watch), |watch| async move {
        let mut watch = watch?;
        let frame = watch.next().await;
        let rest = frame.is_data().then_some(watch);
        Some((Ok::<_, Infallible>(frame), rest))
    });
    Ok(frame::response(Body::new(StreamBody::new(frames))))
}

struct Watch {
    is_known: bool,
    port: Port,
    is_ready: Readiness,
    last: Option<HealthCheckResponse>,
}

impl Watch {
    async fn next(&mut self) -> Frame<Bytes> {
        loop {
            let current = report(self.is_known, (self.is_ready)());
            if self.last.replace(current) != Some(current) {
                return Frame::data(frame::encode(&current).into());
            }
            if tokio::time::timeout(WATCH_EVERY, self.port.stopped()).await.is_ok() {
                return Frame::trailers(status::trailers(Some(&Refusal::Closing.into())));
            }
        }
    }
}
