//! Wills: what is published when a client is lost, at once or some time later.
//!
//! They are written down in the queue `mqtt/wills` as long as their clients are there: those of
//! clients that were lost with the broker are published after the next start.

use super::MqttDoor;
use super::clients::{Owner, Reconnect};
use super::handler::Handler;
use super::message::{Kept, PublishProperties};
use super::topic::{self, swap};
use crate::mqtt::handshake::NAMESPACE;
use crate::publish::{Describe, properties_in};
use courant::{
    ALL_TOPICS, Broker, BrowsedMessage, ConfirmLevel, Destination, EmbeddedSession, Header,
    MessageId, Outgoing, Principal, Properties, QueueOptions, QueuePolicies, Refusal, Value,
};
use courant_wire::mqtt::packet::{self, Read};
use courant_wire::mqtt::reply::{PACKET_BYTES_MAX, Publication};
use courant_wire::mqtt::{self, Publish, Version};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex as Turn, OnceCell, Semaphore};

pub(super) const QUEUE: &str = "mqtt/wills";
/// Wills that are read at a time.
const PAGE: usize = 1000;
/// When it is tried again to publish what was refused for now, and how often.
const PAUSE: Duration = Duration::from_secs(1);
const TRIES_MAX: u32 = 3600;

/// What is to be published when a client is lost.
#[derive(Debug)]
pub(super) struct Will {
    message: Kept,
    delay_s: u32,
    /// Where it is written down.
    id: MessageId,
}

/// Wills that are published at a time. When a network goes away there are very many, and others
/// want to be served too.
const AT_ONCE: usize = 16;

/// The wills that are written down.
#[derive(Debug)]
pub(super) struct Wills {
    session: OnceCell<Turn<EmbeddedSession>>,
    turns: Semaphore,
}

impl Default for Wills {
    fn default() -> Self {
        Self { session: OnceCell::new(), turns: Semaphore::new(AT_ONCE) }
    }
}

/// What stands beside a will: whose it is.
struct WillHeaders<'a> {
    owner: &'a Owner,
    user: &'a str,
    delay_s: u32,
}

const CLIENT_ID: &str = "client_id";
const USER: &str = "user";
const DELAY: &str = "delay_s";

impl Describe for WillHeaders<'_> {
    fn headers<'s>(&'s self, out: &mut Vec<Header<'s>>) {
        out.push(Header { name: CLIENT_ID, value: Value::Text(&self.owner.1) });
        out.push(Header { name: USER, value: Value::Text(self.user) });
        out.push(Header { name: DELAY, value: Value::Int(self.delay_s.into()) });
    }

    fn properties<'s>(&'s self, headers: &'s [Header<'s>]) -> Properties<'s> {
        Properties { headers, ..Properties::default() }
    }
}

impl Wills {
    async fn session(&self, broker: &Broker) -> Result<&Turn<EmbeddedSession>, Refusal> {
        let open = async || {
            let keeper = Arc::new(Principal::unrestricted("mqtt"));
            Ok(Turn::new(broker.session_as(NAMESPACE, &keeper)?))
        };
        self.session.get_or_try_init(open).await
    }

    /// Writes a will down, as a PUBLISH of version 5. It is on disk with whatever the caller
    /// settles next.
    pub(super) async fn add(
        &self,
        broker: &Broker,
        (owner, user): (&Owner, &str),
        will: &mqtt::Will<'_>,
    ) -> Result<Will, Refusal> {
        let (message, delay_s) = (Kept::from(&will.message), will.delay_s);
        let publication = Publication {
            is_again: false,
            qos: message.qos,
            is_retained: message.is_retained,
            topic: message.topic.as_bytes(),
            id: 1,
            properties: Some(&message.properties),
            payload: &message.payload,
        };
        let mut packet = Vec::with_capacity(publication.size());
        publication.write(&mut packet);
        let mut session = self.session(broker).await?.lock().await;
        let session = session.session();
        if session.inspect(QUEUE) == Err(Refusal::NoSuchQueue) {
            let policies = QueuePolicies::from(QueueOptions::default());
            session.declare_queue_with(QUEUE, &policies).await?;
        }
        let to = session.destination(Destination::Queue(QUEUE));
        let level = ConfirmLevel::Committed;
        let will_headers = WillHeaders { owner, user, delay_s };
        let mut headers = Vec::new();
        let properties = &properties_in(Some(&will_headers), &mut headers);
        let outgoing = Outgoing { to, properties, payload: &packet, level, is_durable: true };
        let published = session.send(outgoing).await?;
        Ok(Will { message, delay_s, id: published.id.ok_or(Refusal::Closing)? })
    }

    /// A will is published, or not wanted any more.
    pub(super) async fn remove(&self, broker: &Broker, will: &Will) -> Result<(), Refusal> {
        let mut session = self.session(broker).await?.lock().await;
        session.session().cancel_messages(QUEUE, &[will.id]).await.map(drop)
    }
}

