//! Requests share a sync where they can, and no reply precedes its sync.

use std::time::Duration;

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::until;
use courant_e2e::client::{Incoming, field};
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_e2e::server::Launch;
use courant_faultfs::mount::Syncs;
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, MethodId};
use courant_wire::mqtt::{PacketKind, Version};

use super::slow_disk::Slow;

const QUIET: Duration = Duration::from_millis(100);

fn counter(slow: &Slow, name: &str) -> u64 {
    field(&slow.client().line("STATS").unwrap(), name).unwrap().parse().unwrap()
}

fn device(slow: &Slow, id: &str) -> Mqtt {
    let address = slow.server.as_ref().unwrap().mqtt_address().unwrap();
    let hello = Hello { id, is_clean: false, will: None, expiry_s: 600 };
    Mqtt::open(address, Version::V311, &hello).unwrap().0
}

/// Returns a client with one uncommitted message.
fn transactional(slow: &Slow) -> Amqp {
    let mut client = Amqp::open(slow.server.as_ref().unwrap().amqp_address().unwrap()).unwrap();
    client.declare("q", 2, |_| ()).unwrap();
    client.call(1, MethodId(90, 10), |it| it).unwrap();
    client.publish(("", "q"), Basic::default(), b"order").unwrap();
    client
}

#[test]
fn a_commit_delays_only_the_replies_of_its_channel() {
    let slow = Slow::launched(Launch::amqp);
    let mut client = transactional(&slow);
    slow.mount.set_syncs(Syncs::Held);
    client.say(1, MethodId(90, 20), |it| it).unwrap();
    assert_eq!(client.call(2, MethodId(20, 10), |it| it.u8(0)).unwrap().id, id::CHANNEL_OPEN_OK);
    client.set_timeout(QUIET).unwrap();
    client.hear().unwrap_err();
    client.set_timeout(Duration::from_secs(30)).unwrap();
    slow.mount.set_syncs(Syncs::Kept);
    client.expect(id::TX_COMMIT_OK).unwrap();
    assert_eq!(client.get("q").unwrap().unwrap().body(), "order");
}

#[test]
fn a_commit_is_answered_before_a_later_close_or_error() {
    let slow = Slow::launched(Launch::amqp);
    slow.mount.set_syncs(Syncs::Slow(QUIET));
    for (channel, method, reply) in [
        (1, id::CHANNEL_CLOSE, id::CHANNEL_CLOSE_OK),
        (0, id::CLOSE, id::CLOSE_OK),
        (1, id::ACK, id::CHANNEL_CLOSE),
        (2, id::ACK, id::CLOSE),
    ] {
        let mut client = transactional(&slow);
        client.say(1, MethodId(90, 20), |it| it).unwrap();
        client
            .say(channel, method, |it| {
                if method == id::ACK { it.u64(9).u8(0) } else { it.u16(200).short(b"").u32(0) }
            })
            .unwrap();
        assert_eq!([(); 2].map(|()| client.hear().unwrap().id), [id::TX_COMMIT_OK, reply]);
    }
}

#[test]
fn a_qos_2_message_is_stored_with_its_id_which_outlasts_its_expiry() {
    let slow = Slow::launched(Launch::mqtt);
    let address = slow.server.as_ref().unwrap().mqtt_address().unwrap();
    let hello = Hello { id: "publisher", is_clean: false, will: None, expiry_s: 600 };
    for pause_ms in [1300, 0] {
        let (mut client, _) = Mqtt::open(address, Version::V5, &hello).unwrap();
        client.send(&packet(0x34, &[&text("t"), &[0, 1, 5, 2, 0, 0, 0, 1], b"value"])).unwrap();
        client.expect(PacketKind::PubRec).unwrap();
        std::thread::sleep(Duration::from_millis(pause_ms));
    }
    assert_eq!((counter(&slow, "published"), counter(&slow, "expired")), (1, 0));
}

#[test]
fn a_shutdown_that_waits_for_a_sync_sends_no_negative_mqtt_ack() {
    let mut slow = Slow::launched(Launch::mqtt);
    slow.client().lines("DECLARE queue:q\nBIND exchange:amq.topic queue:q key:t").unwrap();
    let server = slow.server.take().unwrap();
    let hello = Hello { id: "publisher", is_clean: false, will: None, expiry_s: 600 };
    let (mut client, _) = Mqtt::open(server.mqtt_address().unwrap(), Version::V5, &hello).unwrap();
    slow.mount.set_syncs(Syncs::Slow(QUIET));
    client.publish(("t", "value"), 1, 60_000).unwrap();
    let stopping = std::thread::spawn(|| server.stop().unwrap());
    let disconnect = (1..60_000).find_map(|id| {
        let _ = client.publish(("t", "value"), 1, id);
        let packet = client.hear_within(Duration::from_millis(1)).unwrap()?;
        (packet.kind != PacketKind::PubAck || packet.body.len() > 2).then_some(packet.kind)
    });
    assert_eq!(disconnect, Some(PacketKind::Disconnect));
    assert!(client.hear_within(10 * QUIET).ok().flatten().is_none());
    stopping.join().unwrap();
}

