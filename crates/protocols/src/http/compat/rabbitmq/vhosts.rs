//! Virtual hosts, which are namespaces.

use axum::Json;
use axum::http::StatusCode;
use courant::{AdminRequest, Collection, Item, Resource};
use serde_json::{Value, json};

use super::error::declared;
use super::fields::Fields;
use super::listing::{Listing, Scope, all, merge};
use super::queues::{self, Conditions, Totals};
use super::{Answer, NODE, Reply, Status, exchanges};
use crate::http::caller::Caller;
use crate::http::input::Path;
use crate::http::problem::Problem;

async fn render(caller: &Caller, name: &str) -> Result<Value, Problem> {
    let mut totals = Totals::default();
    totals.add_vhost(&mut caller.session_in(name)?).await?;
    let mut object = json!({
        "name": name,
        "description": "",
        "tags": [],
        "metadata": {"description": "", "tags": []},
        "default_queue_type": "undefined",
        "tracing": false,
        "cluster_state": {NODE: "running"},
        "message_stats": totals.activity.render(),
    });
    merge(&mut object, totals.backlog.render());
    Ok(object)
}

pub(super) async fn list(caller: Caller, listing: Listing) -> Reply {
    let mut found = Vec::new();
    for name in Scope(None).vhosts(&caller).await? {
        found.push(render(&caller, &name).await?);
    }
    listing.values(found)
}

pub(super) async fn show(caller: Caller, Path(name): Path<String>, listing: Listing) -> Answer {
    Ok(Json(listing.select(render(&caller, &name).await?)))
}

/// Creates a virtual host unless it exists. Returns true if it is new.
pub(super) async fn create(caller: &Caller, name: &str) -> Result<bool, Problem> {
    let is_new = !Scope(None).vhosts(caller).await?.iter().any(|vhost| vhost == name);
    let mut session = caller.any_session()?.map_or_else(|| caller.session(), Ok)?;
    session.admin(AdminRequest::DeclareNamespace(name)).await?;
    Ok(is_new)
}

pub(super) async fn declare(caller: Caller, Path(name): Path<String>, _: Fields) -> Status {
    create(&caller, &name).await.map(declared)
}

/// Deletes the contents of a virtual host. The broker cannot delete the namespace itself.
pub(super) async fn delete(caller: Caller, Path(name): Path<String>) -> Status {
    let mut session = caller.session_in(&name)?;
    // These two calls require `configure` and `inspect` on the whole namespace.
    session.admin(AdminRequest::DeclareNamespace(&name)).await?;
    session.admin(AdminRequest::Stats).await?;
    let schedules = all(&mut session, Collection::Schedules, None).await?;
    let queues = queues::of_vhost(&mut session).await?;
    let exchanges = all(&mut session, Collection::Exchanges, None).await?;
    let delete = |what| Conditions::default().delete(what);
    let mut requests = Vec::new();
    for entry in schedules.iter().chain(&exchanges) {
        match &entry.item {
            Item::Schedule(schedule) => requests.push(AdminRequest::EndSchedule(&schedule.name)),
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
    Ok(StatusCode::NO_CONTENT)
}
