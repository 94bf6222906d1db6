//! The MQTT door through the real binary: what is promised over `kill -9`, and one message on every
//! door.

mod backpressure;
mod full_queues;
mod lost_publishers;
mod rules;
mod wide_filters;

use courant_e2e::broker::{Broker, until};
use courant_e2e::mqtt::{Heard, Hello, Mqtt, packet, text};
use courant_e2e::random::soak_seed;
use courant_wire::mqtt::packet::Packet;
use courant_wire::mqtt::property::id;
use courant_wire::mqtt::{PacketKind, Publish, Value, Version};
use std::collections::BTreeMap;
use std::net::SocketAddr;

const BOTH: [Version; 2] = [Version::V311, Version::V5];
/// A client whose session outlives its connection.
const KEPT: Hello<'static> = Hello { id: "kept", is_clean: false, will: None, expiry_s: 600 };

fn start() -> (Broker, SocketAddr) {
    let broker = Broker::launched(courant_e2e::server::Launch::mqtt);
    let address = broker.server().mqtt_address().expect("an MQTT door");
    (broker, address)
}

fn client(address: SocketAddr, version: Version, id: &str) -> Mqtt {
    let hello = Hello { id, is_clean: true, will: None, expiry_s: 0 };
    Mqtt::open(address, version, &hello).expect("a connection").0
}

/// Kills the broker and starts it again.
fn kill(broker: &mut Broker) -> SocketAddr {
    broker.kill();
    broker.server().mqtt_address().expect("an MQTT door")
}

#[test]
fn what_is_published_comes_on_every_door() {
    for version in BOTH {
        let (broker, address) = start();
        let mut device = client(address, version, "device");
        assert_eq!(device.subscribe("plant/+/v1.0", 1).expect("an answer"), 1);
        broker.done("declare queue all");
        broker.done("bind exchange:amq.topic queue:all --key plant.#");
        device.publish(("plant/7/v1.0", "21 °C"), 1, 5).expect("sent");
        let mut heard = Vec::new();
        for _ in 0..2 {
            let said = device.hear().expect("an answer and the message");
            heard.push(said.kind);
        }
        heard.sort_by_key(|kind| *kind as u8);
        assert_eq!(heard, [PacketKind::Publish, PacketKind::PubAck]);
        assert_eq!(broker.done("get queue:all"), "21 °C\n");
        broker.done("pub topic:plant.8.v1/0 warm");
        let Heard { topic, payload, flags, .. } = device.message().expect("a message");
        assert_eq!((&*topic, &*payload, flags), ("plant/8/v1.0", "warm", (1, false, false)));
    }
}

#[test]
fn a_session_outlives_a_kill_with_what_waits_for_it() {
    for version in BOTH {
        let (mut broker, address) = start();
        let (mut device, went_on) = Mqtt::open(address, version, &KEPT).expect("a connection");
        assert!(!went_on);
        assert_eq!(device.subscribe("a/#", 2).expect("an answer"), 2);
        let mut other = client(address, version, "other");
        other.publish(("a/1", "once"), 2, 7).expect("sent");
        assert_eq!(other.number(PacketKind::PubRec).expect("it is on disk"), 7);
        let first = device.message().expect("a message");
        assert_eq!((&*first.payload, first.flags.0), ("once", 2));
        let address = kill(&mut broker);
        let (mut device, went_on) = Mqtt::open(address, version, &KEPT).expect("a connection");
        assert!(went_on);
        // The same number, so that the client knows it; then it is received, and not sent again.
        let again = device.message().expect("a message");
        assert_eq!((&again.payload, again.id), (&first.payload, first.id));
        device.answer(PacketKind::PubRec, again.id).expect("sent");
        assert_eq!(device.number(PacketKind::PubRel).expect("released"), again.id);
        let address = kill(&mut broker);
        let (mut device, _) = Mqtt::open(address, version, &KEPT).expect("a connection");
        assert_eq!(device.number(PacketKind::PubRel).expect("released again"), again.id);
        device.answer(PacketKind::PubComp, again.id).expect("sent");
        let mut other = client(address, version, "other");
        other.publish(("a/2", "next"), 1, 8).expect("sent");
        loop {
            match device.hear().expect("a packet") {
                said if said.kind == PacketKind::PubRel => {}
                said => {
                    assert!(said.body.ends_with(b"next"), "{said:?}");
                    break;
                }
            }
        }
    }
}

