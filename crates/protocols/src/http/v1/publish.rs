//! Routes that publish one message as the request body, or a batch of messages as JSON.

use crate::http::caller::Caller;
use crate::http::input::{self, Json, Path, Query};
use crate::http::message::{self, Id};
use crate::http::problem::Problem;
use crate::http::properties::PublishProperties;
use crate::http::request_headers::RequestHeaders;
use crate::http::schema;
use crate::publish::{Batch, Scratch};
use axum::Json as Answer;
use axum::extract::Request;
use courant::convert::properties::properties_of;
use courant::memory::SMALL_BYTES_MAX;
use courant::{
    ConfirmLevel, Destination, DestinationId, Lease, Outgoing, Properties, Published, Refusal,
    Session, Ticket,
};
use courant_wire::Limits;
use serde::de::{self, Deserializer};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

/// The confirm level: `memory` (in the broker's memory), `written` (passed to the operating system)
/// or `committed` (synced to disk).
#[derive(Debug, Clone, Copy, Default, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Confirm {
    /// The message is in the broker's memory.
    Memory,
    /// The message has been passed to the operating system.
    Written,
    /// The message is synced to disk.
    #[default]
    Committed,
}

impl From<Confirm> for ConfirmLevel {
    fn from(confirm: Confirm) -> Self {
        match confirm {
            Confirm::Memory => Self::Memory,
            Confirm::Written => Self::Written,
            Confirm::Committed => Self::Committed,
        }
    }
}

impl From<ConfirmLevel> for Confirm {
    fn from(level: ConfirmLevel) -> Self {
        match level {
            ConfirmLevel::Memory => Self::Memory,
            ConfirmLevel::Written => Self::Written,
            ConfirmLevel::Committed => Self::Committed,
        }
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct HowToPublish {
    /// The level that a message must reach before the broker responds: `memory`, `written` (passed
    /// to the operating system) or `committed` (synced to disk). The default is `committed`.
    #[serde(default)]
    #[param(inline)]
    confirm: Confirm,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct HowToRoute {
    /// The level that a message must reach before the broker responds: `memory`, `written` (passed
    /// to the operating system) or `committed` (synced to disk). The default is `committed`.
    #[serde(default)]
    #[param(inline)]
    confirm: Confirm,
    /// The routing key. `routing_key` is an alias of this parameter.
    #[serde(default, alias = "routing_key")]
    #[param(schema_with = schema::key)]
    key: String,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Output {
    /// The queue of a job whose ack waits for this request. The messages then exceed the limits
    /// that only such acks can relieve.
    pub(crate) job_queue: Option<String>,
}

/// The confirm of a published message.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Confirmed {
    /// The message ID.
    #[schema(value_type = String)]
    pub(crate) id: Id,
    /// The confirm level that the message reached.
    pub(crate) confirm: Confirm,
    /// The number of queues that received the message.
    pub(crate) queues: u32,
    /// True if an earlier message had the same deduplication key. Nothing was published, and `id`
    /// is the ID of the earlier message.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) duplicate: bool,
}

/// A batch of messages.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewMessages {
    /// The messages to publish, in order.
    #[serde(deserialize_with = "limited_messages")]
    #[schema(max_items = 10_000)]
    messages: Vec<NewMessage>,
}

/// Reads a list of messages, and stops at the first one past the limit.
pub(crate) fn limited_messages<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<NewMessage>, D::Error> {
    const MESSAGES_MAX: usize = 10_000;

    struct Limited;

    impl<'de> de::Visitor<'de> for Limited {
        type Value = Vec<NewMessage>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a list of messages")
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
            let mut messages = Vec::new();
            while let Some(message) = list.next_element()? {
                if messages.len() == MESSAGES_MAX {
                    return Err(de::Error::custom(format!(
                        "a request has at most {MESSAGES_MAX} messages; split it into several"
                    )));
                }
                messages.push(message);
            }
            Ok(messages)
        }
    }

    deserializer.deserialize_seq(Limited)
}

/// A message and its destination.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewMessage {
    #[schema(schema_with = schema::place)]
    pub(crate) to: String,
    #[serde(default)]
    #[schema(schema_with = schema::key)]
    pub(crate) key: String,
    #[serde(default)]
    #[schema(schema_with = schema::payload)]
    pub(crate) payload: Option<Box<RawValue>>,
    #[schema(schema_with = schema::base64)]
    pub(crate) payload_base64: Option<String>,
    /// The properties and headers of the message.
    #[serde(default)]
    pub(crate) properties: PublishProperties,
}

