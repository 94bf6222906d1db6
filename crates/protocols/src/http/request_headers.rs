//! Applies the headers of a request to the messages in its JSON body.
//!
//! `Idempotency-Key`, the `Courant-…` headers and the trace context mean the same as for a request
//! whose body is one message. A property that a message sets itself takes precedence.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use courant::span::{TRACEPARENT, TRACESTATE};
use courant_wire::binary::{Property, Tag};
use courant_wire::property::Scalar;

use super::problem::Problem;
use super::properties::PublishProperties;

/// The most bytes of header values that all messages of a request may get copies of.
const COPIED_BYTES_MAX: usize = 32 << 20;

/// Separates a request's key from the index of a message. This byte never occurs in UTF-8, so a
/// derived key cannot equal a key that a client sends as text.
const KEY_SEPARATOR: u8 = 0xff;

/// The message properties in the head of a request.
pub(crate) struct RequestHeaders(PublishProperties);

impl RequestHeaders {
    /// Completes the properties of all messages in the request. Fails if copying the headers to so
    /// many messages would take too much memory.
    pub(crate) fn give_to_all<'a>(
        &self,
        messages: impl ExactSizeIterator<Item = &'a mut PublishProperties>,
    ) -> Result<(), Problem> {
        let Self(head) = self;
        let texts = head.named.properties().filter(|it| is_copied(it.tag()));
        let texts = texts.map(|property| match Scalar::of(property) {
            Some(Scalar::Bytes(bytes)) => bytes.len(),
            _ => 0,
        });
        let headers = head
            .headers
            .iter()
            .map(|(name, value)| 100 + name.len() + value.as_str().map_or(0, str::len));
        let bytes: usize = texts.chain(headers).sum();
        if bytes.saturating_mul(messages.len()) > COPIED_BYTES_MAX {
            return Err(Problem::about(courant::Refusal::HeadersTooLarge, ""));
        }
        messages.enumerate().for_each(|(index, message)| self.give_to(message, index));
        Ok(())
    }

    /// Completes the properties of the message at `index` in the request.
    pub(crate) fn give_to(&self, message: &mut PublishProperties, index: usize) {
        let Self(head) = self;
        // Both times are copied if the head has both, which the message then reports as an error.
        let has_time = message.named.delay.or(message.named.deliver_at).is_some();
        for property in head.named.properties().filter(|it| is_copied(it.tag())) {
            match property {
                _ if message.has(property.tag()) => {}
                Property::Delay(_) | Property::DeliverAt(_) if has_time => {}
                Property::DedupKey([]) => {}
                // Each message needs its own key, and the same one when the request is repeated.
                Property::DedupKey(key) if index > 0 => {
                    let own = [key, &[KEY_SEPARATOR], index.to_string().as_bytes()].concat();
                    message.named.dedup_key = Some(own);
                }
                _ => message.named.set(property),
            }
        }
        message.durable = message.durable.or(head.durable);
        let has_trace = message.headers.keys().any(|name| name.eq_ignore_ascii_case(TRACEPARENT));
        for (name, value) in &head.headers {
            if !has_trace || ![TRACEPARENT, TRACESTATE].contains(&name.as_str()) {
                message.headers.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
    }
}

/// Returns false for the properties that describe the body of the request itself.
fn is_copied(tag: Tag) -> bool {
    !matches!(tag, Tag::ContentType | Tag::ContentEncoding)
}

impl<S: Send + Sync> FromRequestParts<S> for RequestHeaders {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        PublishProperties::read(&parts.headers).map(Self)
    }
}
