//! Long and invalid topics, bridges, and MQTT 3.1 devices.

use courant_e2e::broker::site::{ADMIN, PASSWORD, Site};
use courant_e2e::broker::until;
use courant_e2e::mqtt::{Hello, packet, text};
use courant_wire::mqtt::{PacketKind, Version, reason};

use super::{clean, persistent, publish, raw, start};

#[test]
fn long_topics_and_filters_are_carried_whole() {
    let mut broker = start();
    for topic in [format!("x/{}", "é".repeat(150)), "y".repeat(65_000)] {
        let mut live = clean(&broker, "live");
        assert_eq!(live.subscribe(&topic, 0).unwrap(), 0);
        for (id, filter) in [("own", topic.clone()), ("group", format!("$share/g/{topic}"))] {
            assert_eq!(persistent(&broker, id).subscribe(&filter, 1).unwrap(), 1);
        }
        publish(&broker, (&topic, "x"), 1);
        assert_eq!(live.message().unwrap().topic, topic);
        broker.kill();
        for id in ["own", "group"] {
            let mut client = persistent(&broker, id);
            let message = client.message().unwrap();
            assert_eq!(message.topic, topic);
            client.answer(PacketKind::PubAck, message.id).unwrap();
            client.unsubscribe(&topic).unwrap();
        }
    }
}

#[test]
fn other_protocols_receive_a_long_topic() {
    let site = Site::start("");
    site.declare("DECLARE queue:q\nBIND exchange:amq.topic queue:q key:#");
    let topic = "é".repeat(30_000);
    for _ in 0..3 {
        site.mqtt(ADMIN, "p", 0).publish_acked((&topic, "x"), false, &[]).unwrap();
    }
    assert!(site.http(ADMIN).call("POST /v1/queues/q/claim", "").unwrap().body.contains(&topic));
    let login = format!("--user {ADMIN} --password {PASSWORD}");
    assert!(site.done(&format!("sub queue:q -n 1 --json {login}")).contains(&topic));
    assert_eq!(site.text(ADMIN).drain("q").unwrap().len(), 1);
}

#[test]
fn a_topic_that_mqtt_forbids_is_dropped_and_counted() {
    let site = Site::start("");
    let clients = [0, 1].map(|qos| {
        let mut client = site.mqtt(ADMIN, "", 0);
        client.subscribe("#", qos).unwrap();
        client
    });
    for key in ["lang.c++", "a%00b", "a%0D%0A", "%EF%BF%BF", "valid"] {
        site.text(ADMIN).put(&format!("exchange:amq.topic key:{key}"), b"x").unwrap();
    }
    for mut client in clients {
        assert_eq!(client.message().unwrap().topic, "valid");
    }
    assert_eq!(site.count("courant_dropped_messages_total{reason=\"invalid-topic\"}"), 8);
}

#[test]
fn filters_with_the_same_binding_are_independent() {
    let broker = start();
    let mut client = clean(&broker, "c");
    for filter in ["a/+", "a/*"] {
        client.subscribe(filter, 1).unwrap();
    }
    client.unsubscribe("a/*").unwrap();
    publish(&broker, ("a/b", "x"), 1);
    assert_eq!(client.message().unwrap().topic, "a/b");
    client.unsubscribe("a/+").unwrap();
    client.subscribe("$share/g/a/*", 1).unwrap();
    publish(&broker, ("a/b", "x"), 1);
    assert!(client.is_quiet().unwrap());
}

#[test]
fn only_an_ordinary_filter_with_the_same_first_level_matches_a_dollar_topic() {
    let broker = start();
    let mut client = clean(&broker, "c");
    for (filter, qos) in [("+/a", 1), ("$t/a", 0), ("$share/g/$t/a", 1)] {
        assert_eq!(client.subscribe(filter, qos).unwrap(), qos);
    }
    publish(&broker, ("$t/a", "x"), 1);
    assert_eq!(client.message().unwrap().flags.0, 0);
    assert!(client.is_quiet().unwrap());
}

