//! Routes that are compatible with the `pub-sub` broker: exchanges, queues, bindings, publishing,
//! and a WebSocket that streams a queue's messages. Only `/ping` has a response body.

use crate::http::caller::Caller;
use crate::http::erased::erased;
use crate::http::input::{self, GoJson};
use crate::http::mailbox::{Format, LiveFrames};
use crate::http::message::payload;
use crate::http::problem::Problem;
use crate::http::properties::PublishProperties;
use crate::http::request_headers::RequestHeaders;
use crate::http::socket::Upgrade;
use crate::http::v1::claim::write;
use crate::http::v1::publish;
use crate::http::v1::websocket::{Client, Listener, run};
use axum::Router;
use axum::response::Response;
use axum::routing::{get, post};
use courant::{
    AdminRequest, BindingRule, ConfirmLevel, Destination, ExchangeKind, ExchangeOptions,
    LiveMessage, Message, MessageId, QueueOptions, Resource, SubscribeOptions, Subscribed, Tag,
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::sync::Arc;

const JSON: &str = "application/json";

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/exchanges", post(erased!(make_exchange)))
        .route("/queues", post(erased!(make_queue)))
        .route("/bindings", post(erased!(make_binding)))
        .route("/publish", post(erased!(publish_one)))
        .route("/ws", get(erased!(open)))
        .route("/ping", get(erased!(ping)))
}

/// Responds without a login, like the other health checks.
async fn ping() -> axum::Json<serde_json::Value> {
    axum::Json(serde_json::json!({ "message": "PONG" }))
}

#[derive(Deserialize)]
struct NewExchange {
    name: String,
    #[serde(rename = "type")]
    kind: String,
}

async fn make_exchange(caller: Caller, GoJson(new): GoJson<NewExchange>) -> Result<(), Problem> {
    let word = new.kind.to_ascii_lowercase();
    let kind = ExchangeKind::from_word(&word);
    let kind = kind.ok_or_else(|| {
        Problem::bad(format!("unknown exchange type {word:?}; use fanout or direct"))
    })?;
    let request = AdminRequest::DeclareExchange(&new.name, ExchangeOptions::of(kind));
    caller.session().await?.admin(request).await?;
    Ok(())
}

#[derive(Deserialize)]
struct NewQueue {
    name: String,
    #[serde(default)]
    durable: bool,
}

async fn make_queue(caller: Caller, GoJson(new): GoJson<NewQueue>) -> Result<(), Problem> {
    let policies = QueueOptions { durable: new.durable, ..QueueOptions::default() };
    caller.session().await?.admin(AdminRequest::DeclareQueue(&new.name, policies.into())).await?;
    Ok(())
}

#[derive(Deserialize)]
struct NewBinding {
    exchange_name: String,
    queue_name: String,
    #[serde(default)]
    key: String,
}

async fn make_binding(caller: Caller, GoJson(new): GoJson<NewBinding>) -> Result<(), Problem> {
    let from = Resource::Exchange(&new.exchange_name);
    let rule = BindingRule::Key(new.key.as_bytes());
    let request = AdminRequest::Bind(from, Resource::Queue(&new.queue_name), rule);
    caller.session().await?.admin(request).await?;
    Ok(())
}

#[derive(Deserialize)]
struct NewMessage {
    exchange_name: String,
    #[serde(default)]
    key: String,
    payload: Option<Box<RawValue>>,
}

/// Publishes a string as text, so that other protocols receive it unquoted, and other values as
/// JSON.
async fn publish_one(
    caller: Caller,
    head: RequestHeaders,
    GoJson(new): GoJson<NewMessage>,
) -> Result<(), Problem> {
    let is_text = new.payload.as_ref().is_some_and(|payload| payload.get().starts_with('"'));
    let mut said = PublishProperties::default();
    said.named.content_type = (!is_text).then(|| JSON.to_owned());
    let payload = match new.payload.as_deref() {
        Some(given) => payload(Some(given), None)?,
        None => b"null".to_vec(),
    };
    head.give_to(&mut said, 0);
    let to = (Destination::Exchange(&new.exchange_name, new.key.as_bytes()), &*new.exchange_name);
    publish::publish_one(caller, to, &said, &payload, ConfirmLevel::Committed).await?;
    Ok(())
}

/// Encodes messages in the format of `pub-sub`.
struct Updates;

#[derive(Serialize)]
struct Update<'a> {
    unique_id: String,
    body: Body<'a>,
    /// Not in use.
    #[serde(rename = "TTL")]
    ttl: u64,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Body<'a> {
    Json(&'a RawValue),
    Text(&'a str),
}

impl Format for Updates {
    /// `pub-sub` has only live subscriptions.
    fn message(&self, _: &mut Vec<u8>, _: Tag, _: &Message<'_>) {}

    fn live(&self, out: &mut Vec<u8>, _: Tag, message: &LiveMessage<'_>, id: Option<MessageId>) {
        let unique_id = id.map_or_default(|id| {
            crate::http::message::Id::new(id, courant::Lease::NONE).to_string()
        });
        let text = String::from_utf8_lossy(message.payload);
        let is_json = message.properties.content_type == Some(JSON);
        let json = is_json.then(|| serde_json::from_str(&text).ok()).flatten();
        let body = json.map_or(Body::Text(&text), Body::Json);
        write(out, &Update { unique_id, body, ttl: 0 });
    }

    fn live_prefix(&self, _: Tag) -> Vec<u8> {
        b"p".to_vec()
    }
}

#[derive(Deserialize)]
struct Asked {
    #[serde(rename = "type")]
    kind: String,
    payload: AskedOf,
}

#[derive(Deserialize)]
struct AskedOf {
    queue_name: String,
}

async fn open(caller: Caller, upgrade: Upgrade) -> Result<Response, Problem> {
    let (mut client, mailbox) = Client::new(caller, Updates).await?;
    Ok(upgrade.accept(&[], |socket| async move {
        run(socket, &mailbox, &mut client).await;
    }))
}

impl Listener for Updates {
    async fn hear(client: &mut Client<Self>, text: &[u8]) {
        if let Err(problem) = client.subscribe(text).await {
            client.tell(&problem, None);
            client.session.outbox().flush();
        }
    }
}

impl Client<Updates> {
    /// Streams copies of a queue's new messages. The messages stay in the queue.
    async fn subscribe(&mut self, text: &[u8]) -> Result<(), Problem> {
        let asked: Asked = input::parse(&crate::http::json::with_lowercase_keys(text, 0)?)?;
        if !asked.kind.eq_ignore_ascii_case("SUBSCRIBE") {
            return Err(Problem::bad(format!("unknown type {:?}; use SUBSCRIBE", asked.kind)));
        }
        let queue = &asked.payload.queue_name;
        let frames = Arc::new(LiveFrames::new(Arc::clone(&self.format), 0));
        let tag = self.next_tag;
        let to = Subscribed::Copies(queue, frames);
        let begun = self.session.subscribe(to, tag, SubscribeOptions::default()).await;
        begun.map_err(|refusal| Problem::about(refusal, queue))?;
        self.next_tag += 1;
        Ok(())
    }
}
