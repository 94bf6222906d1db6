//! Publishes the will of a client whose connection is lost, at once or after its delay.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use courant::mode::{PartialDelivery, PublishMode};
use courant::persistent::router::WillMessage;
use courant::persistent::{LeftWill, Reconnect, StoredWill, WillDue, WillId};
use courant::tasks;
use courant::{Client, EmbeddedSession, Principal, Refusal, Retry};
use courant_wire::mqtt::packet::{self, Read};
use courant_wire::mqtt::property::{self, id};
use courant_wire::mqtt::reply::Publication;
use courant_wire::mqtt::{self, Publish, Version};

use super::handler::{Handler, PACKET_BYTES_MAX};
use super::problem::Problem;
use super::retained::PropertyForms;
use super::{MqttDoor, topic};

/// The pause between attempts to publish a will, and their number. After that, the will remains
/// stored until the next start.
const PAUSE: Duration = Duration::from_secs(1);
const TRIES_MAX: u32 = 3600;

/// The shortest delay of a will whose connection a cluster has ended. Any reconnect cancels it.
const OUTAGE_DELAY_S: u32 = 15;

/// The flag in the first byte of a PUBLISH packet.
const RETAIN_FLAG: u8 = 1;

/// The will of a connection.
#[derive(Debug)]
pub(super) struct Will {
    /// `None` until it has been stored.
    pub(super) id: Option<WillId>,
    stored: StoredWill,
}

/// The versions of the retained messages that a will may replace: those at the first attempt to
/// publish it, or those from before the outage that holds it.
#[derive(Clone, Copy)]
struct Versions {
    of_all: u64,
    /// `None` if the topic had no retained message, or if that is not known.
    of_topic: Option<u64>,
}

/// Returns the message of a will, and the size of its packet.
fn stored_message(will: &StoredWill) -> Option<(Publish<'_>, usize)> {
    let Read::Packet(packet) = packet::read(&will.packet, PACKET_BYTES_MAX) else { return None };
    Some((Publish { id: 0, ..Publish::read(&packet, Version::V5).ok()? }, packet.size))
}

/// Returns the end of the delay of a will whose connection has ended.
fn due_of(id: WillId, stored: &StoredWill, is_outage: bool, now_ms: u64) -> WillDue {
    let outage_s = if is_outage { OUTAGE_DELAY_S } else { 0 };
    let after = |s: u32| WillDue { at_ms: now_ms + u64::from(s) * 1000, is_outage };
    match id.due() {
        None => after(stored.delay_s.max(outage_s)),
        // An outage has outlasted the delay, so the device has had no chance to reconnect.
        Some(due) if due.is_outage && due.at_ms <= now_ms => after(outage_s),
        Some(due) => due,
    }
}

/// Replaces the record of a delayed will in a cluster, so that a leader change keeps its time.
async fn store_due(
    door: &MqttDoor,
    (id, will): (WillId, &StoredWill),
    due: WillDue,
) -> Result<WillId, Refusal> {
    if id.due() == Some(due) || !door.state.is_replicated() {
        return Ok(id);
    }
    let wills = door.state.wills().await?;
    let new = wills.add_due(will, Some(due)).await?;
    wills.remove(id).await.map(|()| new)
}

/// Removes the record of a will that is done.
async fn remove(door: &MqttDoor, id: WillId, client_id: &str) {
    if let Ok(wills) = door.state.wills().await
        && let Err(refusal) = wills.remove(id).await
        && !refusal.is_shutdown()
    {
        tracing::warn!(
            client_id,
            reason = refusal.explain(""),
            "a will may be published again at the next start"
        );
    }
}