/// The results of a batch.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Outcomes {
    /// One result per message, in request order.
    outcomes: Vec<Outcome>,
}

/// The result for one message: a confirm or an error.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum Outcome {
    /// The message was published.
    Confirmed(Confirmed),
    /// The message was rejected.
    Refused(Problem),
}

/// The most bytes that are published at once. Live subscribers receive them together, and the
/// publisher waits for slow subscribers only between pieces.
const PIECE_BYTES: usize = 64 << 10;
/// Smaller requests are limited only by the number of streams and connections.
const COUNTED_BYTES_MIN: usize = 16 << 10;

/// Returns the number of messages in the next piece.
fn piece(batch: &[Outgoing<'_>]) -> usize {
    let mut bytes = 0;
    let fits = |message: &&Outgoing<'_>| {
        bytes += message.payload.len();
        bytes <= PIECE_BYTES
    };
    batch.iter().take_while(fits).count().max(1)
}

/// Publishes messages and returns one result for each, without waiting for their confirm levels.
pub(crate) async fn admit(
    session: &mut Session,
    batch: &[Outgoing<'_>],
) -> Vec<Result<Published, Refusal>> {
    let bytes = batch.iter().map(|message| message.payload.len()).sum();
    // A larger request has reserved its memory before it was read.
    let is_counted = (COUNTED_BYTES_MIN..=SMALL_BYTES_MAX).contains(&bytes);
    let backlog = is_counted.then(|| session.outbox().memory().backlog(bytes));
    if matches!(backlog, Some(None)) {
        return vec![Err(Refusal::TooManyRequests); batch.len()];
    }
    session.publish_mode_mut().request_bytes = bytes;
    let mut outcomes = Vec::with_capacity(batch.len());
    while outcomes.len() < batch.len() {
        let rest = &batch[outcomes.len()..];
        let add = |_: &Session, _, more: &[_]| outcomes.extend_from_slice(more);
        crate::publish::send_all(session, &rest[..piece(rest)], true, add).await;
    }
    outcomes
}

/// Publishes messages, waits until each reaches its confirm level, and returns one result for each.
pub(crate) async fn publish(
    session: &mut Session,
    batch: &[Outgoing<'_>],
) -> Vec<Result<Published, Refusal>> {
    let mut outcomes = admit(session, batch).await;
    let waits = |outcome: &Result<Published, Refusal>| {
        let published = outcome.as_ref().ok()?;
        Some((published.level, published.after?))
    };
    for level in [ConfirmLevel::Written, ConfirmLevel::Committed] {
        let of_level = outcomes.iter().filter_map(waits).filter(|(asked, _)| *asked == level);
        let last: Option<Ticket> = of_level.map(|(_, ticket)| ticket).max();
        if let Some(ticket) = last
            && let Err(refusal) = session.reached(ticket, level).await
        {
            let unconfirmed = outcomes.iter_mut().filter(|outcome| waits(outcome).is_some());
            unconfirmed.for_each(|outcome| *outcome = Err(refusal));
        }
    }
    outcomes
}

impl Confirmed {
    /// Returns the confirm of a message that an earlier request has committed.
    pub(crate) fn duplicate((id, queues): (courant::MessageId, u32)) -> Self {
        Self { id: Id::new(id, Lease::NONE), confirm: Confirm::Committed, queues, duplicate: true }
    }

    pub(crate) fn new(published: &Published) -> Result<Self, Refusal> {
        let id = published.id.ok_or(Refusal::Closing)?;
        let id = Id::new(id, Lease::NONE);
        let (queues, duplicate) = (published.queues, published.is_duplicate);
        Ok(Self { id, confirm: published.level.into(), queues, duplicate })
    }
}

/// Publishes the body of a request.
async fn publish_body(
    caller: Caller,
    (to, name): (Destination<'_>, &str),
    confirm: Confirm,
    request: Request,
) -> Result<Answer<Confirmed>, Problem> {
    let (parts, body) = request.into_parts();
    let said = PublishProperties::read(&parts.headers)?;
    let payload = input::read(&parts.headers, body, Limits::DEFAULT.body_bytes_max).await?;
    let published = publish_one(caller, (to, name), &said, &payload, confirm.into()).await?;
    Ok(Answer(Confirmed::new(&published).map_err(|refusal| Problem::about(refusal, name))?))
}

/// Publishes one message and waits for its confirm. An error refers to the destination as `name`.
pub(crate) async fn publish_one(
    caller: Caller,
    (to, name): (Destination<'_>, &str),
    said: &PublishProperties,
    payload: &[u8],
    level: ConfirmLevel,
) -> Result<Published, Problem> {
    let mut session = caller.kept_session().await?;
    said.check()?;
    let mut headers = Vec::new();
    let properties = &properties_of(Some(said), &mut headers, session.now());
    let (to, is_durable) = (session.destination(to), said.durable.unwrap_or(true));
    let message = Outgoing { to, properties, payload, level, is_durable };
    let outcome = publish(&mut session, &[message]).await.pop().unwrap_or(Err(Refusal::Closing));
    let published = outcome.map_err(|refusal| Problem::about(refusal, name))?;
    if published.id.is_some() {
        caller.keep(session);
    }
    Ok(published)
}

/// Publish a message to a queue
///
/// The request body is the payload. `Content-Type` and `Content-Encoding` are stored with the
/// message. The headers `Courant-Correlation-Id`, `Courant-Reply-To`, `Courant-App-Id`,
/// `Courant-Timestamp`, `Courant-Ttl`, `Courant-Delay`, `Courant-Deliver-At`, `Courant-Priority`,
/// `Courant-Ordering-Key` and `Courant-Durable` set the properties of the same names, and
/// `Courant-Header-NAME` sets the message header `NAME`.
///
/// Send an `Idempotency-Key` header to make the request safe to retry. A repeated request with the
/// same key publishes nothing.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/messages", tag = "messages", params(HowToPublish),
    request_body(content = Option<Vec<u8>>, content_type = "application/octet-stream"),
    responses((status = 200, body = Confirmed))
)]
pub(crate) async fn to_queue(
    caller: Caller,
    Path(queue): Path<String>,
    Query(how): Query<HowToPublish>,
    request: Request,
) -> Result<Answer<Confirmed>, Problem> {
    publish_body(caller, (Destination::Queue(&queue), &queue), how.confirm, request).await
}

/// Publish a message to a topic
///
/// The request body is the payload. Request headers set the message's properties, as when you
/// publish to a queue.
#[utoipa::path(
    post, path = "/v1/topics/{topic}/messages", tag = "messages", params(HowToPublish),
    request_body(content = Option<Vec<u8>>, content_type = "application/octet-stream"),
    responses((status = 200, body = Confirmed))
)]
pub(crate) async fn to_topic(
    caller: Caller,
    Path(topic): Path<String>,
    Query(how): Query<HowToPublish>,
    request: Request,
) -> Result<Answer<Confirmed>, Problem> {
    publish_body(caller, (Destination::Topic(&topic), &topic), how.confirm, request).await
}

