//! The form in which shards exchange a [`SessionReport`].

use crate::admin::connections::SessionReport;
use crate::delivery::client_info::{Client, protocol_name};
use courant_engine::ListedSession;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::net::IpAddr;

/// `serde(flatten)` cannot replace this copy, because it does not read a binary [`IpAddr`].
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

pub(crate) fn serialize<S: Serializer>(report: &SessionReport, to: S) -> Result<S::Ok, S::Error> {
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
    sent.serialize(to)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<SessionReport, D::Error> {
    let sent = Connection::deserialize(from)?;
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
    use crate::admin::router::merged::Entry;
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
            let entry: Entry = decode(&bytes).unwrap();
            let again: serde_json::Value = decode(&encode(&entry).unwrap()).unwrap();
            assert_eq!(again["item"], item);
        }
    }
}
