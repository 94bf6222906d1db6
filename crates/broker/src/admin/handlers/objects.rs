//! Checks, shows and deletes a queue, topic, exchange or subscriber, and declares namespaces.

use super::queues;
use crate::admin::convert::object;
use crate::admin::list::Item;
use crate::admin::request::Resource;
use crate::admin::router::merged::Entry;
use crate::error::Refused;
use crate::session::Session;
use courant_engine::{QueueCounts, Refusal, Topology};
use courant_wire::admin::Answer;

pub(super) async fn declare_namespace(session: &mut Session, name: &str) -> Result<(), Refused> {
    let declared = session.change(Topology::DeclareNamespace(name)).await;
    declared.map_err(|refusal| Refused::about(refusal, name))
}

pub(super) async fn delete(
    session: &mut Session,
    what: Resource<'_>,
    if_empty: bool,
    if_unused: bool,
) -> Result<(), Refused> {
    if let Resource::Topic(name) = what
        && Box::pin(session.is_other_than_topic(name)).await.map_err(|it| Refused::at(what, it))?
    {
        let sentence = format!(
            "cannot delete topic {name:?}: that name belongs to an exchange that is not a topic. \
             Check the name, or delete it as an exchange"
        );
        return Err(Refused { refusal: Refusal::NoSuchTopic, sentence });
    }
    let deleted = match what {
        Resource::Subscriber(topic, name) => {
            session.delete_subscriber(topic, name, (if_empty, if_unused)).await
        }
        Resource::Queue(name) => {
            session.change(Topology::DeleteQueue { name, if_empty, if_unused }).await
        }
        Resource::Topic(name) | Resource::Exchange(name) => {
            session.change(Topology::DeleteExchange { name, if_unused }).await
        }
    };
    deleted.map_err(|refusal| Refused::at(what, refusal))
}

/// Verifies that an object exists. Returns its counts if it has a queue.
pub(super) async fn check(
    session: &mut Session,
    what: Resource<'_>,
) -> Result<Option<QueueCounts>, Refused> {
    let found = match what {
        Resource::Topic(name) | Resource::Exchange(name) => {
            session.routed().inspect_exchange(name).await.map(|()| None)
        }
        _ => session.routed().inspect(&what.queue_name()?).await.map(Some),
    };
    found.map_err(|refusal| lookup_error(what, refusal))
}

pub(super) async fn show(session: &mut Session, what: Resource<'_>) -> Result<Item, Refused> {
    if let Resource::Topic(name) | Resource::Exchange(name) = what {
        let found = session.routed().exchange(name).await.map_err(|it| Refused::at(what, it))?;
        return Ok(Item::Exchange(name.to_owned(), found));
    }
    let name = match what {
        Resource::Queue(name) => queues::current_name(session, name).await,
        _ => what.queue_name()?,
    };
    let found = session.routed().queue(&name).await.map_err(|it| lookup_error(what, it))?;
    Ok(Item::Queue(name.into_owned(), Box::new(found)))
}

/// Like [`show`], with the object's policies and the user's permissions.
pub(super) async fn describe(session: &mut Session, what: Resource<'_>) -> Result<Answer, Refused> {
    let item = show(session, what).await?;
    let Entry { item, details } = session.describe(item).await?;
    let view = session.view()?;
    Ok(match item {
        Item::Queue(name, it) => Answer::Queue(object::queue(name, &it, details, &view).into()),
        Item::Exchange(name, it) => {
            Answer::Exchange(object::exchange(name, &it, details, &view).into())
        }
        _ => Answer::Done,
    })
}

fn lookup_error(what: Resource<'_>, refusal: Refusal) -> Refused {
    match (what, refusal) {
        (Resource::Subscriber(..), Refusal::NoSuchQueue) => {
            Refused::at(what, Refusal::NoSuchSubscriber)
        }
        _ => Refused::at(what, refusal),
    }
}
