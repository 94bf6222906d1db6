//! Routes that claim messages and ack, nack or reject them. A claim outlives its connection, and a
//! message can be acknowledged by queue and ID even after a restart.

use crate::http::caller::Caller;
use crate::http::input::{Json, Names, Path, Query, Time};
use crate::http::message::{Id, Received, received};
use crate::http::problem::Problem;
use crate::http::schema::{self, SETTLE_MAX};
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use courant::limits::{VISIBILITY_MS_MAX, VISIBILITY_MS_MIN};
use courant::{Lease, Message, MessageId, QueuePolicies, Refusal, Session, Verdict};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use utoipa::{IntoParams, ToSchema};

/// The longest wait for a message.
const WAIT_MAX: Duration = Duration::from_mins(5);
/// The maximum number of messages in one response.
pub(crate) const CLAIM_MAX: u32 = 1_000;
/// The longest delay, which is a hundred years. Longer delays are reduced to it.
pub(crate) const DELAY_MS_MAX: u64 = 100 * 365 * 24 * 3600 * 1000;

/// The parameters of a claim.
pub(crate) struct Wanted {
    pub(crate) wait: Duration,
    pub(crate) count: u32,
    pub(crate) lease_ms: Option<u64>,
}

/// Claims messages of a queue, waiting for the first one as long as requested. The leases outlive
/// the connection. If the request is canceled before this returns, the messages are requeued.
pub(crate) async fn claim(
    caller: &Caller,
    queue: &str,
    wanted: Wanted,
) -> Result<Vec<courant::Claimed>, Problem> {
    if wanted.lease_ms.is_some_and(|ms| !(VISIBILITY_MS_MIN..=VISIBILITY_MS_MAX).contains(&ms)) {
        return Err(Problem::new(
            Refusal::BadPolicy,
            "the lease must be between 100ms and 12h".to_owned(),
        ));
    }
    let mut session = caller.session().await?;
    let (wait, lease) = (wanted.wait.min(WAIT_MAX), wanted.lease_ms.map(Duration::from_millis));
    let received = tokio::select! {
        biased;
        received = session.receive(queue, wanted.count, wait, lease) => received,
        () = caller.connection.gate.stopped() => Err(Refusal::Closing),
    };
    match received {
        Ok(claimed) => {
            session.leave();
            Ok(claimed)
        }
        Err(Refusal::Closing) => Ok(Vec::new()),
        Err(refusal) => Err(Problem::about(refusal, queue)),
    }
}

/// Acks, nacks or rejects messages of a queue by ID.
pub(crate) async fn settle(
    session: &mut Session,
    queue: &str,
    ids: &[Id],
    verdict: (Verdict, &str),
) -> Result<Vec<Result<(), Refusal>>, Problem> {
    let messages: Vec<_> = ids.iter().map(|id| id.parts()).collect();
    let settled = session.settle_in_with_reason(queue, &messages, verdict).await;
    settled.map_err(|refusal| Problem::about(refusal, queue))
}

/// Returns the error for one ID for which [`settle`] failed.
pub(crate) fn failure(id: &str, refusal: Refusal) -> Problem {
    if refusal != Refusal::NotOpen {
        return Problem::about(refusal, id);
    }
    let detail = format!(
        "{id} is not a current claim: its message is back in the queue or was delivered again; \
         use a longer lease, or extend the lease before it expires"
    );
    Problem::new(refusal, detail)
}

/// Appends a value as JSON.
pub(crate) fn write(out: &mut Vec<u8>, what: &impl Serialize) {
    let start = out.len();
    if serde_json::to_writer(&mut *out, what).is_err() {
        out.truncate(start);
    }
}

