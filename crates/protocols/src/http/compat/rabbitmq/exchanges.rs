//! Exchanges.

use axum::Json;
use axum::http::StatusCode;
use courant::OrderBy as _;
use courant::{Collection, Entry, Item, Refusal, Resource, Session};
use serde_json::{Value, json};

use super::error::declared;
use super::fields::Fields;
use super::listing::{Listing, Scope, all, merge};
use super::queues::Conditions;
use super::{Answer, Reply, Status, translate};
use crate::amqp::STAND_IN;
use crate::http::caller::Caller;
use crate::http::input::{Names, Path, Query};
use crate::http::problem::Problem;

/// Returns the exchange that a name in a path refers to. The default exchange has the empty name.
pub(super) fn from_path(name: &str) -> &str {
    if name == "amq.default" { "" } else { name }
}

/// Returns true for the exchanges that every virtual host has.
pub(super) fn is_built_in(name: &str) -> bool {
    name.is_empty() || name.starts_with("amq.")
}

/// The exchanges that the broker creates when they are first used, and the default exchange.
const BUILT_IN: [(&str, &str); 6] = [
    ("", "direct"),
    ("amq.direct", "direct"),
    ("amq.fanout", "fanout"),
    ("amq.headers", "headers"),
    ("amq.match", "headers"),
    ("amq.topic", "topic"),
];

/// Creates a built-in exchange if it has not been used yet.
pub(super) async fn provide(session: &mut Session, name: &str) -> Result<(), Problem> {
    if session.routed().has_exchange(name).await {
        return Ok(());
    }
    session.provide(name).await.map_err(|refusal| Problem::about(refusal, name))
}

/// Renders a built-in exchange that the broker has not created.
pub(super) async fn unused(session: &mut Session, vhost: &str, name: &str) -> Option<Value> {
    let kind = BUILT_IN.iter().find(|(it, _)| *it == name)?.1;
    let is_unused = name.is_empty()
        || session.routed().inspect_exchange(name).await == Err(Refusal::NoSuchExchange);
    is_unused.then(|| {
        json!({"name": name, "vhost": vhost, "type": kind, "durable": true, "auto_delete": false,
               "internal": false, "arguments": {}})
    })
}

fn render(vhost: &str, Entry { item, details, .. }: &Entry) -> Option<Value> {
    let Item::Exchange(name, exchange) = item else { return None };
    let mut object = json!({"name": name, "vhost": vhost});
    merge(&mut object, translate::exchange(exchange, details));
    Some(object)
}

/// Renders the exchanges of a virtual host that the session may inspect.
pub(super) async fn of_vhost(session: &mut Session, vhost: &str) -> Result<Vec<Value>, Problem> {
    let mut found = all(session, Collection::Exchanges, None).await?;
    found.retain(|it| matches!(&it.item, Item::Exchange(name, _) if !name.starts_with(STAND_IN)));
    let mut exchanges: Vec<_> = found.iter().filter_map(|entry| render(vhost, entry)).collect();
    for (name, _) in BUILT_IN {
        if name.is_empty() || exchanges.iter().all(|it| it["name"] != name) {
            let unused = unused(session, vhost, name).await;
            exchanges.splice(..0, unused);
        }
    }
    exchanges.order_by(|left, right| left["name"].as_str().cmp(&right["name"].as_str()));
    Ok(exchanges)
}

pub(super) async fn list(caller: Caller, scope: Scope, listing: Listing) -> Reply {
    let mut found = Vec::new();
    for vhost in scope.vhosts(&caller).await? {
        found.extend(of_vhost(&mut caller.session_in(&vhost)?, &vhost).await?);
    }
    listing.values(found)
}

pub(super) async fn show(caller: Caller, Path((vhost, name)): Names, listing: Listing) -> Answer {
    let mut session = caller.session_in(&vhost)?;
    if let Some(exchange) = unused(&mut session, &vhost, from_path(&name)).await {
        return Ok(Json(listing.select(exchange)));
    }
    let exchange = session.routed().exchange(&name).await;
    let exchange = exchange.map_err(|refusal| Problem::about(refusal, &name))?;
    let entry = session.describe(Item::Exchange(name, exchange)).await?;
    Ok(Json(listing.select(render(&vhost, &entry).ok_or(Refusal::Closing)?)))
}

pub(super) async fn declare(caller: Caller, Path((vhost, name)): Names, fields: Fields) -> Status {
    let mut session = caller.session_in(&vhost)?;
    provide(&mut session, &name).await?;
    translate::declare_exchange(&mut session, from_path(&name), &fields).await.map(declared)
}

pub(super) async fn delete(
    caller: Caller,
    Path((vhost, name)): Names,
    Query(conditions): Query<Conditions>,
) -> Status {
    let mut session = caller.session_in(&vhost)?;
    if is_built_in(&name) {
        let detail = format!("cannot delete exchange {name:?}: the prefix amq. is reserved");
        return Err(Problem::new(Refusal::ReservedName, detail));
    }
    session.admin(conditions.delete(Resource::Exchange(&name))).await?;
    Ok(StatusCode::NO_CONTENT)
}
