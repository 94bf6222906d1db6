//! Queues, exchanges and the other objects of a broker.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
// Under this name, a value is a reference to the released schema `Value`.
#[cfg(feature = "openapi")]
use serde_json::Value as Json;

use super::{Ordered, Settings, is_default};
use crate::envelope::Envelope;
use crate::quantity::some_whole;

/// A namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Namespace {
    /// The name of the namespace.
    pub name: String,
}

/// Message rates, per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Rates {
    /// The publish rate.
    pub published: f64,
    /// The delivery rate.
    pub delivered: f64,
    /// The rate of acks, nacks and rejects.
    pub settled: f64,
}

/// A queue.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Queue {
    /// The name of the queue.
    pub name: String,
    /// The number of messages that are ready for delivery.
    pub ready: u64,
    /// The number of delayed messages.
    pub delayed: u64,
    /// The number of unacked messages.
    pub open: u64,
    /// The total size of the ready, delayed and unacked messages, in bytes.
    pub bytes: u64,
    /// The number of acknowledged messages that are retained for replay.
    pub retained: u64,
    /// The size of the retained messages, in bytes.
    pub retained_bytes: u64,
    /// The number of consumers.
    pub subscriptions: u32,
    /// The ID of the session that owns an exclusive queue.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owner: Option<String>,
    /// The queue's own settings, without the effect of policies.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, Json>))]
    pub policies: Settings,
    /// The effect of matching policies, if there are any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub applied: Option<Applied>,
    /// The number of messages that were removed without an ack, by cause.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, u64>))]
    pub left: Ordered<u64>,
    /// The time since which the oldest ready message has been queued, in Unix milliseconds.
    pub oldest: Option<u64>,
    /// The current message rates.
    pub rates: Rates,
    /// The user's permissions on the queue: `publish`, `consume`, `configure` and `inspect`.
    pub may: Vec<String>,
}

/// The effect of policies on a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Applied {
    /// The name of the matching policy.
    pub policy: Option<String>,
    /// The name of the matching operator policy.
    pub operator_policy: Option<String>,
    /// All settings that are in effect.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, Json>))]
    pub settings: Settings,
    /// The source of each setting that is not the queue's own: `policy` or `operator_policy`.
    pub sources: BTreeMap<String, String>,
}

/// An exchange or topic.
#[serde_with::apply(Option => #[serde(default, skip_serializing_if = "is_default")])]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Exchange {
    /// The name of the exchange.
    pub name: String,
    /// The exchange type. A topic is an exchange of type `fanout`.
    pub kind: String,
    /// Whether only other exchanges can route messages to it.
    pub internal: bool,
    /// Whether the exchange is deleted when its last binding is removed.
    pub auto_delete: bool,
    /// The exchange that receives the messages that match no binding.
    pub alternate: Option<String>,
    /// The number of bindings from this exchange.
    pub bindings: u64,
    /// The name of the policy that matches it.
    pub policy: Option<String>,
    /// The alternate exchange of that policy. It applies if `alternate` is absent.
    pub policy_alternate: Option<String>,
    /// The user's permissions on the exchange: `publish`, `consume`, `configure` and `inspect`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub may: Vec<String>,
    /// Whether delayed messages are routed only when they are due.
    #[serde(default, skip_serializing_if = "is_default")]
    pub delayed: bool,
    /// The header that a hash exchange uses instead of the routing key.
    pub hash_header: Option<String>,
    /// The property that a hash exchange uses instead of the routing key.
    pub hash_property: Option<String>,
}

/// Selects the messages that a binding routes: by key, by weight or by headers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Rule {
    /// The binding key or pattern.
    #[serde(default, skip_serializing_if = "is_default")]
    pub key: Option<String>,
    /// The binding's share of the messages of a hash exchange.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "some_whole")]
    pub weight: Option<u64>,
    /// The headers that a message must have.
    #[serde(default, skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<BTreeMap<String, Value>>))]
    pub headers: Option<Ordered<Value>>,
    /// Whether `all` headers have to match (the default), or `any`.
    #[serde(rename = "match", default, skip_serializing_if = "is_default")]
    pub mode: Option<String>,
}

/// A binding.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Binding {
    /// The name of the source exchange or topic.
    pub from: String,
    /// The destination: `queue:NAME` or `exchange:NAME`.
    pub to: String,
    /// Selects the messages that the binding routes.
    pub rule: Rule,
}