/// Returns a JSON response: `before`, the messages separated by commas, and `after`.
pub(crate) fn list(
    before: &str,
    claimed: &[courant::Claimed],
    after: &str,
    write_one: impl Fn(&mut Vec<u8>, &Message<'_>),
) -> Response {
    let mut json = before.as_bytes().to_vec();
    for (index, message) in claimed.iter().filter_map(courant::Claimed::message).enumerate() {
        if index > 0 {
            json.push(b',');
        }
        write_one(&mut json, &message);
    }
    json.extend_from_slice(after.as_bytes());
    let kind = HeaderValue::from_static("application/json");
    ([(CONTENT_TYPE, kind)], json).into_response()
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct HowToClaim {
    /// How long to wait for a message, such as `20s`, up to five minutes. By default, the request
    /// does not wait.
    #[param(schema_with = schema::wait)]
    timeout: Option<Time>,
    /// The maximum number of messages to claim.
    #[param(minimum = 1, maximum = 1000, default = 1)]
    max: Option<u32>,
    /// The duration of the lease, such as `30s`. The default is the queue's `visibility` setting.
    #[param(schema_with = schema::lease)]
    lease: Option<Time>,
}

/// The result of a claim.
#[derive(Serialize, ToSchema)]
pub(crate) struct Claimed<'a> {
    /// The claimed messages. The list is empty if none arrived before the timeout.
    messages: Vec<Received<'a>>,
}

/// Claim messages
///
/// Returns ready messages and hides them from other consumers until their lease expires. With
/// `timeout`, the request waits for the first message.
///
/// Acknowledge each message by its `id`, over any connection. A message that is not acknowledged
/// within its lease is redelivered.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/claim", tag = "messages", params(HowToClaim),
    responses((status = 200, body = Claimed))
)]
pub(crate) async fn claim_some(
    caller: Caller,
    Path(queue): Path<String>,
    Query(how): Query<HowToClaim>,
) -> Result<Response, Problem> {
    let count = how.max.unwrap_or(1);
    if !(1..=CLAIM_MAX).contains(&count) {
        return Err(Problem::bad(format!("max must be from 1 to {CLAIM_MAX}, not {count}")));
    }
    let wait = how.timeout.map_or(Duration::ZERO, |time| time.0);
    let wanted = Wanted { wait, count, lease_ms: how.lease.map(Time::ms) };
    let claimed = claim(&caller, &queue, wanted).await?;
    let write_one = |out: &mut _, message: &Message<'_>| received(message, |it| write(out, &it));
    let mut response = list("{\"messages\":[", &claimed, "]}", write_one);
    response.headers_mut().insert("courant-features", HeaderValue::from_static("details"));
    Ok(response)
}

/// The messages to ack, nack, reject, snooze or extend, by the IDs that the claim returned.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Verdicts {
    #[schema(schema_with = schema::ids)]
    ack: Vec<Id>,
    #[schema(schema_with = schema::ids)]
    nack: Vec<Id>,
    #[schema(schema_with = schema::ids)]
    snooze: Vec<Id>,
    #[schema(schema_with = schema::duration)]
    delay: Option<Time>,
    #[schema(schema_with = schema::duration)]
    fallback_delay: Option<Time>,
    #[schema(schema_with = schema::some_text)]
    reason: Option<String>,
    #[schema(schema_with = schema::ids)]
    reject: Vec<Id>,
    /// Keeps the messages in `reject` in the queue `NAME/dead` if there is no other dead-letter
    /// destination.
    keep: bool,
    #[schema(schema_with = schema::ids)]
    extend: Vec<Id>,
    #[schema(schema_with = schema::new_lease)]
    lease: Option<Time>,
}

/// The result of an ack, nack or reject request.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Settled {
    /// The number of messages for which the action succeeded.
    settled: usize,
    /// The messages for which the action failed.
    refused: Vec<NotSettled>,
}

/// A message for which an action failed.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct NotSettled {
    /// The message ID from the request.
    #[schema(value_type = String)]
    id: Id,
    /// The error.
    problem: Problem,
}

