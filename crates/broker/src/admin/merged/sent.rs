//! The form in which shards exchange the entries of a list.

use super::entry::{Details, Entry};
use crate::admin::browse::BrowsedMessage;
use crate::admin::connections::{Listening, SessionReport, SubscriptionReport};
use crate::admin::list::Item;
use crate::delivery::client_info::{Client, protocol_name};
use crate::jobs::report::WorkerReport;
use crate::schedule::ScheduleReport;
use courant_engine::{
    ListedBinding, ListedExchange, ListedQueue, ListedSession, PolicyRule, SessionId,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::net::IpAddr;
use std::sync::Arc;

/// An [`Entry`] on its way to another shard.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SentEntry {
    #[serde(with = "SentItem")]
    item: Item,
    details: Details,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Item")]
enum SentItem {
    Namespace(String),
    Exchange(String, ListedExchange),
    Queue(String, Box<ListedQueue>),
    Binding(ListedBinding),
    Subscription(#[serde(with = "Subscription")] SubscriptionReport),
    #[serde(serialize_with = "write_session", deserialize_with = "read_session")]
    Session(SessionReport),
    Worker(#[serde(with = "Worker")] WorkerReport),
    Schedule(Box<ScheduleReport>),
    #[serde(skip)]
    Message(Box<BrowsedMessage>),
    #[serde(skip)]
    Policy(Arc<PolicyRule>),
}

/// A name from a fixed list. Without the alias, serde would try to borrow it from the input.
type Word = &'static str;

#[derive(Serialize, Deserialize)]
#[serde(remote = "SubscriptionReport")]
struct Subscription {
    name: Option<Box<[u8]>>,
    session: SessionId,
    client_id: Box<str>,
    #[serde(rename = "protocol", deserialize_with = "read_protocol")]
    door: Word,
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

#[derive(Serialize, Deserialize)]
#[serde(remote = "WorkerReport")]
struct Worker {
    id: u32,
    #[serde(deserialize_with = "read_kind")]
    kind: Word,
    namespace: String,
    queue: String,
    done: u64,
    ready: u64,
}

impl SentEntry {
    /// Converts entries. Messages and policies are never sent, so they are left out.
    pub(super) fn all(mut entries: Vec<Entry>) -> Vec<Self> {
        entries.retain(|entry| !matches!(entry.item, Item::Message(_) | Item::Policy(_)));
        entries.into_iter().map(|Entry { item, details }| Self { item, details }).collect()
    }
}

impl From<SentEntry> for Entry {
    fn from(SentEntry { item, details }: SentEntry) -> Self {
        Self { item, details }
    }
}

fn read_protocol<'de, D: Deserializer<'de>>(input: D) -> Result<Word, D::Error> {
    Ok(protocol_name(&String::deserialize(input)?))
}

fn read_kind<'de, D: Deserializer<'de>>(input: D) -> Result<Word, D::Error> {
    let kind = String::deserialize(input)?;
    Ok(["purge", "redrive"].into_iter().find(|known| *known == kind).unwrap_or("other"))
}

fn write_session<S: Serializer>(report: &SessionReport, output: S) -> Result<S::Ok, S::Error> {
    let sent = Connection {
        listed: report.listed.clone(),
        client_id: report.client.id.clone(),
        protocol: report.client.door.to_owned(),
        source: report.client.source,
        since_ms: report.since_ms,
        lives: report.lives,
        bytes: report.bytes,
        is_stalled: report.is_stalled,
        dropped: report.dropped,
        published: report.published,
        settled: report.settled,
    };
    sent.serialize(output)
}

fn read_session<'de, D: Deserializer<'de>>(input: D) -> Result<SessionReport, D::Error> {
    let sent = Connection::deserialize(input)?;
    let door = protocol_name(&sent.protocol);
    Ok(SessionReport {
        listed: sent.listed,
        client: Client { id: sent.client_id, door, source: sent.source, ..Client::default() },
        since_ms: sent.since_ms,
        lives: sent.lives,
        bytes: sent.bytes,
        is_stalled: sent.is_stalled,
        dropped: sent.dropped,
        published: sent.published,
        settled: sent.settled,
    })
}

#[cfg(test)]
mod tests {
    use super::SentEntry;
    use crate::delivery::link::{decode, encode};
    use serde_json::json;

    /// Nodes of earlier releases send and expect these names.
    #[test]
    fn reports_keep_their_form() {
        let id = json!({ "index": 1, "generation": 2 });
        let listed = json!({
            "id": id, "user": "u", "subscriptions": 1, "open": 2, "open_bytes": 3,
            "is_stalled": false
        });
        let items = [
            json!({ "Worker": {
                "id": 1, "kind": "purge", "namespace": "/", "queue": "q", "done": 2, "ready": 3
            }}),
            json!({ "Subscription": {
                "name": [97], "session": id, "client_id": "c", "protocol": "mqtt",
                "listening": { "Live": ["t", [107], 4] }, "is_stalled": true
            }}),
            json!({ "Session": {
                "listed": listed, "client_id": "c", "protocol": "amqp", "source": null,
                "since_ms": 1, "lives": 2, "bytes": 3, "is_stalled": true, "dropped": 4,
                "published": 5, "settled": 6
            }}),
        ];
        for item in items {
            let bytes = encode(&json!({ "item": item, "details": {} })).unwrap();
            let entry: SentEntry = decode(&bytes).unwrap();
            let again: serde_json::Value = decode(&encode(&entry).unwrap()).unwrap();
            assert_eq!(again["item"], item);
        }
    }
}
