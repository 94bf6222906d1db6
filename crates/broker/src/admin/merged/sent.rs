//! The form in which shards exchange the entries of a list.

use super::entry::{Details, Entry};
use crate::admin::connections::{Listening, SessionReport, SubscriptionReport};
use crate::admin::list::Item;
use crate::delivery::client_info::{Client, protocol_name};
use crate::jobs::report::WorkerReport;
use crate::schedule::ScheduleReport;
use courant_engine::{ListedBinding, ListedExchange, ListedQueue, ListedSession, SessionId};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// An [`Entry`] on its way to another shard.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SentEntry {
    item: SentItem,
    details: Details,
}

#[derive(Debug, Serialize, Deserialize)]
enum SentItem {
    Namespace(String),
    Exchange(String, ListedExchange),
    Queue(String, Box<ListedQueue>),
    Binding(ListedBinding),
    Subscription(Box<Subscription>),
    Session(Box<Connection>),
    Worker(Worker),
    Schedule(Box<ScheduleReport>),
}

#[derive(Debug, Serialize, Deserialize)]
struct Subscription {
    name: Option<Box<[u8]>>,
    session: SessionId,
    client_id: Box<str>,
    protocol: String,
    listening: Listening,
    is_stalled: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct Connection {
    listed: ListedSession,
    client_id: Box<str>,
    protocol: String,
    source: Option<IpAddr>,
    since_ms: u64,
    lives: u32,
    bytes: u64,
    is_stalled: bool,
    dropped: u64,
    published: u64,
    settled: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Worker {
    id: u32,
    kind: String,
    namespace: String,
    queue: String,
    done: u64,
    ready: u64,
}

impl SentEntry {
    /// Converts entries. Messages and policies are never sent, so they are left out.
    pub(super) fn all(entries: Vec<Entry>) -> Vec<Self> {
        entries.into_iter().filter_map(Self::new).collect()
    }

    fn new(Entry { item, details }: Entry) -> Option<Self> {
        let item = match item {
            Item::Namespace(name) => SentItem::Namespace(name),
            Item::Exchange(name, exchange) => SentItem::Exchange(name, exchange),
            Item::Queue(name, queue) => SentItem::Queue(name, queue),
            Item::Binding(binding) => SentItem::Binding(binding),
            Item::Subscription(report) => SentItem::Subscription(Box::new(report.into())),
            Item::Session(report) => SentItem::Session(Box::new(report.into())),
            Item::Worker(WorkerReport { id, kind, namespace, queue, done, ready }) => {
                let kind = kind.to_owned();
                SentItem::Worker(Worker { id, kind, namespace, queue, done, ready })
            }
            Item::Schedule(report) => SentItem::Schedule(report),
            Item::Message(_) | Item::Policy(_) => return None,
        };
        Some(Self { item, details })
    }
}

impl From<SentEntry> for Entry {
    fn from(SentEntry { item, details }: SentEntry) -> Self {
        let item = match item {
            SentItem::Namespace(name) => Item::Namespace(name),
            SentItem::Exchange(name, exchange) => Item::Exchange(name, exchange),
            SentItem::Queue(name, queue) => Item::Queue(name, queue),
            SentItem::Binding(binding) => Item::Binding(binding),
            SentItem::Subscription(sent) => Item::Subscription((*sent).into()),
            SentItem::Session(sent) => Item::Session((*sent).into()),
            SentItem::Worker(Worker { id, kind, namespace, queue, done, ready }) => {
                let kind = ["purge", "redrive"].into_iter().find(|known| *known == kind);
                let kind = kind.unwrap_or("other");
                Item::Worker(WorkerReport { id, kind, namespace, queue, done, ready })
            }
            SentItem::Schedule(report) => Item::Schedule(report),
        };
        Self { item, details }
    }
}

impl From<SubscriptionReport> for Subscription {
    fn from(report: SubscriptionReport) -> Self {
        let SubscriptionReport { name, session, client_id, door, listening, is_stalled } = report;
        Self { name, session, client_id, protocol: door.to_owned(), listening, is_stalled }
    }
}

impl From<Subscription> for SubscriptionReport {
    fn from(sent: Subscription) -> Self {
        let Subscription { name, session, client_id, protocol, listening, is_stalled } = sent;
        Self { name, session, client_id, door: protocol_name(&protocol), listening, is_stalled }
    }
}

impl From<SessionReport> for Connection {
    fn from(report: SessionReport) -> Self {
        Self {
            listed: report.listed,
            client_id: report.client.id,
            protocol: report.client.door.to_owned(),
            source: report.client.source,
            since_ms: report.since_ms,
            lives: report.lives,
            bytes: report.bytes,
            is_stalled: report.is_stalled,
            dropped: report.dropped,
            published: report.published,
            settled: report.settled,
        }
    }
}

impl From<Connection> for SessionReport {
    fn from(sent: Connection) -> Self {
        let door = protocol_name(&sent.protocol);
        Self {
            listed: sent.listed,
            client: Client { id: sent.client_id, door, source: sent.source, ..Client::default() },
            since_ms: sent.since_ms,
            lives: sent.lives,
            bytes: sent.bytes,
            is_stalled: sent.is_stalled,
            dropped: sent.dropped,
            published: sent.published,
            settled: sent.settled,
        }
    }
}
