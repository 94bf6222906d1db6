//! Declares and changes queues and durable subscribers.

use crate::admin::convert::settings::Change;
use crate::admin::request::Resource;
use crate::error::Refused;
use crate::session::Session;
use courant_engine::collections::OrderBy as _;
use courant_engine::internal::role::subscriber_queue;
use courant_engine::{PolicyValue, QueuePolicies, Refusal, Topology};
use std::borrow::Cow;

/// Declares a queue and returns its name. If `name` is empty, the broker generates one.
pub(super) async fn declare(
    session: &mut Session,
    name: &str,
    settings: &QueuePolicies,
) -> Result<String, Refused> {
    match session.declare_queue_with(name, settings).await {
        Ok(declared) => Ok(declared),
        Err(refusal) if name.is_empty() => Err(settings_error(refusal, "queue:", settings)),
        Err(refusal) => Err(declaration_error(session, refusal, name, settings).await),
    }
}

/// Declares a durable subscriber and returns the name of its queue.
pub(super) async fn declare_subscriber(
    session: &mut Session,
    topic: &str,
    name: &str,
    settings: &QueuePolicies,
) -> Result<String, Refused> {
    let queue = subscriber_queue(topic, name);
    match session.declare_subscriber_with(topic, b"", name, settings).await {
        Ok(()) => Ok(queue),
        Err(refusal @ Refusal::NoSuchExchange) => Err(Refused::at(Resource::Topic(topic), refusal)),
        Err(refusal) => Err(declaration_error(session, refusal, &queue, settings).await),
    }
}

pub(super) async fn change(
    session: &mut Session,
    name: &str,
    changes: Vec<Change>,
) -> Result<(), Refused> {
    let name = &*current_name(session, name).await;
    let old = session.routed().queue(name).await.map_err(|it| Refused::about(it, name))?.policies;
    let (was_durable, was_exclusive) = (old.durable, old.exclusive);
    let sets_paused = changes.iter().any(|(setting, _)| setting.name == "paused");
    let new = changed(old, changes).map_err(|refusal| Refused::about(refusal, name))?;
    if new.durable != was_durable || new.exclusive != was_exclusive {
        let sentence = format!(
            "cannot change the durable or exclusive setting of queue {name:?}. Create another \
             queue and move the messages to it"
        );
        return Err(Refused { refusal: Refusal::PolicyConflict, sentence });
    }
    let done = session.change(Topology::ChangeQueue(name, &new)).await;
    done.map_err(|refusal| settings_error(refusal, name, &new))?;
    if sets_paused && !new.paused {
        check_resumed(session, name).await?;
    }
    Ok(())
}

/// Resolves `mqtt/ID`, the former name of the queue of an MQTT session. Other names stay the same.
pub(super) async fn current_name<'a>(session: &mut Session, name: &'a str) -> Cow<'a, str> {
    session.session_queue(Some(Resource::Queue(name))).await.map_or(name.into(), Cow::Owned)
}

/// Applies changes to queue settings.
fn changed(mut all: QueuePolicies, mut changes: Vec<Change>) -> Result<QueuePolicies, Refusal> {
    // The ranges of some settings depend on the type.
    changes.order_by_key(|(setting, _)| setting.name != "queue_type");
    for (setting, value) in changes {
        // Resuming a queue must not exempt it from a policy that pauses queues.
        match value.filter(|it| setting.name != "paused" || *it != PolicyValue::Number(0)) {
            Some(value) => setting.set(&mut all, value).map_err(|_| Refusal::BadPolicy)?,
            None => setting.reset(&mut all),
        }
        setting.mark_changed(&mut all);
    }
    Ok(all)
}

/// Fails if a queue is still paused, which a policy causes.
async fn check_resumed(session: &mut Session, name: &str) -> Result<(), Refused> {
    let applied = session.routed().applied_policies(name).await.ok();
    let paused = applied.filter(|it| it.settings.paused);
    let Some(policy) = paused.as_ref().and_then(|it| it.sources.get("paused")) else {
        return Ok(());
    };
    let policy = &policy.name;
    let sentence = format!(
        "cannot resume queue {name:?}: the policy {policy:?} pauses it. Change or delete that \
         policy"
    );
    Err(Refused { refusal: Refusal::PolicyConflict, sentence })
}

/// Returns the error for a failed declaration, naming the setting that differs, if any.
async fn declaration_error(
    session: &mut Session,
    refusal: Refusal,
    name: &str,
    settings: &QueuePolicies,
) -> Refused {
    if refusal != Refusal::DeclaredOtherwise {
        return settings_error(refusal, name, settings);
    }
    let option = session.routed().difference(name, settings).await;
    Refused::declared_otherwise(Resource::Queue(name), option)
}

fn settings_error(refusal: Refusal, name: &str, settings: &QueuePolicies) -> Refused {
    match settings.contradiction() {
        Some(sentence) if refusal == Refusal::BadPolicy => {
            // This combination has always been reported as out of range.
            let is_old = settings.exclusive && settings.durable;
            let refusal = if is_old { refusal } else { Refusal::PolicyConflict };
            Refused { refusal, sentence: format!("{name}: {sentence}") }
        }
        _ => Refused::about(refusal, name),
    }
}
