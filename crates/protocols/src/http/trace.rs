//! The trace context of a request goes with the messages that it publishes.

use super::message::PublishProperties;
use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use courant::span::{TRACEPARENT, TRACESTATE};
use std::convert::Infallible;

/// Longer values are no trace context, and each message of a request would get a copy.
const VALUE_BYTES_MAX: usize = 512;

/// The headers `traceparent` and `tracestate` of a request; mostly there are none.
pub(crate) struct RequestTrace(Vec<(&'static str, String)>);

impl RequestTrace {
    pub(crate) fn read(head: &HeaderMap) -> Self {
        let read = |name| {
            let lines = head.get_all(name).iter().filter_map(|line| line.to_str().ok());
            let value = lines.collect::<Vec<_>>().join(",");
            (1..=VALUE_BYTES_MAX).contains(&value.len()).then_some((name, value))
        };
        // A state without a parent means nothing.
        Self([TRACEPARENT, TRACESTATE].into_iter().map_while(read).collect())
    }

    /// Gives them to a message that has none of its own.
    pub(crate) fn give_to(&self, said: &mut PublishProperties) {
        if !said.headers.keys().any(|name| name.eq_ignore_ascii_case(TRACEPARENT)) {
            for (name, value) in &self.0 {
                said.headers.entry((*name).to_owned()).or_insert_with(|| value.as_str().into());
            }
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for RequestTrace {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::read(&parts.headers))
    }
}
