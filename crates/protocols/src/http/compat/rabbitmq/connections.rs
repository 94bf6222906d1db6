//! Connections, channels and consumers.
//!
//! A connection of a protocol other than AMQP is shown with one channel.

use std::collections::HashMap;

use axum::Json;
use axum::http::{Method, StatusCode};
use courant::{
    ChannelReport, Collection, Details, Item, Listening, Resource, Session, SessionId,
    SessionReport, Settling, SubscriptionReport,
};
use serde_json::{Value, json};

use super::listing::{Listing, Scope, all, merge};
use super::members::Members;
use super::{Answer, Reply, Status};
use crate::amqp::arguments::parsed;
use crate::http::caller::Caller;
use crate::http::input::Path;
use crate::http::problem::{Problem, not_found};
use crate::http::tags::Tag;

/// A connection and its virtual host.
pub(super) struct Connection {
    vhost: String,
    report: SessionReport,
    details: Details,
}

/// Returns a name that no other connection has had since the broker started.
fn name_of(protocol: &str, SessionId(key): SessionId) -> String {
    format!("{protocol}-{}.{}", key.index, key.generation)
}

fn name(report: &SessionReport) -> String {
    name_of(report.client.door, report.listed.id)
}

fn channel_name(connection: &str, number: u16) -> String {
    format!("{connection} ({number})")
}

fn peer_host(report: &SessionReport) -> String {
    report.client.source.map_or_default(|source| source.to_string())
}