/// Publish a message to an exchange
///
/// The request body is the payload. Request headers set the message's properties, as when you
/// publish to a queue.
#[utoipa::path(
    post, path = "/v1/exchanges/{exchange}/messages", tag = "messages", params(HowToRoute),
    request_body(content = Option<Vec<u8>>, content_type = "application/octet-stream"),
    responses((status = 200, body = Confirmed))
)]
pub(crate) async fn to_exchange(
    caller: Caller,
    Path(exchange): Path<String>,
    Query(how): Query<HowToRoute>,
    request: Request,
) -> Result<Answer<Confirmed>, Problem> {
    let to = Destination::Exchange(&exchange, how.key.as_bytes());
    publish_body(caller, (to, &exchange), how.confirm, request).await
}

/// Parses a destination such as `queue:orders`.
pub(crate) fn destination<'a>(to: &'a str, key: &'a str) -> Result<Destination<'a>, Problem> {
    Ok(courant::convert::input::destination(to, key.as_bytes())?)
}

/// Fails if a payload is too large.
pub(crate) fn check_payload(payload: &[u8]) -> Result<(), Problem> {
    let (bytes, max) = (payload.len(), Limits::DEFAULT.body_bytes_max);
    if bytes > max {
        let mib = max >> 20;
        let detail = format!(
            "the message is too large: its payload has {bytes} bytes, but the limit is {max}; \
             send at most {mib} MiB"
        );
        return Err(Problem::new(Refusal::MessageTooLarge, detail));
    }
    Ok(())
}

