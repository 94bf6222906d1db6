//! Settling and publishing together, or not at all.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path};
use crate::http::message::Id;
use crate::http::problem::{Problem, Refusals};
use crate::http::request_headers::RequestHeaders;
use crate::http::schema;
use crate::http::schema::SETTLE_MAX;
use crate::http::v1::publish::{Confirmed, NewMessage, Prepared};
use axum::Json as Answer;
use courant::{ConfirmLevel, Handle, Refusal, TransactionError, Verdict};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Messages that were claimed, and what was made of them.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Transaction {
    /// Claims of this queue that are handled: ids as they came, with their leases.
    #[serde(default)]
    #[schema(schema_with = schema::claims, required = false)]
    ack: Vec<Id>,
    /// Claims that cannot be handled: they become dead letters.
    #[serde(default)]
    #[schema(schema_with = schema::claims, required = false)]
    reject: Vec<Id>,
    /// Messages to publish.
    #[serde(default, deserialize_with = "super::publish::limited_messages")]
    #[schema(max_items = 10_000, required = false)]
    messages: Vec<NewMessage>,
}

/// What was done.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Committed {
    /// How many messages were settled.
    settled: usize,
    /// The messages that were published, in their order.
    messages: Vec<Confirmed>,
}

/// Settle messages and publish others, all or nothing
///
/// For who publishes what was made of a message: neither is there without the other, whatever ends
/// in between. If one claim is over, nothing is done. The answer comes when all is on disk.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/commit", tag = "messages",
    params(("queue" = String, Path, description = "Name of the queue of the claims")),
    request_body = Transaction,
    responses((status = 200, body = Committed), (status = "default", response = Refusals))
)]
pub(crate) async fn commit(
    caller: Caller,
    Path(queue): Path<String>,
    head: RequestHeaders,
    Json(Transaction { ack, reject, mut messages }): Json<Transaction, 3>,
) -> Result<Answer<Committed>, Problem> {
    if ack.len() + reject.len() + messages.len() > SETTLE_MAX {
        return Err(Problem::bad(format!("do at most {SETTLE_MAX} things together")));
    }
    head.check(messages.len())?;
    for (index, message) in messages.iter_mut().enumerate() {
        head.give_to(&mut message.properties.0, index);
    }
    let acked = ack.iter().map(|id| (id, Verdict::Ack));
    let verdicts = acked.chain(reject.iter().map(|id| (id, Verdict::Reject)));
    let verdicts = verdicts.map(|(id, verdict)| {
        let (message, lease) = id.parts();
        let lease = lease.ok_or_else(|| {
            Problem::bad(format!("{id} has no lease: send the id as it came with the claim"))
        })?;
        Ok((Handle { seq: message.seq, lease }, verdict))
    });
    let verdicts = verdicts.collect::<Result<Vec<_>, Problem>>()?;
    let mut session = caller.kept_session()?;
    let all = messages.iter().map(|message| Prepared::new(&mut session, message));
    let all = all.collect::<Result<Vec<_>, _>>()?;
    let now_ms = session.now_ms();
    let said: Vec<_> = all.iter().map(|prepared| prepared.properties(now_ms)).collect();
    let pairs = all.iter().zip(&said);
    let batch: Vec<_> =
        pairs.map(|(prepared, said)| prepared.outgoing(said, ConfirmLevel::Committed)).collect();
    let committed = session.commit_in(&batch, &queue, &verdicts).await;
    committed.map_err(|TransactionError { place, refusal }| {
        let settled = place.saturating_sub(messages.len());
        let subject = match (messages.get(place), ack.iter().chain(&reject).nth(settled)) {
            (Some(NewMessage { to, .. }), _) => {
                to.split_once(':').map_or("", |(_, name)| name).to_owned()
            }
            (None, Some(id)) if refusal == Refusal::NotOpen => id.to_string(),
            _ => queue.clone(),
        };
        let problem = Problem::about(refusal, &subject);
        Problem { detail: format!("nothing was done: {}", problem.detail), ..problem }
    })?;
    let messages = session.outcomes().iter().map(|outcome| Confirmed::new(&(*outcome)?));
    let messages = messages.collect::<Result<Vec<_>, Refusal>>()?;
    session.forget_destinations();
    caller.keep(session);
    Ok(Answer(Committed { settled: verdicts.len(), messages }))
}
