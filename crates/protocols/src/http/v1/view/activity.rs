//! The schemas of sessions, consumers and background workers.

use crate::http::v1::connections::Channel;
use serde::Serialize;
use utoipa::ToSchema;

/// A client session: one connection, or one channel of an AMQP connection.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Session {
    /// The session ID, which is valid until the session ends.
    #[serde(rename = "session")]
    id: String,
    /// The protocol that the client uses.
    door: &'static str,
    /// The name of the user.
    user: String,
    /// The client's IP address.
    source: Option<String>,
    /// The client ID, which the client chooses.
    client_id: String,
    /// The time at which the session started, in Unix milliseconds.
    since: u64,
    /// The number of subscriptions.
    subscriptions: u64,
    /// The number of unacked messages.
    open: u64,
    /// The number of bytes that are buffered for the client.
    held_bytes: u64,
    /// Whether deliveries are paused because the client reads too slowly.
    stalled: bool,
    /// The number of live messages that were dropped because the client read too slowly.
    dropped: u64,
    /// The number of messages that the client has published.
    published: u64,
    /// The number of messages that the client has acked, nacked or rejected.
    settled: u64,
    /// The open channels of an AMQP connection. The figures above include all of them.
    channels: Vec<Channel>,
}

/// A consumer of a queue, or a subscription to an exchange or topic.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Consumer {
    /// The ID of the consumer's session.
    session: String,
    /// The source of the messages: `queue:NAME` or `exchange:NAME`.
    to: String,
    /// The binding key of a subscription to an exchange.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schema(required = false)]
    key: String,
    /// The prefetch limit. It is null for a live subscription.
    credit: Option<u32>,
    /// The number of unacked messages.
    open: u32,
    /// Whether messages are acknowledged automatically.
    auto: bool,
    /// Whether deliveries are paused because the client reads too slowly.
    stalled: bool,
    /// The number of live messages that were dropped because the client read too slowly.
    dropped: u64,
    /// The client ID, which the client chooses.
    client_id: String,
    /// The protocol that the client uses.
    door: &'static str,
    /// The number of messages that were acked, nacked or rejected, including automatic acks. It is
    /// null for a live subscription.
    settled: Option<u64>,
    /// The delivery time of the oldest unacked message, in Unix milliseconds.
    oldest: Option<u64>,
}

/// A background job.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Worker {
    /// The job ID.
    #[serde(rename = "worker")]
    id: u64,
    /// The type of the job: `purge` or `redrive`.
    kind: String,
    /// The queue that the job works on.
    queue: String,
    /// The number of messages that the job has processed.
    done: u64,
    /// For a redrive, the number of messages that remain. For a purge, the queue's ready messages.
    ready: u64,
}