impl NewMessage {
    /// Validates the message, and returns its destination and its payload.
    fn prepare(&self, session: &mut Session) -> Result<(DestinationId, Vec<u8>), Problem> {
        let to = session.destination(destination(&self.to, &self.key)?);
        let payload = message::payload(self.payload.as_deref(), self.payload_base64.as_deref())?;
        check_payload(&payload)?;
        self.properties.check()?;
        Ok((to, payload))
    }
}

/// The validated messages of a JSON request.
pub(crate) struct Prepared<'a>(&'a [NewMessage], Vec<(DestinationId, Vec<u8>)>);

impl<'a> Prepared<'a> {
    /// Fails with the index of the first invalid message.
    pub(crate) fn new(
        session: &mut Session,
        all: &'a [NewMessage],
    ) -> Result<Self, (usize, Problem)> {
        let parts =
            all.iter().enumerate().map(|(index, it)| it.prepare(session).map_err(|it| (index, it)));
        Ok(Self(all, parts.collect::<Result<_, _>>()?))
    }

    pub(crate) fn batch(&self, level: ConfirmLevel) -> Batch<'_, (), &PublishProperties> {
        let mut batch = Batch::default();
        let properties = &Properties::NONE;
        for (NewMessage { properties: own, .. }, (to, payload)) in self.0.iter().zip(&self.1) {
            let is_durable = own.durable.unwrap_or(true);
            batch.describe_next(own);
            batch.push(Outgoing { to: *to, properties, payload, level, is_durable });
        }
        batch
    }
}

/// Publish a batch of messages
///
/// The messages are published in order. Each has its own result, so check `outcomes`: the status is
/// 200 even if some messages are rejected.
#[utoipa::path(
    post, path = "/v1/publish", tag = "messages", params(HowToPublish, Output),
    request_body = NewMessages, responses((status = 200, body = Outcomes))
)]
pub(crate) async fn many(
    caller: Caller,
    Query(how): Query<HowToPublish>,
    Query(output): Query<Output>,
    head: RequestHeaders,
    Json(NewMessages { mut messages }): Json<NewMessages, 3>,
) -> Result<Answer<Outcomes>, Problem> {
    head.give_to_all(messages.iter_mut().map(|it| &mut it.properties))?;
    let mut session = caller.kept_session().await?;
    if let Some(name) = output.job_queue {
        session.add_job_queue(name.as_bytes());
    }
    let prepared =
        Prepared::new(&mut session, &messages).map_err(|(index, it)| it.of_message(index))?;
    let (batch, mut scratch) = (prepared.batch(how.confirm.into()), Scratch::default());
    let batch = batch.messages(&session, &mut scratch);
    let outcomes = publish(&mut session, batch).await;
    let outcomes = outcomes.into_iter().zip(batch).map(|(outcome, message)| {
        match outcome.and_then(|published| Confirmed::new(&published)) {
            Ok(confirmed) => Outcome::Confirmed(confirmed),
            Err(refusal) => Outcome::Refused(session.rejection(message.to, refusal).into()),
        }
    });
    let outcomes = Outcomes { outcomes: outcomes.collect() };
    caller.keep(session);
    Ok(Answer(outcomes))
}
