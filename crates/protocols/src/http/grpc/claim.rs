//! The unary methods of a consumer, which behave as the routes in `v1/claim.rs` and `v1/commit.rs`.

use super::batch::{self, MESSAGES_MAX, Messages, Trace};
use super::frame::{BATCH_BYTES_MAX, Reader};
use super::{Reply, delivery, pb, publish, status};
use crate::http::caller::Caller;
use crate::http::message::Id;
use crate::http::problem::Problem;
use crate::http::v1::claim::{self as shared, CLAIM_MAX, DELAY_MS_MAX, Wanted};
use crate::http::v1::commit::transact;
use crate::publish::Scratch;
use axum::body::Bytes;
use courant::limits::{VISIBILITY_MS_MAX, VISIBILITY_MS_MIN};
use courant::{Claimed, ConfirmLevel, Refusal, Verdict};
use std::time::Duration;

pub(super) async fn claim(caller: &Caller, request: pb::ClaimRequest) -> Reply<pb::ClaimResponse> {
    let pb::ClaimRequest { queue, max, timeout_ms, lease_ms } = request;
    check_queue(&queue)?;
    if max > CLAIM_MAX {
        return Err(Problem::bad(format!("max must be from 1 to {CLAIM_MAX}, not {max}")));
    }
    let wait = Duration::from_millis(timeout_ms);
    let wanted = Wanted { wait, count: max.max(1), lease_ms: lease(lease_ms)? };
    let claimed = shared::claim(caller, &queue, wanted).await?;
    let messages = claimed.iter().filter_map(Claimed::message).map(|message| {
        let payload = Bytes::copy_from_slice(message.payload);
        let mut converted = pb::Delivery { payload, ..pb::Delivery::default() };
        delivery::describe(&mut converted, &message);
        converted
    });
    Ok(pb::ClaimResponse { messages: messages.collect() })
}

pub(super) async fn ack(caller: Caller, it: pb::AckRequest) -> Reply<pb::AckResponse> {
    Ok(pb::AckResponse { failures: settle(caller, &it.queue, &it.ids, (Verdict::Ack, "")).await? })
}

pub(super) async fn nack(caller: Caller, it: pb::NackRequest) -> Reply<pb::NackResponse> {
    let verdict = (nack_verdict(it.delay_ms, it.snooze), it.reason.as_str());
    Ok(pb::NackResponse { failures: settle(caller, &it.queue, &it.ids, verdict).await? })
}

pub(super) async fn reject(caller: Caller, it: pb::RejectRequest) -> Reply<pb::RejectResponse> {
    let verdict = (Verdict::Reject, it.reason.as_str());
    Ok(pb::RejectResponse { failures: settle(caller, &it.queue, &it.ids, verdict).await? })
}

pub(super) async fn extend(caller: Caller, it: pb::ExtendRequest) -> Reply<pb::ExtendResponse> {
    let verdict = (Verdict::Extend(lease(it.lease_ms)?), "");
    Ok(pb::ExtendResponse { failures: settle(caller, &it.queue, &it.ids, verdict).await? })
}

/// Applies a verdict and waits until it is on disk. Returns the messages for which it failed.
async fn settle(
    caller: Caller,
    queue: &str,
    texts: &[String],
    verdict: (Verdict, &str),
) -> Result<Vec<pb::Failure>, Problem> {
    check_queue(queue)?;
    let mut ids = Vec::new();
    let (valid, mut failures) = parse_ids(texts, |id| ids.push(id))?;
    let mut session = caller.kept_session().await?;
    let results = shared::settle(&mut session, queue, &ids, verdict).await?;
    let pairs = valid.into_iter().zip(results);
    failures.extend(pairs.filter_map(|(id, result)| {
        let error = status::error(&shared::failure(id, result.err()?));
        Some(pb::Failure { id: id.clone(), error: Some(error) })
    }));
    session.sync_settles().await?;
    caller.keep(session);
    Ok(failures)
}

pub(super) async fn commit(
    caller: Caller,
    mut reader: Reader,
    trace: &Trace,
) -> Reply<pb::CommitResponse> {
    let received = reader.single(BATCH_BYTES_MAX).await?;
    let request: pb::CommitRequest = batch::decode(&received)?;
    let (ack, reject) = (ids(&request.ack)?, ids(&request.reject)?);
    if !ack.is_empty() || !reject.is_empty() {
        check_queue(&request.queue)?;
    }
    let queue = Some(request.queue.as_str()).filter(|queue| !queue.is_empty());
    let mut session = caller.kept_session().await?;
    let level = ConfirmLevel::Committed;
    let batch = Messages::new(&mut session, &request.messages, &request.to, level, trace);
    if let Some((index, problem)) = batch.invalid.first() {
        return Err(problem.clone().of_message(*index));
    }
    let mut scratch = Scratch::default();
    let outgoing = batch.valid.messages(&session, &mut scratch);
    let confirms = transact(&mut session, queue, (&ack, &reject), outgoing).await?;
    caller.keep(session);
    Ok(pb::CommitResponse { outcomes: confirms.iter().map(publish::outcome).collect() })
}

fn ids(texts: &[String]) -> Result<Vec<Id>, Problem> {
    texts.iter().map(|text| Id::parse(text)).collect()
}

/// Fails if the `queue` field of a request is not set.
pub(super) fn check_queue(queue: &str) -> Result<(), Problem> {
    if queue.is_empty() {
        return Err(Problem::bad("the field queue is required; set it to the name of a queue"));
    }
    Ok(())
}

/// Passes the valid IDs of a request to `add`, and returns their texts and the failures of the
/// others. Fails if the request has too many IDs.
pub(super) fn parse_ids(
    texts: &[String],
    mut add: impl FnMut(Id),
) -> Result<(Vec<&String>, Vec<pb::Failure>), Problem> {
    let count = texts.len();
    if count > MESSAGES_MAX {
        return Err(Problem::bad(format!(
            "the request has {count} IDs, but the limit is {MESSAGES_MAX}; split it into several"
        )));
    }
    let (mut valid, mut failures) = (Vec::with_capacity(count), Vec::new());
    for text in texts {
        if let Ok(id) = Id::parse(text) {
            valid.push(text);
            add(id);
        } else {
            failures.push(status::failure(text, Refusal::BadHandle));
        }
    }
    Ok((valid, failures))
}

/// Validates a `lease_ms` field, in which 0 selects the queue's setting.
pub(super) fn lease(ms: u64) -> Result<Option<u64>, Problem> {
    match ms {
        0 => Ok(None),
        VISIBILITY_MS_MIN..=VISIBILITY_MS_MAX => Ok(Some(ms)),
        _ => Err(Problem::bad(format!(
            "lease_ms must be from {VISIBILITY_MS_MIN} to {VISIBILITY_MS_MAX}, not {ms}"
        ))),
    }
}

pub(super) fn nack_verdict(delay_ms: Option<u64>, snooze: bool) -> Verdict {
    let delay_ms = delay_ms.map(|ms| ms.min(DELAY_MS_MAX));
    if snooze {
        Verdict::Snooze(delay_ms.unwrap_or_default())
    } else {
        delay_ms.map_or(Verdict::Nack, Verdict::NackFor)
    }
}