/// Reads whose will it is, and that.
fn read(message: &BrowsedMessage) -> Option<(Owner, String, Will)> {
    let mut headers = Vec::new();
    let (mut client_id, mut user, mut delay_s) = (None, None, 0);
    for Header { name, value } in message.properties(&mut headers).headers {
        match (*name, value) {
            (CLIENT_ID, Value::Text(text)) => client_id = Some(*text),
            (USER, Value::Text(text)) => user = Some((*text).to_owned()),
            (DELAY, Value::Int(seconds)) => delay_s = u32::try_from(*seconds).ok()?,
            _ => {}
        }
    }
    let Read::Packet(packet) = packet::read(message.payload(), PACKET_BYTES_MAX) else {
        return None;
    };
    let publish = Publish::read(&packet, Version::V5).ok()?;
    let will = Will { message: Kept::from(&publish), delay_s, id: message.id };
    Some(((NAMESPACE.into(), client_id?.into()), user?, will))
}

/// Publishes the wills of clients that were there when the broker ended.
pub(super) async fn recover(door: &Arc<MqttDoor>) -> Result<(), Refusal> {
    let broker = &door.door.gate.broker;
    let keeper = Arc::new(Principal::unrestricted("mqtt"));
    let mut session = broker.session_as(NAMESPACE, &keeper)?;
    let (session, mut after) = (session.session(), None);
    if session.inspect(QUEUE).is_err() {
        return Ok(());
    }
    loop {
        let (messages, has_more) = session.browse(QUEUE, after, PAGE).await?;
        for message in &messages {
            let found = read(message).and_then(|(owner, user, will)| {
                broker.principal(&user).map(|principal| (owner, principal, will))
            });
            if let Some((owner, principal, will)) = found {
                leave(door, (owner, principal), will);
            } else {
                let ((user, client_id), seq) = (message.publisher(), message.id.seq);
                tracing::warn!(user, client_id, seq, "a will is not published: its user is gone");
                session.cancel_messages(QUEUE, &[message.id]).await?;
            }
        }
        after = messages.last().map(|last| last.id);
        if !has_more || after.is_none() {
            return Ok(());
        }
    }
}

/// Publishes the will of a client that is lost, unless it comes back before the time is over.
pub(super) fn leave_of(lost: &Handler, mut will: Will) {
    will.delay_s = will.delay_s.min(lost.expiry_s);
    leave(&lost.door, (lost.owner.clone(), Arc::clone(&lost.principal)), will);
}

fn leave(door: &Arc<MqttDoor>, (owner, principal): (Owner, Arc<Principal>), will: Will) {
    let door = Arc::clone(door);
    let comes = (will.delay_s > 0).then(|| door.clients.leave_will(&owner));
    tokio::spawn(async move {
        let mut is_wanted = true;
        if let Some(comes) = comes {
            let delay = tokio::time::sleep(Duration::from_secs(will.delay_s.into()));
            tokio::select! {
                came = comes => is_wanted = came != Ok(Reconnect::Back),
                () = delay => door.clients.forget_will(&owner),
            }
        }
        // It is never closed.
        let turn = door.wills.turns.acquire().await;
        if is_wanted && !publish_in_time(&door, (&owner, &principal), &will.message).await {
            return;
        }
        let broker = &door.door.gate.broker;
        if let Err(refusal) = door.wills.remove(broker, &will).await
            && refusal != Refusal::Closing
        {
            tracing::warn!(client_id = &*owner.1, %refusal, "a will comes again");
        }
        drop(turn);
    });
}

/// Publishes a will as soon as there is room for it. Returns false if that is left to the next
/// start.
async fn publish_in_time(
    door: &MqttDoor,
    whose: (&Owner, &Arc<Principal>),
    message: &Kept,
) -> bool {
    for _ in 0..TRIES_MAX {
        match publish(door, whose, message).await {
            Err(refusal) if refusal.retry() == courant::Retry::Later => {
                tokio::time::sleep(PAUSE).await;
            }
            Err(Refusal::Closing) => return false,
            Err(refusal) => {
                let (client_id, topic) = (&whose.0.1, &message.topic);
                tracing::warn!(client_id, topic, %refusal, "a will is not published");
                return true;
            }
            Ok(()) => return true,
        }
    }
    false
}

/// Publishes a message for somebody who is not there, who has to be allowed to now.
async fn publish(
    door: &MqttDoor,
    (owner, principal): (&Owner, &Arc<Principal>),
    message: &Kept,
) -> Result<(), Refusal> {
    let broker = &door.door.gate.broker;
    let mut session = broker.session_as(&owner.0, principal)?;
    let session = session.session();
    let (publish, mut key) = (message.publish(), Vec::new());
    swap(message.topic.as_bytes(), &mut key);
    let queue = message.topic.strip_prefix(topic::QUEUE);
    let to = queue.map_or(Destination::Exchange(ALL_TOPICS, &key), Destination::Queue);
    session.may_publish(to)?;
    let now_ms = session.now_ms();
    if message.is_retained && queue.is_none() {
        door.retained.of(broker, &owner.0).await?.put(&publish, now_ms).await?;
    }
    let said = PublishProperties::read(&publish, (0, ""), now_ms);
    let to = session.destination(to);
    let (payload, is_durable) = (publish.payload, publish.qos > 0);
    let mut headers = Vec::new();
    let properties = &properties_in(said.as_ref(), &mut headers);
    let outgoing = Outgoing { to, properties, payload, level: ConfirmLevel::Memory, is_durable };
    match session.send(outgoing).await {
        Ok(_) | Err(Refusal::NoSuchExchange | Refusal::NoSuchTopic) => Ok(()),
        Err(refusal) => Err(refusal),
    }
}
