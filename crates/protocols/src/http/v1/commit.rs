//! Acknowledges claims and publishes messages in one transaction.

use crate::http::caller::Caller;
use crate::http::input::{Json, Path, Query};
use crate::http::message::Id;
use crate::http::problem::Problem;
use crate::http::request_headers::RequestHeaders;
use crate::http::schema::{self, SETTLE_MAX};
use crate::http::v1::publish::{Confirmed, NewMessage, Output, Prepared};
use crate::publish::Scratch;
use axum::Json as Answer;
use courant::{ConfirmLevel, Handle, Outgoing, Refusal, Session, TransactionError, Verdict};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use utoipa::ToSchema;

/// The claims to acknowledge and the messages to publish in one transaction.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Transaction {
    #[serde(default)]
    #[schema(schema_with = schema::claims)]
    ack: Vec<Id>,
    #[serde(default)]
    #[schema(schema_with = schema::claims)]
    reject: Vec<Id>,
    /// The messages to publish.
    #[serde(default, deserialize_with = "super::publish::limited_messages")]
    #[schema(max_items = 10_000)]
    messages: Vec<NewMessage>,
}

/// The result of a transaction.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Committed {
    /// The number of messages that were acked or rejected.
    settled: usize,
    /// The confirms of the published messages, in request order.
    messages: Vec<Confirmed>,
}

/// Acknowledge messages and publish others in one transaction
///
/// Either everything takes effect or nothing does. The request fails if one of its claims has
/// expired. A retry with the same `Idempotency-Key` returns the IDs of the first attempt, marked as
/// duplicates. The broker responds once the transaction is on disk.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/commit", tag = "messages",
    params(
        ("queue" = String, Path, description = "Name of the queue that holds the claims"), Output
    ),
    request_body = Transaction, responses((status = 200, body = Committed))
)]
pub(crate) async fn commit(
    caller: Caller,
    Path(queue): Path<String>,
    Query(output): Query<Output>,
    head: RequestHeaders,
    Json(Transaction { ack, reject, mut messages }): Json<Transaction, 3>,
) -> Result<Answer<Committed>, Problem> {
    if ack.len() + reject.len() + messages.len() > SETTLE_MAX {
        return Err(Problem::bad(format!(
            "a transaction can have at most {SETTLE_MAX} acks, rejects and messages in total"
        )));
    }
    head.give_to_all(messages.iter_mut().map(|it| &mut it.properties))?;
    let mut session = caller.kept_session().await?;
    if let Some(name) = if ack.is_empty() { output.job_queue.as_ref() } else { Some(&queue) } {
        session.add_job_queue(name.as_bytes());
    }
    let prepared =
        Prepared::new(&mut session, &messages).map_err(|(index, it)| it.of_message(index))?;
    let (batch, mut scratch) = (prepared.batch(ConfirmLevel::Committed), Scratch::default());
    let batch = batch.messages(&session, &mut scratch);
    let messages = transact(&mut session, Some(&queue), (&ack, &reject), batch).await?;
    caller.keep(session);
    Ok(Answer(Committed { settled: ack.len() + reject.len(), messages }))
}

/// Acks and rejects claims of a queue and publishes a batch, atomically. Returns the confirms once
/// the transaction is on disk. `source` is the queue, which is required if there are claims.
pub(crate) async fn transact(
    session: &mut Session,
    source: Option<&str>,
    (ack, reject): (&[Id], &[Id]),
    batch: &[Outgoing<'_>],
) -> Result<Vec<Confirmed>, Problem> {
    check_disjoint(ack, reject)?;
    let queue = source.unwrap_or_default();
    let acked = ack.iter().map(|id| (id, Verdict::Ack));
    let verdicts = acked.chain(reject.iter().map(|id| (id, Verdict::Reject)));
    let verdicts = verdicts.map(|(id, verdict)| {
        let (message, lease) = id.parts();
        let fix = "send the ID exactly as the claim returned it";
        let lease = lease.ok_or_else(|| Problem::bad(format!("ID {id} has no lease; {fix}")))?;
        Ok((Handle { seq: message.seq, lease }, verdict))
    });
    let verdicts = verdicts.collect::<Result<Vec<_>, Problem>>()?;
    let mut committed = attempt(session, source, batch, &verdicts).await;
    let (mut queued, is_partial) = (Vec::new(), session.is_partly_committed());
    if committed.is_err_and(|it| !matches!(it.refusal, Refusal::NotAllowed | Refusal::CrossShard)) {
        let ids: Vec<_> = ack.iter().chain(reject).map(|id| id.parts().0).collect();
        if source.is_some() {
            let found = session.are_queued(queue, &ids).await;
            queued = found.map_err(|it| Problem::about(it, queue))?;
        }
        if !queued.contains(&true)
            && let Some(messages) = originals(session, source, batch).await?
        {
            return Ok(messages);
        }
        if committed.is_err_and(|it| it.refusal == Refusal::NotOpen) && !is_partial {
            // A claim from before a restart is accepted only once its message has been loaded.
            committed = attempt(session, source, batch, &verdicts).await;
        }
    }
    committed.map_err(|TransactionError { place, refusal }| {
        let index = place.saturating_sub(batch.len());
        let problem = match (batch.get(place), ack.iter().chain(reject).nth(index)) {
            (None, Some(id)) if refusal == Refusal::NotOpen => {
                ended_claim(*id, queued.get(index) == Some(&true))
            }
            (None, _) if refusal != Refusal::CrossShard => Problem::about(refusal, queue),
            _ => session.commit_rejection(batch, TransactionError { place, refusal }).into(),
        };
        let effect = if is_partial || session.is_partly_committed() {
            "some messages of this request were published, but nothing was acknowledged"
        } else {
            "this request changed nothing"
        };
        Problem { detail: format!("{effect}: {}", problem.detail), ..problem }
    })?;
    let messages = crate::publish::committed(session).map(Confirmed::new);
    Ok(messages.collect::<Result<Vec<_>, Refusal>>()?)
}

/// Fails if a message is both acked and rejected.
fn check_disjoint(ack: &[Id], reject: &[Id]) -> Result<(), Problem> {
    let rejected: HashSet<_> = reject.iter().map(|id| id.parts().0).collect();
    ack.iter().find(|id| rejected.contains(&id.parts().0)).map_or(Ok(()), |id| {
        Err(Problem::bad(format!("message {id} is in both ack and reject; remove it from one")))
    })
}

async fn attempt(
    session: &mut Session,
    source: Option<&str>,
    batch: &[Outgoing<'_>],
    verdicts: &[(Handle, Verdict)],
) -> Result<(), TransactionError> {
    match source {
        Some(queue) => session.commit_in(batch, queue, verdicts).await,
        None => session.commit(batch, &[]).await,
    }
}

/// Returns the confirms of an earlier attempt if all messages of the batch are duplicates.
async fn originals(
    session: &mut Session,
    source: Option<&str>,
    batch: &[Outgoing<'_>],
) -> Result<Option<Vec<Confirmed>>, Problem> {
    let found = session.routed().committed_originals(batch, source).await;
    let found = found.map_err(|refusal| Problem::about(refusal, source.unwrap_or_default()))?;
    Ok(found.map(|all| all.into_iter().map(Confirmed::duplicate).collect()))
}

fn ended_claim(id: Id, is_queued: bool) -> Problem {
    let detail = if is_queued {
        format!("the claim {id} has ended, and its message was requeued; claim the message again")
    } else {
        format!(
            "message {id} is no longer in the queue. If this request is a retry, an earlier \
             attempt may have succeeded"
        )
    };
    Problem::new(Refusal::NotOpen, detail)
}
