//! Push subscriptions. No `Debug` output here contains a secret or the value of a header.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Ordered, is_default};

/// The definition of a push subscription. Omitted fields keep their values. A new subscription
/// requires `url`, and a new webhook also `from`.
#[serde_with::apply(Option => #[serde(default, skip_serializing_if = "is_default")])]
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("NewPush {{ name: {name:?}, from: {from:?}, paused: {paused:?}, .. }}")]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewPush {
    /// The name of the subscription.
    pub name: String,
    /// The queue to consume, as `queue:NAME`.
    pub from: Option<String>,
    /// The `https://` or `http://` URL of a webhook, or `tcp://HOST:PORT` for dial-back.
    pub url: Option<String>,
    /// The maximum number of concurrent requests.
    pub concurrency: Option<u32>,
    /// The timeout of a request, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// The maximum number of requests per second, or 0 for no limit.
    pub rate: Option<u32>,
    /// Replaces all custom headers.
    pub headers: Option<BTreeMap<String, String>>,
    /// The content type of messages that have none. An empty value removes it.
    pub content_type: Option<String>,
    /// How the headers of a message are sent: `separate`, `json` or `none`.
    pub message_headers: Option<String>,
    /// A paused subscription sends nothing.
    pub paused: Option<bool>,
}

impl NewPush {
    /// Returns a definition that has only a name.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }
}

/// A push subscription, with its state.
#[serde_with::apply(Option => #[serde(default, skip_serializing_if = "is_default")])]
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug(
    "Push {{ name: {name:?}, from: {from:?}, owner: {owner:?}, \
    state: {state:?}, problem: {problem:?}, counts: {counts:?}, .. }}"
)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Push {
    /// The name of the subscription.
    pub name: String,
    /// The queue that it consumes, as `queue:NAME`. It is absent for dial-back.
    pub from: Option<String>,
    /// The URL of the endpoint. Its path and query are hidden unless the user may change it.
    pub url: String,
    /// The maximum number of concurrent requests.
    pub concurrency: u32,
    /// The timeout of a request, in milliseconds.
    pub timeout_ms: u64,
    /// The maximum number of requests per second.
    pub rate: Option<u32>,
    /// The names of the custom headers, in lowercase. Their values are never returned.
    pub headers: Vec<String>,
    /// The content type of messages that have none.
    pub content_type: Option<String>,
    /// `json` or `none`. It is absent if the headers of a message are sent separately.
    pub message_headers: Option<String>,
    /// Whether the subscription is paused.
    pub paused: bool,
    /// The user whose permissions it runs with. It is absent if the subscription runs unrestricted.
    pub owner: Option<String>,
    /// `starting`, `active`, `paused`, `throttled`, `unreachable`, `denied`, `unauthorized`,
    /// `no_queue` or `stopped`.
    pub state: String,
    /// The cause of that state, and its fix.
    pub problem: Option<String>,
    /// The number of requests that are waiting for a response.
    pub in_flight: u32,
    /// The current adaptive limit on the requests in flight.
    pub current_concurrency: u32,
    /// The number of requests by outcome, since the broker started.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, u64>))]
    pub counts: Ordered<u64>,
    /// The latest 10 responses, newest first.
    pub responses: Vec<PushResponse>,
    /// The latest response that was not a success.
    pub last_failure: Option<PushResponse>,
    /// The time at which the secret was last rotated, in Unix milliseconds.
    pub rotated: Option<u64>,
    /// The signing secret. Only the request that creates a webhook or rotates its secret gets it.
    pub secret: Option<String>,
    /// Whether this request has created the subscription.
    #[serde(default, skip_serializing_if = "is_default")]
    pub created: bool,
}

/// A response of an endpoint, or the failure to get one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PushResponse {
    /// The time of the response, in Unix milliseconds.
    pub at: u64,
    /// `delivered`, `failed`, `rejected`, `throttled`, `gone` or `unreachable`.
    pub outcome: String,
    /// The HTTP status, if a response arrived.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: Option<u16>,
    /// The duration of the request, in milliseconds.
    pub duration_ms: u64,
    /// The start of the body, or a description of the failure. This is untrusted text. It is empty
    /// unless the user may consume the queue.
    pub text: String,
}