#[test]
fn what_is_sent_again_after_a_kill_is_published_once() {
    for version in BOTH {
        let (mut broker, address) = start();
        broker.done("declare queue all");
        broker.done("bind exchange:amq.topic queue:all --key a");
        let (mut device, _) = Mqtt::open(address, version, &KEPT).expect("a connection");
        device.publish(("a", "1"), 2, 5).expect("sent");
        assert_eq!(device.number(PacketKind::PubRec).expect("it is on disk"), 5);
        let address = kill(&mut broker);
        let (mut device, _) = Mqtt::open(address, version, &KEPT).expect("a connection");
        device.publish(("a", "1"), 2, 5).expect("sent");
        assert_eq!(device.number(PacketKind::PubRec).expect("it is known"), 5);
        device.answer(PacketKind::PubRel, 5).expect("sent");
        assert_eq!(device.number(PacketKind::PubComp).expect("it is forgotten"), 5);
        let address = kill(&mut broker);
        let (mut device, _) = Mqtt::open(address, version, &KEPT).expect("a connection");
        device.publish(("a", "2"), 2, 5).expect("sent");
        assert_eq!(device.number(PacketKind::PubRec).expect("it is another one"), 5);
        assert_eq!(broker.done("get queue:all --count 9"), "1\n2\n");
    }
}

#[test]
fn the_last_message_of_a_topic_outlives_a_kill() {
    let (mut broker, address) = start();
    let mut device = client(address, Version::V5, "device");
    for (topic, payload) in [("a/1", "old"), ("a/1", "new"), ("a/2", "gone"), ("a/2", "")] {
        let mut publish = courant_e2e::mqtt::packet(
            0x33,
            &[&courant_e2e::mqtt::text(topic), &[0, 3, 0], payload.as_bytes()],
        );
        publish[0] = 0x33;
        device.send(&publish).expect("sent");
        assert_eq!(device.number(PacketKind::PubAck).expect("it is on disk"), 3);
    }
    let address = kill(&mut broker);
    for (version, qos) in [(Version::V311, 0), (Version::V5, 1)] {
        let mut late = client(address, version, "late");
        late.subscribe("a/+", qos).expect("an answer");
        let heard = late.message().expect("a message");
        assert_eq!((&*heard.topic, &*heard.payload), ("a/1", "new"));
        assert_eq!(heard.flags, (qos, false, true));
        assert!(late.is_quiet().expect("a moment"));
    }
}

#[test]
fn a_will_is_published_when_the_client_is_lost() {
    let (broker, address) = start();
    broker.done("declare queue wills");
    broker.done("bind exchange:amq.topic queue:wills --key will.#");
    for version in BOTH {
        for (id, goes) in [("lost", false), ("gone", true)] {
            let topic = format!("will/{id}");
            let hello = Hello { id, is_clean: true, will: Some((&topic, id)), expiry_s: 0 };
            let (mut client, _) = Mqtt::open(address, version, &hello).expect("a connection");
            if goes {
                client.send(&[0xe0, 0]).expect("sent");
            }
        }
        until("the will", || broker.run("get queue:wills").stdout == "lost\n");
        assert_eq!(broker.run("get queue:wills").code(), Some(1), "only that one");
    }
}

#[test]
fn wills_outlive_the_broker() {
    let (mut broker, address) = start();
    let will =
        |id: &'static str| Hello { id, is_clean: true, will: Some((id, "gone")), expiry_s: 0 };
    let (mut watcher, _) = Mqtt::open(address, Version::V5, &KEPT).expect("a connection");
    assert_eq!(watcher.subscribe("#", 1).expect("an answer"), 1);
    let (mut polite, _) = Mqtt::open(address, Version::V5, &will("polite")).expect("a connection");
    let _lost = Mqtt::open(address, Version::V5, &will("lost")).expect("a connection");
    // It says that it goes, so nobody has to say it for it.
    polite.send(&[0xe0, 0]).expect("sent");
    assert!(polite.hear().is_err(), "the connection is closed");
    let address = kill(&mut broker);
    let (mut watcher, went_on) = Mqtt::open(address, Version::V5, &KEPT).expect("a connection");
    assert!(went_on);
    let Heard { topic, payload, .. } = watcher.message().expect("the will");
    assert_eq!((&*topic, &*payload), ("lost", "gone"));
    assert!(watcher.is_quiet().expect("a timeout"));
    // It is published once.
    until("no will is left", || broker.json("show queue:$mqtt/wills --json")[0]["ready"] == 0);
}