impl Will {
    /// Checks that a client may publish its will, before its CONNECT has any effect. A bridge's
    /// state is exempt, because a bridge must be able to connect without that permission.
    pub(super) fn check(
        door: &MqttDoor,
        (principal, client): (&Arc<Principal>, &Client),
        name: &str,
    ) -> Result<(), Problem> {
        if topic::is_bridge_state(name) {
            return Ok(());
        }
        let broker = &door.door.gate.broker;
        let mut session =
            broker.internal_session(door.state.namespace(), principal, client.clone())?;
        let session = session.session();
        if topic::is_reserved(name) {
            session.reporter().denied(courant::Operation::Publish, name);
            return Err(Problem::about(Refusal::ReservedName, name));
        }
        let allowed = session.may_publish(topic::destination(name, &mut Vec::new()));
        allowed.map_err(|_| Problem::denied(session.reporter()))
    }

    /// Converts the will of a CONNECT packet.
    pub(super) fn new((client_id, user): (&str, &str), will: &mqtt::Will<'_>) -> Self {
        let Publish { qos, is_retained, topic, payload, .. } = will.message;
        let (mut properties, mut packet) = (Vec::new(), Vec::new());
        for (it, value) in will.message.properties.iter().filter(|(it, _)| *it != id::WILL_DELAY) {
            property::put(&mut properties, it, value);
        }
        let (topic, properties) = (topic.as_bytes(), Some(&properties[..]));
        Publication { is_again: false, qos, is_retained, topic, id: 1, properties, payload }
            .write(&mut packet);
        let stored = StoredWill {
            client_id: client_id.to_owned(),
            user: user.to_owned(),
            delay_s: will.delay_s,
            packet,
        };
        Self { id: None, stored }
    }

    /// Starts a session of the will's user. If that user is gone, this reports the drop instead.
    fn session(
        &self,
        door: &MqttDoor,
        principal: Option<&Arc<Principal>>,
        topic: &str,
    ) -> Result<Option<EmbeddedSession>, Refusal> {
        let client =
            Client { id: self.stored.client_id.as_str().into(), door: "mqtt", ..Client::default() };
        let broker = &door.door.gate.broker;
        let start = |user: &Arc<Principal>| {
            broker.internal_session(door.state.namespace(), user, client.clone())
        };
        // A token that expires or is removed is an ordinary way to lose a connection.
        let started = principal.map(|it| match start(it) {
            Err(Refusal::AccessRevoked) => {
                let user =
                    it.without_jwt_expiry().map(Arc::new).or_else(|| broker.principal(&it.name));
                start(&user.ok_or(Refusal::AccessRevoked)?)
            }
            started => started,
        });
        match started {
            None | Some(Err(Refusal::AccessRevoked)) => {
                let mut session = start(&Arc::new(Principal::unrestricted(&self.stored.user)))?;
                session.session().reporter().dropped(Refusal::AccessRevoked.name(), topic, 1);
                Ok(None)
            }
            Some(session) => session.map(Some),
        }
    }

    /// Returns true, and logs that, if the client is back and the retained message of the topic has
    /// changed since `first`. A client with another ID counts if it has the same will.
    async fn is_outdated(
        &self,
        door: &MqttDoor,
        topic: &str,
        first: &mut Option<Versions>,
    ) -> Result<bool, Refusal> {
        let (retained, client_id) = (door.state.retained().await?, &self.stored.client_id);
        let value = retained.get(topic, door.state.clock().now_ms());
        let of_topic = value.as_ref().map(|it| it.version());
        let first = first.get_or_insert(Versions { of_all: retained.version(), of_topic });
        let has_changed = of_topic.map_or(first.of_topic.is_some(), |it| it > first.of_all);
        let is_back = door.state.client_ids().is_held(client_id)
            || value.is_some_and(|it| it.is_from_owner_of(&self.stored));
        let is_outdated = has_changed && is_back;
        if is_outdated {
            tracing::info!(client_id, topic, "skipping a will, because its client is back");
        }
        Ok(is_outdated)
    }

    /// Returns the versions for a will that an outage holds.
    async fn versions_before(door: &MqttDoor, version: Option<u64>) -> Option<Versions> {
        let of_all = version.unwrap_or(door.state.retained().await.ok()?.version());
        Some(Versions { of_all, of_topic: None })
    }

