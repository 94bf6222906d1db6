//! Reads from all shards, explains why messages wait, and closes connections.

use super::{lists, queues};
use crate::admin::convert::{input, object};
use crate::admin::explain::Finding;
use crate::admin::follow::Purpose;
use crate::admin::overview::SortBy;
use crate::admin::request::Resource;
use crate::admin::router::merged::Merged;
use crate::admin::router::merged::calls::CountOutcomes;
use crate::error::Refused;
use crate::message::destination::Destination;
use crate::session::Session;
use crate::session::call::Call as _;
use courant_engine::{MessageId, Refusal};
use courant_wire::admin::{self as model, Answer, FoundMessage, Request};

/// The default number of queues in an overview.
const QUEUES_SHOWN: usize = 20;

/// Runs a request that reads from all shards, and notes those that do not respond.
pub(super) async fn read(
    session: &mut Session,
    request: &Request,
) -> Result<Merged<Answer>, Refused> {
    match request {
        Request::List(list) => Box::pin(lists::page(session, list)).await,
        Request::Stats => {
            let stats = session.merged_stats().await?;
            // Shards that have not responded would only delay the result again.
            let memory =
                if stats.missing.is_empty() { session.memory_counters().await } else { Vec::new() };
            Ok(stats.map(|stats| {
                let counters = stats.iter().map(|(name, value)| (name.to_owned(), value));
                Answer::Stats { counters: counters.chain(memory).collect() }
            }))
        }
        Request::Overview { sort, count } => {
            let (sort, count) = (sort_key(sort.as_deref())?, count.unwrap_or(QUEUES_SHOWN));
            let merged = Box::pin(session.merged_overview(sort, count)).await?;
            Ok(merged.map(|(it, top)| Answer::Overview(Box::new(object::overview(it, &top)))))
        }
        _ => Err(Refused::bad_option("partial applies only to list, stats and overview")),
    }
}

pub(super) async fn outcomes(session: &mut Session) -> Result<Answer, Refused> {
    let mut sums = session.router.call(CountOutcomes).await??;
    for (_, part) in session.router.gather(CountOutcomes.request()).await {
        sums.iter_mut().zip(part??).for_each(|(sum, more)| *sum += more);
    }
    let names = ["acked", "failed", "redelivered"].map(String::from);
    Ok(Answer::Stats { counters: names.into_iter().zip(sums).collect() })
}

fn sort_key(word: Option<&str>) -> Result<SortBy, Refused> {
    let Some(word) = word else { return Ok(SortBy::Ready) };
    let found = SortBy::ALL.into_iter().find(|(name, _)| *name == word);
    found.map(|(_, sort)| sort).ok_or_else(|| {
        let names = SortBy::ALL.map(|(name, _)| name).join(", ");
        Refused::bad_option(format!("cannot sort by {word:?}; use one of {names}"))
    })
}

pub(super) async fn explain(
    session: &mut Session,
    target: &str,
    message: Option<&str>,
    key: &str,
) -> Result<Answer, Refused> {
    let found = if target.is_empty() && message.is_none() {
        Box::pin(session.explain_broker()).await?
    } else if let Resource::Queue(name) = input::resource(target, None)? {
        let found = explain_queue(session, name, message.map(input::id).transpose()?).await;
        match (found, message) {
            (Err(it), Some(id)) if it.refusal == Refusal::NoSuchMessage => {
                follow(session, id).await?
            }
            (found, _) => found?,
        }
    } else {
        explain_publishing(session, input::destination(target, key.as_bytes())?).await?
    };
    let finding = |Finding { sentence, command }| model::Finding { sentence, command };
    Ok(Answer::Findings { findings: found.into_iter().map(finding).collect() })
}

/// Explains a message that has moved on, or fails with its outcome.
async fn follow(session: &mut Session, id: &str) -> Result<Vec<Finding>, Refused> {
    let status = Box::pin(session.message_status(id, None, Purpose::Status)).await?;
    let Some(FoundMessage { queue, listed, .. }) = status.copies.first() else {
        let (state, advice) = (status.state, "`courant status` shows its events");
        let sentence = format!("message {id} is in no queue, and its state is {state}; {advice}");
        return Err(Refused { refusal: Refusal::NoSuchMessage, sentence });
    };
    let sentence = format!("The message is now in queue {queue}, with the ID {}.", listed.id);
    let rest = explain_queue(session, queue, Some(input::id(&listed.id)?)).await?;
    Ok([vec![Finding::new(sentence, "")], rest].concat())
}

pub(super) async fn explain_queue(
    session: &mut Session,
    name: &str,
    message: Option<MessageId>,
) -> Result<Vec<Finding>, Refused> {
    let name = &*queues::current_name(session, name).await;
    let found = match message {
        Some(id) => session.explain_message(name, id).await,
        None => session.explain_queue(name).await,
    };
    found.map_err(|refusal| Refused::about(refusal, name))
}

pub(super) async fn explain_publishing(
    session: &mut Session,
    to: Destination<'_>,
) -> Result<Vec<Finding>, Refused> {
    let name = to.name();
    session.routed().explain_publishing(to).await.map_err(|refusal| Refused::about(refusal, name))
}

/// Closes a connection, and fails if the namespace has none with this ID.
pub(super) async fn close_connection(session: &mut Session, id: &str) -> Result<(), Refused> {
    let error = |refusal| Refused::about(refusal, "");
    if session.close_any_connection(id).await.map_err(error)? {
        return Ok(());
    }
    let namespace = session.local().namespace_name().map_err(error)?;
    let sentence = format!(
        "connection {id:?} does not exist in namespace {:?}. It may have closed already.",
        namespace.as_str()
    );
    Err(Refused { refusal: Refusal::BadName, sentence })
}
