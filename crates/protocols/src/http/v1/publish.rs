//! Routes that publish one message as the request body, or a batch of messages as JSON.

use crate::http::caller::Caller;
use crate::http::input::{self, Json, Object, Path, Query};
use crate::http::message::{self, Id, PublishProperties};
use crate::http::problem::Problem;
use crate::http::request_headers::RequestHeaders;
use crate::http::schema;
use axum::Json as Answer;
use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use courant::{
    ConfirmLevel, Destination, DestinationId, Lease, Outgoing, Properties, Published, Refusal,
    Session, Ticket,
};
use courant_wire::Limits;
use serde::de::{self, Deserializer};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

/// How far messages have to have come before they are confirmed.
#[derive(Debug, Clone, Copy, Default, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Confirm {
    /// The broker has it in memory.
    Memory,
    /// The operating system has it.
    Written,
    /// It is on disk.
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
    /// How far the message has to have come before the answer; `committed` if it is not said.
    #[serde(default)]
    #[param(inline, required = false)]
    confirm: Confirm,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct HowToRoute {
    /// How far the message has to have come before the answer; `committed` if it is not said.
    #[serde(default)]
    #[param(inline, required = false)]
    confirm: Confirm,
    /// The routing key.
    #[serde(default)]
    #[param(schema_with = schema::key, required = false)]
    key: String,
}

/// What became of a message.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Confirmed {
    /// Names the message.
    #[schema(value_type = String)]
    id: Id,
    /// How far it has come.
    confirm: Confirm,
    /// How many queues it reached.
    queues: u32,
    /// Whether a message with its deduplication key was there already: `id` is that one, and
    /// nothing was published.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    duplicate: bool,
}

/// Messages to be published in order.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewMessages {
    /// The messages.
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

/// A message, and where it goes.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewMessage {
    /// `queue:NAME`, `topic:NAME` or `exchange:NAME`.
    #[schema(schema_with = schema::place)]
    pub(crate) to: String,
    /// The routing key.
    #[serde(default)]
    #[schema(schema_with = schema::key, required = false)]
    pub(crate) key: String,
    /// The payload. Anything but text is sent as its JSON.
    #[serde(default)]
    #[schema(schema_with = schema::payload, required = false)]
    pub(crate) payload: Option<Box<RawValue>>,
    /// The payload in base64, instead.
    #[schema(schema_with = schema::base64, required = false)]
    pub(crate) payload_base64: Option<String>,
    /// What else is said of it.
    #[serde(default)]
    #[schema(value_type = PublishProperties, required = false)]
    pub(crate) properties: Object<PublishProperties>,
}

/// What became of many messages, in their order.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Outcomes {
    /// One for each message.
    outcomes: Vec<Outcome>,
}

/// What became of one of them.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum Outcome {
    /// It was published.
    Confirmed(Confirmed),
    /// It was refused.
    Refused(Problem),
}

/// Bytes that are published at a time: live subscribers get them in one piece, and are only
/// waited for in between.
const PIECE_BYTES: usize = 64 << 10;

/// How many of these messages are published next.
fn piece(batch: &[Outgoing<'_>]) -> usize {
    let mut bytes = 0;
    let fits = |message: &&Outgoing<'_>| {
        bytes += message.payload.len();
        bytes <= PIECE_BYTES
    };
    batch.iter().take_while(fits).count().max(1)
}

/// Publishes messages and waits until each has come as far as it should. One outcome a message.
pub(crate) async fn publish(
    session: &mut Session,
    batch: &[Outgoing<'_>],
) -> Vec<Result<Published, Refusal>> {
    let mut outcomes = Vec::with_capacity(batch.len());
    while outcomes.len() < batch.len() {
        let rest = &batch[outcomes.len()..];
        let done = session.publish(&rest[..piece(rest)], true);
        outcomes.extend_from_slice(session.outcomes());
        if done.is_err() {
            session.room().await;
        }
    }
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
    let mut session = caller.kept_session()?;
    let headers = said.headers()?;
    let properties = said.properties(&headers, session.now_ms());
    let to = session.destination(to);
    let is_durable = said.durable.unwrap_or(true);
    let level = confirm.into();
    let message = Outgoing { to, properties: &properties, payload: &payload, level, is_durable };
    let outcome = publish(&mut session, &[message]).await.pop().unwrap_or(Err(Refusal::Closing));
    session.forget_destinations();
    let confirmed = outcome.and_then(|published| Confirmed::new(&published));
    let confirmed = confirmed.map_err(|refusal| Problem::about(refusal, name))?;
    caller.keep(session);
    Ok(Answer(confirmed))
}

/// Publish a message to a queue
///
/// The body is the payload, as it is. `Content-Type` and `Content-Encoding` go with the message,
/// and so do the headers `Courant-Correlation-Id`, `-Reply-To`, `-App-Id`, `-Timestamp`, `-Ttl`,
/// `-Delay`, `-Deliver-At`, `-Priority`, `-Ordering-Key`, `-Durable`, and any
/// `Courant-Header-NAME`. With an `Idempotency-Key` the request can be sent again: the message is
/// published once.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/messages", tag = "messages",
    params(("queue" = String, Path, description = "Name of the queue"), HowToPublish),
    request_body(content = Option<Vec<u8>>, content_type = "application/octet-stream"),
    responses(
        (status = 200, body = Confirmed),
        (status = "default", response = crate::http::problem::Refusals)
    )
)]
pub(crate) async fn to_queue(
    caller: Caller,
    Path(queue): Path<String>,
    Query(how): Query<HowToPublish>,
    request: Request<Body>,
) -> Result<Answer<Confirmed>, Problem> {
    publish_body(caller, (Destination::Queue(&queue), &queue), how.confirm, request).await
}

