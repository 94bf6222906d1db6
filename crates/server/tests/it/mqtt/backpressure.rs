//! A connection whose publish has to wait.

use courant_e2e::broker::site::{ADMIN, Site, user};
use courant_e2e::broker::{bodies, until};
use courant_e2e::mqtt::{Mqtt, packet, text};
use courant_wire::mqtt::{PacketKind, reason};

const PING: [u8; 2] = [0xc0, 0];
/// The session expiry intervals of a temporary and of a persistent session.
const EXPIRIES_S: [u32; 2] = [0, 600];

/// Starts a broker whose queue `q` receives the topic `t`.
fn start() -> Site {
    let site = Site::start("");
    site.declare("DECLARE queue:q\nBIND exchange:amq.topic queue:q key:t");
    site
}

fn raise_alarm(site: &Site) {
    site.reload(&format!("[limits]\ndisk_free_min_bytes = '1TiB'\n{}", user("one", "")));
    until("the alarm is on", || site.count("courant_alarm{") == 1);
}

fn clear_alarm(site: &Site) {
    site.reload(&user("two", ""));
}

fn stored(site: &Site) -> Vec<String> {
    bodies(&site.text(ADMIN).drain("q").unwrap()).iter().map(ToString::to_string).collect()
}

fn release(client: &mut Mqtt, id: u16) -> Vec<u8> {
    client.answer(PacketKind::PubRel, id).unwrap();
    client.expect(PacketKind::PubComp).unwrap().body
}

#[test]
fn a_ping_behind_it_is_answered_once() {
    let site = start();
    let mut client = site.mqtt(ADMIN, "p", 0);
    raise_alarm(&site);
    client.send(&[&packet(0x32, &[&text("t"), &[0, 1, 0], b"x"]), &PING[..]].concat()).unwrap();
    client.expect(PacketKind::PingResp).unwrap();
    clear_alarm(&site);
    client.expect(PacketKind::PubAck).unwrap();
    assert_eq!(stored(&site), ["x"]);
}

#[test]
fn its_own_qos_0_deliveries_make_room() {
    let site = Site::start("");
    site.declare("DECLARE queue:q max_length:3 overflow:block");
    let mut client = site.mqtt(ADMIN, "p", 0);
    client.subscribe("$queue/q", 0).unwrap();
    let publish = |number| packet(0x30, &[&text("$queue/q"), &[0, number]]);
    client.send(&(0..20).flat_map(publish).collect::<Vec<_>>()).unwrap();
    for number in 0..20 {
        assert_eq!(client.expect(PacketKind::Publish).unwrap().body.last(), Some(&number));
    }
}

#[test]
fn its_own_acks_make_room() {
    let site = Site::start("");
    site.declare("DECLARE queue:q max_length:3 overflow:block");
    let mut client = site.mqtt(ADMIN, "p", 0);
    client.subscribe("$queue/q", 1).unwrap();
    let publish = |number| packet(0x30, &[&text("$queue/q"), &[0, b'a' + number]]);
    client.send(&(0..20).flat_map(publish).collect::<Vec<_>>()).unwrap();
    for number in 0..20 {
        let job = client.message().unwrap();
        assert_eq!(job.payload.as_bytes(), [b'a' + number]);
        client.answer(PacketKind::PubAck, job.id).unwrap();
    }
}

#[test]
fn qos_2_handshakes_continue_in_both_directions() {
    for (expiry_s, retain) in EXPIRIES_S.into_iter().flat_map(|it| [(it, 0), (it, 1)]) {
        let site = start();
        let (mut client, mut other) = (site.mqtt(ADMIN, "p", expiry_s), site.mqtt(ADMIN, "o", 0));
        client.subscribe("in", 2).unwrap();
        other.publish(("in", "job"), 2, 1).unwrap();
        let job = client.message().unwrap();
        client.answer(PacketKind::PubRec, job.id).unwrap();
        assert_eq!(client.number(PacketKind::PubRel).unwrap(), job.id);
        client.publish(("t", "before"), 2, 1).unwrap();
        client.expect(PacketKind::PubRec).unwrap();
        raise_alarm(&site);
        client.send(&packet(0x34 | retain, &[&text("t"), &[0, 2, 0], b"waits"])).unwrap();
        client.send(&packet(0xa2, &[&[0, 3, 0], &text("unused")])).unwrap();
        assert_eq!(release(&mut client, 1), [0, 1]);
        client.answer(PacketKind::PubComp, job.id).unwrap();
        client.send(&PING).unwrap();
        client.expect(PacketKind::PingResp).unwrap();
        clear_alarm(&site);
        assert_eq!(client.number(PacketKind::PubRec).unwrap(), 2);
        client.expect(PacketKind::UnsubAck).unwrap();
        assert_eq!(stored(&site), ["before", "waits"]);
    }
}

#[test]
fn a_pubrel_stays_behind_a_publish_with_its_id() {
    for expiry_s in EXPIRIES_S {
        let site = start();
        let mut client = site.mqtt(ADMIN, "p", expiry_s);
        client.publish(("t", "once"), 2, 1).unwrap();
        client.expect(PacketKind::PubRec).unwrap();
        raise_alarm(&site);
        client.publish(("t", "waits"), 2, 2).unwrap();
        client.publish(("t", "once"), 2, 1).unwrap();
        client.answer(PacketKind::PubRel, 1).unwrap();
        client.send(&PING).unwrap();
        client.expect(PacketKind::PingResp).unwrap();
        clear_alarm(&site);
        assert_eq!([2, 1].map(|_| client.number(PacketKind::PubRec).unwrap()), [2, 1]);
        client.expect(PacketKind::PubComp).unwrap();
        assert_eq!(stored(&site), ["once", "waits"]);
    }
}

#[test]
fn a_pubrel_for_a_rejected_message_does_not_report_success() {
    for expiry_s in EXPIRIES_S {
        let site = Site::start("");
        site.declare("DECLARE queue:q max_length:1 overflow:reject");
        let mut client = site.mqtt(ADMIN, "p", expiry_s);
        assert_eq!(release(&mut client, 9), [0, 9]);
        client.publish(("$queue/q", "fits"), 2, 1).unwrap();
        client.expect(PacketKind::PubRec).unwrap();
        client.publish(("$queue/q", "rejected"), 2, 2).unwrap();
        assert_eq!(client.expect(PacketKind::PubRec).unwrap().body[2], reason::QUOTA);
        assert_eq!(release(&mut client, 1), [0, 1]);
        assert_eq!(release(&mut client, 2), [0, 2, reason::PACKET_ID]);
    }
}
