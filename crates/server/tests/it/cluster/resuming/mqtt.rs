//! MQTT sessions, wills and client IDs through a leader change.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use courant_e2e::cluster::{Cluster, Node};
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_e2e::random::soak_seed;
use courant_wire::mqtt::{PacketKind, Version, reason};
use rustix::process::Signal;
use tokio_tungstenite::tungstenite::{self, WebSocket};

use super::{PATIENCE, SetOnDrop, all_grow, cluster_with};

const PINGREQ: [u8; 2] = [0xc0, 0];

/// Connects a client. Returns true if its session was present.
fn connect(node: &Node, id: &str, is_clean: bool, has_will: bool) -> (Mqtt, bool) {
    let (will, expiry_s) = (has_will.then_some(("wills", id)), if is_clean { 0 } else { 3600 });
    let hello = Hello { id, is_clean, will, expiry_s };
    let opened = Mqtt::open(node.addresses.mqtt, Version::V5, &hello).unwrap();
    opened.0.set_timeout(PATIENCE).unwrap();
    opened
}

fn subscriber(node: &Node, (id, is_clean): (&str, bool), filter: &str, qos: u8) -> Mqtt {
    let mut client = connect(node, id, is_clean, false).0;
    assert_eq!(client.subscribe(filter, qos).unwrap(), qos);
    client
}

fn exchange(socket: &mut WebSocket<TcpStream>, request: Vec<u8>) -> Vec<u8> {
    socket.send(tungstenite::Message::binary(request)).unwrap();
    socket.read().unwrap().into_data().into()
}

/// Connects a client over a WebSocket.
fn websocket(node: &Node, id: &str) -> WebSocket<TcpStream> {
    let mut socket = super::websocket::open(node, "/mqtt");
    let hello = Hello { id, is_clean: true, will: None, expiry_s: 0 };
    let connack = exchange(&mut socket, hello.packet(Version::V5));
    assert_eq!((connack[0], connack[3]), (0x20, reason::SUCCESS));
    socket
}

/// Publishes numbers at `QoS` 2, five at a time. One of each five is retained.
fn publish(mut client: Mqtt, is_over: &AtomicBool) {
    let (mut sent, mut is_last) = (0, false);
    while !is_last {
        is_last = is_over.load(SeqCst);
        for id in 1..=5 {
            sent += 1;
            let body = if is_last && id == 5 { "end".to_owned() } else { sent.to_string() };
            let parts = [&text("numbers")[..], &[0, id, 0], body.as_bytes()];
            client.send(&packet(0x34 | u8::from(id == 5), &parts)).unwrap();
        }
        for id in 1..=5 {
            assert_eq!(client.expect(PacketKind::PubRec).unwrap().body, [0, id]);
        }
        for id in 1..=5 {
            client.answer(PacketKind::PubRel, id).unwrap();
            assert_eq!(client.number(PacketKind::PubComp).unwrap(), id);
        }
    }
}

/// Expects each number once and in order. After a crash, even a first delivery has the DUP flag.
fn consume(mut client: Mqtt, received: &AtomicU64) {
    loop {
        let said = client.hear().unwrap();
        if said.kind == PacketKind::PubRel {
            let id = u16::from_be_bytes([said.body[0], said.body[1]]);
            client.answer(PacketKind::PubComp, id).unwrap();
            continue;
        }
        let message = client.decode(&said).unwrap();
        let (qos, ..) = message.flags;
        client
            .answer(if qos == 1 { PacketKind::PubAck } else { PacketKind::PubRec }, message.id)
            .unwrap();
        if message.payload == "end" {
            return;
        }
        let expected = received.fetch_add(1, SeqCst) + 1;
        assert_eq!(message.payload, expected.to_string());
    }
}

fn messages_arrive_once(shards: u16) {
    let mut cluster = cluster_with(shards);
    let subscribers = [
        subscriber(&cluster[0], ("persistent", false), "numbers", 2),
        subscriber(&cluster[0], ("clean", true), "numbers", 1),
        subscriber(&cluster[0], ("member", false), "$share/group/numbers", 2),
    ];
    let mut watcher = subscriber(&cluster[0], ("watcher", true), "wills", 1);
    let publisher = connect(&cluster[0], "publisher", false, true).0;
    let (is_over, received): (AtomicBool, [AtomicU64; 3]) = Default::default();
    std::thread::scope(|scope| {
        let _end = SetOnDrop(&is_over);
        scope.spawn(|| publish(publisher, &is_over));
        for (client, received) in subscribers.into_iter().zip(&received) {
            scope.spawn(move || consume(client, received));
        }
        cluster.change_leaders(50, |_| {
            all_grow(&received, 10);
            watcher.send(&PINGREQ).unwrap();
            watcher.expect(PacketKind::PingResp).unwrap();
        });
    });
    // The publisher has left without a DISCONNECT.
    assert_eq!(watcher.message().unwrap().payload, "publisher");
    let retained = subscriber(&cluster[1], ("late", true), "numbers", 0).message().unwrap();
    assert_eq!((&*retained.payload, retained.flags.2), ("end", true));
}

