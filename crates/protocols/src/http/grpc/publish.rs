//! `Publish` and `PublishStream`. Their requests have the same fields, as do their responses.

use super::batch::{self, Messages, Trace};
use super::feed::Method;
use super::frame::{self, BATCH_BYTES_MAX, Reader};
use super::stream::{Handler, Stream};
use super::{Reply, pb, status};
use crate::http::caller::Caller;
use crate::http::problem::Problem;
use crate::http::v1::publish::{self as shared, Confirm, Confirmed};
use crate::publish::Scratch;
use courant::{ConfirmLevel, Outgoing, Published, Refusal, Session};
use std::sync::Arc;

/// Publishes one batch and waits for its confirms.
pub(super) async fn once(
    caller: Caller,
    mut reader: Reader,
    trace: &Trace,
) -> Reply<pb::PublishResponse> {
    let received = reader.single(BATCH_BYTES_MAX).await?;
    let request: pb::PublishRequest = batch::decode(&received)?;
    let level = level(request.confirm)?;
    let mut session = caller.kept_session().await?;
    let batch = Messages::new(&mut session, &request.messages, &request.to, level, trace);
    let mut scratch = Scratch::default();
    let outgoing = batch.valid.messages(&session, &mut scratch);
    let results = shared::publish(&mut session, outgoing).await;
    let outcomes = outcomes(&session, &batch, outgoing, results);
    caller.keep(session);
    Ok(pb::PublishResponse { outcomes })
}

/// Starts a stream of batches.
pub(super) async fn stream(caller: &Caller, reader: Reader, trace: Trace) -> Reply {
    Ok(Stream::open(caller, Method::Publish).await?.start(Publisher { reader, trace }))
}

struct Publisher {
    reader: Reader,
    trace: Trace,
}

impl Handler for Publisher {
    async fn run(&mut self, session: &mut Session) -> Result<(), Problem> {
        let outbox = Arc::clone(session.outbox());
        while let Some(received) = self.reader.next(BATCH_BYTES_MAX).await? {
            if outbox.is_closed() || session.enforce_memory_limit(received.bytes.len()) {
                return Err(Refusal::Closing.into());
            }
            self.reader.pause(accept(session, &batch::decode(&received)?, &self.trace)).await?;
            drop(received);
            outbox.flush();
            // Backpressure for a client that does not read its responses.
            self.reader.pause(outbox.drained()).await;
        }
        Ok(())
    }
}

/// Publishes a batch. Its response waits in the outbox for the commit, but the next batch does not.
async fn accept(
    session: &mut Session,
    request: &pb::PublishStreamRequest,
    trace: &Trace,
) -> Result<(), Problem> {
    let level = level(request.confirm)?;
    let batch = Messages::new(session, &request.messages, &request.to, level, trace);
    let mut scratch = Scratch::default();
    let outgoing = batch.valid.messages(session, &mut scratch);
    let results = shared::admit(session, outgoing).await;
    let waits = results.iter().flatten().filter_map(|it| Some((it.after?, it.level)));
    let after = waits.reduce(|one, other| (one.0.max(other.0), one.1.max(other.1)));
    let outcomes = outcomes(session, &batch, outgoing, results);
    session.forget_destinations();
    session.outbox().reply(&frame::encode(&pb::PublishStreamResponse { outcomes }), after);
    Ok(())
}

fn level(number: i32) -> Result<ConfirmLevel, Problem> {
    match pb::ConfirmLevel::try_from(number) {
        Ok(pb::ConfirmLevel::Memory) => Ok(ConfirmLevel::Memory),
        Ok(pb::ConfirmLevel::Written) => Ok(ConfirmLevel::Written),
        Ok(pb::ConfirmLevel::Unspecified | pb::ConfirmLevel::Committed) => {
            Ok(ConfirmLevel::Committed)
        }
        Err(_) => Err(Problem::bad(format!("confirm must be from 0 to 3, not {number}"))),
    }
}

/// Returns one outcome for each message of the request, including the invalid ones.
fn outcomes(
    session: &Session,
    batch: &Messages<'_>,
    outgoing: &[Outgoing<'_>],
    results: Vec<Result<Published, Refusal>>,
) -> Vec<pb::Outcome> {
    let mut valid = results.into_iter().zip(outgoing).map(|(result, message)| {
        match result.and_then(|published| Confirmed::new(&published)) {
            Ok(confirmed) => outcome(&confirmed),
            Err(refusal) => rejected(&session.rejection(message.to, refusal).into()),
        }
    });
    let mut all = Vec::with_capacity(outgoing.len() + batch.invalid.len());
    for (index, problem) in &batch.invalid {
        let before = index - all.len();
        all.extend(valid.by_ref().take(before));
        all.push(rejected(problem));
    }
    all.extend(valid);
    all
}

/// Converts the confirm of a message.
pub(super) fn outcome(confirmed: &Confirmed) -> pb::Outcome {
    let confirm = match confirmed.confirm {
        Confirm::Memory => pb::ConfirmLevel::Memory,
        Confirm::Written => pb::ConfirmLevel::Written,
        Confirm::Committed => pb::ConfirmLevel::Committed,
    };
    pb::Outcome {
        id: confirmed.id.to_string(),
        confirm: confirm.into(),
        queues: confirmed.queues,
        duplicate: confirmed.duplicate,
        error: None,
    }
}

fn rejected(problem: &Problem) -> pb::Outcome {
    pb::Outcome { error: Some(status::error(problem)), ..pb::Outcome::default() }
}
