//! Forwards the calls of one client to the leader of any shard, over one HTTP/2 connection.

use super::frame::{self, HEADER_BYTES};
use super::{deadline, status};
use crate::clock;
use crate::http::problem::Problem;
use axum::body::{Body, Bytes};
use axum::http::{Request, Response};
use courant::Refusal;
use courant::tasks;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::bytes::BytesMut;
use std::convert::Infallible;
use std::future::Future;
use tokio::io::DuplexStream;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The bytes of one call's responses that this node buffers for a client that does not read them.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Enough for all calls of a connection, so that a stalled one never delays the others.
const CONNECTION_WINDOW_BYTES: u32 = u32::MAX / 2;
/// A response up to this size is passed on only when it is complete. If the leader fails in the
/// middle of one, some clients report the truncated message instead of the status.
const WHOLE_BYTES_MAX: usize = 1 << 20;

/// A connection to the leader, which is opened on first use and again after a leader change.
#[derive(Default)]
pub(crate) struct Link(Mutex<State>);

#[derive(Default)]
enum State {
    #[default]
    Unused,
    Open(SendRequest<Incoming>),
    /// The last attempt to connect failed at this time.
    Failed(Instant, Problem),
}

impl Link {
    /// Forwards a call. `connect` opens a connection to the current leader.
    pub(crate) async fn forward<F: Future<Output = Result<DuplexStream, Problem>>>(
        &self,
        request: Request<Incoming>,
        connect: impl Fn() -> F,
    ) -> Result<Response<Body>, Problem> {
        // The leader does not know how long the call has waited for it.
        deadline::enforce(deadline::limit(request.headers()), self.send(request, connect)).await
    }

    async fn send<F: Future<Output = Result<DuplexStream, Problem>>>(
        &self,
        mut request: Request<Incoming>,
        connect: impl Fn() -> F,
    ) -> Result<Response<Body>, Problem> {
        let mut is_retry = false;
        let response = loop {
            let mut sender = self.sender(&connect).await?;
            match sender.try_send_request(request).await {
                Ok(response) => break response,
                // A call can be repeated only if none of it was sent.
                Err(mut error) => {
                    let unsent = error.take_message().filter(|_| !is_retry);
                    (request, is_retry) = (unsent.ok_or(Refusal::LeaderChanged)?, true);
                }
            }
        };
        if response.headers().contains_key("grpc-status") {
            return Ok(response.map(|_| Body::empty()));
        }
        Ok(response.map(relay))
    }

    async fn sender<F: Future<Output = Result<DuplexStream, Problem>>>(
        &self,
        connect: &impl Fn() -> F,
    ) -> Result<SendRequest<Incoming>, Problem> {
        let start = clock::now();
        let mut state = self.0.lock().await;
        match &*state {
            State::Open(sender) if !sender.is_closed() => return Ok(sender.clone()),
            // The calls that waited for one attempt share its result.
            State::Failed(time, problem) if *time > start => return Err(problem.clone()),
            _ => {}
        }
        let failed = |problem: &Problem| *state = State::Failed(clock::now(), problem.clone());
        let stream = connect().await.inspect_err(failed)?;
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let shaken = builder.handshake(TokioIo::new(stream)).await;
        let (sender, connection) = shaken.map_err(|_| Refusal::NoLeader)?;
        tasks::spawn(connection);
        *state = State::Open(sender.clone());
        Ok(sender)
    }
}

/// Passes on the leader's responses and trailers. A lost leader ends the call with `UNAVAILABLE`.
fn relay(body: Incoming) -> Body {
    let frames = futures_util::stream::unfold(Some((body, Whole::default())), |state| async move {
        let (mut body, mut whole) = state?;
        let trailers = loop {
            let Some(Ok(frame)) = body.frame().await else { break None };
            match frame.into_data().map(|data| whole.push(&data)) {
                Ok(data) if data.is_empty() => {}
                Ok(data) => {
                    return Some((Ok::<_, Infallible>(Frame::data(data)), Some((body, whole))));
                }
                Err(frame) => break frame.into_trailers().ok(),
            }
        };
        let lost = || status::trailers(Some(&Refusal::LeaderChanged.into()));
        Some((Ok(Frame::trailers(trailers.unwrap_or_else(lost))), None))
    });
    Body::new(StreamBody::new(frames))
}

/// Holds back the start of a message until its end has arrived.
#[derive(Default)]
struct Whole {
    buffer: BytesMut,
    /// The offset of the next header. It lies beyond the buffer within a large message.
    boundary: usize,
}

impl Whole {
    /// Adds bytes, and returns those that can be passed on.
    fn push(&mut self, data: &[u8]) -> Bytes {
        self.buffer.extend_from_slice(data);
        while let Some(length) = self.buffer.get(self.boundary..).and_then(frame::length) {
            let end = self.boundary + HEADER_BYTES + length;
            if end > self.buffer.len() && length <= WHOLE_BYTES_MAX {
                break;
            }
            self.boundary = end;
        }
        let ready = self.boundary.min(self.buffer.len());
        self.boundary -= ready;
        self.buffer.split_to(ready).freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_message_is_passed_on_in_parts() {
        let mut whole = Whole::default();
        assert_eq!(whole.push(b"\0\0\0\0\x01a\0\0\0"), &b"\0\0\0\0\x01a"[..]);
        assert_eq!(whole.push(b"\0\x02b"), "");
        assert_eq!(whole.push(b"c"), &b"\0\0\0\0\x02bc"[..]);
        assert_eq!(whole.push(&frame::header(WHOLE_BYTES_MAX + 1)).len(), HEADER_BYTES);
        assert_eq!(whole.push(&vec![1; WHOLE_BYTES_MAX]).len(), WHOLE_BYTES_MAX);
        assert_eq!(whole.push(b"z\0\0\0\0\x01"), "z");
    }
}