impl NotSettled {
    pub(crate) fn new(id: MessageId, refusal: Refusal) -> Self {
        let id = Id::new(id, Lease::NONE);
        let is_about_id = !matches!(refusal, Refusal::NoSuchQueue | Refusal::QueueFull);
        let problem =
            if is_about_id { Problem::about(refusal, &id.to_string()) } else { refusal.into() };
        Self { id, problem }
    }
}

/// Ack, nack or reject messages
///
/// Any user who may consume from the queue can acknowledge its messages over any connection, even
/// if they are not claimed. The ID of an ended claim fails with `not-open` while another delivery
/// of its message is unacked. The broker responds once the result is on disk.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/settle", tag = "messages", request_body = Verdicts,
    responses((status = 200, body = Settled))
)]
pub(crate) async fn settle_some(
    caller: Caller,
    Path(queue): Path<String>,
    Json(verdicts): Json<Verdicts>,
) -> Result<axum::Json<Settled>, Problem> {
    let Verdicts { ack, nack, reject, keep, extend, lease, snooze, delay, fallback_delay, reason } =
        verdicts;
    if delay.is_some() && fallback_delay.is_some() {
        return Err(Problem::bad("cannot set both delay and fallback_delay; remove one of them"));
    }
    let [delay, fallback_delay] =
        [delay, fallback_delay].map(|delay| delay.map(|delay| delay.ms().min(DELAY_MS_MAX)));
    let reason = reason.unwrap_or_default();
    if ack.len() + nack.len() + reject.len() + extend.len() + snooze.len() > SETTLE_MAX {
        return Err(Problem::bad(format!("a request can have at most {SETTLE_MAX} message IDs")));
    }
    let lease = lease.map(Time::ms);
    if lease.is_some_and(|ms| !(VISIBILITY_MS_MIN..=VISIBILITY_MS_MAX).contains(&ms)) {
        return Err(Problem::bad("the lease must be between 100ms and 12h"));
    }
    let mut session = caller.kept_session().await?;
    let has_retry_delay = |(_, settings): (_, QueuePolicies)| settings.retry_delay_ms.is_some();
    let is_overridden = fallback_delay.is_some()
        && session.routed().probe_queue(&queue).await.is_ok_and(has_retry_delay);
    let fallback_delay = fallback_delay.filter(|_| !is_overridden);
    let mut answer = Settled { settled: 0, refused: Vec::new() };
    for (ids, verdict) in [
        (ack, Verdict::Ack),
        (nack, delay.or(fallback_delay).map_or(Verdict::Nack, Verdict::NackFor)),
        (snooze, Verdict::Snooze(delay.unwrap_or_default())),
        (reject, if keep { Verdict::DEAD_LETTER } else { Verdict::Reject }),
        (extend, Verdict::Extend(lease)),
    ] {
        let results = settle(&mut session, &queue, &ids, (verdict, &reason)).await?;
        for (id, result) in ids.into_iter().zip(results) {
            match result {
                Ok(()) => answer.settled += 1,
                Err(refusal) => {
                    let problem = failure(&id.to_string(), refusal);
                    answer.refused.push(NotSettled { id, problem });
                }
            }
        }
    }
    session.sync_settles().await?;
    caller.keep(session);
    Ok(axum::Json(answer))
}

/// Acknowledge a message
///
/// Removes the message from the queue. The broker responds once the ack is on disk.
#[utoipa::path(
    delete, path = "/v1/queues/{queue}/messages/{id}", tag = "messages",
    params(("id" = String, Path, description = "The `id` that the claim returned"))
)]
pub(crate) async fn acknowledge(
    caller: Caller,
    Path((queue, id)): Names,
) -> Result<axum::http::StatusCode, Problem> {
    let mut session = caller.session().await?;
    let results = settle(&mut session, &queue, &[Id::parse(&id)?], (Verdict::Ack, "")).await?;
    if let Some(Err(refusal)) = results.first() {
        return Err(failure(&id, *refusal));
    }
    session.sync_settles().await?;
    Ok(axum::http::StatusCode::NO_CONTENT)
}
