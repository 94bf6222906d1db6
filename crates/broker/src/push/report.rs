//! The report and the metrics of a push subscription.

use super::definition::{MessageHeaders, PushDefinition, Secret};
use super::registry::Registry;
use super::status::{PushCounts, PushOutcome, PushResponse, PushState, Reported};
use crate::stats::components::Reading;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The text that stands for the value of a custom header in a response.
const REDACTED: &str = "(hidden)";
/// Shorter values are not redacted, because they would match ordinary text.
const REDACTED_BYTES_MIN: usize = 6;
/// The most subscriptions that get their own samples.
const SAMPLED_MAX: usize = 1000;

/// The settings and state of a push subscription, without the values of its headers. More fields
/// may be added in later releases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PushReport {
    /// The subscription's name.
    pub name: String,
    /// The name of its queue, or `None` for dial-back.
    pub queue: Option<String>,
    /// The URL of the endpoint. Its path and query are hidden unless the user may change it.
    pub url: String,
    /// The maximum number of concurrent requests.
    pub concurrency: u32,
    /// The timeout of a request, in milliseconds.
    pub timeout_ms: u64,
    /// The maximum number of requests per second.
    pub rate: Option<u32>,
    /// The names of the custom headers.
    pub headers: Vec<String>,
    /// The content type of messages that have none.
    pub content_type: Option<String>,
    /// How the headers of a message are sent.
    #[serde(default)]
    pub message_headers: MessageHeaders,
    /// Whether it is paused.
    pub paused: bool,
    /// The user whose permissions it runs with. Without an owner, it runs unrestricted.
    pub owner: Option<String>,
    /// The current state.
    pub state: PushState,
    /// The cause of that state and its fix, if the sender has reported them.
    pub problem: Option<String>,
    /// The number of requests in flight.
    pub in_flight: u32,
    /// The current adaptive limit on the requests in flight.
    pub current_concurrency: u32,
    /// The number of requests by outcome.
    pub counts: PushCounts,
    /// The latest responses, newest first. Their texts are empty unless the user may consume the
    /// queue.
    pub responses: Vec<PushResponse>,
    /// The latest response that was not a success.
    pub last_failure: Option<PushResponse>,
    /// The time of the latest rotation of the secret, in milliseconds since 1970.
    pub rotated_ms: Option<u64>,
    /// The secret. It is present only in the response to the request that generated it, and is
    /// never serialized.
    #[serde(skip)]
    pub secret: Option<Secret>,
}

impl PushReport {
    /// Hides the path and the query of the URL, which can contain a secret.
    pub(crate) fn hide_path(&mut self) {
        // The first two slashes follow the scheme.
        let start = self.url.match_indices(['/', '?']).nth(2).map(|(at, _)| at);
        if let Some(at) = start.filter(|at| at + 1 < self.url.len()) {
            self.url.replace_range(at.., super::HIDDEN_PATH);
        }
    }
}

impl Registry {
    /// Describes a subscription. The texts of responses are included only `with_texts`.
    pub(crate) fn report(&self, push: &PushDefinition, with_texts: bool) -> PushReport {
        let status = self.peek(&push.id);
        let reported = status.lock().clone();
        let state = self.state(push, reported.state);
        let (problem, (in_flight, current_concurrency)) = match state {
            PushState::Paused => (push.pause_reason.clone(), (status.load().0, 0)),
            PushState::Stopped => (self.drill.get().map(|it| (*it).to_owned()), (0, 0)),
            _ => (Some(reported.detail).filter(|it| !it.is_empty()), status.load()),
        };
        let shown = |response: PushResponse| {
            let text = if with_texts { redact(push, response.text) } else { String::new() };
            PushResponse { text, ..response }
        };
        PushReport {
            name: push.name.clone(),
            queue: push.queue.clone(),
            url: push.url.clone(),
            concurrency: push.concurrency,
            timeout_ms: push.timeout_ms(),
            rate: push.rate,
            headers: push.headers.iter().map(|(name, _)| name.clone()).collect(),
            content_type: push.content_type.clone(),
            message_headers: push.message_headers,
            paused: push.paused,
            owner: push.owner.clone(),
            state,
            problem,
            in_flight,
            current_concurrency,
            counts: reported.counts,
            responses: reported.responses.into_iter().map(shown).collect(),
            last_failure: reported.last_failure.map(shown),
            rotated_ms: (push.rotated_ms > 0).then_some(push.rotated_ms),
            secret: None,
        }
    }

    fn state(&self, push: &PushDefinition, reported: PushState) -> PushState {
        if push.paused {
            PushState::Paused
        } else if self.sender().is_none() {
            PushState::Stopped
        } else {
            reported
        }
    }

    /// Returns the metrics of these subscriptions.
    pub(crate) fn readings(&self, pushes: &[PushDefinition]) -> Vec<Reading> {
        let (mut all, mut states) = (Vec::new(), BTreeMap::new());
        for (index, push) in pushes.iter().enumerate() {
            let status = self.peek(&push.id);
            let Reported { state: reported, counts, .. } = *status.lock();
            let state = self.state(push, reported).as_str();
            *states.entry((push.namespace.as_str(), state)).or_insert(0) += 1;
            if index >= SAMPLED_MAX {
                continue;
            }
            let of_push = |name, help, value| {
                let reading = Reading::new(name, help, value);
                reading.label("namespace", &push.namespace).label("push", &push.name)
            };
            let help = "The state of a push subscription. The value is always 1.";
            all.push(of_push("push_state", help, 1).label("state", state));
            let help = "The requests of a push subscription that are waiting for a response.";
            all.push(of_push("push_in_flight", help, status.load().0.into()));
            let help = "The requests and connection attempts of a push subscription, by outcome.";
            all.extend(PushOutcome::ALL.iter().map(|outcome| {
                of_push("push_requests_total", help, counts.of(*outcome))
                    .label("outcome", outcome.as_str())
            }));
        }
        all.extend(states.into_iter().map(|((namespace, state), count)| {
            let reading = Reading::new("pushes", "The push subscriptions in each state.", count);
            reading.label("namespace", namespace).label("state", state)
        }));
        all
    }
}

/// Removes the values of custom headers from a response, in case the endpoint echoes them.
pub(crate) fn redact(push: &PushDefinition, mut text: String) -> String {
    // The last word of a value such as `Bearer TOKEN` is the secret part.
    let values = push.headers.iter().map(|(_, value)| value.as_str());
    let secrets = values.flat_map(|value| [Some(value), value.rsplit([' ', '\t']).next()]);
    for secret in secrets.flatten().filter(|it| it.len() >= REDACTED_BYTES_MIN) {
        text = text.replace(secret, REDACTED);
        // The text may have been cut off inside the value.
        let mut starts = (REDACTED_BYTES_MIN..secret.len().min(text.len() + 1)).rev();
        let cut = starts.find(|len| secret.get(..*len).is_some_and(|start| text.ends_with(start)));
        if let Some(len) = cut {
            text.replace_range(text.len() - len.., REDACTED);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn echoed_header_values_are_redacted() {
        let headers = vec![("a".into(), "Bearer 0123456789".into()), ("b".into(), "1".into())];
        let push = PushDefinition { headers, ..PushDefinition::default() };
        for (text, shown) in [
            ("bad: Bearer 0123456789, 1", "bad: (hidden), 1"),
            ("token 0123456789 expired", "token (hidden) expired"),
            ("token 0123456", "token (hidden)"),
            ("", ""),
        ] {
            assert_eq!(redact(&push, text.to_owned()), shown);
        }
    }
}
