//! A blocking gRPC client that sends whatever a test specifies, including invalid frames.
//!
//! Only tests use it, so anything but an error status panics.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::HeaderMap;
use prost::bytes::Bytes;
use tokio::runtime::Runtime;

use crate::broker::site::{PASSWORD, authorization};

pub use prost::Message;
pub use prost_types as well_known;

/// The messages of `courant.proto`.
#[allow(clippy::all, clippy::pedantic, missing_docs, reason = "generated code")]
pub mod pb {
    include!("../../../protocols/src/http/grpc/generated/messages.rs");
}

/// How long a response may take. It exceeds the broker's patience with a slow reader.
const WITHIN: Duration = Duration::from_mins(1);
/// Large enough that a call which is never read does not stall the others.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

/// A connection.
#[derive(Debug)]
pub struct Grpc {
    runtime: Arc<Runtime>,
    sender: SendRequest<Bytes>,
    /// The value of `:authority`.
    pub host: String,
    /// The metadata of every call.
    pub metadata: Vec<(&'static str, String)>,
}

/// How a call ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// The status code, which is 0 for success.
    pub code: i32,
    /// The description.
    pub message: String,
    /// The `reason` of the `ErrorInfo`, such as `NO_SUCH_QUEUE`.
    pub reason: String,
}

fn wait<T>(runtime: &Runtime, work: impl Future<Output = T>) -> T {
    runtime.block_on(async { tokio::time::timeout(WITHIN, work).await }).expect("a response")
}

impl Grpc {
    /// Connects in plaintext, without credentials.
    #[must_use]
    pub fn connect(address: SocketAddr) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().expect("a runtime");
        let (sender, connection) = wait(&runtime, async {
            let socket = tokio::net::TcpStream::connect(address).await.expect("a connection");
            socket.set_nodelay(true).expect("a socket");
            let mut builder = h2::client::Builder::new();
            builder.initial_connection_window_size(CONNECTION_WINDOW_BYTES);
            builder.handshake(socket).await.expect("HTTP/2")
        });
        runtime.spawn(connection);
        Self { runtime: Arc::new(runtime), sender, host: address.to_string(), metadata: Vec::new() }
    }

    /// Logs in with [`PASSWORD`].
    #[must_use]
    pub fn login(mut self, user: &str) -> Self {
        let line = authorization(user, PASSWORD);
        let value = line.trim_start_matches("Authorization:").trim();
        self.metadata.push(("authorization", value.to_owned()));
        self
    }

    /// Starts a call. A method without a slash belongs to the broker's service.
    #[must_use]
    pub fn open(&self, method: &str) -> Call {
        let service = if method.contains('/') { "" } else { "courant.v1.BrokerService/" };
        let mut request = http::Request::post(format!("http://{}/{service}{method}", self.host))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        for (name, value) in &self.metadata {
            request = request.header(*name, value);
        }
        let mut sender = wait(&self.runtime, self.sender.clone().ready()).expect("a connection");
        let request = request.body(()).expect("valid metadata");
        let (head, requests) = sender.send_request(request, false).expect("a stream");
        let runtime = Arc::clone(&self.runtime);
        Call { runtime, requests, head: Some(head), body: None, buffer: Vec::new(), end: None }
    }

    /// Starts a call that has one request.
    #[must_use]
    pub fn request(&self, method: &str, request: &impl Message) -> Call {
        let mut call = self.open(method);
        call.send(request);
        call.close();
        call
    }

    /// Makes a unary call.
    pub fn call<R: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<R, Status> {
        let mut call = self.request(method, request);
        let response = call.receive()?;
        assert_eq!(call.receive_bytes(), Err(Status::default()), "the end of {method}");
        Ok(response)
    }
}

/// A call in progress. Dropping it cancels it.
#[derive(Debug)]
pub struct Call {
    runtime: Arc<Runtime>,
    requests: SendStream<Bytes>,
    head: Option<ResponseFuture>,
    body: Option<RecvStream>,
    buffer: Vec<u8>,
    end: Option<Status>,
}

