//! Reads and writes gRPC's messages: a compression flag, a four-byte length, and protobuf.

use super::status;
use crate::clock;
use crate::http::memory::{self, STREAM_WINDOW_BYTES};
use crate::http::problem::Problem;
use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Response};
use courant::Refusal;
use courant::memory::{Reservation, UserMemory};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use prost::Message;
use std::convert::Infallible;
use std::time::Duration;

/// The size of the flag and the length.
pub(super) const HEADER_BYTES: usize = 5;
/// The size limit of a request that publishes messages.
pub(super) const BATCH_BYTES_MAX: usize = 17 << 20;
/// The size limit of any other request.
pub(super) const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The time limit for receiving a request that has begun. It grows with the bytes received.
const REQUEST_WITHIN: Duration = Duration::from_secs(30);
const REQUEST_BYTES_PER_MS: usize = 4;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// Splits the body of a call into its requests.
pub(super) struct Reader {
    body: Body,
    /// The bytes that have been received but not yet returned.
    chunk: Bytes,
    memory: UserMemory,
    /// The error that [`Self::pause`] has found.
    error: Option<Problem>,
    /// If this is false, a compressed request is malformed.
    pub(super) has_encoding: bool,
}

/// An encoded request. If it is large, its memory is reserved until this value is dropped.
pub(super) struct Received {
    pub(super) bytes: Bytes,
    _reservation: Reservation,
}

impl Received {
    pub(super) fn decode<M: Message + Default>(&self) -> Result<M, Problem> {
        M::decode(self.bytes.clone()).map_err(|error| malformed(&error))
    }
}

impl Reader {
    pub(super) fn new(body: Body) -> Self {
        Self { body, chunk: Bytes::new(), memory: memory::user(), error: None, has_encoding: true }
    }

    /// Waits for the next request of a stream. Returns `None` if the client has closed its side.
    /// The reader is unusable after this future has been dropped early.
    pub(super) async fn next(&mut self, bytes_max: usize) -> Result<Option<Received>, Problem> {
        // A client that never pauses must not keep other tasks from running.
        tokio::task::coop::consume_budget().await;
        if !self.fill().await? {
            return self.error.take().map_or(Ok(None), Err);
        }
        self.request(bytes_max).await.map(Some)
    }

    /// Runs `work` between two requests of a stream. If the client sends more while it waits, the
    /// stream's window counts. Without memory for that, the next request is an error.
    pub(super) async fn pause<T>(&mut self, work: impl Future<Output = T>) -> T {
        let count_window = async {
            let window = self.fill().await.and_then(|has_more| {
                let window = || memory::backlog(&self.memory, STREAM_WINDOW_BYTES as usize);
                has_more.then(window).transpose()
            });
            if let Err(problem) = &window {
                // Dropping the body frees what the client has sent, and discards the rest.
                (self.body, self.chunk) = Default::default();
                self.error = Some(problem.clone());
            }
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            biased;
            result = work => result,
            never = count_window => match never {},
        }
    }

    /// Returns the request of a method that takes exactly one.
    pub(super) async fn single(&mut self, bytes_max: usize) -> Result<Received, Problem> {
        let wrong_count = |count| {
            let detail = format!("this method takes one request, but the call has {count}");
            Err(Problem::new(Refusal::NotSupported, detail))
        };
        if !self.has_more().await? {
            return wrong_count("none");
        }
        let received = self.request(bytes_max).await?;
        if self.has_more().await? { wrong_count("more") } else { Ok(received) }
    }

    async fn has_more(&mut self) -> Result<bool, Problem> {
        tokio::time::timeout(REQUEST_WITHIN, self.fill()).await.map_err(|_| timed_out())?
    }

    /// Decodes the only request of a method that publishes nothing.
    pub(super) async fn only<M: Message + Default>(&mut self) -> Result<M, Problem> {
        self.single(REQUEST_BYTES_MAX).await?.decode()
    }

    async fn request(&mut self, bytes_max: usize) -> Result<Received, Problem> {
        let header = self.read(HEADER_BYTES).await?;
        let flag = header[0];
        if flag > 1 {
            return Err(malformed(&format!("its compression flag is {flag}, not 0 or 1")));
        }
        if flag == 1 && !self.has_encoding {
            return Err(malformed(
                &"it is marked as compressed, but the call has no grpc-encoding",
            ));
        }
        let length = length(&header).unwrap_or_default();
        if length > bytes_max {
            let detail = format!(
                "the request has {length} bytes, but the limit for this method is {bytes_max}. \
                 Send several smaller requests"
            );
            return Err(Problem::new(Refusal::FrameTooLarge, detail));
        }
        let mut reservation = self.memory.input();
        memory::grow(&self.memory, &mut reservation, length).await?;
        let mut bytes = self.read(length).await?;
        if flag == 1 {
            if !bytes.starts_with(GZIP_MAGIC) {
                let detail = "the request's compression is not supported. Use gzip or none";
                return Err(Problem::new(Refusal::NotSupported, detail.to_owned()));
            }
            bytes =
                Box::pin(memory::gunzip(&bytes, bytes_max, &self.memory, &mut reservation)).await?;
        }
        Ok(Received { bytes, _reservation: reservation })
    }