/// Publish a message to a topic
#[utoipa::path(
    post, path = "/v1/topics/{topic}/messages", tag = "messages",
    params(("topic" = String, Path, description = "Name of the topic"), HowToPublish),
    request_body(content = Option<Vec<u8>>, content_type = "application/octet-stream"),
    responses(
        (status = 200, body = Confirmed),
        (status = "default", response = crate::http::problem::Refusals)
    )
)]
pub(crate) async fn to_topic(
    caller: Caller,
    Path(topic): Path<String>,
    Query(how): Query<HowToPublish>,
    request: Request<Body>,
) -> Result<Answer<Confirmed>, Problem> {
    publish_body(caller, (Destination::Topic(&topic), &topic), how.confirm, request).await
}

/// Publish a message to an exchange
#[utoipa::path(
    post, path = "/v1/exchanges/{exchange}/messages", tag = "messages",
    params(("exchange" = String, Path, description = "Name of the exchange"), HowToRoute),
    request_body(content = Option<Vec<u8>>, content_type = "application/octet-stream"),
    responses(
        (status = 200, body = Confirmed),
        (status = "default", response = crate::http::problem::Refusals)
    )
)]
pub(crate) async fn to_exchange(
    caller: Caller,
    Path(exchange): Path<String>,
    Query(how): Query<HowToRoute>,
    request: Request<Body>,
) -> Result<Answer<Confirmed>, Problem> {
    let to = Destination::Exchange(&exchange, how.key.as_bytes());
    publish_body(caller, (to, &exchange), how.confirm, request).await
}

/// What a text such as `queue:orders` stands for.
pub(crate) fn destination<'a>(to: &'a str, key: &'a str) -> Result<Destination<'a>, Problem> {
    crate::publish::place(to, key.as_bytes()).map_err(Problem::bad)
}

/// A message that is ready to be published.
pub(crate) struct Prepared<'a> {
    to: DestinationId,
    said: &'a PublishProperties,
    headers: Vec<courant::Header<'a>>,
    payload: Vec<u8>,
}

impl<'a> Prepared<'a> {
    pub(crate) fn new(session: &mut Session, new: &'a NewMessage) -> Result<Self, Problem> {
        let to = session.destination(destination(&new.to, &new.key)?);
        let payload = message::payload(new.payload.as_deref(), new.payload_base64.as_deref())?;
        if payload.len() > Limits::DEFAULT.body_bytes_max {
            return Err(Problem::about(Refusal::MessageTooLarge, ""));
        }
        Ok(Self { to, said: &new.properties.0, headers: new.properties.0.headers()?, payload })
    }

    pub(crate) fn properties(&'a self, now_ms: u64) -> Properties<'a> {
        self.said.properties(&self.headers, now_ms)
    }

    pub(crate) fn outgoing(
        &'a self,
        properties: &'a Properties<'a>,
        level: ConfirmLevel,
    ) -> Outgoing<'a> {
        let is_durable = self.said.durable.unwrap_or(true);
        Outgoing { to: self.to, properties, payload: &self.payload, level, is_durable }
    }
}

/// Publish many messages
///
/// They are published in order. Each has an outcome of its own: some may be refused and the others
/// published.
#[utoipa::path(
    post, path = "/v1/publish", tag = "messages", params(HowToPublish),
    request_body = NewMessages,
    responses(
        (status = 200, body = Outcomes),
        (status = "default", response = crate::http::problem::Refusals)
    )
)]
pub(crate) async fn many(
    caller: Caller,
    Query(how): Query<HowToPublish>,
    head: RequestHeaders,
    Json(NewMessages { mut messages }): Json<NewMessages, 3>,
) -> Result<(StatusCode, Answer<Outcomes>), Problem> {
    head.check(messages.len())?;
    for (index, message) in messages.iter_mut().enumerate() {
        head.give_to(&mut message.properties.0, index);
    }
    let mut session = caller.kept_session()?;
    let mut all = Vec::with_capacity(messages.len());
    for (place, message) in messages.iter().enumerate() {
        let prepared = Prepared::new(&mut session, message).map_err(|problem| {
            let detail = format!("message {}: {}", place + 1, problem.detail);
            Problem { detail, ..problem }
        });
        all.push(prepared?);
    }
    let now_ms = session.now_ms();
    let said: Vec<_> = all.iter().map(|prepared| prepared.properties(now_ms)).collect();
    let level = how.confirm.into();
    let pairs = all.iter().zip(&said);
    let batch: Vec<_> = pairs.map(|(prepared, said)| prepared.outgoing(said, level)).collect();
    let outcomes = publish(&mut session, &batch).await;
    let outcomes = outcomes.into_iter().zip(&batch).map(|(outcome, message)| {
        match outcome.and_then(|published| Confirmed::new(&published)) {
            Ok(confirmed) => Outcome::Confirmed(confirmed),
            Err(refusal) => Outcome::Refused(session.rejection(message.to, refusal).into()),
        }
    });
    let outcomes = Outcomes { outcomes: outcomes.collect() };
    session.forget_destinations();
    caller.keep(session);
    Ok((StatusCode::OK, Answer(outcomes)))
}
