//! Purges, removes, moves, redrives, rewinds and forks the messages of a queue.

use crate::admin::convert::{input, object};
use crate::admin::redrive::{Died, RedriveRequest};
use crate::admin::request::{AdminAnswer, Resource};
use crate::error::Refused;
use crate::message::destination::Destination;
use crate::session::Session;
use courant_engine::{MessageId, Refusal, Since};
use courant_wire::admin::{Answer, Moved, NotMoved, Redrive, Redriven, RedrivenTo};

pub(super) async fn purge(session: &mut Session, queue: &str) -> Result<u64, Refused> {
    session.purge(queue).await.map_err(|refusal| Refused::about(refusal, queue))
}

pub(super) async fn remove(
    session: &mut Session,
    queue: &str,
    ids: &[MessageId],
) -> Result<AdminAnswer, Refused> {
    let results = session.cancel_messages(queue, ids).await;
    session.moved(("remove", queue), ids, results).await
}

pub(super) async fn move_to(
    session: &mut Session,
    queue: &str,
    ids: &[MessageId],
    to: Option<Destination<'_>>,
) -> Result<AdminAnswer, Refused> {
    let results = session.move_messages(queue, ids, to).await;
    session.moved(("move", queue), ids, results).await
}

pub(super) async fn redrive(session: &mut Session, wanted: &Redrive) -> Result<Answer, Refused> {
    let ids = wanted.ids.as_deref().map(input::ids).transpose()?;
    let mut request = RedriveRequest::new(&wanted.queue);
    request.died = Died {
        queue: input::original_queue(wanted.from.as_deref())?,
        cause: wanted.cause.as_deref(),
        error: wanted.error.as_deref(),
    };
    request.to = wanted.to.as_deref().map(|to| input::destination(to, b"")).transpose()?;
    (request.messages, request.rate) = (ids.as_deref(), wanted.rate);
    (request.is_dry_run, request.waits) = (wanted.dry_run, wanted.wait);
    let done = session.run_redrive(&request).await?;
    Ok(answer(session, done))
}

/// Converts the result of a removal, a move or a redrive.
pub(super) fn answer(session: &Session, done: AdminAnswer) -> Answer {
    match done {
        AdminAnswer::Moved(moved, failed) => {
            if failed.iter().any(|(_, refusal)| *refusal == Refusal::NotAllowed) {
                // The answer lists each message. This counts and logs the denial.
                let _ = session.reporter().denial();
            }
            let refused = failed.into_iter().map(|(id, refusal)| NotMoved {
                id: object::message_id(id),
                number: refusal.number(),
                name: refusal.name().to_owned(),
            });
            Answer::Moved(Moved { moved, refused: refused.collect() })
        }
        AdminAnswer::Redriven(chosen, worker) => {
            let to = chosen.to.into_iter();
            let to =
                to.map(|(name, messages)| RedrivenTo { to: format!("queue:{name}"), messages });
            let messages = chosen.messages.len() as u64;
            Answer::Redriven(Redriven { messages, to: to.collect(), worker })
        }
        _ => Answer::Done,
    }
}

pub(super) async fn rewind(
    session: &mut Session,
    what: Resource<'_>,
    since: Since,
    is_dry_run: bool,
) -> Result<u64, Refused> {
    let queue = what.queue_name()?;
    let count = if is_dry_run {
        session.preview_rewind(&queue, since).await
    } else {
        session.rewind(&queue, since).await
    };
    count.map_err(|refusal| Refused::at(what, refusal))
}

pub(super) async fn fork(
    session: &mut Session,
    what: Resource<'_>,
    since: Since,
    name: &str,
) -> Result<u64, Refused> {
    session.fork(&what.queue_name()?, since, name).await.map_err(|refusal| match refusal {
        Refusal::QueueExists | Refusal::BadName | Refusal::ReservedName => {
            Refused::about(refusal, name)
        }
        Refusal::CrossShard => {
            Refused::about(refusal, &format!("{} and its fork {name}", what.name()))
        }
        refusal => Refused::at(what, refusal),
    })
}
