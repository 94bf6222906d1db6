//! Routes that are compatible with the `BlockQueue` broker, in which each subscriber of a topic has
//! its own messages.
//!
//! A response is `{"message":"success"}`, optionally with `data`. An error has `message` and
//! `error`.

use crate::http::caller::Caller;
use crate::http::erased::erased;
use crate::http::input::{GoJson, Names, Path, Query, Time, duration};
use crate::http::message::Id;
use crate::http::problem::Problem;
use crate::http::properties::PublishProperties;
use crate::http::request_headers::RequestHeaders;
use crate::http::v1::claim::{Wanted, claim, list, settle, write};
use crate::http::v1::publish::publish;
use crate::publish::{Batch, Scratch};
use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use courant::{
    AdminAnswer, AdminRequest, Collection, ConfirmLevel, Destination, ExchangeKind,
    ExchangeOptions, Item, ListRequest, Message, Outgoing, Properties, QueueOptions, Refusal,
    Resource, Session, Verdict, subscriber_queue,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The maximum number of messages that one read returns.
const READ_MAX: u32 = 10;

/// The most messages in one request.
const BATCH_MAX: usize = 100_000;

pub(crate) fn routes() -> Router {
    let subscriber = "/topics/{topic}/subscribers/{subscriber}";
    Router::new()
        .route("/topics", get(erased!(topics)).post(erased!(make_topic)))
        .route("/topics/{topic}", delete(erased!(delete_topic)))
        .route("/topics/{topic}/messages", post(erased!(publish_one)))
        .route("/topics/{topic}/messages/batch", post(erased!(publish_many)))
        .route("/topics/{topic}/subscribers", get(erased!(status)).post(erased!(make_subscribers)))
        .route(subscriber, get(erased!(read)).delete(erased!(delete_subscriber)))
        .route(&format!("{subscriber}/messages/batch"), delete(erased!(delete_messages)))
        .route(&format!("{subscriber}/messages/{{id}}"), delete(erased!(delete_message)))
        .layer(axum::middleware::map_response(translate_error))
}

/// Converts an error to `BlockQueue`'s format.
async fn translate_error(response: Response) -> Response {
    let Some(Problem { title, detail, .. }) = response.extensions().get() else { return response };
    let words = serde_json::json!({ "error": detail, "message": title });
    (response.status(), axum::Json(words)).into_response()
}

#[derive(Serialize)]
struct Success<T> {
    message: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<T>,
}

type Answer<T = ()> = Result<axum::Json<Success<T>>, Problem>;

fn success<T>(data: Option<T>) -> axum::Json<Success<T>> {
    axum::Json(Success { message: "success", data })
}

#[derive(Deserialize)]
struct NewTopic {
    name: String,
    #[serde(default)]
    subscribers: Vec<NewSubscriber>,
}

#[derive(Deserialize)]
struct NewSubscriber {
    name: String,
    #[serde(default)]
    option: Options,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Options {
    max_attempts: Option<u16>,
    visibility_duration: Option<String>,
}

impl Options {
    fn policies(&self) -> Result<QueueOptions, Problem> {
        let mut policies =
            QueueOptions { max_attempts: self.max_attempts, ..QueueOptions::default() };
        if let Some(text) = &self.visibility_duration {
            policies.visibility_ms = Time(time("visibility_duration", text, "5m")?).ms();
        }
        Ok(policies)
    }
}

/// Parses the duration in a field. The error shows `example` as a valid value.
fn time(field: &str, text: &str, example: &str) -> Result<Duration, Problem> {
    let invalid = || format!("{field} must be a duration such as {example}, not {text:?}");
    duration(text).ok_or_else(|| Problem::bad(invalid()))
}

async fn make_topic(caller: Caller, GoJson(new): GoJson<NewTopic>) -> Answer {
    let mut session = caller.session().await?;
    if session.routed().inspect_exchange(&new.name).await.is_ok() {
        let problem = Problem::bad(format!("topic {:?} already exists", new.name));
        return Err(problem.with(StatusCode::CONFLICT));
    }
    // Validate all subscribers before anything is created.
    let policies =
        new.subscribers.iter().map(|it| it.option.policies()).collect::<Result<_, _>>()?;
    let options = ExchangeOptions::of(ExchangeKind::Fanout);
    session.admin(AdminRequest::DeclareExchange(&new.name, options)).await?;
    subscribe(&mut session, &new.name, &new.subscribers, policies).await?;
    Ok(success(None))
}

async fn subscribe(
    session: &mut Session,
    topic: &str,
    subscribers: &[NewSubscriber],
    policies: Vec<QueueOptions>,
) -> Result<(), Problem> {
    for (subscriber, policies) in subscribers.iter().zip(policies) {
        session
            .admin(AdminRequest::DeclareSubscriber(topic, &subscriber.name, policies.into()))
            .await?;
    }
    Ok(())
}

/// Starts a session, and fails if the topic does not exist.
async fn with_topic(caller: &Caller, topic: &str) -> Result<Session, Problem> {
    let mut session = caller.session().await?;
    let found = session.routed().inspect_exchange(topic).await;
    match found {
        Ok(()) => Ok(session),
        Err(Refusal::NoSuchExchange) => Err(Problem::about(Refusal::NoSuchTopic, topic)),
        Err(refusal) => Err(Problem::about(refusal, topic)),
    }
}

async fn make_subscribers(
    caller: Caller,
    Path(topic): Path<String>,
    GoJson(new): GoJson<Vec<NewSubscriber>>,
) -> Answer {
    let mut session = with_topic(&caller, &topic).await?;
    let policies: Result<Vec<_>, _> = new.iter().map(|it| it.option.policies()).collect();
    subscribe(&mut session, &topic, &new, policies?).await?;
    Ok(success(None))
}

async fn topics(caller: Caller) -> Answer<Vec<serde_json::Value>> {
    let exchanges = items(&mut caller.session().await?, Collection::Exchanges, None).await?;
    let topics = exchanges.into_iter().filter_map(|item| {
        let Item::Exchange(name, exchange) = item else { return None };
        let is_topic = exchange.spec.kind == ExchangeKind::Fanout && !name.starts_with("amq.");
        is_topic.then(|| serde_json::json!({ "name": name }))
    });
    Ok(success(Some(topics.collect())))
}

/// Deletes a topic with its subscribers.
async fn delete_topic(caller: Caller, Path(topic): Path<String>) -> Answer {
    let mut session = with_topic(&caller, &topic).await?;
    let found = session.routed().exchange(&topic).await;
    let spec = found.map_err(|refusal| Problem::about(refusal, &topic))?.spec;
    // The request below rejects other exchanges, whose queues have to stay.
    let is_topic = spec.kind == courant::ExchangeKind::Fanout && !spec.is_internal;
    for (name, _) in subscribers(&mut session, &topic).await?.into_iter().filter(|_| is_topic) {
        remove_subscriber(&mut session, &topic, &name).await?;
    }
    let what = Resource::Topic(&topic);
    let request = AdminRequest::Delete { what, if_empty: false, if_unused: false };
    session.admin(request).await?;
    Ok(success(None))
}

/// Returns the names of a topic's subscribers and of their queues.
async fn subscribers(session: &mut Session, topic: &str) -> Result<Vec<(String, String)>, Problem> {
    let bindings = items(session, Collection::Bindings, Some(Resource::Exchange(topic))).await?;
    let found = bindings.iter().filter_map(|item| {
        let Item::Binding(binding) = item else { return None };
        let queue = binding.to.as_str();
        let name = courant::queue_role::subscriber_name(topic, queue)?;
        Some((name.to_owned(), queue.to_owned()))
    });
    Ok(found.collect())
}

/// Returns the items of all pages of a list.
async fn items(
    session: &mut Session,
    what: Collection,
    of: Option<Resource<'_>>,
) -> Result<Vec<Item>, courant::Refused> {
    let (mut items, mut after) = (Vec::new(), None::<String>);
    loop {
        let mut wanted = ListRequest::new(what);
        (wanted.of, wanted.after, wanted.count) = (of, after.as_deref(), 1_000);
        let listed = session.admin(AdminRequest::List(wanted)).await?;
        let AdminAnswer::Listed(page) = listed else { return Ok(items) };
        items.extend(page.items);
        let Some(next) = page.next else { return Ok(items) };
        after = Some(next);
    }
}

/// The message counts of a subscriber.
#[derive(Serialize)]
struct Status {
    name: String,
    unpublished_message: u64,
    unacked_message: u64,
}

async fn status(caller: Caller, Path(topic): Path<String>) -> Answer<Vec<Status>> {
    let mut session = with_topic(&caller, &topic).await?;
    let mut all = Vec::new();
    for (name, queue) in subscribers(&mut session, &topic).await? {
        // Skip a subscriber that was deleted in the meantime.
        let Ok(counts) = session.routed().inspect(&queue).await else { continue };
        let (unpublished_message, unacked_message) = (counts.ready, counts.leased);
        all.push(Status { name, unpublished_message, unacked_message });
    }
    Ok(success(Some(all)))
}

async fn delete_subscriber(caller: Caller, Path((topic, subscriber)): Names) -> Answer {
    remove_subscriber(&mut with_topic(&caller, &topic).await?, &topic, &subscriber).await?;
    Ok(success(None))
}

/// Deletes a subscriber with its dead letters, which `BlockQueue` clients have no other way to
/// remove.
async fn remove_subscriber(session: &mut Session, topic: &str, name: &str) -> Result<(), Problem> {
    let delete = |what| AdminRequest::Delete { what, if_empty: false, if_unused: false };
    session.admin(delete(Resource::Subscriber(topic, name))).await?;
    let dead = courant::dead_letter_queue(&subscriber_queue(topic, name));
    // A subscriber named `NAME/dead` has the same queue, but that one has a binding.
    let mut wanted = ListRequest::new(Collection::Bindings);
    (wanted.of, wanted.count) = (Some(Resource::Queue(&dead)), 1);
    let bindings = session.admin(AdminRequest::List(wanted)).await;
    if matches!(bindings, Ok(AdminAnswer::Listed(page)) if page.items.is_empty()) {
        session.admin(delete(Resource::Queue(&dead))).await?;
    }
    Ok(())
}

#[derive(Deserialize)]
struct NewMessage {
    message: String,
}

async fn publish_one(
    caller: Caller,
    Path(topic): Path<String>,
    head: RequestHeaders,
    GoJson(new): GoJson<NewMessage>,
) -> Answer {
    publish_all(caller, &topic, &head, &[new]).await
}

async fn publish_many(
    caller: Caller,
    Path(topic): Path<String>,
    head: RequestHeaders,
    GoJson(new): GoJson<Vec<NewMessage>>,
) -> Answer {
    publish_all(caller, &topic, &head, &new).await
}

async fn publish_all(
    caller: Caller,
    topic: &str,
    head: &RequestHeaders,
    new: &[NewMessage],
) -> Answer {
    if new.len() > BATCH_MAX {
        return Err(Problem::bad(format!(
            "a request has at most {BATCH_MAX} messages; split it into several"
        )));
    }
    let mut described: Vec<_> = new.iter().map(|_| PublishProperties::default()).collect();
    head.give_to_all(described.iter_mut())?;
    let mut session = caller.kept_session().await?;
    let to = session.destination(Destination::Topic(topic));
    let (mut batch, mut scratch) = (Batch::<(), _>::default(), Scratch::default());
    for (new, described) in new.iter().zip(&described) {
        described.check()?;
        let (payload, is_durable) = (new.message.as_bytes(), described.durable.unwrap_or(true));
        let (properties, level) = (&Properties::NONE, ConfirmLevel::Committed);
        batch.describe_next(described);
        batch.push(Outgoing { to, properties, payload, level, is_durable });
    }
    let batch = batch.messages(&session, &mut scratch);
    for outcome in publish(&mut session, batch).await {
        outcome.map_err(|refusal| Problem::about(refusal, topic))?;
    }
    caller.keep(session);
    Ok(success(None))
}

#[derive(Serialize)]
struct Text<'a> {
    id: String,
    message: &'a str,
}

/// Writes a message in `BlockQueue`'s format.
fn write_message(out: &mut Vec<u8>, message: &Message<'_>) {
    let id = Id::new(message.id, message.lease).to_string();
    write(out, &Text { id, message: &String::from_utf8_lossy(message.payload) });
}

#[derive(Deserialize)]
struct Wait {
    timeout: Option<String>,
}

async fn read(
    caller: Caller,
    Path((topic, subscriber)): Names,
    Query(Wait { timeout }): Query<Wait>,
) -> Result<Response, Problem> {
    with_topic(&caller, &topic).await?;
    let wait = timeout.map_or(Ok(Duration::ZERO), |text| time("timeout", &text, "5s"))?;
    let queue = subscriber_queue(&topic, &subscriber);
    let wanted = Wanted { wait, count: READ_MAX, lease_ms: None };
    let claimed = claim(&caller, &queue, wanted).await;
    let claimed = claimed.map_err(|problem| unknown(problem, &subscriber))?;
    Ok(list("{\"message\":\"success\",\"data\":[", &claimed, "]}", write_message))
}

/// Reports a missing queue as a missing subscriber.
fn unknown(problem: Problem, subscriber: &str) -> Problem {
    if problem.number == Refusal::NoSuchQueue.number() {
        return Problem::about(Refusal::NoSuchSubscriber, subscriber);
    }
    problem
}

async fn delete_message(
    caller: Caller,
    Path((topic, subscriber, id)): Path<(String, String, String)>,
) -> Answer {
    acknowledge(caller, (&topic, &subscriber), &[Id::parse(&id)?]).await
}

async fn delete_messages(
    caller: Caller,
    Path((topic, subscriber)): Names,
    GoJson(ids): GoJson<Vec<Id>>,
) -> Answer {
    acknowledge(caller, (&topic, &subscriber), &ids).await
}

async fn acknowledge(caller: Caller, (topic, name): (&str, &str), ids: &[Id]) -> Answer {
    let mut session = with_topic(&caller, topic).await?;
    let queue = subscriber_queue(topic, name);
    let results = settle(&mut session, &queue, ids, (Verdict::Ack, "")).await;
    let mut results = results.map_err(|problem| unknown(problem, name))?;
    // In this API an ID names the message, so it stays valid after a redelivery.
    let stale = ids.iter().zip(&results).filter(|(_, result)| **result == Err(Refusal::NotOpen));
    let bare: Vec<_> = stale.map(|(id, _)| Id::new(id.parts().0, courant::Lease::NONE)).collect();
    if !bare.is_empty() {
        results.retain(|result| *result != Err(Refusal::NotOpen));
        results.extend(settle(&mut session, &queue, &bare, (Verdict::Ack, "")).await?);
    }
    session.sync_settles().await?;
    // Acknowledging a message that is already gone is not an error.
    let mut failed = results.into_iter().filter_map(Result::err);
    match failed.find(|refusal| *refusal != Refusal::NoSuchMessage) {
        Some(refusal) => Err(Problem::about(refusal, &queue)),
        None => Ok(success(None)),
    }
}