/// A client's connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Session {
    /// The session ID, which is valid until the session ends.
    #[serde(rename = "session")]
    pub id: String,
    /// The protocol that the client uses.
    pub door: String,
    /// The name of the user.
    pub user: String,
    /// The client's IP address.
    pub source: Option<String>,
    /// The client ID, which the client chooses.
    pub client_id: String,
    /// The time at which the session started, in Unix milliseconds.
    pub since: u64,
    /// The number of subscriptions.
    pub subscriptions: u64,
    /// The number of unacked messages.
    pub open: u64,
    /// The number of bytes that are buffered for the client.
    pub held_bytes: u64,
    /// Whether deliveries are paused because the client reads too slowly.
    pub stalled: bool,
    /// The number of live messages that were dropped because the client read too slowly.
    pub dropped: u64,
    /// The number of messages that the client has published.
    pub published: u64,
    /// The number of messages that the client has acked, nacked or rejected.
    pub settled: u64,
    /// The open channels of an AMQP connection. The figures above include all of them.
    pub channels: Vec<Channel>,
    /// The size of the unacked messages, in bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub open_bytes: Option<u64>,
}

/// An AMQP channel.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Channel {
    /// The channel number.
    pub number: u16,
    /// The number of consumers.
    pub consumers: u32,
    /// The number of unacked deliveries.
    pub unacked: u64,
    /// The number of messages that were published on the channel.
    pub published: u64,
    /// The number of messages that were acked, nacked or rejected on the channel.
    pub settled: u64,
}

/// A consumer of a queue, or a subscription to an exchange or topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Consumer {
    /// The ID of the consumer's session.
    pub session: String,
    /// The source of the messages: `queue:NAME` or `exchange:NAME`.
    pub to: String,
    /// The binding key of a subscription to an exchange.
    #[serde(default, skip_serializing_if = "is_default")]
    pub key: String,
    /// The prefetch limit. It is null for a live subscription.
    pub credit: Option<u32>,
    /// The number of unacked messages.
    pub open: u32,
    /// Whether messages are acknowledged automatically.
    pub auto: bool,
    /// Whether deliveries are paused because the client reads too slowly.
    pub stalled: bool,
    /// The number of live messages that were dropped because the client read too slowly.
    pub dropped: u64,
    /// The client ID, which the client chooses.
    pub client_id: String,
    /// The protocol that the client uses.
    pub door: String,
    /// The number of messages that were acked, nacked or rejected. It is null for a live
    /// subscription.
    pub settled: Option<u64>,
    /// The delivery time of the oldest unacked message, in Unix milliseconds.
    pub oldest: Option<u64>,
    /// The client's name for the subscription.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sub_id: Option<String>,
    /// The size of the unacked messages, in bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub open_bytes: Option<u64>,
    /// The prefetch limit in bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub credit_bytes: Option<u64>,
}

/// A background job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Worker {
    /// The job ID.
    #[serde(rename = "worker")]
    pub id: u64,
    /// The type of the job: `purge` or `redrive`.
    pub kind: String,
    /// The queue that the job works on.
    pub queue: String,
    /// The number of messages that the job has processed.
    pub done: u64,
    /// For a redrive, the number of messages that remain. For a purge, the queue's ready messages.
    pub ready: u64,
}

/// A schedule, which publishes a message at recurring times.
#[serde_with::apply(Option => #[serde(default, skip_serializing_if = "is_default")])]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Schedule {
    /// The name of the schedule.
    pub name: String,
    /// The cron expression.
    pub cron: String,
    /// The cron expression in plain English.
    pub about: String,
    /// The IANA time zone of the cron expression.
    pub zone: String,
    /// How runs that were missed while the broker was down are handled: `once`, `all` or `skip`.
    pub missed: String,
    /// Whether the schedule is paused.
    pub paused: bool,
    /// The destination: `queue:NAME`, `topic:NAME` or `exchange:NAME`.
    pub to: String,
    /// The routing key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub key: String,
    /// The time to live of each message, in milliseconds.
    pub ttl_ms: Option<u64>,
    /// The next run times, in Unix milliseconds.
    pub next: Vec<u64>,
    /// The time of the last run, in Unix milliseconds.
    pub ran: Option<u64>,
    /// The reason why the latest run has not been published yet.
    pub problem: Option<String>,
    /// The user whose permissions it runs with. It is absent if the schedule runs unrestricted.
    pub owner: Option<String>,
    /// The size of the whole payload. Only an admin list with `offset` returns it.
    pub bytes: Option<u64>,
    /// The properties and a part of the payload. Only an admin list with `offset` returns them.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub message: Option<Envelope>,
}

/// A policy, which applies settings to the queues and exchanges whose names match a pattern.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Policy {
    /// The name of the policy.
    pub name: String,
    /// Whether it is an operator policy.
    pub operator: bool,
    /// The regular expression that is searched for in the names of queues and exchanges.
    pub pattern: String,
    /// The objects that it applies to.
    pub apply_to: String,
    /// If several policies match, the one with the highest priority applies.
    pub priority: i32,
    /// The settings for queues.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, Value>))]
    pub settings: Ordered<Value>,
    /// The alternate exchange for exchanges that have none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub alternate: Option<String>,
    /// The JSON definition, if the policy was written for `RabbitMQ`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub definition: Option<String>,
}
