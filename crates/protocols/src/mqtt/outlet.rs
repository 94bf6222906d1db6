//! Bytes out: what queues deliver, and what live subscriptions hear.

use super::deliveries::OWN;
use super::deliveries::{Deliveries, Sent};
use super::message::write_properties;
use super::problem::reason_of;
use super::sys;
use super::topic::{QUEUE, Wanted, swap};
use crate::clock;
use crate::net::socket::Writer;
use crate::net::write_buffer::Sending;
use courant::Reporter;
use courant::persistent::MqttExtension;
use courant::{
    Alarm, Cause, Client, Flush, Handle, LiveFormat, LiveMessage, Message, Outlet, Refusal, Tag,
    Verdict,
};
use courant_wire::mqtt::property::{self, id};
use courant_wire::mqtt::reply::{self, Publication};
use courant_wire::mqtt::{Value, Version};
use std::collections::HashMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

/// What was agreed with the client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Agreed {
    pub(super) version: Version,
    /// Bytes of the largest packet that it takes.
    pub(super) packet_bytes_max: usize,
    /// Topics that may have numbers on their way to it.
    pub(super) aliases_max: u16,
}

/// The sending side of one connection.
#[derive(Debug)]
pub(super) struct MqttOutlet {
    sending: Sending,
    deliveries: Arc<Deliveries>,
    client: Client,
    agreed: Agreed,
    room: Room,
}

/// What a topic's number takes beside it.
const ALIAS_BYTES: usize = 3;

/// Buffers that are used again.
#[derive(Debug, Default)]
struct Room {
    topic: Vec<u8>,
    properties: Vec<u8>,
    ids: Vec<u32>,
    /// Topics that the client knows by numbers.
    aliases: HashMap<Box<[u8]>, u16>,
}

impl Room {
    /// Gives the topic a number if there is one left. Says whether the client knows it.
    fn alias(&mut self, aliases_max: u16) -> bool {
        let known = self.aliases.get(&self.topic[..]).copied();
        let next = u16::try_from(self.aliases.len() + 1).unwrap_or(u16::MAX);
        let Some(packet_id) = known.or((next <= aliases_max).then_some(next)) else { return false };
        property::put(&mut self.properties, id::TOPIC_ALIAS, Value::Number(packet_id.into()));
        if known.is_none() {
            self.aliases.insert(self.topic.as_slice().into(), packet_id);
        }
        known.is_some()
    }
}

impl MqttOutlet {
    pub(super) fn new(
        socket: Arc<Writer>,
        deliveries: Arc<Deliveries>,
        client: Client,
        agreed: Agreed,
    ) -> Self {
        let (sending, room) = (Sending::new(socket), Room::default());
        Self { sending, deliveries, client, agreed, room }
    }
}

impl Outlet for MqttOutlet {
    fn client(&self) -> Client {
        self.client.clone()
    }

    fn deliver(&mut self, tag: Tag, message: &Message<'_>) {
        let Self { deliveries, room, agreed, .. } = self;
        let handle = Handle { seq: message.id.seq, lease: message.lease };
        let mut headers = Vec::new();
        let said = message.has_properties().then(|| message.properties(&mut headers));
        let own = said.as_ref().map(MqttExtension::read).unwrap_or_default();
        topic_of(message, &own, &mut room.topic);
        let topic = std::str::from_utf8(&room.topic).unwrap_or_default();
        room.ids.clear();
        let is_own = !self.client.id.is_empty() && message.publisher().1 == &*self.client.id;
        let wanted = deliveries.wanted((tag, topic), is_own, &mut room.ids);
        // What was sent to the queue itself is for whoever has it.
        let is_direct = message.exchange.is_empty();
        let all = Wanted { qos: 2, no_local: false, as_published: false, id: 0 };
        let Some(wanted) = wanted.or(is_direct.then_some(all)) else {
            // The client's own messages and `$` topics are filtered out, which is not a drop.
            if deliveries.wanted((tag, topic), false, &mut room.ids).is_none()
                && !topic.starts_with('$')
            {
                deliveries.report("unsubscribed", topic);
            }
            return deliveries.done(handle, Verdict::Ack);
        };
        room.ids.push(wanted.id);
        let qos = if message.is_transient { 0 } else { wanted.qos.min(own.qos()) };
        room.properties.clear();
        let is_v5 = agreed.version == Version::V5;
        if is_v5 {
            put_subscription_ids(&mut room.properties, &room.ids);
            if let Some(said) = &said {
                write_properties(&mut room.properties, said, clock::wall_ms());
            }
        }
        let is_kept = wanted.as_published && own.has(MqttExtension::RETAIN);
        let bare = Publication {
            is_again: qos > 0 && (message.attempt > 1 || message.is_suspect),
            qos,
            is_retained: own.has(MqttExtension::STORED) || is_kept,
            topic: &[],
            id: 0,
            properties: None,
            payload: message.payload,
        };
        let properties = is_v5.then_some(&room.properties[..]);
        let size = Publication { topic: &room.topic, properties, ..bare }.size();
        if size > agreed.packet_bytes_max || room.topic.is_empty() {
            // A shared queue reports the rejection itself, and may dead-letter the message.
            if tag != OWN {
                return deliveries.done(handle, Verdict::Reject);
            }
            let reason = if topic.is_empty() { "invalid-topic" } else { "packet-too-large" };
            deliveries.report(reason, topic);
            return deliveries.done(handle, Verdict::Ack);
        }
        let id = match qos {
            0 => 0,
            _ => match deliveries.send(handle) {
                Sent::As(packet_id) => packet_id,
                Sent::Already => return,
            },
        };
        let has_room = size + ALIAS_BYTES <= agreed.packet_bytes_max;
        let is_known = has_room && room.alias(agreed.aliases_max);
        let topic = if is_known { &[][..] } else { &room.topic };
        let properties = is_v5.then_some(&room.properties[..]);
        Publication { topic, id, properties, ..bare }.write(&mut self.sending.out);
        if qos == 0 {
            deliveries.done(handle, Verdict::Ack);
        }
    }