#[test]
fn an_interrupted_message_is_an_error_while_another_channel_commits() {
    let slow = Slow::launched(Launch::amqp);
    let mut client = transactional(&slow);
    client.call(2, MethodId(20, 10), |it| it.u8(0)).unwrap();
    slow.mount.set_syncs(Syncs::Slow(QUIET));
    client.say(1, MethodId(90, 20), |it| it).unwrap();
    client.say(2, id::PUBLISH, |it| it.u16(0).short(b"").short(b"q").u8(0)).unwrap();
    client.say(2, MethodId(90, 10), |it| it).unwrap();
    assert_eq!([(); 2].map(|()| client.hear().unwrap().id), [id::TX_COMMIT_OK, id::CLOSE]);
}

#[test]
fn releases_of_qos_2_messages_share_a_sync() {
    let slow = Slow::launched(Launch::mqtt);
    let mut client = device(&slow, "publisher");
    for id in 1..=20 {
        client.publish(("t", "value"), 2, id).unwrap();
        client.expect(PacketKind::PubRec).unwrap();
    }
    slow.mount.set_syncs(Syncs::Held);
    (1..=20).for_each(|id| client.answer(PacketKind::PubRel, id).unwrap());
    client.send(&[0xc0, 0]).unwrap();
    client.expect(PacketKind::PingResp).unwrap();
    assert!(client.hear_within(QUIET).unwrap().is_none());
    slow.mount.set_syncs(Syncs::Kept);
    (1..=20).for_each(|id| assert_eq!(client.number(PacketKind::PubComp).unwrap(), id));
}

#[test]
fn a_qos_2_delivery_waits_for_the_sync_of_its_packet_id() {
    let slow = Slow::launched(Launch::mqtt);
    let (mut publisher, mut subscriber) = (device(&slow, "publisher"), device(&slow, "subscriber"));
    subscriber.subscribe("t", 2).unwrap();
    slow.mount.set_syncs(Syncs::Slow(Duration::from_millis(300)));
    let start = std::time::Instant::now();
    publisher.publish(("t", "value"), 2, 1).unwrap();
    assert_eq!(subscriber.message().unwrap().payload, "value");
    assert!(start.elapsed() >= Duration::from_millis(600));
}

#[test]
fn a_retained_message_needs_one_sync_at_qos_1_and_none_of_its_own_at_qos_0() {
    let slow = Slow::launched(Launch::mqtt);
    slow.client().lines("DECLARE queue:q\nBIND exchange:amq.topic queue:q key:t.*").unwrap();
    let mut client = device(&slow, "publisher");
    let before = counter(&slow, "batches_committed");
    for number in 0..100 {
        client.publish_acked((&format!("t/{number}"), "value"), true, &[]).unwrap();
    }
    let batches = counter(&slow, "batches_committed") - before;
    assert!(batches < 150, "{batches} batches");
    let (before, start) = (slow.mount.syncs_asked(), std::time::Instant::now());
    for _ in 0..200 {
        client.send(&packet(0x31, &[&text("u"), b"value"])).unwrap();
        std::thread::sleep(Duration::from_millis(2));
    }
    let syncs = u128::from(slow.mount.syncs_asked() - before);
    assert!(syncs <= 10 + start.elapsed().as_millis() / 20, "{syncs} syncs");
}

#[test]
fn one_commit_confirms_many_connections() {
    let slow = Slow::launched(|it| it);
    let (mut first, mut others) = (slow.client(), [(); 50].map(|()| slow.client()));
    first.line("DECLARE queue:q").unwrap();
    slow.hold(&mut first, "q");
    for client in &mut others {
        client.send(b"PUB queue:q 1\nx\n").unwrap();
    }
    until("all are admitted", || counter(&slow, "published") == 51);
    slow.let_go(&mut first);
    assert!(others.iter_mut().all(|it| matches!(it.reply(), Ok(Incoming::Ok(_)))));
}

#[test]
fn native_transactions_share_a_sync_and_precede_a_later_request() {
    let slow = Slow::launched(|it| it);
    let mut client = slow.client();
    client.line("DECLARE queue:q").unwrap();
    slow.mount.set_syncs(Syncs::Held);
    let transactions = "BEGIN\nPUB queue:q 1\nx\nCOMMIT\n".repeat(10);
    client.send(format!("{transactions}STATS queue:q\n").as_bytes()).unwrap();
    until("all are admitted", || counter(&slow, "published") == 10);
    (0..2).for_each(|_| drop(client.reply().unwrap()));
    client.incoming(QUIET).unwrap_err();
    slow.mount.set_syncs(Syncs::Kept);
    (2..30).for_each(|_| assert!(matches!(client.reply(), Ok(Incoming::Ok(_)))));
    assert_eq!(field(&client.call(b"").unwrap(), "ready"), Some("10"));
}

#[test]
fn the_filters_of_one_packet_share_a_sync() {
    let slow = Slow::launched(Launch::mqtt);
    let mut client = device(&slow, "subscriber");
    client.subscribe("first", 1).unwrap();
    for (first_byte, options, reply) in
        [(0x82, &[1][..], PacketKind::SubAck), (0xa2, &[], PacketKind::UnsubAck)]
    {
        let filters = (0..20).flat_map(|it| [&text(&format!("t/{it}")), options].concat());
        let before = slow.mount.syncs_asked();
        slow.mount.set_syncs(Syncs::Held);
        client.send(&packet(first_byte, &[&[0, 9], &filters.collect::<Vec<_>>()])).unwrap();
        assert!(client.hear_within(QUIET).unwrap().is_none());
        slow.mount.set_syncs(Syncs::Kept);
        client.expect(reply).unwrap();
        // On a busy machine, the WAL's timer adds some.
        let syncs = slow.mount.syncs_asked() - before;
        assert!(syncs < 10, "{syncs} syncs");
    }
}
