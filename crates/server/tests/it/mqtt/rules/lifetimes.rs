//! A session lasts as long as requested, and a group as long as any session subscribes to it.

use courant_e2e::broker::{Broker, until};
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::mqtt::{PacketKind, Version};

use super::{clean, open, persistent, publish, raw, start};

fn exists(broker: &Broker, queue: &str) -> bool {
    broker.run(&format!("show queue:{queue}")).code() == Some(0)
}

#[test]
fn a_session_ends_at_once_when_its_expiry_becomes_zero() {
    let broker = start();
    let mut client = persistent(&broker, "c");
    client.send(&[0xe0, 7, 0, 5, 17, 0, 0, 0, 0]).unwrap();
    assert!(client.is_closed());
    assert!(!open(&broker, "c", false, u32::MAX - 1).1);
    let (client, is_resumed) = open(&broker, "c", false, 0);
    assert!(is_resumed);
    client.disconnect().unwrap();
    assert!(!open(&broker, "c", false, 60).1);
}

#[test]
fn long_client_ids_have_their_own_sessions() {
    let mut broker = start();
    let ids = ["a", "b"].map(|last| format!("x{}{last}", "é".repeat(490)));
    for id in &ids {
        let (mut client, is_resumed) = open(&broker, id, false, 600);
        assert!(!is_resumed);
        client.subscribe(id, 1).unwrap();
        publish(&broker, (id, "x"), 1);
    }
    broker.kill();
    for id in &ids {
        assert_eq!(&persistent(&broker, id).message().unwrap().topic, id);
    }
}

#[test]
fn qos_0_is_not_queued_for_an_offline_session() {
    let broker = start();
    let (mut client, mut publisher) = (persistent(&broker, "c"), clean(&broker, "p"));
    client.subscribe("t", 1).unwrap();
    client.disconnect().unwrap();
    publisher.publish(("t", "missed"), 0, 0).unwrap();
    publisher.publish_acked(("t", "queued"), false, &[]).unwrap();
    let mut client = persistent(&broker, "c");
    assert_eq!(client.message().unwrap().payload, "queued");
    publisher.publish(("t", "online"), 0, 0).unwrap();
    assert_eq!(client.message().unwrap().payload, "online");
}

#[test]
fn the_configuration_limits_the_age_and_length_of_sessions() {
    let limits = ["--mqtt-session-expiry-max", "2s", "--mqtt-session-max-length", "2"];
    let broker = Broker::launched(|launch| launch.mqtt().arguments(&limits));
    let hello = Hello { id: "c", is_clean: false, will: None, expiry_s: 600 };
    let mut client = raw(&broker, Version::V5);
    client.send(&hello.packet(Version::V5)).unwrap();
    assert!(client.expect(PacketKind::ConnAck).unwrap().body.ends_with(&[17, 0, 0, 0, 2]));
    let address = broker.server().mqtt_address().unwrap();
    let client = Mqtt::open(address, Version::V311, &hello).unwrap().0;
    let shown = &broker.json("show queue:$mqtt/session/c --json")[0];
    assert!(shown.to_string().contains("\"max_length\":2"), "{shown}");
    client.disconnect().unwrap();
    until("the session expires", || !exists(&broker, "$mqtt/session/c"));
}

#[test]
fn a_higher_limit_for_sessions_also_applies_to_groups() {
    let limit = ["--mqtt-session-max-length", "500000"];
    let broker = Broker::launched(|launch| launch.mqtt().arguments(&limit));
    let mut member = clean(&broker, "a");
    member.subscribe("$share/g/t", 1).unwrap();
    let shown = &broker.json("show queue:t/g --json")[0];
    assert!(shown.to_string().contains("\"max_length\":500000"), "{shown}");
}

#[test]
fn a_group_lasts_while_any_session_subscribes() {
    let mut broker = start();
    let mut members = [clean(&broker, "a"), persistent(&broker, "b"), persistent(&broker, "c")];
    for member in &mut members {
        member.subscribe("$share/g/t", 1).unwrap();
    }
    for member in members {
        member.disconnect().unwrap();
    }
    publish(&broker, ("t", "x"), 1);
    broker.kill();
    // A clean start ends the session of one member.
    clean(&broker, "b").disconnect().unwrap();
    let mut last = persistent(&broker, "c");
    assert_eq!(last.message().unwrap().payload, "x");
    last.unsubscribe("$share/g/t").unwrap();
    assert!(!exists(&broker, "t/g"));
}

#[test]
fn a_group_ends_with_its_last_session() {
    let broker = start();
    for (id, expiry_s) in [("clean", 0), ("expires", 1)] {
        let mut member = open(&broker, id, true, expiry_s).0;
        member.subscribe("$share/g/t", 1).unwrap();
        assert!(exists(&broker, "t/g"));
        drop(member);
        until("the group is deleted", || !exists(&broker, "t/g"));
    }
}

#[test]
fn a_subscriber_of_another_protocol_outlives_its_mqtt_members() {
    let broker = start();
    broker.client().lines("DECLARE topic:t\nDECLARE topic:t name:g").unwrap();
    let mut member = persistent(&broker, "c");
    member.subscribe("$share/g/t", 1).unwrap();
    member.unsubscribe("$share/g/t").unwrap();
    assert!(exists(&broker, "t/g"));
}
