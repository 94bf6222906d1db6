//! Spans for distributed tracing: what the broker did with messages that carry a sampled W3C
//! `traceparent`. [`Broker::record_spans`](crate::Broker::record_spans) turns them on.
//!
//! A message is never changed. Each span is a child of the one that the message names, so a trace
//! goes on over restarts and into dead-letter queues with nothing stored for it.

mod context;

pub use context::{TRACEPARENT, TRACESTATE, TraceContext};

use courant_engine::MessageId;
use std::net::IpAddr;

/// What a span covers. There may be more in later releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// From the admission of a message until it is committed, or refused.
    Publish,
    /// From the handing-over by a queue until it is settled, or goes back.
    Deliver,
}

impl Step {
    /// Its name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::Deliver => "deliver",
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// One step of one message.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Span {
    /// What the message carries.
    pub parent: TraceContext,
    /// Names it in its trace; never 0.
    pub id: u64,
    /// What it covers.
    pub step: Step,
    /// When it began, in nanoseconds since 1970.
    pub start_ns: u64,
    /// When it ended; not before it began.
    pub end_ns: u64,
    /// The queue, topic or exchange that was published to, or the queue that delivered. Empty for
    /// a delivery from disk that needs no acknowledgement.
    pub destination: String,
    /// The namespace of the queue that delivered; else empty.
    pub namespace: String,
    /// The message, if it got an id.
    pub message: Option<MessageId>,
    /// Size of its payload.
    pub payload_bytes: usize,
    /// 1 for a first delivery; none for a publish.
    pub attempt: Option<u16>,
    /// The door of the publisher or consumer.
    pub door: &'static str,
    /// What that calls itself.
    pub client_id: String,
    /// Where it is.
    pub source: Option<IpAddr>,
    /// How it ended, in one word: `published`, `acked`, `timed-out`, the name of a refusal, ….
    pub outcome: &'static str,
    /// Whether that is a failure.
    pub is_failure: bool,
    /// What the consumer said of it.
    pub reason: String,
}