#[test]
fn a_bridge_reports_its_state_and_gets_retain_flags_but_not_its_own_messages() {
    let broker = start();
    let state = "$SYS/broker/connection/b/state";
    for (name, level) in [("MQIsdp", 0x83), ("MQTT", 0x84)] {
        let mut monitor = clean(&broker, "monitor");
        monitor.send(&packet(0x82, &[&[0, 1, 0], &text(state), &[0x20]])).unwrap();
        monitor.expect(PacketKind::SubAck).unwrap();
        let mut bridge = raw(&broker, Version::V311);
        bridge.send(&packet(0x10, &[&text(name), &[level, 2, 0, 30], &text("b")])).unwrap();
        assert_eq!(bridge.expect(PacketKind::ConnAck).unwrap().body, [0, 0]);
        bridge.subscribe(&format!("{name}/#"), 0).unwrap();
        for topic in ["$SYS/other", state, &format!("{name}/own")] {
            bridge.publish_acked((topic, "1"), true, &[]).unwrap();
        }
        assert_eq!(monitor.message().unwrap().topic, state);
        let denied = monitor.publish_acked(("$SYS/other", "x"), false, &[]).unwrap();
        assert_eq!(denied, reason::NOT_AUTHORIZED);
        monitor.publish_acked((&format!("{name}/other"), "x"), true, &[]).unwrap();
        let message = bridge.message().unwrap();
        assert_eq!((&*message.payload, message.flags.2), ("x", true));
        bridge.disconnect().unwrap();
    }
}

#[test]
fn mqtt_3_1_has_no_reserved_flags_and_no_session_present() {
    let broker = start();
    for _ in 0..2 {
        let mut device = raw(&broker, Version::V31);
        // The flags announce a user and a password, which are missing.
        device.send(&packet(0x1a, &[&text("MQIsdp"), &[3, 0xc0, 0, 30], &text("old")])).unwrap();
        assert_eq!(device.expect(PacketKind::ConnAck).unwrap().body, [0, 0]);
        for (first, rest, reply) in [
            (0x8a, [text("t"), vec![1]].concat(), PacketKind::SubAck),
            (0xaa, text("t"), PacketKind::UnsubAck),
            (0x6a, Vec::new(), PacketKind::PubComp),
        ] {
            device.send(&packet(first, &[&[0, 1], &rest])).unwrap();
            device.expect(reply).unwrap();
        }
    }
}

#[test]
fn no_packet_exceeds_the_maximum_packet_size() {
    let broker = start();
    let mut client = raw(&broker, Version::V5);
    let head = [5, 2, 0, 30, 5, 39, 0, 0, 0, 8];
    client.send(&packet(0x10, &[&text("MQTT"), &head, &text("small")])).unwrap();
    assert_eq!(client.expect(PacketKind::ConnAck).unwrap().body, [0, 0, 0]);
    client.subscribe("$SYS/#", 0).unwrap();
    client.publish(("$SYS/x", ""), 1, 1).unwrap();
    assert_eq!(client.expect(PacketKind::PubAck).unwrap().body, [0, 1, reason::NOT_AUTHORIZED]);
    client.send(&packet(0x82, &[&[0, 1, 0], &[text("t"), vec![0]].concat().repeat(9)])).unwrap();
    assert_eq!(client.expect(PacketKind::Disconnect).unwrap().body, [reason::TOO_LARGE, 0]);
}

#[test]
fn a_full_queue_does_not_keep_a_qos_0_message_or_a_will_from_the_other_queues() {
    let site = Site::start("");
    site.declare(
        "DECLARE queue:full max_length:1\nBIND exchange:amq.topic queue:full key:t
         DECLARE queue:other\nBIND exchange:amq.topic queue:other key:t",
    );
    let hello = Hello { id: "p", is_clean: true, will: Some(("t", "will")), expiry_s: 0 };
    let mut publisher = site.addresses().mqtt(ADMIN, Version::V5, &hello).unwrap();
    assert_eq!(publisher.publish_acked(("t", "first"), true, &[]).unwrap(), 0);
    publisher.send(&packet(0x31, &[&text("t"), &[0], b"second"])).unwrap();
    assert_eq!(publisher.publish_acked(("t", "third"), true, &[]).unwrap(), reason::QUOTA);
    let mut client = site.mqtt(ADMIN, "c", 0);
    client.subscribe("t", 1).unwrap();
    assert_eq!(client.message().unwrap().payload, "second");
    drop(publisher);
    assert_eq!(client.message().unwrap().payload, "will");
    until("both drops are counted", || site.count("courant_dropped_messages_total") == 2);
    let mut other = site.mqtt(ADMIN, "other", 0);
    other.subscribe("$queue/other", 1).unwrap();
    assert_eq!([(); 3].map(|()| other.message().unwrap().payload), ["first", "second", "will"]);
}
