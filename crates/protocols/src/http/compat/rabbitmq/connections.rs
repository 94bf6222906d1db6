//! Connections, channels and consumers.
//!
//! The broker reports the sums of a connection's channels, so each connection has one channel here.

use std::collections::HashMap;

use axum::Json;
use axum::http::StatusCode;
use courant::{
    Collection, Item, Listening, Resource, Session, SessionId, SessionReport, Settling,
    SubscriptionReport,
};
use serde_json::{Value, json};

use super::listing::{Listing, Scope, all};
use super::{Answer, NODE, Reply, Status};
use crate::http::caller::Caller;
use crate::http::input::Path;
use crate::http::problem::{Problem, not_found};

/// A connection and its virtual host.
type Connection = (String, SessionReport);

/// Returns a name that no other connection has had since the broker started.
fn name_of(protocol: &str, SessionId(key): SessionId) -> String {
    format!("{protocol}-{}.{}", key.index, key.generation)
}

fn name(report: &SessionReport) -> String {
    name_of(report.client.door, report.listed.id)
}

fn channel_name(connection: &str) -> String {
    format!("{connection} (1)")
}

fn peer_host(report: &SessionReport) -> String {
    report.client.source.map(|source| source.to_string()).unwrap_or_default()
}

/// Returns the connections of a namespace that the session may see.
pub(super) async fn reports(session: &mut Session) -> Result<Vec<SessionReport>, Problem> {
    let found = all(session, Collection::Sessions, None).await?;
    let reports = found.into_iter().filter_map(|entry| match entry.item {
        Item::Session(report) => Some(report),
        _ => None,
    });
    Ok(reports.collect())
}

async fn connections(caller: &Caller, scope: &Scope) -> Result<Vec<Connection>, Problem> {
    let mut found = Vec::new();
    for vhost in scope.vhosts(caller).await? {
        let reports = reports(&mut caller.session_in(&vhost)?).await?;
        found.extend(reports.into_iter().map(|report| (vhost.clone(), report)));
    }
    Ok(found)
}

async fn find(caller: &Caller, wanted: &str) -> Result<Connection, Problem> {
    let mut all = connections(caller, &Scope(None)).await?.into_iter();
    all.find(|(_, report)| name(report) == wanted).ok_or_else(|| not_found("connection", wanted))
}

fn render((vhost, report): &Connection) -> Value {
    let protocol = match report.client.door {
        "amqp" => "AMQP 0-9-1",
        "mqtt" => "MQTT",
        other => other,
    };
    json!({
        "name": name(report),
        "vhost": vhost,
        "node": NODE,
        "user": report.listed.user,
        "type": "network",
        "protocol": protocol,
        "state": if report.is_stalled { "flow" } else { "running" },
        "channels": 1,
        "connected_at": report.since_ms,
        "peer_host": peer_host(report),
        "peer_port": 0,
        "send_pend": report.bytes,
        "user_provided_name": report.client.id,
        "client_properties": {"connection_name": report.client.id},
    })
}

fn render_channel((vhost, report): &Connection) -> Value {
    json!({
        "name": channel_name(&name(report)),
        "number": 1,
        "vhost": vhost,
        "node": NODE,
        "user": report.listed.user,
        "state": if report.is_stalled { "flow" } else { "running" },
        "consumer_count": report.listed.subscriptions,
        "messages_unacknowledged": report.listed.open,
        "message_stats": {"publish": report.published, "ack": report.settled},
        "connection_details":
            {"name": name(report), "peer_host": peer_host(report), "peer_port": 0},
    })
}

pub(super) async fn list(caller: Caller, scope: Scope, listing: Listing) -> Reply {
    listing.values(connections(&caller, &scope).await?.iter().map(render).collect())
}

pub(super) async fn show(caller: Caller, Path(name): Path<String>, listing: Listing) -> Answer {
    Ok(Json(listing.select(render(&find(&caller, &name).await?))))
}

pub(super) async fn close(caller: Caller, Path(name): Path<String>) -> Status {
    let all = connections(&caller, &Scope(None)).await?;
    // A user without the permission is denied even if the connection is unknown.
    let (session, id) = match all.iter().find(|(_, report)| self::name(report) == name) {
        Some((vhost, _)) => (Some(caller.session_in(vhost)?), name.rsplit('-').next()),
        None => (caller.any_session()?, None),
    };
    if let Some(mut session) = session
        && session.close_any_connection(id.unwrap_or_default()).await?
    {
        return Ok(StatusCode::NO_CONTENT);
    }
    Err(not_found("connection", &name))
}

pub(super) async fn list_channels(caller: Caller, scope: Scope, listing: Listing) -> Reply {
    listing.values(connections(&caller, &scope).await?.iter().map(render_channel).collect())
}

pub(super) async fn channels_of(caller: Caller, Path(name): Path<String>, list: Listing) -> Reply {
    list.values(vec![render_channel(&find(&caller, &name).await?)])
}

pub(super) async fn show_channel(caller: Caller, Path(name): Path<String>) -> Answer {
    let connection = name.strip_suffix(&channel_name(""));
    let connection = connection.ok_or_else(|| not_found("channel", &name))?;
    Ok(Json(render_channel(&find(&caller, connection).await?)))
}

/// Returns the consumers of a virtual host or of one queue, each with the name of its queue.
pub(super) async fn consumers(
    session: &mut Session,
    vhost: &str,
    queue: Option<&str>,
) -> Result<Vec<(String, Value)>, Problem> {
    let found = all(session, Collection::Subscriptions, queue.map(Resource::Queue)).await?;
    let reports = if found.is_empty() { Vec::new() } else { reports(session).await? };
    let by_id: HashMap<_, _> = reports.iter().map(|report| (report.listed.id, report)).collect();
    let consumers = found.iter().filter_map(|entry| match &entry.item {
        Item::Subscription(it) => render_consumer(vhost, it, by_id.get(&it.session).copied()),
        _ => None,
    });
    Ok(consumers.collect())
}

fn render_consumer(
    vhost: &str,
    report: &SubscriptionReport,
    connection: Option<&SessionReport>,
) -> Option<(String, Value)> {
    let Listening::Queue(listed) = &report.listening else { return None };
    let connection_name = name_of(report.door, report.session);
    let consumer = json!({
        "consumer_tag": String::from_utf8_lossy(report.name.as_deref().unwrap_or_default()),
        "queue": {"name": listed.queue.as_str(), "vhost": vhost},
        "ack_required": listed.settling == Settling::Manual,
        "prefetch_count": u16::try_from(listed.credit).unwrap_or(0),
        "exclusive": false,
        "active": true,
        "activity_status": "up",
        "arguments": {},
        "channel_details": {
            "name": channel_name(&connection_name),
            "number": 1,
            "connection_name": connection_name,
            "node": NODE,
            "user": connection.map_or("", |it| it.listed.user.as_str()),
            "peer_host": connection.map(peer_host).unwrap_or_default(),
            "peer_port": 0,
        },
    });
    Some((listed.queue.to_string(), consumer))
}

pub(super) async fn list_consumers(caller: Caller, scope: Scope, listing: Listing) -> Reply {
    let mut found = Vec::new();
    for vhost in scope.vhosts(&caller).await? {
        found.extend(consumers(&mut caller.session_in(&vhost)?, &vhost, None).await?);
    }
    listing.items(found, |(queue, _)| queue, |(_, consumer)| consumer.clone())
}