    /// Returns true if the will is retained, and [`Self::is_outdated`].
    async fn is_replaced(&self, door: &MqttDoor, first: &mut Option<Versions>) -> bool {
        let Some(publish) = stored_message(&self.stored).filter(|it| it.0.is_retained) else {
            return false;
        };
        self.is_outdated(door, publish.0.topic, first).await == Ok(true)
    }

    /// Tries once to publish the will, with the current permissions of its user. The first attempt
    /// sets `first`, so that no later one replaces a newer retained message.
    async fn publish(
        &self,
        door: &MqttDoor,
        principal: Option<&Arc<Principal>>,
        key: &[u8],
        first: &mut Option<Versions>,
    ) -> Result<(), Refusal> {
        let (publish, bytes) = stored_message(&self.stored).ok_or(Refusal::BadFrame)?;
        if publish.is_retained && self.is_outdated(door, publish.topic, first).await? {
            return Ok(());
        }
        let turn = door.will_turns.acquire().await.ok();
        let Some(mut session) = self.session(door, principal, publish.topic)? else {
            return Ok(());
        };
        let session = session.session();
        *session.publish_mode_mut() = PublishMode {
            partial_delivery: PartialDelivery::IfTooLargeOrFull,
            skips_offline_sessions: true,
            ..PublishMode::default()
        };
        let to = session.destination(topic::destination(publish.topic, &mut Vec::new()));
        let forms = PropertyForms::of(&publish);
        let mut headers = Default::default();
        let properties = forms.properties(&mut headers, session.now());
        let (message, retain) = properties.message(to, &publish);
        let will = WillMessage {
            message,
            bytes,
            is_for_topic: !publish.topic.starts_with(topic::QUEUE),
            retain,
            version: first.map_or(u64::MAX, |it| it.of_all),
            key,
        };
        match door.state.publish_will(session, will, turn).await? {
            Ok(()) | Err(Refusal::NoSuchExchange | Refusal::NoSuchTopic) => Ok(()),
            Err(refusal) if refusal.retry() == Retry::Later => Err(refusal),
            Err(refusal) => {
                session.drop_rejected(to, refusal);
                Ok(())
            }
        }
    }

    /// Returns true if the will is retained, and its topic has a later message than `first`.
    async fn has_newer_value(&self, door: &MqttDoor, first: Option<Versions>) -> bool {
        let publish = stored_message(&self.stored).filter(|it| it.0.is_retained);
        let (Some((publish, _)), Some(first), Ok(retained)) =
            (publish, first, door.state.retained().await)
        else {
            return false;
        };
        let value = retained.get(publish.topic, door.state.clock().now_ms());
        value.is_some_and(|it| it.version() > first.of_all)
    }

    /// Publishes the will in the background. Without a delay, the client ID stays locked until the
    /// first attempt has ended, so that the will cannot overwrite what the next connection
    /// publishes.
    pub(super) fn leave(door: &Arc<MqttDoor>, left: LeftWill) {
        let LeftWill { mut id, stored, principal, id_guard, is_outage, version } = left;
        let now_ms = door.state.clock().now_ms();
        let due = due_of(id, &stored, is_outage, now_ms);
        let (door, will) = (Arc::clone(door), Self { id: None, stored });
        let mut reconnect = (due.at_ms > now_ms).then(|| id_guard.leave_will());
        let mut id_guard = reconnect.is_none().then_some(id_guard);
        tasks::spawn(async move {
            let (mut tries, mut first, mut for_next_leader) =
                (TRIES_MAX, None, will.stored.clone());
            if due.is_outage {
                first = Self::versions_before(&door, id.version_when_due().or(version)).await;
                // The next leader would know only the messages that are retained from now on.
                if will.is_replaced(&door, &mut first).await {
                    (tries, reconnect) = (0, None);
                } else if will.has_newer_value(&door, first).await {
                    for_next_leader.packet[0] &= !RETAIN_FLAG;
                }
            }
            if let Some(reconnect) = reconnect {
                let delay = tokio::time::sleep(Duration::from_millis(due.at_ms - now_ms));
                id = store_due(&door, (id, &for_next_leader), due).await.unwrap_or(id);
                tokio::select! {
                    how = reconnect => if due.is_outage || how == Ok(Reconnect::Resumed) {
                        tries = 0;
                    },
                    () = delay => {
                        door.state.client_ids().forget_will(&will.stored.client_id);
                    }
                    // The next leader or start recovers the will.
                    () = door.door.gate.stopped() => return,
                }
            }
            let client_id = &*will.stored.client_id;
            // The shards that have accepted one attempt skip the later ones.
            let key = RandomState::new().hash_one(client_id).to_le_bytes();
            while tries > 0 {
                let published = will.publish(&door, principal.as_ref(), &key, &mut first).await;
                drop(id_guard.take());
                tries -= 1;
                match published {
                    Ok(()) => break,
                    Err(refusal) if refusal.is_shutdown() => return,
                    Err(refusal) if refusal.retry() == Retry::Later && tries > 0 => {
                        // The next leader or start recovers the will.
                        if tokio::time::timeout(PAUSE, door.door.gate.stopped()).await.is_ok() {
                            return;
                        }
                    }
                    Err(refusal) => {
                        let reason = refusal.explain("");
                        return tracing::warn!(
                            client_id,
                            reason,
                            "cannot publish a will; it will be retried at the next start"
                        );
                    }
                }
            }
            remove(&door, id, client_id).await;
        });
    }
}

