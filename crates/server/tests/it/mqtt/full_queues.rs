//! An ack means that no queue has rejected the message, and only a client's decision destroys one.

use courant_e2e::broker::site::{ADMIN, PASSWORD, Site, all_on, user};
use courant_e2e::broker::{bodies, until};
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_wire::amqp::{Basic, MethodId};
use courant_wire::mqtt::{PacketKind, Version, reason};

/// Starts a broker whose queues `q` and `other` receive the topic `t`. `q` has one message.
fn start(limit: &str) -> Site {
    let site = Site::start("");
    site.declare(&format!(
        "DECLARE queue:q {limit}\nBIND exchange:amq.topic queue:q key:t
         DECLARE queue:other\nBIND exchange:amq.topic queue:other key:t"
    ));
    site.text(ADMIN).put("queue:q", b"x").unwrap();
    site
}

fn old_client(site: &Site) -> Mqtt {
    let hello = Hello { id: "old", is_clean: false, will: None, expiry_s: 0 };
    site.addresses().mqtt(ADMIN, Version::V311, &hello).unwrap()
}

fn drain(site: &Site, queue: &str) -> String {
    bodies(&site.text(ADMIN).drain(queue).unwrap()).join(" ")
}

#[test]
fn a_full_queue_fails_the_publish_whoever_else_subscribes() {
    let site = start("max_length:1");
    let mut live = site.mqtt(ADMIN, "live", 0);
    live.subscribe("t", 0).unwrap();
    // These are `QoS` 1 and 2, each with and without the retain flag.
    for first_byte in 0x32..=0x35 {
        for expiry_s in [0, 600] {
            let mut client = site.mqtt(ADMIN, "p", expiry_s);
            client.send(&packet(first_byte, &[&text("t"), &[0, 7, 0], b"no"])).unwrap();
            assert_eq!(client.hear().unwrap().body.get(2), Some(&reason::QUOTA), "{first_byte}");
        }
        let mut client = old_client(&site);
        let next = packet(0x32, &[&text("$queue/other"), &[0, 8], b"unacked"]);
        client.send(&[packet(first_byte, &[&text("t"), &[0, 7], b"no"]), next].concat()).unwrap();
        assert!(client.is_closed(), "{first_byte}");
    }
    site.declare("PURGE queue:q");
    // A retained message would arrive before the next one.
    live.subscribe("t", 0).unwrap();
    let mut client = old_client(&site);
    client.publish(("t", "resent"), 2, 7).unwrap();
    client.expect(PacketKind::PubRec).unwrap();
    assert_eq!(live.message().unwrap().payload, "resent");
    assert_eq!(["q", "other"].map(|queue| drain(&site, queue)), ["resent"; 2]);
}

#[test]
fn a_qos_0_message_skips_a_full_queue_and_keeps_its_connection() {
    let site = start("max_length:1");
    let mut client = old_client(&site);
    for topic in ["$queue/q", "t"] {
        client.publish((topic, "first"), 0, 0).unwrap();
    }
    client.publish_acked(("$queue/other", "last"), false, &[]).unwrap();
    assert_eq!(drain(&site, "other"), "first last");
}

#[test]
fn a_message_that_is_too_large_for_one_queue_is_reported_if_possible() {
    let site = start("max_message_bytes:1");
    let code = site.mqtt(ADMIN, "p", 0).publish_acked(("t", "new"), false, &[]).unwrap();
    assert_eq!(code, reason::QUOTA);
    old_client(&site).publish_acked(("t", "old"), false, &[]).unwrap();
    assert_eq!(drain(&site, "other"), "old");
}

#[test]
fn the_full_session_of_an_absent_device_stops_no_publisher() {
    let site = Site::start(&user("operator", &all_on("'#', '$mqtt/session/*'")));
    site.declare("DECLARE queue:other\nBIND exchange:amq.topic queue:other key:t");
    let mut device = site.mqtt(ADMIN, "device", 600);
    device.subscribe("t", 1).unwrap();
    device.disconnect().unwrap();
    for overflow in ["drop-oldest", "reject", "block"] {
        let login = format!("--user operator --password {PASSWORD}");
        site.done(&format!("set queue:mqtt/device max_length=1 overflow={overflow} {login}"));
        assert_eq!(site.mqtt(ADMIN, "p", 0).publish_acked(("t", "5"), false, &[]).unwrap(), 0);
        old_client(&site).publish_acked(("t", "3"), false, &[]).unwrap();
        site.text(ADMIN).put("topic:t", b"text").unwrap();
        let mut amqp = site.amqp(ADMIN);
        amqp.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
        let persistent = Basic { delivery_mode: Some(2), ..Basic::default() };
        amqp.publish(("amq.topic", "t"), persistent, b"amqp").unwrap();
        amqp.expect(MethodId(60, 80)).unwrap();
        assert_eq!(drain(&site, "other"), "5 3 text amqp", "{overflow}");
    }
}

#[test]
fn a_shared_message_that_its_member_cannot_finish_is_kept() {
    let site = Site::start("");
    let await_dead = |queue: &str| {
        until("the dead letter arrives", || {
            site.text(ADMIN).drain(queue).is_ok_and(|messages| messages.len() == 1)
        });
    };
    site.declare("DECLARE queue:jobs\nDECLARE topic:t\nDECLARE topic:t name:g");
    let mut small = Mqtt::raw(site.addresses().mqtt, Version::V5).unwrap();
    // The Maximum Packet Size is 100.
    let head = [5, 0xc2, 0, 30, 5, 39, 0, 0, 0, 100];
    let login = ["small", ADMIN, PASSWORD].map(text).concat();
    small.send(&packet(0x10, &[&text("MQTT"), &head, &login])).unwrap();
    small.expect(PacketKind::ConnAck).unwrap();
    small.subscribe("$queue/jobs", 1).unwrap();
    site.text(ADMIN).put("queue:jobs", &[b'x'; 200]).unwrap();
    await_dead("jobs/dead");

    small.subscribe("$share/g/t", 2).unwrap();
    let mut publisher = site.mqtt(ADMIN, "p", 0);
    publisher.publish(("t", "once"), 2, 1).unwrap();
    small.message().unwrap();
    drop(small);
    await_dead("t/g/dead");
}
