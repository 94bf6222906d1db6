//! Exchanges.

use axum::Json;
use axum::http::StatusCode;
use courant::{Collection, Item, Refusal, Resource, Session};
use serde_json::{Value, json};

use super::error::declared;
use super::fields::Fields;
use super::listing::{Listing, Scope, all, merge};
use super::queues::Conditions;
use super::{Answer, Reply, Status, translate};
use crate::amqp::STAND_IN;
use crate::http::caller::Caller;
use crate::http::input::{Path, Query};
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
    if session.has_exchange(name) {
        return Ok(());
    }
    session.provide(name).await.map_err(|refusal| Problem::about(refusal, name))
}

/// Renders a built-in exchange that the broker has not created.
pub(super) fn unused(session: &Session, vhost: &str, name: &str) -> Option<Value> {
    let (_, kind) = BUILT_IN.iter().find(|(it, _)| *it == name)?;
    (name.is_empty() || session.inspect_exchange(name) == Err(Refusal::NoSuchExchange)).then(|| {
        json!({"name": name, "vhost": vhost, "type": kind, "durable": true, "auto_delete": false,
               "internal": false, "arguments": {}})
    })
}

fn render(session: &Session, vhost: &str, name: &str, it: &courant::ListedExchange) -> Value {
    let mut object = json!({"name": name, "vhost": vhost});
    merge(&mut object, translate::exchange(session, name, it));
    object
}

/// Renders the exchanges of a virtual host that the session may inspect.
pub(super) async fn of_vhost(session: &mut Session, vhost: &str) -> Result<Vec<Value>, Problem> {
    let found = all(session, Collection::Exchanges, None).await?;
    let rendered = found.iter().filter_map(|item| match item {
        Item::Exchange(name, it) if !name.starts_with(STAND_IN) => {
            Some(render(session, vhost, name, it))
        }
        _ => None,
    });
    let unused = BUILT_IN.iter().filter_map(|(name, _)| unused(session, vhost, name));
    let mut exchanges: Vec<_> = unused.chain(rendered).collect();
    exchanges.sort_by(|left, right| left["name"].as_str().cmp(&right["name"].as_str()));
    Ok(exchanges)
}

pub(super) async fn list(caller: Caller, scope: Scope, listing: Listing) -> Reply {
    let mut found = Vec::new();
    for vhost in scope.vhosts(&caller).await? {
        found.extend(of_vhost(&mut caller.session_in(&vhost)?, &vhost).await?);
    }
    listing.values(found)
}

pub(super) async fn show(
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    listing: Listing,
) -> Answer {
    let session = caller.session_in(&vhost)?;
    if let Some(exchange) = unused(&session, &vhost, from_path(&name)) {
        return Ok(Json(listing.select(exchange)));
    }
    let exchange = session.exchange(&name).map_err(|refusal| Problem::about(refusal, &name))?;
    Ok(Json(listing.select(render(&session, &vhost, &name, &exchange))))
}

pub(super) async fn declare(
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    fields: Fields,
) -> Status {
    let mut session = caller.session_in(&vhost)?;
    provide(&mut session, &name).await?;
    translate::declare_exchange(&mut session, from_path(&name), &fields).await.map(declared)
}

pub(super) async fn delete(
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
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
