//! The schema of a queue.

use super::{Policies, Rates};
use serde::Serialize;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A queue.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Queue {
    /// The name of the queue.
    pub(crate) name: String,
    /// The number of messages that are ready for delivery.
    pub(crate) ready: u64,
    /// The number of delayed messages.
    pub(crate) delayed: u64,
    /// The number of unacked messages.
    pub(crate) open: u64,
    /// The total size of the ready, delayed and unacked messages, in bytes.
    pub(crate) bytes: u64,
    /// The number of acknowledged messages that are retained for replay.
    pub(crate) retained: u64,
    /// The size of the retained messages, in bytes.
    pub(crate) retained_bytes: u64,
    /// The number of consumers.
    pub(crate) subscriptions: u32,
    /// The ID of the session that owns the queue. It is absent unless the queue is exclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<String>,
    /// The queue's own settings, without the effect of policies.
    #[schema(value_type = BTreeMap<String, Json>)]
    pub(crate) policies: Policies,
    /// The effect of matching policies. It is absent if no policy matches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) applied: Option<Applied>,
    /// The number of messages that were removed without an ack, by cause.
    pub(crate) left: BTreeMap<String, u64>,
    /// The time since which the oldest ready message has been queued, in Unix milliseconds.
    pub(crate) oldest: Option<u64>,
    /// The current message rates, per second.
    pub(crate) rates: Rates,
    /// The user's permissions on the queue: `publish`, `consume`, `configure` and `inspect`.
    pub(crate) may: Vec<&'static str>,
}

/// The effect of policies on a queue.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Applied {
    /// The name of the matching policy.
    policy: Option<String>,
    /// The name of the matching operator policy.
    operator_policy: Option<String>,
    /// All settings that are in effect.
    #[schema(value_type = BTreeMap<String, Json>)]
    settings: Policies,
    /// The source of each setting that is not the queue's own: `policy` or `operator_policy`.
    #[schema(value_type = BTreeMap<String, String>)]
    sources: BTreeMap<&'static str, &'static str>,
}
