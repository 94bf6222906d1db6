//! The rules of MQTT that span several packets or connections.

mod deliveries;
mod exactly_once;
mod lifetimes;
mod permissions;
mod topics;

use courant_e2e::broker::Broker;
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_e2e::server::Launch;
use courant_wire::mqtt::{PacketKind, Version};

fn start() -> Broker {
    Broker::launched(Launch::mqtt)
}

fn raw(broker: &Broker, version: Version) -> Mqtt {
    Mqtt::raw(broker.server().mqtt_address().unwrap(), version).unwrap()
}

/// Connects over MQTT 5. Also returns Session Present.
fn open(broker: &Broker, id: &str, is_clean: bool, expiry_s: u32) -> (Mqtt, bool) {
    let hello = Hello { id, is_clean, will: None, expiry_s };
    Mqtt::open(broker.server().mqtt_address().unwrap(), Version::V5, &hello).unwrap()
}

fn clean(broker: &Broker, id: &str) -> Mqtt {
    open(broker, id, true, 0).0
}

fn persistent(broker: &Broker, id: &str) -> Mqtt {
    open(broker, id, false, 600).0
}

/// Connects a persistent session that accepts one unacked message at a time.
fn one_at_a_time(broker: &Broker, id: &str) -> Mqtt {
    let mut client = raw(broker, Version::V5);
    let head = [5, 0, 0, 30, 8, 17, 0, 0, 2, 88, 33, 0, 1];
    client.send(&packet(0x10, &[&text("MQTT"), &head, &text(id)])).unwrap();
    client.expect(PacketKind::ConnAck).unwrap();
    client
}

/// Publishes from a new connection, and waits until the broker has accepted the message.
fn publish(broker: &Broker, message: (&str, &str), qos: u8) {
    let mut client = clean(broker, "");
    client.publish(message, qos, 1).unwrap();
    if qos > 0 {
        client.expect(if qos == 1 { PacketKind::PubAck } else { PacketKind::PubRec }).unwrap();
    }
    client.disconnect().unwrap();
}

/// Subscribes with a byte of options and a subscription identifier below 128.
fn subscribe_with(client: &mut Mqtt, filter: &str, options: u8, id: u8) {
    client.send(&packet(0x82, &[&[0, 9, 2, 11, id], &text(filter), &[options]])).unwrap();
    assert_eq!(client.expect(PacketKind::SubAck).unwrap().body.last(), Some(&(options & 3)));
}

/// Uses up sequence numbers, from which the broker derives packet IDs.
fn advance_sequence(broker: &Broker, count: usize) {
    broker.client().line("DECLARE queue:sink durable:no").unwrap();
    let mut client = clean(broker, "");
    client.send(&packet(0x30, &[&text("$queue/sink"), &[0]]).repeat(count - 1)).unwrap();
    client.publish_acked(("$queue/sink", ""), false, &[]).unwrap();
    broker.client().line("DELETE queue:sink").unwrap();
}

/// Returns the Reason String of a packet, with the bytes around it.
fn reason_text(body: &[u8]) -> String {
    String::from_utf8_lossy(body).into_owned()
}
