//! Publishes and fetches single messages.

use axum::Json;
use base64::Engine as _;
use courant::mode::PartialDelivery;
use courant::{ConfirmLevel, Destination, Message, Outgoing, Refusal, Session, Settling, Verdict};
use courant_wire::Limits;
use serde_json::{Value, json};

use super::exchanges::{from_path, provide};
use super::fields::Fields;
use super::translate::short;
use super::{Answer, properties};
use crate::amqp::message::{PublishProperties, copies};
use crate::http::caller::{BASE64, Caller};
use crate::http::input::{Names, Path};
use crate::http::problem::Problem;
use courant::convert::properties::properties_of;

/// A response ends early once it has this many messages or bytes of payloads.
const GET_MESSAGES_MAX: usize = 10_000;
const GET_BYTES_MAX: usize = 16 << 20;

pub(super) async fn publish(
    caller: Caller,
    Path((vhost, exchange)): Names,
    fields: Fields,
) -> Answer {
    let (key, text) = (fields.required("routing_key")?, fields.required("payload")?);
    let payload = match fields.text("payload_encoding")? {
        None | Some("string") => text.as_bytes().to_vec(),
        Some("base64") => BASE64
            .decode(text)
            .map_err(|error| Problem::bad(format!("the payload is not valid base64: {error}")))?,
        Some(_) => return Err(Problem::bad("payload_encoding must be string or base64")),
    };
    if payload.len() > Limits::DEFAULT.body_bytes_max {
        return Err(Problem::about(Refusal::MessageTooLarge, ""));
    }
    short("routing_key", key)?;
    let header = properties::encode(&Fields(fields.object("properties")?))?;
    let mut session = caller.admitted_in(&vhost).await?;
    let routed =
        send(&caller, &mut session, (from_path(&exchange), key), &header, &payload).await?;
    Ok(Json(json!({"routed": routed})))
}

/// Publishes a message and waits for its confirm. Returns false if it is unroutable.
async fn send(
    caller: &Caller,
    session: &mut Session,
    (exchange, key): (&str, &str),
    header: &[u8],
    payload: &[u8],
) -> Result<bool, Problem> {
    let (basic, header) = properties::decode(header).ok_or(Refusal::BadFrame)?;
    let has_users = caller.connection.gate.broker.has_credentials();
    let is_forged = |id: &&str| has_users && *id != caller.user() && !session.may_impersonate();
    if let Some(claimed) = basic.user_id.filter(is_forged) {
        let user = caller.user();
        return Err(Problem::bad(format!("user_id is {claimed:?}, but the user is {user:?}")));
    }
    provide(session, exchange).await?;
    let copies = copies(&basic)?;
    let to = match exchange {
        _ if !copies.is_empty() => {
            session.destination_with_keys(exchange, &[&[key.as_bytes()], &copies[..]].concat())
        }
        "" => session.destination(Destination::Queue(key)),
        _ => session.destination(Destination::Exchange(exchange, key.as_bytes())),
    };
    let described = PublishProperties::read(basic, header, None)?;
    let mut headers = Vec::new();
    let properties = &properties_of(Some(&described), &mut headers, session.now());
    let (level, is_durable) = (ConfirmLevel::Committed, basic.delivery_mode == Some(2));
    session.publish_mode_mut().partial_delivery = PartialDelivery::IfTooLargeOrFull;
    let message = Outgoing { to, properties, payload, level, is_durable };
    let published = match session.send(message).await {
        Ok(published) => published,
        Err(Refusal::NoSuchQueue | Refusal::BadName) if exchange.is_empty() => return Ok(false),
        Err(refusal) => return Err(session.rejection(to, refusal).into()),
    };
    // A durable queue shows a message only once it is on disk, even one that is not persistent.
    session.published().await?;
    if session.is_partial(0) {
        let detail = "a full queue rejected the message, but its other queues received it";
        return Err(Problem::new(Refusal::QueueFull, detail.to_owned()));
    }
    Ok(!published.is_unroutable)
}

pub(super) async fn get(caller: Caller, Path((vhost, queue)): Names, fields: Fields) -> Answer {
    // Messages without a verdict are requeued when the session ends, and that is not an attempt.
    let verdict = match fields.required("ackmode")? {
        "ack_requeue_true" | "reject_requeue_true" => None,
        "ack_requeue_false" => Some(Verdict::Ack),
        "reject_requeue_false" => Some(Verdict::Reject),
        _ => {
            return Err(Problem::bad(
                "ackmode must be ack_requeue_true, ack_requeue_false, reject_requeue_true or \
                 reject_requeue_false",
            ));
        }
    };
    let is_base64 = match fields.text("encoding")? {
        None | Some("auto") => false,
        Some("base64") => true,
        Some(_) => return Err(Problem::bad("encoding must be auto or base64")),
    };
    let count = fields.integer("count")?.unwrap_or(1).min(GET_MESSAGES_MAX);
    let truncate = fields.integer("truncate")?.unwrap_or(usize::MAX);
    let mut session = caller.admitted_in(&vhost).await?;
    let about = |refusal| Problem::about(refusal, &queue);
    let (mut messages, mut ids, mut bytes) = (Vec::new(), Vec::new(), 0);
    while ids.len() < count && bytes < GET_BYTES_MAX {
        let claimed = match session.claim(&queue, Settling::Manual, None).await {
            Err(Refusal::NothingWaiting) => break,
            Err(Refusal::TooManyDeliveries) if !ids.is_empty() => break,
            claimed => claimed.map_err(about)?,
        };
        let probed = session.routed().probe_queue(&queue).await;
        let message = claimed.message().ok_or_else(|| about(Refusal::BodyUnreadable))?;
        let mut object = render(&message, truncate, is_base64);
        object["message_count"] = probed.map_or(0, |(counts, _)| counts.ready).into();
        bytes += message.payload.len().min(truncate) + object["properties"].to_string().len();
        ids.push((message.id, Some(message.lease)));
        messages.push(object);
    }
    if let Some(verdict) = verdict.filter(|_| !ids.is_empty()) {
        session.settle_in(&queue, &ids, verdict).await.map_err(about)?;
        session.sync_settles().await?;
    }
    Ok(Json(messages.into()))
}

fn render(message: &Message<'_>, truncate: usize, is_base64: bool) -> Value {
    let payload = &message.payload[..message.payload.len().min(truncate)];
    let text = std::str::from_utf8(payload).ok().filter(|_| !is_base64);
    json!({
        "exchange": String::from_utf8_lossy(message.exchange),
        "routing_key": String::from_utf8_lossy(message.key),
        "redelivered": message.attempt > 1 || message.is_suspect,
        "properties": properties::render(message),
        "payload": text.map_or_else(|| BASE64.encode(payload), str::to_owned),
        "payload_bytes": message.payload.len(),
        "payload_encoding": if text.is_some() { "string" } else { "base64" },
    })
}
