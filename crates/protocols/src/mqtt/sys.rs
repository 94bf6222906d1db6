//! The `$SYS` topics, which publish broker statistics for MQTT monitoring tools.
//!
//! A subscriber receives the values immediately, and then every ten seconds through the exchange
//! `mqtt/sys`. Nothing is computed while there are no subscribers.

use super::MqttDoor;
use crate::clock::wall_ms;
use courant::Client;
use courant::persistent::ClientCounts;
use courant::tasks;
use courant::{
    ConfirmLevel, Destination, EmbeddedSession, ExchangeKind, ExchangeOptions, Merged, Outgoing,
    Principal, Properties, Refusal, Session, Topology,
};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Mutex as Turn;

/// What these topics begin with.
pub(super) const PREFIX: &str = "$SYS/";
/// Where they are published.
pub(super) const EXCHANGE: &str = "mqtt/sys";
const EVERY: Duration = Duration::from_secs(10);

/// Held by everybody who listens.
#[derive(Debug)]
pub(super) struct Listener;

/// What is known since the start.
#[derive(Debug, smart_default::SmartDefault)]
pub(super) struct Sys {
    #[default(wall_ms())]
    started_ms: u64,
    listener: Turn<Weak<Listener>>,
}

/// Sees that the values are published as long as the answer is held.
pub(super) async fn listen(door: &Arc<MqttDoor>) -> Result<Arc<Listener>, Refusal> {
    let mut there = door.sys.listener.lock().await;
    if let Some(listener) = there.upgrade() {
        return Ok(listener);
    }
    let mut session = internal_session(door)?;
    let options = ExchangeOptions::of(ExchangeKind::Topic);
    session.session().change(Topology::DeclareExchange(EXCHANGE, options)).await?;
    let listener = Arc::new(Listener);
    *there = Arc::downgrade(&listener);
    let (alive, door) = (Arc::downgrade(&listener), Arc::downgrade(door));
    tasks::spawn(async move {
        loop {
            tokio::time::sleep(EVERY).await;
            let Some(door) = door.upgrade().filter(|_| alive.strong_count() > 0) else { return };
            if publish(&door, session.session()).await.is_err() {
                return;
            }
        }
    });
    Ok(listener)
}

async fn publish(door: &MqttDoor, session: &mut Session) -> Result<(), Refusal> {
    if !door.state.take_sys_turn(session, EVERY.as_secs() * 1000).await? {
        return Ok(());
    }
    let values = values(door).await?;
    for (topic, value) in &values {
        let key = topic.replace('/', ".");
        let to = Destination::Exchange(EXCHANGE, key.as_bytes());
        // A value that nobody has subscribed to would be reported as unroutable.
        if session
            .routed()
            .trace(to, &[])
            .await
            .is_ok_and(|it| it.lives == 0 && it.queues.is_empty())
        {
            continue;
        }
        let to = session.destination(to);
        let (properties, payload) = (&Properties::NONE, value.as_bytes());
        let outgoing =
            Outgoing { to, properties, payload, level: ConfirmLevel::Memory, is_durable: false };
        let _ = session.send(outgoing).await;
    }
    session.outbox().flush_news();
    Ok(())
}

/// The topics below `$SYS/` and their values, by the names that Mosquitto made usual.
pub(super) async fn values(door: &MqttDoor) -> Result<Vec<(&'static str, String)>, Refusal> {
    let mut session = internal_session(door)?;
    let ClientCounts { retained, sessions, connected: (connected, persistent) } =
        door.state.client_counts(session.session()).await?;
    let away = sessions.persistent.saturating_sub(persistent);
    let uptime_s = wall_ms().saturating_sub(door.sys.started_ms) / 1000;
    let session = &*session.session();
    let (stats, stored) = tokio::join!(session.merged_stats(), session.merged_totals());
    // A sum is left out while a shard does not respond.
    let stats = stats.and_then(Merged::complete).ok();
    let stored = stored?.complete().ok();
    let received = stats.map(|it| it.published.to_string());
    let sent = stats.map(|it| (it.delivered + it.live_delivered).to_string());
    let dropped = stats.map(|it| {
        (it.live_dropped_slow + it.live_dropped_crowded + it.live_dropped_closed).to_string()
    });
    let messages = stored.map(|it| (it.messages + sessions.messages).to_string());
    let bytes = stored.map(|it| (it.bytes + sessions.bytes).to_string());
    let values = [
        ("broker/version", Some(concat!("courant ", env!("CARGO_PKG_VERSION")).to_owned())),
        ("broker/uptime", Some(format!("{uptime_s} seconds"))),
        ("broker/clients/connected", Some(connected.to_string())),
        ("broker/clients/disconnected", Some(away.to_string())),
        ("broker/clients/total", Some((connected + away).to_string())),
        ("broker/messages/received", received.clone()),
        ("broker/messages/sent", sent.clone()),
        ("broker/publish/messages/received", received),
        ("broker/publish/messages/sent", sent),
        ("broker/publish/messages/dropped", dropped),
        ("broker/retained messages/count", Some(retained.to_string())),
        ("broker/store/messages/count", messages),
        ("broker/store/messages/bytes", bytes),
    ];
    Ok(values.into_iter().filter_map(|(topic, value)| Some((topic, value?))).collect())
}

fn internal_session(door: &MqttDoor) -> Result<EmbeddedSession, Refusal> {
    let principal = Arc::new(Principal::unrestricted("mqtt"));
    door.door.gate.broker.internal_session(door.state.namespace(), &principal, Client::default())
}
