//! Virtual hosts, which are namespaces.

use axum::Json;
use axum::http::StatusCode;
use courant::{
    AdminAnswer, AdminRequest, BindingRule, Collection, Item, Refusal, Resource, Session,
    SessionId, Target,
};
use serde_json::{Value, json};

use super::error::declared;
use super::fields::Fields;
use super::listing::{Listing, Scope, all, merge};
use super::members::{Members, name_of};
use super::queues::{self, Conditions, Totals};
use super::{Answer, Reply, Status, connections, exchanges, limits, users};
use crate::amqp::vhost;
use crate::http::caller::Caller;
use crate::http::input::Path;
use crate::http::problem::Problem;

async fn render(caller: &Caller, members: &Members, name: &str) -> Result<Value, Problem> {
    let (mut totals, mut session) = (Totals::default(), caller.session_in(name)?);
    totals.add_vhost(&mut session).await?;
    let mut metadata = json!({"description": "", "tags": []});
    merge(&mut metadata, vhost::metadata(&session).into());
    let states = members
        .nodes()
        .iter()
        .map(|it| (name_of(&it.address), if it.online { "running" } else { "nodedown" }));
    let mut object = json!({
        "name": name,
        "description": metadata["description"],
        "tags": metadata["tags"],
        "default_queue_type": metadata["default_queue_type"].as_str().unwrap_or("undefined"),
        "tracing": metadata.get("tracing").is_some(),
        "metadata": metadata,
        "cluster_state": states.collect::<Value>(),
        "message_stats": totals.message_stats(),
    });
    merge(&mut object, totals.backlog());
    Ok(object)
}

pub(super) async fn list(caller: Caller, members: Members, listing: Listing) -> Reply {
    let mut found = Vec::new();
    for name in Scope(None).vhosts(&caller).await? {
        found.push(render(&caller, &members, &name).await?);
    }
    listing.values(found)
}

pub(super) async fn show(
    caller: Caller,
    members: Members,
    Path(name): Path<String>,
    listing: Listing,
) -> Answer {
    Ok(Json(listing.select(render(&caller, &members, &name).await?)))
}

/// Lists a type of object that no virtual host has.
pub(super) async fn nothing(caller: Caller, Scope(name): Scope, listing: Listing) -> Reply {
    caller.session_in(&name.unwrap_or_default())?;
    listing.values(Vec::new())
}

/// Creates a virtual host or updates its metadata. Returns true if it is new.
pub(super) async fn create(caller: &Caller, name: &str, fields: &Fields) -> Result<bool, Problem> {
    let is_new = caller.principal().may_enter(name) && caller.session_in(name).is_err();
    if let Some(mut session) = caller.any_session()? {
        vhost::declare(&mut session, name, &fields.0).await?;
    } else {
        // The user's only virtual host may have been deleted.
        let mut session = caller.session_in_deleted(name)?;
        vhost::declare(session.session(), name, &fields.0).await?;
    }
    Ok(is_new)
}

pub(super) async fn declare(caller: Caller, Path(name): Path<String>, fields: Fields) -> Status {
    create(&caller, &name, &fields).await.map(declared)
}

/// Deletes a virtual host with its contents, and closes its connections. `/` is only emptied.
pub(super) async fn delete(caller: Caller, Path(name): Path<String>) -> Status {
    let found = caller.session_in(&name);
    if found.as_ref().is_err_and(|it| it.number == Refusal::NoSuchNamespace.number()) {
        // An earlier request may have failed after it stored the deletion.
        let deleted = caller.session_in_deleted(&name);
        if let Ok(mut deleted) = deleted {
            remove(deleted.session(), &name).await?;
        }
    }
    let mut session = found?;
    session.permit_namespace_deletion()?;
    if vhost::metadata(&session).contains_key(vhost::LIMITS) {
        limits::permit(&session)?;
    }
    if name != "/" {
        users::clear_vhost(&caller, &name).await?;
    }
    remove(&mut session, &name).await
}

async fn remove(session: &mut Session, name: &str) -> Status {
    session.permit_namespace_deletion()?;
    // Listing the connections requires the same permission as this request.
    session.admin(AdminRequest::Stats).await?;
    // The contents go first, so that a request that fails halfway can be repeated.
    empty(session).await?;
    match session.delete_namespace().await {
        // During a rolling upgrade, the empty namespace remains. The broker logs a warning.
        Err(it) if it.refusal == Refusal::ClusterConflict => {}
        deleted => deleted?,
    }
    if name != "/" {
        for report in connections::reports(session).await? {
            let SessionId(key) = report.listed.id;
            session.close_any_connection(&format!("{}.{}", key.index, key.generation)).await?;
        }
        // Clients may have declared their queues again in the meantime.
        empty(session).await?;
        session.delete_mqtt_state().await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn empty(session: &mut Session) -> Result<(), Problem> {
    while let AdminAnswer::Pushes(pushes, _) =
        session.admin(AdminRequest::ListPushes(None, 100)).await?
        && !pushes.is_empty()
    {
        for push in pushes {
            session.admin(AdminRequest::DeletePush(&push.name)).await?;
        }
    }
    let schedules = all(session, Collection::Schedules, None).await?;
    let bindings = all(session, Collection::Bindings, None).await?;
    let queues = queues::of_vhost(session).await?;
    let exchanges = all(session, Collection::Exchanges, None).await?;
    let delete = |what| Conditions::default().delete(what);
    let mut requests = Vec::new();
    for entry in schedules.iter().chain(&bindings).chain(&exchanges) {
        match &entry.item {
            Item::Schedule(schedule) => requests.push(AdminRequest::EndSchedule(&schedule.name)),
            // The built-in exchanges remain, and would keep the bindings between them.
            Item::Binding(it) if matches!(it.target, Target::Exchange(_)) => {
                let [from, to] = [&it.exchange, &it.to].map(|it| Resource::Exchange(it.as_str()));
                requests.push(AdminRequest::Unbind(from, to, BindingRule::Key(&it.key)));
            }
            Item::Exchange(name, _) if !exchanges::is_built_in(name) => {
                requests.push(delete(Resource::Exchange(name)));
            }
            _ => {}
        }
    }
    let shared = queues.iter().filter(|(_, queue, _)| !queue.policies.exclusive);
    requests.extend(shared.map(|(name, ..)| delete(Resource::Queue(name))));
    for request in requests {
        // One deletion can cause others, such as that of an auto-delete exchange.
        match session.admin(request).await.map_err(Problem::from) {
            Err(problem) if problem.status() != StatusCode::NOT_FOUND => return Err(problem),
            _ => {}
        }
    }
    for rule in session.policies()? {
        session.delete_policy(&rule.name, rule.is_operator).await?;
    }
    Ok(())
}