#[test]
fn messages_arrive_once_and_in_order() {
    messages_arrive_once(1);
}

#[test]
fn messages_on_six_shards_arrive_once_and_in_order() {
    messages_arrive_once(6);
}

#[test]
fn an_incomplete_delivery_still_counts_toward_the_receive_maximum() {
    let mut cluster = Cluster::start(3);
    let follower = cluster.follower();
    let mut client = Mqtt::raw(cluster[0].addresses.mqtt, Version::V5).unwrap();
    client.set_timeout(PATIENCE).unwrap();
    // The session is persistent, and its Receive Maximum is 1.
    let head = [5, 0, 0, 0, 8, 17, 0, 0, 2, 88, 33, 0, 1];
    client.send(&packet(0x10, &[&text("MQTT"), &head, &text("c")])).unwrap();
    client.expect(PacketKind::ConnAck).unwrap();
    // A shared queue does not count such a delivery, so the node lowers the session's prefetch.
    client.subscribe("$share/group/t", 2).unwrap();
    let mut publisher = connect(&cluster[0], "publisher", true, false).0;
    for id in [1, 2] {
        publisher.publish(("t", &id.to_string()), 2, id).unwrap();
        publisher.expect(PacketKind::PubRec).unwrap();
    }
    let first = client.message().unwrap();
    client.answer(PacketKind::PubRec, first.id).unwrap();
    client.expect(PacketKind::PubRel).unwrap();

    cluster.lead(follower);
    assert!(client.is_quiet().unwrap());
    client.answer(PacketKind::PubComp, first.id).unwrap();
    assert_eq!(client.message().unwrap().payload, "2");
}

#[test]
fn only_the_devices_of_a_lost_node_that_stay_away_have_their_wills_published() {
    let mut cluster = Cluster::start(3);
    let count = if soak_seed().is_some() { 10_000 } else { 90 };
    let device = |number: usize| {
        connect(&cluster[number % 3], &number.to_string(), number.is_multiple_of(2), true).0
    };
    let mut devices: Vec<_> = std::thread::scope(|scope| {
        let part =
            |first| scope.spawn(move || (first..count).step_by(30).map(device).collect::<Vec<_>>());
        let parts: Vec<_> = (0..30).map(part).collect();
        parts.into_iter().flat_map(|it| it.join().unwrap()).collect()
    });
    let lost = cluster.follower();
    cluster.lead(lost);
    for device in &mut devices {
        device.send(&[0xc0, 0]).unwrap();
        device.expect(PacketKind::PingResp).unwrap();
    }
    let other = (lost + 1) % 3;
    let mut watcher = subscriber(&cluster[other], ("watcher", true), "wills", 1);
    cluster.kill_leader();
    let back = connect(&cluster[other], &lost.to_string(), true, true).0;
    let mut expected: BTreeSet<_> = (lost + 3..count).step_by(3).map(|it| it.to_string()).collect();
    while !expected.is_empty() {
        let will = watcher.message().unwrap();
        assert!(expected.remove(&will.payload), "{will:?}");
        watcher.answer(PacketKind::PubAck, will.id).unwrap();
    }
    assert!(watcher.is_quiet().unwrap());
    drop(back);
    assert_eq!(watcher.message().unwrap().payload, lost.to_string());
}

#[test]
fn a_websocket_survives_a_transfer_and_a_crash() {
    let mut cluster = Cluster::start(3);
    let mut socket = websocket(&cluster[0], "browser");
    cluster.change_leaders(1, |_| {
        let publish = packet(0x32, &[&text("clicks"), &[0, 7, 0], b"x"]);
        assert_eq!(exchange(&mut socket, publish)[0], 0x40);
    });
    cluster[0].signal(Signal::TERM).unwrap();
    let disconnect = socket.read().unwrap().into_data();
    assert_eq!((disconnect[0], disconnect[2]), (0xe0, reason::USE_ANOTHER_SERVER));
}

#[test]
fn a_websocket_that_has_logged_in_does_not_count_as_unauthenticated() {
    let limit = |node: &mut Node| node.set("COURANT_NATIVE_UNAUTHENTICATED_PER_SOURCE_MAX", "8");
    let mut cluster = Cluster::launched(3, limit);
    let node = cluster.follower();
    let _open: Vec<_> = (0..12).map(|id| websocket(&cluster[node], &id.to_string())).collect();
}