#[test]
fn the_broker_says_how_it_is() {
    for version in BOTH {
        let (_broker, address) = start();
        let mut other = client(address, version, "other");
        assert_eq!(other.subscribe("#", 0).expect("an answer"), 0);
        let mut monitor = client(address, version, "monitor");
        assert_eq!(monitor.subscribe("$SYS/broker/clients/+", 1).expect("an answer"), 0);
        let heard = [(); 3].map(|()| monitor.message().expect("a value"));
        let heard = heard.map(|it| (it.topic, it.payload, it.flags.2));
        let expected = [("connected", "2"), ("disconnected", "0"), ("total", "2")];
        let expected = expected
            .map(|(name, value)| (format!("$SYS/broker/clients/{name}"), value.to_owned(), true));
        assert_eq!(heard, expected);
        // The broker repeats the values every 10 s. Only a soak run waits for that.
        if soak_seed().is_some() {
            let Heard { topic, flags, .. } = monitor.message().expect("a value");
            assert_eq!((&*topic, flags.2), ("$SYS/broker/clients/connected", false));
        }
        assert!(other.is_quiet().expect("a timeout"), "wildcards do not find it");
    }
}

/// A message of version 5 with all that can be said of it, for a queue.
fn telling(queue: &str) -> Vec<u8> {
    let mut properties = vec![1, 1, 2, 0, 0, 2, 88];
    for (id, value) in [(3, "text/plain"), (8, "answers/7"), (9, "c1")] {
        properties.extend([&[id][..], &text(value)].concat());
    }
    for (name, value) in [("a", "1"), ("a", "2"), ("x-priority", "4"), ("x-ordering-key", "anna")] {
        properties.extend([&[38][..], &text(name), &text(value)].concat());
    }
    let length = u8::try_from(properties.len()).expect("few");
    packet(0x32, &[&text(queue), &[0, 7, length], &properties, b"hello"])
}

/// Each row of the table in `docs/reference/protocols/messages.md`.
#[test]
fn one_message_on_every_door() {
    let (broker, address) = start();
    broker.done("declare queue q");
    let mut device = client(address, Version::V5, "device");
    device.send(&telling("$queue/q")).expect("sent");
    assert_eq!(device.number(PacketKind::PubAck).expect("an answer"), 7);
    let listed = broker.json("ls messages queue:q --json");
    for (key, value) in [
        ("content_type", "text/plain"),
        ("correlation_id", "c1"),
        ("reply_to", "topic:answers.7"),
        ("priority", "4"),
        ("ordering", "anna"),
        ("client_id", "device"),
    ] {
        let there = listed[0][key].to_string();
        assert!(there.contains(value), "{key} of {}", listed[0]);
    }
    assert_eq!(device.subscribe("$queue/q", 1).expect("an answer"), 1);
    let said = device.expect(PacketKind::Publish).expect("the message");
    let packet = Packet { kind: said.kind, flags: said.flags, body: &said.body, size: 0 };
    let publish = Publish::read(&packet, Version::V5).expect("a message");
    assert_eq!((publish.topic, publish.payload), ("$queue/q", &b"hello"[..]));
    let mut told = BTreeMap::new();
    for (id, value) in publish.properties.iter() {
        told.entry(id).or_insert_with(Vec::new).push(value);
    }
    let pairs = [("a", "1"), ("a", "2"), ("x-priority", "4"), ("x-ordering-key", "anna")];
    assert_eq!(told[&id::USER], pairs.map(|(name, value)| Value::Pair(name, value)));
    assert_eq!(told[&id::RESPONSE_TOPIC], [Value::Text("answers/7")]);
    assert_eq!(told[&id::CORRELATION_DATA], [Value::Bytes(b"c1")]);
    assert_eq!(told[&id::CONTENT_TYPE], [Value::Text("text/plain")]);
    assert_eq!(told[&id::PAYLOAD_FORMAT], [Value::Number(1)]);
    assert!(matches!(told[&id::MESSAGE_EXPIRY][..], [Value::Number(590..=600)]));
    // What it does not answer stays in the queue.
    drop(device);
    let back = || broker.json("ls messages queue:q --json")[0]["state"] == "ready";
    until("it is back", back);
}
