//! Spans for distributed tracing of messages that carry a sampled W3C `traceparent`.
//!
//! [`Broker::record_spans`](crate::Broker::record_spans) enables them. Tracing never modifies a
//! message. Each span is a child of the span that the message refers to, so a trace continues
//! across restarts and into dead-letter queues without any stored state.

mod context;

pub use context::{TRACEPARENT, TRACESTATE, TraceContext};

use courant_engine::MessageId;
use std::net::IpAddr;
use strum::IntoStaticStr;

/// The operation that a span covers. More variants may be added in later releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
#[non_exhaustive]
pub enum Step {
    /// From the admission of a message until it is committed or rejected.
    Publish,
    /// From the delivery of a message until it is acked, nacked, rejected or requeued.
    Deliver,
}

impl Step {
    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// The publishing or delivery of one message, as a span of a trace.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Span {
    /// The trace context that the message carries.
    pub parent: TraceContext,
    /// The span ID, which is never 0.
    pub id: u64,
    /// The operation that the span covers.
    pub step: Step,
    /// The start time, in nanoseconds since 1970.
    pub start_ns: u64,
    /// The end time, which is never before the start time.
    pub end_ns: u64,
    /// The queue, topic or exchange that the message was published to, or the queue that delivered
    /// it. Empty for a delivery from disk that needs no acknowledgment.
    pub destination: String,
    /// The namespace of the queue that delivered the message, and otherwise empty.
    pub namespace: String,
    /// The message ID, if one was assigned.
    pub message: Option<MessageId>,
    /// The size of the payload, in bytes.
    pub payload_bytes: usize,
    /// The delivery attempt number, starting at 1, or `None` for a publish.
    pub attempt: Option<u16>,
    /// The protocol of the publisher or consumer.
    pub door: &'static str,
    /// The client ID of the publisher or consumer.
    pub client_id: String,
    /// The client's IP address.
    pub source: Option<IpAddr>,
    /// The outcome, such as `published`, `acked`, `timed-out` or the name of an error.
    pub outcome: &'static str,
    /// Whether the outcome is a failure.
    pub is_failure: bool,
    /// The reason that the consumer gave.
    pub reason: String,
}
