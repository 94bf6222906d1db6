//! The standard aliases of JSON fields and query parameters, and their `OpenAPI` descriptions.

use courant_e2e::broker::Broker;
use courant_e2e::http::Http;
use courant_e2e::server::Launch;
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

fn start() -> (Broker, Http) {
    let broker = Broker::launched(Launch::http);
    let http = Http::connect(broker.server().http_address().unwrap()).unwrap();
    (broker, http)
}

#[test]
fn fields_and_parameters_accept_standard_names() {
    let (_broker, mut http) = start();
    let mut call = |request: &str, body: &str| http.call(request, body).unwrap();
    call("PUT /v1/exchanges/x", r#"{"type":"topic"}"#).is(204);
    call("PUT /v1/exchanges/x", r#"{"kind":"topic"}"#).is(204);
    call("PUT /v1/exchanges/x", r#"{"kind":"topic","type":"topic"}"#).is(400);
    call("PUT /v1/queues/q", "{}").is(204);
    call("POST /v1/bind", r#"{"from":"exchange:x","to":"queue:q","rule":{"key":"a.*"}}"#).is(204);
    assert_eq!(call("POST /v1/exchanges/x/messages?routing_key=a.b", "").is(200)["queues"], 1);
    call("GET /v1/queues?sort=unacked", "").is(200);

    let schedule = r#"{"cron":"0 9 * * *","timezone":"Asia/Tokyo","to":"queue:q"}"#;
    call("PUT /v1/schedules/s", schedule).is(204);
    assert_eq!(call("GET /v1/schedules", "").is(200)["items"][0]["zone"], "Asia/Tokyo");
    let due = call("GET /v1/calendar?cron=0+10+*+*+*&from=0&timezone=Asia/Tokyo", "").is(200);
    assert_eq!(due["next"][0], 3_600_000);
}

#[tokio::test]
async fn a_websocket_accepts_prefetch() {
    let (broker, mut http) = start();
    http.call("PUT /v1/queues/q", "{}").unwrap().is(204);
    let url = format!("ws://{}/v1/ws", broker.server().http_address().unwrap());
    let mut socket = tokio_tungstenite::connect_async(url).await.unwrap().0;
    for request in [
        json!({"type":"subscribe", "subscription":"a", "to":"queue:q", "prefetch":7}),
        json!({"type":"prefetch", "subscription":"a", "more":2}),
        json!({"type":"subscribe", "subscription":"b", "to":"queue:q", "auto_ack":true}),
    ] {
        socket.send(Message::text(request.to_string())).await.unwrap();
        let reply = socket.next().await.unwrap().unwrap();
        assert_eq!(reply.to_text().unwrap(), r#"{"type":"ok"}"#);
    }
    let list = http.call("GET /v1/subscriptions", "").unwrap().is(200);
    assert_eq!(list["items"][0]["credit"], 9);
    assert_eq!(list["items"][1]["auto"], true);
}

#[test]
fn the_document_describes_every_field_and_tag() {
    let (_broker, mut http) = start();
    let document = http.call("GET /openapi.json", "").unwrap().is(200);
    let entries = |object: &Value| object.as_object().cloned().unwrap_or_default();
    let mut missing = Vec::new();
    for (name, schema) in entries(&document["components"]["schemas"]) {
        for (field, schema) in entries(&schema["properties"]) {
            if !schema.to_string().contains("\"description\"") {
                missing.push(format!("{name}.{field}"));
            }
        }
    }
    let tags = document["tags"].as_array().cloned().unwrap_or_default();
    for (path, item) in entries(&document["paths"]) {
        for (method, operation) in entries(&item) {
            if !tags.iter().any(|tag| tag["name"] == operation["tags"][0]) {
                missing.push(format!("the tag of {method} {path}"));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:?}");
}
