//! The JSON representations of sessions, consumers and background workers.

use crate::http::v1::connections::Channel;
use courant::{Listening, SessionId, SessionReport, Settling, SubscriptionReport, WorkerReport};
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
    #[serde(skip)]
    key: SessionId,
}

impl Session {
    pub(super) fn new(report: &SessionReport) -> Self {
        let SessionReport { listed, client, .. } = report;
        Self {
            id: session_word(listed.id),
            door: client.door,
            user: listed.user.clone(),
            source: client.source.map(|source| source.to_string()),
            client_id: client.id.to_string(),
            since: report.since_ms,
            subscriptions: u64::from(listed.subscriptions) + u64::from(report.lives),
            open: listed.open,
            held_bytes: report.bytes,
            stalled: report.is_stalled,
            dropped: report.dropped,
            published: report.published,
            settled: report.settled,
            channels: Vec::new(),
            key: listed.id,
        }
    }

    /// Adds the connection's channels.
    pub(crate) fn add_channels(&mut self, session: &courant::Session) {
        self.channels = session.channels(self.key).iter().map(Channel::new).collect();
    }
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

impl Consumer {
    pub(super) fn new(report: &SubscriptionReport) -> Self {
        let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
        let session = session_word(report.session);
        let stalled = report.is_stalled;
        let (client_id, door) = (report.client_id.to_string(), report.door);
        match &report.listening {
            Listening::Live(exchange, key, dropped) => Self {
                session,
                to: format!("exchange:{exchange}"),
                key: text(key),
                credit: None,
                open: 0,
                auto: true,
                stalled,
                dropped: *dropped,
                client_id,
                door,
                settled: None,
                oldest: None,
            },
            Listening::Queue(listed) => {
                let (to, key) = match &listed.source {
                    Some((exchange, key)) => (format!("exchange:{exchange}"), text(key)),
                    None => (format!("queue:{}", listed.queue), String::new()),
                };
                let (credit, auto) = (Some(listed.credit), listed.settling == Settling::Auto);
                let (settled, oldest) = (Some(listed.settled), listed.open_since_ms);
                Self {
                    session,
                    to,
                    key,
                    credit,
                    open: listed.open,
                    auto,
                    stalled,
                    dropped: 0,
                    client_id,
                    door,
                    settled,
                    oldest,
                }
            }
        }
    }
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

impl Worker {
    pub(super) fn new(report: &WorkerReport) -> Self {
        Self {
            id: u64::from(report.id),
            kind: report.kind.to_string(),
            queue: report.queue.clone(),
            done: report.done,
            ready: report.ready,
        }
    }
}

pub(super) fn session_word(id: SessionId) -> String {
    format!("{}.{}", id.0.index, id.0.generation)
}
