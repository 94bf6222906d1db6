//! Applies the headers of a request to the messages in its JSON body.
//!
//! `Idempotency-Key`, the `Courant-…` headers and the trace context mean the same as for a request
//! whose body is one message. A property that a message sets itself takes precedence.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use courant::span::{TRACEPARENT, TRACESTATE};

use super::message::PublishProperties;
use super::problem::Problem;

/// The most bytes of header values that all messages of a request may get copies of.
const COPIED_BYTES_MAX: usize = 32 << 20;

/// Separates a request's key from the index of a message. This byte never occurs in UTF-8, so a
/// derived key cannot equal a key that a client sends as text.
const KEY_SEPARATOR: u8 = 0xff;

/// The message properties in the head of a request.
pub(crate) struct RequestHeaders(PublishProperties);

impl RequestHeaders {
    /// Fails if copying the headers to so many messages would take too much memory.
    pub(crate) fn check(&self, messages: usize) -> Result<(), Problem> {
        let Self(head) = self;
        let texts = [
            &head.correlation_id,
            &head.reply_to,
            &head.app_id,
            &head.ordering_key,
            &head.dedup_key,
        ];
        let headers = head
            .headers
            .iter()
            .map(|(name, value)| 100 + name.len() + value.as_str().map_or(0, str::len));
        let bytes: usize = texts.into_iter().flatten().map(String::len).chain(headers).sum();
        if bytes.saturating_mul(messages) > COPIED_BYTES_MAX {
            return Err(Problem::about(courant::Refusal::HeadersTooLarge, ""));
        }
        Ok(())
    }

    /// Completes the properties of the message at `index` in the request.
    pub(crate) fn give_to(&self, message: &mut PublishProperties, index: usize) {
        fn fill<T: Clone>(own: &mut Option<T>, default: Option<&T>) {
            *own = own.take().or_else(|| default.cloned());
        }
        let Self(head) = self;
        // Each message needs its own key, and the same one when the request is repeated.
        let key = head.dedup_key.as_ref().filter(|key| !key.is_empty());
        message.derived_key = key.map(|key| match index {
            0 => key.clone().into_bytes(),
            _ => [key.as_bytes(), &[KEY_SEPARATOR], index.to_string().as_bytes()].concat(),
        });
        fill(&mut message.correlation_id, head.correlation_id.as_ref());
        fill(&mut message.reply_to, head.reply_to.as_ref());
        fill(&mut message.app_id, head.app_id.as_ref());
        fill(&mut message.ordering_key, head.ordering_key.as_ref());
        fill(&mut message.timestamp, head.timestamp.as_ref());
        fill(&mut message.ttl, head.ttl.as_ref());
        fill(&mut message.priority, head.priority.as_ref());
        fill(&mut message.durable, head.durable.as_ref());
        if message.delay.is_none() && message.deliver_at.is_none() {
            (message.delay, message.deliver_at) = (head.delay, head.deliver_at);
        }
        let has_trace = message.headers.keys().any(|name| name.eq_ignore_ascii_case(TRACEPARENT));
        for (name, value) in &head.headers {
            if !has_trace || ![TRACEPARENT, TRACESTATE].contains(&name.as_str()) {
                message.headers.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for RequestHeaders {
    type Rejection = Problem;

    fn from_request_parts(
        parts: &mut Parts,
        _: &S,
    ) -> impl Future<Output = Result<Self, Problem>> + Send {
        std::future::ready(PublishProperties::read(&parts.headers).map(Self))
    }
}