#[test]
fn a_client_takes_its_session_over_from_another_node() {
    let mut cluster = Cluster::start(3);
    let mut watcher = subscriber(&cluster[0], ("watcher", true), "wills", 1);
    let mut first = connect(&cluster[1], "device", false, true).0;
    first.subscribe("t", 1).unwrap();
    watcher.publish_acked(("t", "unacked"), false, &[]).unwrap();
    let sent = first.message().unwrap();
    let next = cluster.follower();
    cluster.lead(next);

    let (mut second, is_present) = connect(&cluster[2], "device", false, false);
    assert!(is_present);
    assert_eq!(first.expect(PacketKind::Disconnect).unwrap().body[0], reason::TAKEN_OVER);
    let again = second.message().unwrap();
    assert_eq!((again.id, &*again.payload, again.flags.1), (sent.id, "unacked", true));
    assert_eq!(watcher.message().unwrap().payload, "device");
}

#[test]
fn a_stopping_node_sends_its_devices_elsewhere_and_holds_their_wills() {
    let mut cluster = Cluster::start(3);
    let (stopping, other) = (cluster.leader(), cluster.follower());
    let mut watcher = subscriber(&cluster[other], ("watcher", true), "wills", 1);
    let mut devices = ["back", "away"].map(|id| connect(&cluster[stopping], id, true, true).0);
    cluster[stopping].signal(Signal::TERM).unwrap();
    for device in &mut devices {
        assert_eq!(device.expect(PacketKind::Disconnect).unwrap().body[0], 0x9C);
    }
    assert!(watcher.hear_within(Duration::from_secs(1)).unwrap().is_none());
    cluster[stopping].wait_exit().unwrap();
    let _back = connect(&cluster[other], "back", true, true);
    // A leader change renews the will's delay only if that delay expires during the change.
    let will = (0..30).find_map(|_| {
        let next = cluster.follower();
        cluster.lead(next);
        watcher.send(&PINGREQ).unwrap();
        let mut said = std::iter::from_fn(|| watcher.hear_within(Duration::from_secs(3)).unwrap());
        said.find(|it| it.kind != PacketKind::PingResp)
    });
    assert_eq!(watcher.decode(&will.unwrap()).unwrap().payload, "away");
    let mut rest = std::iter::from_fn(|| watcher.hear_within(Duration::from_millis(300)).unwrap());
    assert!(rest.all(|it| it.kind == PacketKind::PingResp));
}

#[test]
fn a_persistent_session_gets_many_retained_messages_at_qos_2() {
    let mut cluster = Cluster::start(3);
    let (node, payload) = (cluster.follower(), "x".repeat(50_000));
    let mut publisher = connect(&cluster[node], "publisher", true, false).0;
    for id in 1..=100 {
        let parts = [&text(&format!("state/{id}"))[..], &[0, id, 0], payload.as_bytes()];
        publisher.send(&packet(0x35, &parts)).unwrap();
        publisher.expect(PacketKind::PubRec).unwrap();
    }
    let mut client = subscriber(&cluster[node], ("subscriber", false), "state/#", 2);
    let topics: BTreeSet<_> = (0..100).map(|_| client.message().unwrap().topic).collect();
    assert_eq!(topics.len(), 100);
    assert!(client.is_quiet().unwrap());
}

#[test]
fn subscribers_do_not_get_a_message_that_another_shard_rejects() {
    let cluster = Cluster::sharded(3, 3);
    let (mut admin, queue) = (cluster.client(0), cluster.name_on("full", 2));
    let commands =
        format!("DECLARE queue:{queue} max_length:1\nBIND exchange:amq.topic queue:{queue} key:t");
    admin.lines(&commands).unwrap();
    admin.publish(&format!("queue:{queue}"), b"first").unwrap();
    let mut client = subscriber(&cluster[0], ("subscriber", true), "t", 1);
    let mut publisher = connect(&cluster[1], "publisher", true, false).0;
    assert_eq!(publisher.publish_acked(("t", "rejected"), false, &[]).unwrap(), reason::QUOTA);
    admin.line(&format!("PURGE queue:{queue}")).unwrap();
    assert_eq!(publisher.publish_acked(("t", "resent"), false, &[]).unwrap(), 0);
    assert_eq!(client.message().unwrap().payload, "resent");
}

#[test]
fn a_repeated_subscription_repeats_no_message() {
    let cluster = Cluster::start(3);
    let mut client = subscriber(&cluster[0], ("c", true), "t", 0);
    let (mut publisher, mut received) = (connect(&cluster[1], "p", true, false).0, 0);
    for round in 0..20 {
        client.send(&packet(0x82, &[&[0, 1, 0], &text("t"), &[0]])).unwrap();
        for number in round * 10..(round + 1) * 10 {
            publisher.publish(("t", &number.to_string()), 0, 0).unwrap();
            std::thread::sleep(Duration::from_millis(1));
        }
        let packets = [(); 11].map(|()| client.hear().unwrap());
        for said in packets.iter().filter(|it| it.kind == PacketKind::Publish) {
            assert_eq!(client.decode(said).unwrap().payload, received.to_string());
            received += 1;
        }
    }
    assert_eq!(received, 200);
}