/// Returns 0 if the port is unknown, because typed clients require a number.
fn peer_port(details: &Details) -> u64 {
    parsed(details.handshake.as_deref()).get("peer_port").and_then(Value::as_u64).unwrap_or(0)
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

/// Returns the connections that the caller may see. Those of other users require `monitoring`.
pub(super) async fn visible(caller: &Caller, scope: &Scope) -> Result<Vec<Connection>, Problem> {
    let tagged = caller.tagged();
    let sees_all = |vhost: &str| {
        tagged.as_ref().is_none_or(|it| Tag::Monitoring.is_held(it, &Method::GET, vhost))
    };
    let mut found = inspectable(caller, scope).await?;
    found.retain(|it| it.report.listed.user == caller.user() || sees_all(&it.vhost));
    Ok(found)
}

async fn inspectable(caller: &Caller, scope: &Scope) -> Result<Vec<Connection>, Problem> {
    let mut found = Vec::new();
    for vhost in scope.vhosts(caller).await? {
        for entry in all(&mut caller.session_in(&vhost)?, Collection::Sessions, None).await? {
            if let Item::Session(report) = entry.item {
                found.push(Connection { vhost: vhost.clone(), report, details: entry.details });
            }
        }
    }
    Ok(found)
}

/// Checks the tag for reading or deleting something that belongs to a user.
pub(super) fn permit(
    caller: &Caller,
    method: &Method,
    owner: &str,
    vhost: &str,
) -> Result<(), Problem> {
    let tag = if method.is_safe() { Tag::Monitoring } else { Tag::Administrator };
    let user = caller.tagged().filter(|_| owner != caller.user());
    tag.require(user.as_ref(), method, vhost).inspect_err(|_| caller.report_missing_tag(method))
}

async fn find(caller: &Caller, wanted: &str) -> Result<Connection, Problem> {
    let mut all = inspectable(caller, &Scope(None)).await?.into_iter();
    let found = all.find(|it| name(&it.report) == wanted);
    let found = found.ok_or_else(|| not_found("connection", wanted))?;
    permit(caller, &Method::GET, &found.report.listed.user, &found.vhost).map(|()| found)
}

impl Connection {
    pub(super) fn channel_count(&self) -> usize {
        if self.report.client.door == "amqp" { self.details.channels.len() } else { 1 }
    }

    fn render(&self, members: &Members) -> Value {
        let Self { vhost, report, details } = self;
        let protocol = match report.client.door {
            "amqp" => "AMQP 0-9-1",
            "mqtt" => "MQTT",
            other => other,
        };
        let flow = if report.is_stalled { "flow" } else { "running" };
        let mut object = json!({
            "name": name(report),
            "vhost": vhost,
            "node": members.own(),
            "user": report.listed.user,
            "type": "network",
            "protocol": protocol,
            "state": if details.is_blocked { "blocked" } else { flow },
            "channels": self.channel_count(),
            "connected_at": report.since_ms,
            "peer_host": peer_host(report),
            "peer_port": peer_port(details),
            "send_pend": report.bytes,
            "user_provided_name": report.client.id,
        });
        merge(&mut object, parsed(details.handshake.as_deref()).into());
        object["client_properties"]["connection_name"] = json!(report.client.id);
        if report.client.door == "mqtt" {
            object["client_properties"]["client_id"] = json!(report.client.id);
        }
        object
    }

    fn render_channels(&self, members: &Members) -> Vec<Value> {
        let Self { vhost, report, details } = self;
        let port = peer_port(details);
        let render = |channel: Option<&ChannelReport>| {
            let number = channel.map_or(1, |it| it.number);
            json!({
                "name": channel_name(&name(report), number),
                "number": number,
                "vhost": vhost,
                "node": members.own(),
                "user": report.listed.user,
                "state": if report.is_stalled { "flow" } else { "running" },
                "consumer_count": channel.map_or(report.listed.subscriptions, |it| it.consumers),
                "messages_unacknowledged": channel.map_or(report.listed.open, |it| it.unacked),
                "message_stats": {
                    "publish": channel.map_or(report.published, |it| it.published),
                    "ack": channel.map_or(report.settled, |it| it.settled),
                },
                "connection_details":
                    {"name": name(report), "peer_host": peer_host(report), "peer_port": port},
            })
        };
        (0..self.channel_count()).map(|index| render(details.channels.get(index))).collect()
    }

    /// Returns false if the connection has ended already.
    async fn close(&self, caller: &Caller) -> Result<bool, Problem> {
        permit(caller, &Method::DELETE, &self.report.listed.user, &self.vhost)?;
        let SessionId(key) = self.report.listed.id;
        let id = format!("{}.{}", key.index, key.generation);
        Ok(caller.session_in(&self.vhost)?.close_any_connection(&id).await?)
    }
}

pub(super) async fn list(
    caller: Caller,
    members: Members,
    scope: Scope,
    listing: Listing,
) -> Reply {
    listing.values(visible(&caller, &scope).await?.iter().map(|it| it.render(&members)).collect())
}

pub(super) async fn show(
    caller: Caller,
    members: Members,
    Path(name): Path<String>,
    listing: Listing,
) -> Answer {
    Ok(Json(listing.select(find(&caller, &name).await?.render(&members))))
}

pub(super) async fn close(caller: Caller, Path(name): Path<String>) -> Status {
    let all = inspectable(&caller, &Scope(None)).await?;
    let is_closed = if let Some(found) = all.iter().find(|it| self::name(&it.report) == name) {
        found.close(&caller).await?
    } else {
        permit_closing(&caller).await?;
        false
    };
    is_closed.then_some(StatusCode::NO_CONTENT).ok_or_else(|| not_found("connection", &name))
}

/// Denies a user who may not close connections, even if that user can see none.
async fn permit_closing(caller: &Caller) -> Result<(), Problem> {
    if let Some(mut session) = caller.any_session()? {
        session.close_any_connection("").await?;
    }
    Ok(())
}

async fn of_user(caller: &Caller, method: &Method, user: &str) -> Result<Vec<Connection>, Problem> {
    permit(caller, method, user, "")?;
    let mut found = if method.is_safe() {
        visible(caller, &Scope(None)).await?
    } else {
        inspectable(caller, &Scope(None)).await?
    };
    found.retain(|it| it.report.listed.user == user);
    Ok(found)
}

pub(super) async fn list_of_user(
    caller: Caller,
    members: Members,
    Path(user): Path<String>,
    listing: Listing,
) -> Reply {
    let found = of_user(&caller, &Method::GET, &user).await?;
    listing.values(found.iter().map(|it| it.render(&members)).collect())
}

pub(super) async fn close_of_user(caller: Caller, Path(user): Path<String>) -> Status {
    let found = of_user(&caller, &Method::DELETE, &user).await?;
    if found.is_empty() {
        permit_closing(&caller).await?;
    }
    for connection in found {
        connection.close(&caller).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn list_channels(
    caller: Caller,
    members: Members,
    scope: Scope,
    listing: Listing,
) -> Reply {
    let found = visible(&caller, &scope).await?;
    listing.values(found.iter().flat_map(|it| it.render_channels(&members)).collect())
}

pub(super) async fn channels_of(
    caller: Caller,
    members: Members,
    Path(name): Path<String>,
    list: Listing,
) -> Reply {
    list.values(find(&caller, &name).await?.render_channels(&members))
}

pub(super) async fn show_channel(
    caller: Caller,
    members: Members,
    Path(name): Path<String>,
) -> Answer {
    let (connection, _) = name.split_once(' ').ok_or_else(|| not_found("channel", &name))?;
    let mut channels = find(&caller, connection).await?.render_channels(&members).into_iter();
    channels.find(|it| it["name"] == name).map(Json).ok_or_else(|| not_found("channel", &name))
}

/// Returns the consumers of a virtual host or of one queue, each with the name of its queue.
pub(super) async fn consumers(
    session: &mut Session,
    members: &Members,
    vhost: &str,
    queue: Option<&str>,
) -> Result<Vec<(String, Value)>, Problem> {
    let found = all(session, Collection::Subscriptions, queue.map(Resource::Queue)).await?;
    let sessions = if found.is_empty() {
        Vec::new()
    } else {
        all(session, Collection::Sessions, None).await?
    };
    let by_id = sessions.iter().filter_map(|entry| match &entry.item {
        Item::Session(report) => Some((report.listed.id, (report, peer_port(&entry.details)))),
        _ => None,
    });
    let by_id: HashMap<_, _> = by_id.collect();
    let consumers = found.iter().filter_map(|entry| match &entry.item {
        Item::Subscription(it) => {
            render_consumer(members, vhost, it, &entry.details, by_id.get(&it.session).copied())
        }
        _ => None,
    });
    Ok(consumers.collect())
}

fn render_consumer(
    members: &Members,
    vhost: &str,
    report: &SubscriptionReport,
    details: &Details,
    connection: Option<(&SessionReport, u64)>,
) -> Option<(String, Value)> {
    let Listening::Queue(listed) = &report.listening else { return None };
    let (connection, port) = connection.unzip();
    let connection_name = name_of(report.door, report.session);
    let number = details.channel.unwrap_or(1);
    let activity = details.is_active.map(|it| if it { "single_active" } else { "waiting" });
    let consumer = json!({
        "consumer_tag": String::from_utf8_lossy(report.name.as_deref().unwrap_or_default()),
        "queue": {"name": listed.queue.as_str(), "vhost": vhost},
        "ack_required": listed.settling == Settling::Manual,
        "prefetch_count": u16::try_from(listed.credit).unwrap_or(0),
        "exclusive": details.is_exclusive,
        "active": details.is_active != Some(false),
        "activity_status": activity.unwrap_or("up"),
        "arguments": parsed(details.arguments.as_deref()),
        "channel_details": {
            "name": channel_name(&connection_name, number),
            "number": number,
            "connection_name": connection_name,
            "node": members.own(),
            "user": connection.map_or("", |it| it.listed.user.as_str()),
            "peer_host": connection.map_or_default(peer_host),
            "peer_port": port.unwrap_or(0),
        },
    });
    Some((listed.queue.to_string(), consumer))
}

pub(super) async fn list_consumers(
    caller: Caller,
    members: Members,
    scope: Scope,
    listing: Listing,
) -> Reply {
    let mut found = Vec::new();
    for vhost in scope.vhosts(&caller).await? {
        found.extend(consumers(&mut caller.session_in(&vhost)?, &members, &vhost, None).await?);
    }
    listing.items(found, |(queue, _)| queue, |(_, consumer)| consumer.clone())
}