impl Handler {
    /// Stores the will, if there is one. Its delay ends with the session at the latest.
    pub(super) async fn store_will(&mut self) -> Result<(), Refusal> {
        let Some(Will { id, stored }) = &mut self.will else { return Ok(()) };
        let stored = StoredWill { delay_s: stored.delay_s.min(self.expiry_s), ..stored.clone() };
        self.door.state.set_will(&mut self.session, id, Some(&stored)).await
    }

    /// Takes the will of this connection, together with the lock on its client ID.
    pub(super) fn take_will(&mut self) -> Option<LeftWill> {
        let Will { id, mut stored } = self.will.take()?;
        stored.delay_s = stored.delay_s.min(self.expiry_s);
        Some(LeftWill {
            id: id?,
            stored,
            principal: Some(Arc::clone(&self.principal)),
            id_guard: self.id_guard.take()?,
            is_outage: self.session.outbox().is_cut_off(),
            version: None,
        })
    }
}

/// Publishes the wills of the clients that were connected when the broker stopped, and are not now.
pub(super) async fn recover(door: &Arc<MqttDoor>) -> Result<(), Refusal> {
    let (wills, client_ids) = (door.state.wills().await?, door.state.client_ids());
    let [all, kept] = wills.recover_with_kept().await?;
    let retained = door.state.retained().await?;
    let version = Some(retained.version());
    let connected: HashMap<_, _> = kept.into_iter().map(|(id, it)| (it.packet, id)).collect();
    // A device can have returned with another ID, and have retained its status under an earlier
    // leader that was still waiting for the device's previous node.
    let has_returned = |id: WillId, stored: &StoredWill| {
        let since =
            connected.get(&stored.packet)?.version().filter(|it| Some(*it) > id.version())?;
        let (will, _) = stored_message(stored).filter(|it| it.0.is_retained)?;
        Some(retained.get(will.topic, door.state.clock().now_ms())?.version() > since)
    };
    // A crash can interrupt the replacement of a record.
    let dated = all.iter().enumerate().filter(|(_, (id, _))| id.due().is_some());
    let last: HashMap<_, _> = dated.map(|(at, (_, it))| (it.client_id.clone(), at)).collect();
    for (at, (id, stored)) in all.into_iter().enumerate() {
        if client_ids.is_held(&stored.client_id)
            || last.get(&stored.client_id) > Some(&at)
            || has_returned(id, &stored) == Some(true)
        {
            wills.remove(id).await?;
            continue;
        }
        let id_guard = client_ids.take(&stored.client_id, &stored.user).await?;
        let principal = door.door.gate.broker.principal(&stored.user);
        let is_outage = door.state.is_replicated();
        Will::leave(door, LeftWill { id, stored, principal, id_guard, is_outage, version });
    }
    Ok(())
}
