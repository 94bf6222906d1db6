//! A client that is lost while its publish is blocked.

use std::collections::HashSet;
use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use courant_e2e::broker::site::{ADMIN, PASSWORD, Site};
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_wire::amqp::Basic;
use courant_wire::mqtt::{PacketKind, Version};

/// Starts a broker with the full queue `q`.
fn start(configuration: &str) -> Site {
    let site = Site::start(configuration);
    site.declare("DECLARE queue:q max_length:1 overflow:block\nDECLARE queue:jobs");
    site.text(ADMIN).put("queue:q", b"first").unwrap();
    site
}

/// Returns a CONNECT with a will, followed by two publishes.
fn blocked(id: &str, keep_alive_s: u8) -> Vec<u8> {
    let fields = [id, "will", id, ADMIN, PASSWORD].map(text).concat();
    let connect = packet(0x10, &[&text("MQTT"), &[4, 0xc6, 0, keep_alive_s], &fields]);
    let second = packet(0x32, &[&text("$queue/q"), &[0, 1], b"third"]);
    [connect, packet(0x30, &[&text("$queue/q"), b"second"]), second].concat()
}

fn connect(site: &Site, bytes: &[u8]) -> Mqtt {
    let mut client = Mqtt::raw(site.addresses().mqtt, Version::V311).unwrap();
    client.send(bytes).unwrap();
    client.expect(PacketKind::ConnAck).unwrap();
    client
}

fn watch(site: &Site, filter: &str) -> Mqtt {
    let mut watcher = site.mqtt(ADMIN, "", 0);
    watcher.subscribe(filter, 0).unwrap();
    // After 30 seconds, a blocked publish fails by itself.
    watcher.set_timeout(Duration::from_secs(25)).unwrap();
    watcher
}

#[test]
fn its_will_does_not_wait_for_the_queue() {
    let site = start("");
    let mut watcher = watch(&site, "will");
    let _silent = connect(&site, &blocked("silent", 1));
    drop(connect(&site, &blocked("closed", 0)));
    // This one sends more than the broker reads ahead.
    let mut flood = TcpStream::connect(site.addresses().mqtt).unwrap();
    flood.write_all(&blocked("flood", 1)).unwrap();
    std::io::Read::read_exact(&mut flood, &mut [0; 4]).unwrap();
    flood.write_all(&packet(0x30, &[&text("$queue/q"), &[0; 1000]]).repeat(300)).unwrap();
    drop(flood);
    let mut wills = [(); 3].map(|()| watcher.message().unwrap().payload);
    wills.sort();
    assert_eq!(wills, ["closed", "flood", "silent"]);
}

#[test]
fn a_full_queue_on_the_topic_of_the_will_delays_only_its_own_copy() {
    for retain in [0, 0x20] {
        let site = start("");
        site.declare("BIND exchange:amq.topic queue:q key:will");
        let mut watcher = watch(&site, "will");
        let mut bytes = blocked("lost", 0);
        bytes[9] |= retain;
        drop(connect(&site, &bytes));
        assert_eq!(watcher.message().unwrap().payload, "lost");
        let mut consumer = watch(&site, "$queue/q");
        assert_eq!([(); 2].map(|()| consumer.message().unwrap().payload), ["first", "lost"]);
        watcher.publish(("will", "next"), 0, 0).unwrap();
        assert_eq!(watcher.message().unwrap().payload, "next");
    }
}

#[test]
fn wills_that_wait_for_a_full_queue_do_not_delay_other_wills() {
    let site = start("");
    let mut watcher = watch(&site, "will");
    for (number, topic) in ["$queue/q"; 40].into_iter().chain(["will"]).enumerate() {
        let id = &number.to_string();
        let hello = Hello { id, is_clean: true, will: Some((topic, id)), expiry_s: 0 };
        drop(site.addresses().mqtt(ADMIN, Version::V5, &hello).unwrap());
    }
    assert_eq!(watcher.message().unwrap().payload, "40");
    let mut consumer = watch(&site, "$queue/q");
    let payloads: HashSet<_> = (0..41).map(|_| consumer.message().unwrap().payload).collect();
    assert_eq!(payloads.len(), 41);
}

#[test]
fn the_publishes_before_a_disconnect_are_finished() {
    let site = start("");
    let mut watcher = watch(&site, "will");
    drop(connect(&site, &[blocked("polite", 1), vec![0xe0, 0]].concat()));
    let _silent = connect(&site, &blocked("silent", 1));
    assert_eq!(watcher.message().unwrap().payload, "silent");
    let mut consumer = watch(&site, "$queue/q");
    assert_eq!([(); 3].map(|()| consumer.message().unwrap().payload), ["first", "second", "third"]);
}

#[test]
fn other_protocols_return_its_deliveries() {
    let site = start("native.ping_interval = '2s'");
    let mut silent = site.text(ADMIN);
    silent.put("queue:jobs", b"silent").unwrap();
    silent.line("SUB queue:jobs credit:1").unwrap();
    silent.message().unwrap();
    site.text(ADMIN).put("queue:jobs", b"amqp").unwrap();
    let mut amqp = site.amqp(ADMIN);
    amqp.get("jobs").unwrap().unwrap();
    amqp.publish(("", "q"), Basic::default(), b"x").unwrap();
    silent.send(b"PUB queue:q 1\nx\n").unwrap();
    drop(amqp);
    let mut consumer = watch(&site, "$queue/jobs");
    let mut jobs = [(); 2].map(|()| consumer.message().unwrap().payload);
    jobs.sort();
    assert_eq!(jobs, ["amqp", "silent"]);
}

#[test]
fn a_native_subscriber_that_closes_its_side_is_not_lost() {
    let site = start("");
    let (mut watcher, mut client) = (watch(&site, "will"), site.text(ADMIN));
    client.line("SUB queue:jobs").unwrap();
    client.send(b"PUB queue:q 6\nsecond\n").unwrap();
    client.end_output().unwrap();
    // Each will takes as long as a lost client may stay blocked.
    for id in ["one", "two"] {
        drop(connect(&site, &blocked(id, 0)));
        assert_eq!(watcher.message().unwrap().payload, id);
    }
    let mut consumer = watch(&site, "$queue/q");
    assert_eq!([(); 2].map(|()| consumer.message().unwrap().payload), ["first", "second"]);
}
