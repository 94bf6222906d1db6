//! The result of one request, which decides what happens to its message.

use super::allowlist::DialError;
use super::connection::Head;
use courant::push::{PushOutcome, PushResponse, RESPONSE_TEXT_BYTES_MAX};
use std::time::Duration;

/// The shortest wait after `Retry-After`, so that a value of 0 cannot cause a busy loop.
const THROTTLE_MIN: Duration = Duration::from_secs(1);
const THROTTLE_MAX: Duration = Duration::from_hours(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Delivered,
    /// An error status, a redirect, an invalid response, a timeout, or a new connection that was
    /// closed without a response.
    Failed,
    Rejected,
    /// The whole subscription must wait, for this long if the endpoint has specified it.
    Throttled(Option<Duration>),
    Gone,
    /// No request was sent, or the URL is wrong for every message.
    NotConnected(DialError),
    /// The endpoint closed a reused connection, probably before the request reached it.
    Stale,
}

impl Outcome {
    pub(super) fn of(head: &Head) -> Self {
        match (head.status, head.retry_after) {
            _ if head.reject.is_some() => Self::Rejected,
            (200..300, _) => Self::Delivered,
            (429, wait) | (503, wait @ Some(_)) => {
                Self::Throttled(wait.map(|it| it.clamp(THROTTLE_MIN, THROTTLE_MAX)))
            }
            (410, _) => Self::Gone,
            _ => Self::Failed,
        }
    }
}

/// An outcome with its details.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) outcome: Outcome,
    pub(super) status: Option<u16>,
    /// The start of the body, the reason of a rejection, or a description of the failure.
    pub(super) text: String,
}

impl Reply {
    pub(super) fn without_status(outcome: Outcome, text: String) -> Self {
        Self { outcome, status: None, text }
    }

    /// Returns the reason that stays with a nacked or rejected message.
    pub(super) fn reason(&self) -> String {
        let text = &self.text[..self.text.floor_char_boundary(RESPONSE_TEXT_BYTES_MAX)];
        let text = text.replace(char::is_control, " ");
        match (self.status, text.trim()) {
            (Some(status), "") => format!("HTTP {status}"),
            (Some(status), text) if self.outcome != Outcome::Rejected => {
                format!("HTTP {status}: {text}")
            }
            (_, text) => text.to_owned(),
        }
    }

    /// Converts the reply for the status of the subscription.
    pub(super) fn into_response(self, at_ms: u64, took: Duration) -> PushResponse {
        let outcome = match self.outcome {
            Outcome::Delivered => PushOutcome::Delivered,
            Outcome::Failed => PushOutcome::Failed,
            Outcome::Rejected => PushOutcome::Rejected,
            Outcome::Throttled(_) => PushOutcome::Throttled,
            Outcome::Gone => PushOutcome::Gone,
            Outcome::NotConnected(_) | Outcome::Stale => PushOutcome::Unreachable,
        };
        let mut response = PushResponse::new(outcome, at_ms);
        response.status = self.status;
        response.duration_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        response.text = self.text;
        response
    }
}

impl From<DialError> for Reply {
    fn from(error: DialError) -> Self {
        let text = error.to_string();
        Self::without_status(Outcome::NotConnected(error), text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::push::connection::Framing;

    #[test]
    fn a_response_is_judged_by_its_status_and_two_headers() {
        let throttled = |seconds| Outcome::Throttled(Some(Duration::from_secs(seconds)));
        for (status, retry_after_s, reject, expected) in [
            (200, None, false, Outcome::Delivered),
            (299, Some(5), false, Outcome::Delivered),
            (200, None, true, Outcome::Rejected),
            (410, None, true, Outcome::Rejected),
            (410, None, false, Outcome::Gone),
            (429, Some(5), false, throttled(5)),
            (503, Some(0), false, throttled(1)),
            (503, Some(u64::MAX), false, throttled(3600)),
            (429, None, false, Outcome::Throttled(None)),
            (503, None, false, Outcome::Failed),
            (500, Some(5), false, Outcome::Failed),
            (307, None, false, Outcome::Failed),
        ] {
            let head = Head {
                status,
                framing: Framing::Close,
                keeps_alive: false,
                retry_after: retry_after_s.map(Duration::from_secs),
                reject: reject.then(String::new),
                location: None,
            };
            assert_eq!(Outcome::of(&head), expected, "{head:?}");
        }
    }

    #[test]
    fn a_reason_is_short_and_has_no_control_characters() {
        let text = format!("a\r\n\x1b{}", "é".repeat(200));
        let reply = Reply { outcome: Outcome::Failed, status: Some(500), text };
        assert_eq!(reply.reason(), format!("HTTP 500: a   {}", "é".repeat(98)));
    }
}