    fn cancelled(&mut self, _: Tag, _: Cause) {
        self.deliveries.end();
    }

    /// A publisher waits, and need not know why.
    fn blocked(&mut self, _: Alarm) {}

    fn unblocked(&mut self) {}

    fn refused(&mut self, refusal: Refusal) {
        if self.agreed.version == Version::V5 {
            reply::disconnect(
                &mut self.sending.out,
                reason_of(refusal),
                &refusal.sentence().replace("{}", "this client"),
            );
        }
    }

    fn bytes(&mut self, bytes: &mut Vec<u8>) {
        self.sending.bytes(bytes);
    }

    fn reserve(&mut self, bytes: usize) {
        self.sending.reserve(bytes);
    }

    fn send_borrowed(&mut self, bytes: &[u8]) -> bool {
        self.sending.send_borrowed(bytes);
        true
    }

    fn held_bytes(&self) -> usize {
        self.sending.held_bytes()
    }

    fn flush(&mut self) -> Flush {
        self.deliveries.ring();
        self.sending.flush()
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.sending.writable()
    }
}

/// Writes a Subscription Identifier property for each subscription that has one.
fn put_subscription_ids(properties: &mut Vec<u8>, ids: &[u32]) {
    for number in ids.iter().filter(|number| **number > 0) {
        property::put(properties, id::SUBSCRIPTION_ID, Value::Number(*number));
    }
}

/// The topic that a client sees.
fn topic_of(message: &Message<'_>, own: &MqttExtension<'_>, out: &mut Vec<u8>) {
    match (message.exchange, message.key) {
        _ if !own.topic.is_empty() => {
            out.clear();
            out.extend_from_slice(own.topic.as_bytes());
        }
        (b"", queue) => {
            out.clear();
            out.extend_from_slice(QUEUE.as_bytes());
            out.extend_from_slice(queue);
        }
        (topic, b"") => swap(topic, out),
        (_, key) => swap(key, out),
    }
}

/// The number of this door among live formats.
const DOOR: u8 = 4;

/// A live subscription's packets: of quality 0.
#[derive(Debug)]
pub(super) struct LivePublishes {
    agreed: Agreed,
    wanted: Wanted,
    /// Whether the filter begins with a wildcard, which does not find topics with `$`.
    is_open: bool,
    /// All that makes a difference.
    prefix: Vec<u8>,
    reporter: Reporter,
}

impl LivePublishes {
    pub(super) fn new(
        agreed: Agreed,
        (filter, wanted): (&str, Wanted),
        reporter: Reporter,
    ) -> Self {
        let (is_v5, is_open) = (agreed.version == Version::V5, filter.starts_with(['+', '#']));
        let mut prefix = vec![is_v5.into(), wanted.as_published.into(), is_open.into()];
        prefix.extend_from_slice(&agreed.packet_bytes_max.to_be_bytes());
        prefix.extend_from_slice(&wanted.id.to_be_bytes());
        Self { agreed, wanted, is_open, prefix, reporter }
    }
}

impl LiveFormat for LivePublishes {
    fn door(&self) -> u8 {
        DOOR
    }

    fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    fn encode(&self, out: &mut Vec<u8>, message: &LiveMessage<'_>) {
        let (mut topic, mut properties) = (Vec::new(), Vec::new());
        swap(if message.key.is_empty() { message.exchange } else { message.key }, &mut topic);
        if message.exchange == sys::EXCHANGE.as_bytes() {
            topic.splice(..0, sys::PREFIX.bytes());
        }
        if self.is_open && topic.starts_with(b"$") {
            return;
        }
        let is_v5 = self.agreed.version == Version::V5;
        if is_v5 && self.wanted.id > 0 {
            property::put(&mut properties, id::SUBSCRIPTION_ID, Value::Number(self.wanted.id));
        }
        let mut is_retained = false;
        if !message.properties.is_empty() {
            let own = MqttExtension::read(message.properties);
            is_retained = self.wanted.as_published && own.has(MqttExtension::RETAIN);
            if is_v5 {
                write_properties(&mut properties, message.properties, clock::wall_ms());
            }
        }
        let publication = Publication {
            is_again: false,
            qos: 0,
            is_retained,
            topic: &topic,
            id: 0,
            properties: is_v5.then_some(&properties),
            payload: message.payload,
        };
        if publication.size() <= self.agreed.packet_bytes_max {
            publication.write(out);
        } else {
            self.reporter.dropped("packet-too-large", &String::from_utf8_lossy(&topic), 1);
        }
    }
}