impl Call {
    /// Sends bytes as they are. This never blocks, and does nothing once the call has ended.
    pub fn send_bytes(&mut self, bytes: Vec<u8>) {
        let _ = self.requests.send_data(bytes.into(), false);
    }

    /// Sends a request.
    pub fn send(&mut self, request: &impl Message) {
        let length = u32::try_from(request.encoded_len()).expect("less than 4 GiB");
        self.send_bytes([&[0][..], &length.to_be_bytes(), &request.encode_to_vec()].concat());
    }

    /// Closes the client's side.
    pub fn close(&mut self) {
        let _ = self.requests.send_data(Bytes::new(), true);
    }

    /// Returns the next response, or the status if the call has ended.
    pub fn receive<R: Message + Default>(&mut self) -> Result<R, Status> {
        Ok(R::decode(Bytes::from(self.receive_bytes()?).slice(5..)).expect("protobuf"))
    }

    /// Like [`Self::receive`], but returns the encoded response with its five-byte header.
    pub fn receive_bytes(&mut self) -> Result<Vec<u8>, Status> {
        loop {
            if let Some([_, length @ ..]) = self.buffer.first_chunk::<5>().copied() {
                let end = 5 + u32::from_be_bytes(length) as usize;
                if self.buffer.len() >= end {
                    let rest = self.buffer.split_off(end);
                    return Ok(std::mem::replace(&mut self.buffer, rest));
                }
            }
            if let Some(status) = &self.end {
                return Err(status.clone());
            }
            self.read();
        }
    }

    /// Skips the remaining responses, and returns the status.
    pub fn end(&mut self) -> Status {
        loop {
            if let Err(status) = self.receive_bytes() {
                return status;
            }
        }
    }

    fn read(&mut self) {
        if let Some(head) = self.head.take() {
            let (head, body) = wait(&self.runtime, head).expect("headers").into_parts();
            assert_eq!(head.status, 200, "{head:?}");
            assert_eq!(head.headers["content-type"], "application/grpc");
            (self.end, self.body) = (Status::read(&head.headers), Some(body));
            return;
        }
        let body = self.body.as_mut().expect("a body");
        if let Some(data) = wait(&self.runtime, body.data()) {
            let data = data.expect("a stream that is not reset");
            self.buffer.extend_from_slice(&data);
            let _ = body.flow_control().release_capacity(data.len());
        } else {
            let trailers =
                wait(&self.runtime, body.trailers()).expect("a stream that is not reset");
            self.end = Some(trailers.as_ref().and_then(Status::read).expect("a status"));
        }
    }
}

impl Status {
    fn read(headers: &HeaderMap) -> Option<Self> {
        let code = headers.get("grpc-status")?.to_str().ok()?.parse().ok()?;
        let text = headers.get("grpc-message").map_or(&[][..], http::HeaderValue::as_bytes);
        let message = percent_encoding::percent_decode(text).decode_utf8_lossy().into_owned();
        let reason = headers.get("grpc-status-details-bin").map(|details| {
            let details = STANDARD_NO_PAD.decode(details).expect("Base64");
            let status = tonic_types::pb::Status::decode(&details[..]).expect("google.rpc.Status");
            assert_eq!(status.details[0].type_url, "type.googleapis.com/google.rpc.ErrorInfo");
            let info = tonic_types::pb::ErrorInfo::decode(&status.details[0].value[..]);
            info.expect("google.rpc.ErrorInfo").reason
        });
        Some(Self { code, message, reason: reason.unwrap_or_default() })
    }

    /// Asserts the code and the reason.
    #[track_caller]
    pub fn is(&self, code: i32, reason: &str) {
        assert_eq!((self.code, self.reason.as_str()), (code, reason), "{}", self.message);
    }
}