    /// Reads exactly `length` bytes. They are copied only if they span several chunks.
    async fn read(&mut self, length: usize) -> Result<Bytes, Problem> {
        let (mut bytes, mut deadline) = (Vec::new(), None);
        loop {
            if bytes.is_empty() && self.chunk.len() >= length {
                return Ok(self.chunk.split_to(length));
            }
            if !self.chunk.is_empty() {
                let missing = length - bytes.len();
                bytes.reserve_exact(missing);
                bytes.extend_from_slice(&self.chunk.split_to(missing.min(self.chunk.len())));
                if bytes.len() == length {
                    return Ok(bytes.into());
                }
            }
            let earned = Duration::from_millis((bytes.len() / REQUEST_BYTES_PER_MS) as u64);
            let until = *deadline.get_or_insert_with(|| clock::ahead(REQUEST_WITHIN)) + earned;
            if !tokio::time::timeout_at(until, self.fill()).await.map_err(|_| timed_out())?? {
                let count = bytes.len();
                return Err(malformed(&format!("it ended after {count} of {length} bytes")));
            }
        }
    }

    /// Waits until some bytes are available. Returns false at the end of the body.
    async fn fill(&mut self) -> Result<bool, Problem> {
        while self.chunk.is_empty() {
            match self.body.frame().await {
                Some(Ok(frame)) => self.chunk = frame.into_data().unwrap_or_default(),
                Some(Err(_)) => return Err(status::canceled()),
                None => return Ok(false),
            }
        }
        Ok(true)
    }
}

/// Returns the error for a request that cannot be decoded.
pub(super) fn malformed(cause: &dyn std::fmt::Display) -> Problem {
    let fix = "Use a client that is generated from courant.proto";
    Problem::new(Refusal::BadFrame, format!("malformed gRPC request: {cause}. {fix}"))
}

fn timed_out() -> Problem {
    let detail = "timed out waiting for the rest of a request; send it without long pauses";
    Problem::new(Refusal::CommandTimeout, detail.to_owned())
}

/// Returns the length in the header at the start of `bytes`, if the header is complete.
pub(super) fn length(bytes: &[u8]) -> Option<usize> {
    let [_, length @ ..] = *bytes.first_chunk::<HEADER_BYTES>()?;
    Some(u32::from_be_bytes(length) as usize)
}

/// Returns the header of a message that has `length` bytes.
pub(super) fn header(length: usize) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[1..].copy_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    header
}

/// Encodes a message with its header.
pub(super) fn encode(message: &impl Message) -> Vec<u8> {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(HEADER_BYTES + length);
    bytes.extend_from_slice(&header(length));
    message.encode_raw(&mut bytes);
    bytes
}

/// Returns a successful response with one message.
pub(super) fn unary(message: &impl Message) -> Response<Body> {
    let data = Bytes::from(encode(message));
    let bytes = data.len();
    let frames = [Frame::data(data), Frame::trailers(status::trailers(None))];
    let frames = futures_util::stream::iter(frames.map(Ok::<_, Infallible>));
    response(memory::charge(Body::new(StreamBody::new(frames)), bytes))
}

/// Returns a response whose body has gRPC's messages and trailers.
pub(super) fn response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-accept-encoding", HeaderValue::from_static("identity,gzip"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read_all(chunks: Vec<Vec<u8>>) -> Result<Vec<Bytes>, &'static str> {
        let chunks = futures_util::stream::iter(chunks.into_iter().map(Ok::<_, Infallible>));
        let mut reader = Reader::new(Body::from_stream(chunks));
        let mut all = Vec::new();
        while let Some(received) = reader.next(8).await.map_err(|problem| problem.name)? {
            all.push(received.bytes);
        }
        Ok(all)
    }

    #[tokio::test]
    async fn requests_are_found_wherever_the_chunks_end() {
        let body = b"\0\0\0\0\x03one\0\0\0\0\0\0\0\0\0\x05three";
        for size in 1..=body.len() {
            let all = read_all(body.chunks(size).map(<[u8]>::to_vec).collect()).await.unwrap();
            assert_eq!(all, [&b"one"[..], b"", b"three"], "chunks of {size}");
        }
    }

    #[tokio::test]
    async fn a_bad_header_or_an_early_end_is_an_error() {
        for (body, name) in [
            (&b"\0\0\0"[..], "bad-frame"),
            (b"\0\0\0\0\x03on", "bad-frame"),
            (b"\x02\0\0\0\0", "bad-frame"),
            (b"\x01\0\0\0\0", "not-supported"),
            (b"\0\0\0\0\x09", "frame-too-large"),
        ] {
            assert_eq!(read_all(vec![body.to_vec()]).await, Err(name), "{body:?}");
        }
    }
}
