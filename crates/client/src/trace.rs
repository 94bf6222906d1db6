//! Propagates W3C trace context from a received message to the messages published while handling
//! it.

use crate::message::Message;
use crate::new_message::NewMessage;

const TRACEPARENT: &str = "traceparent";
const TRACESTATE: &str = "tracestate";

tokio::task_local! {
    static CURRENT: TraceContext;
}

/// The `traceparent` and `tracestate` headers of a message.
///
/// A [`Worker`](crate::Worker) runs each handler in the context of its message. Every message that
/// is published in a context gets these headers, unless it has its own `traceparent`. The context
/// belongs to a task, so use [`TraceContext::scope`] to pass it to a task that you spawn, or to
/// publish as a child of your own span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceContext {
    traceparent: String,
    tracestate: Option<String>,
}

impl TraceContext {
    /// Creates a context from the values of the two headers.
    pub fn new(traceparent: impl Into<String>, tracestate: Option<String>) -> Self {
        Self { traceparent: traceparent.into(), tracestate }
    }

    /// Returns the context of a received message, if it has one.
    pub fn of(message: &Message) -> Option<Self> {
        let traceparent = message.text_header(TRACEPARENT)?;
        Some(Self::new(traceparent, message.text_header(TRACESTATE).map(str::to_owned)))
    }

    /// Returns the context of the current task, if it has one.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Returns the value of the `traceparent` header.
    pub fn traceparent(&self) -> &str {
        &self.traceparent
    }

    /// Returns the value of the `tracestate` header.
    pub fn tracestate(&self) -> Option<&str> {
        self.tracestate.as_deref()
    }

    /// Runs a future in this context.
    pub async fn scope<F: Future>(self, future: F) -> F::Output {
        CURRENT.scope(self, future).await
    }
}

/// Adds the current task's context to a message that has none.
#[inline]
pub(crate) fn propagate(message: &mut NewMessage) {
    // An error means that the task has no context.
    let _ = CURRENT.try_with(|context| {
        if !message.has_header(TRACEPARENT) {
            let mut traced = std::mem::take(message).header(TRACEPARENT, &context.traceparent);
            if let Some(tracestate) = &context.tracestate {
                traced = traced.header(TRACESTATE, tracestate);
            }
            *message = traced;
        }
    });
}
