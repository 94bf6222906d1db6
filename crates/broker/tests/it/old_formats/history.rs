//! Format 15: the first seqs of results in a page, and the history that follows a root.

use super::policies;
use crate::client::Client;
use courant::{Broker, Destination, Properties};
use serde_json::{Value, json};

async fn admin(client: &mut Client, request: Value) -> Value {
    let answer = client.session.execute(&serde_json::from_value(request).unwrap()).await;
    serde_json::to_value(answer.unwrap()).unwrap()
}

async fn find(client: &mut Client, queue: &str, by: &str, text: &Value) -> Value {
    admin(client, json!({"op": "find", "queue": queue, "by": by, "text": text})).await
}

/// Cancels a job, and stores its ID in a result that follows many others.
pub(super) async fn write(broker: &Broker) {
    let mut client = Client::new(broker);
    client.declare("indexed").await;
    client.declare("indexed/results").await;
    client.send("indexed", b"job").await;
    let id = find(&mut client, "indexed", "body", &json!("job")).await["items"][0]["id"].take();
    admin(&mut client, json!({"op": "cancel", "id": id})).await;
    let to = client.session.destination(Destination::Queue("indexed/results"));
    policies::publish(&mut client, to, &Properties::NONE, &[&b"other"[..]; 200]).await;
    let properties =
        Properties { correlation_id: id.as_str().map(str::as_bytes), ..Properties::NONE };
    policies::publish(&mut client, to, &properties, &[b"result"]).await;
}

pub(super) async fn check(broker: &Broker) {
    let mut client = Client::new(broker);
    let found = find(&mut client, "indexed/results", "body", &json!("result")).await;
    let id = &found["items"][0]["message"]["correlation_id"];
    let status = admin(&mut client, json!({"op": "message_status", "id": id})).await;
    assert_eq!(status["state"], "canceled");
    let direct = find(&mut client, "indexed/results", "result", id).await;
    assert_eq!(
        (&direct["scanned"], &direct["items"][0]["id"]),
        (&json!(1), &found["items"][0]["id"])
    );
}
