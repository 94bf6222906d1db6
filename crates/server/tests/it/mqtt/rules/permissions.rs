//! A missing permission is explained and counted, and destroys nothing.

use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, user};
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_wire::mqtt::{PacketKind, Version, reason};

use super::reason_text;

fn reader(patterns: &str) -> String {
    user("reader", &format!("consume = [{patterns}]"))
}

#[test]
fn a_revoked_subscription_keeps_its_messages_until_the_permission_returns() {
    let site = Site::start(&reader("'a', 'b', 'c', 'open'"));
    let mut client = site.mqtt("reader", "r", 600);
    for (filter, qos) in [("a", 1), ("$share/g/b", 1), ("c", 0), ("open", 1)] {
        assert_eq!(client.subscribe(filter, qos).unwrap(), qos);
    }
    client.disconnect().unwrap();
    let mut publisher = site.mqtt(ADMIN, "p", 0);
    // There are more of them than an MQTT 3 client may have unacked.
    for nth in 0..30 {
        publisher.publish_acked(("a", &nth.to_string()), false, &[]).unwrap();
    }
    for topic in ["b", "open"] {
        publisher.publish_acked((topic, topic), false, &[]).unwrap();
    }
    site.reload(&reader("'open'"));
    let hello = Hello { id: "r", is_clean: false, will: None, expiry_s: 0 };
    let connect = || site.addresses().mqtt("reader", Version::V311, &hello).unwrap();
    assert_eq!(connect().message().unwrap().payload, "open");
    let mut client = connect();
    let open = client.message().unwrap();
    client.answer(PacketKind::PubAck, open.id).unwrap();
    assert!(client.is_quiet().unwrap());
    site.reload(&reader("'a', 'b', 'c', 'open'"));
    let mut payloads = Vec::new();
    for _ in 0..31 {
        let message = client.message().unwrap();
        client.answer(PacketKind::PubAck, message.id).unwrap();
        payloads.extend((message.topic == "a").then_some(message.payload));
    }
    assert_eq!(payloads, (0..30).map(|nth| nth.to_string()).collect::<Vec<_>>());
    publisher.publish(("c", "live"), 0, 0).unwrap();
    assert_eq!(client.message().unwrap().payload, "live");
}

#[test]
fn a_canceled_subscription_names_its_cause() {
    let site = Site::start(&reader("'#'"));
    site.declare("DECLARE queue:jobs\nDECLARE queue:gone");
    let filters = [("t", 0), ("t", 1), ("$share/g/t", 1), ("$queue/jobs", 1), ("$SYS/none", 0)];
    let clients = filters.map(|(filter, qos)| {
        let mut client = site.mqtt("reader", "", 0);
        assert_eq!(client.subscribe(filter, qos).unwrap(), qos);
        client
    });
    site.reload(&reader("'gone'"));
    for mut client in clients {
        let body = client.expect(PacketKind::Disconnect).unwrap().body;
        assert_eq!(body[0], reason::NOT_AUTHORIZED);
        let text = reason_text(&body);
        assert!(text.contains("user \"reader\" lacks the consume permission"), "{text}");
    }
    assert_eq!(site.count("courant_denials_total{protocol=\"mqtt\""), 5);
    site.await_log(&["permission denied", "$SYS/none"]);
    let mut client = site.mqtt("reader", "", 0);
    client.subscribe("$queue/gone", 1).unwrap();
    site.declare("DELETE queue:gone");
    let text = reason_text(&client.expect(PacketKind::Disconnect).unwrap().body);
    assert!(text.contains("\"$queue/gone\" was deleted"), "{text}");
}

#[test]
fn a_denied_will_rejects_the_connection_and_leaves_the_session_alone() {
    let site = Site::start(&reader("'t'"));
    let mut client = site.mqtt("reader", "r", 600);
    for (version, code) in [(Version::V311, 5), (Version::V5, reason::NOT_AUTHORIZED)] {
        for (user, topic) in [("reader", "t"), (ADMIN, "$SYS/x")] {
            let hello = Hello { id: "r", is_clean: true, will: Some((topic, "x")), expiry_s: 0 };
            let mut denied = Mqtt::raw(site.addresses().mqtt, version).unwrap();
            assert_eq!(denied.log_in(&hello, user, PASSWORD).unwrap().0, code);
        }
    }
    assert_eq!(site.count("courant_denials_total{protocol=\"mqtt\",permission=\"publish\""), 4);
    assert_eq!(client.subscribe("t", 1).unwrap(), 1);
}

#[test]
fn acks_explain_a_denial() {
    let site = Site::start(&reader("'t'"));
    let mut client = site.mqtt("reader", "r", 0);
    client.publish(("t", "x"), 1, 1).unwrap();
    let denial = reason_text(&client.expect(PacketKind::PubAck).unwrap().body);
    assert!(denial.contains("cannot publish to topic \"t\""), "{denial}");
    assert!(denial.contains("lacks the publish permission"), "{denial}");
    client.send(&packet(0x82, &[&[0, 1, 0], &text("$SYS/#"), &[0]])).unwrap();
    let denial = reason_text(&client.expect(PacketKind::SubAck).unwrap().body);
    assert!(denial.contains("cannot consume from topic \"$SYS/#\""), "{denial}");
    assert!(denial.contains("lacks the consume permission"), "{denial}");
}

#[test]
fn joining_a_group_restores_its_binding() {
    let site = Site::start(&reader("'t'"));
    site.mqtt("reader", "first", 600).subscribe("$share/g/t", 1).unwrap();
    site.declare("UNBIND exchange:amq.topic queue:t/g key:t");
    let mut second = site.mqtt("reader", "second", 0);
    assert_eq!(second.subscribe("$share/g/t", 1).unwrap(), 1);
    site.mqtt(ADMIN, "p", 0).publish_acked(("t", "x"), false, &[]).unwrap();
    assert_eq!(second.message().unwrap().payload, "x");
}

#[test]
fn unsubscribing_does_not_release_a_message_after_its_permission_was_revoked() {
    let site = Site::start(&reader("'a', 'open'"));
    let mut client = site.mqtt("reader", "r", 600);
    for filter in ["a", "open"] {
        client.subscribe(filter, 1).unwrap();
    }
    let mut publisher = site.mqtt(ADMIN, "p", 0);
    publisher.publish_acked(("a", "secret"), false, &[]).unwrap();
    assert_eq!(client.message().unwrap().payload, "secret");
    client.unsubscribe("a").unwrap();
    client.disconnect().unwrap();
    site.reload(&reader("'open'"));
    publisher.publish_acked(("open", "allowed"), false, &[]).unwrap();
    let hello = Hello { id: "r", is_clean: false, will: None, expiry_s: 0 };
    let mut client = site.addresses().mqtt("reader", Version::V311, &hello).unwrap();
    assert_eq!(client.message().unwrap().payload, "allowed");
}

#[test]
fn a_value_that_is_retained_after_the_suback_arrives_once() {
    let site = Site::start("");
    let mut publisher = site.mqtt(ADMIN, "p", 0);
    let mut client = site.mqtt(ADMIN, "s", 600);
    for round in 0..30 {
        let topic = format!("t{round}");
        client.subscribe(&topic, 1).unwrap();
        for payload in ["first", "second"] {
            publisher.publish_acked((&topic, payload), true, &[]).unwrap();
        }
        for payload in ["first", "second"] {
            let message = client.message().unwrap();
            assert_eq!((&*message.topic, &*message.payload), (&*topic, payload));
            client.answer(PacketKind::PubAck, message.id).unwrap();
        }
    }
}
