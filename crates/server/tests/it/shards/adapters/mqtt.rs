//! MQTT.

use super::{SHARDS, Shards, name_on};
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_wire::mqtt::{PacketKind, Version};

fn connect(shards: &Shards, id: &str, is_clean: bool) -> Mqtt {
    let hello = Hello { id, is_clean, will: None, expiry_s: if is_clean { 0 } else { 600 } };
    Mqtt::open(shards.mqtt.local_addr(), Version::V5, &hello).unwrap().0
}

/// Declares a topic on a shard, with the durable subscriber `copy`.
fn topic_on(shards: &Shards, shard: u16) -> String {
    let topic = name_on("topic", shard);
    let commands = format!("DECLARE topic:{topic}\nDECLARE topic:{topic} name:copy");
    shards.client().lines(&commands).unwrap();
    topic
}

#[test]
fn pipelined_messages_keep_their_aliases_and_each_packet_is_answered_once() {
    let shards = Shards::start(1);
    let topics = [topic_on(&shards, 2), topic_on(&shards, 3)];
    let mut subscriber = connect(&shards, "subscriber", true);
    subscriber.subscribe("#", 1).unwrap();
    let mut client = connect(&shards, "publisher", true);
    let [first, second] = topics.each_ref().map(String::as_str);
    let mut out = Vec::new();
    for (id, topic) in (1..).zip([first, "", "", second, "", first]) {
        // All of them have the topic alias 1.
        out.extend(packet(0x32, &[&text(topic), &[0, id, 3, 0x23, 0, 1], &[b'0' + id]]));
        out.extend(if id == 1 { &[0xc0, 0][..] } else { &[] });
    }
    client.send(&out).unwrap();
    let replies: Vec<_> = (0..7).map(|_| client.hear().unwrap()).collect();
    let acks = replies.iter().filter(|it| it.kind == PacketKind::PubAck);
    assert_eq!(acks.map(|it| it.body[1]).collect::<Vec<_>>(), [1, 2, 3, 4, 5, 6]);
    assert_eq!(shards.drain(&format!("{first}/copy")), ["1", "2", "3", "6"]);
    assert_eq!(shards.drain(&format!("{second}/copy")), ["4", "5"]);
    let received: Vec<_> = (0..6).map(|_| subscriber.message().unwrap().payload).collect();
    assert_eq!(received, ["1", "2", "3", "4", "5", "6"]);
}

#[test]
fn a_qos_2_message_reaches_every_shard_once() {
    let shards = Shards::start(1);
    let topic = topic_on(&shards, 2);
    let mut subscriber = connect(&shards, "subscriber", true);
    subscriber.subscribe(&topic, 1).unwrap();
    // The second message has the same packet ID and payload as the first.
    for _ in 0..2 {
        for _ in 0..2 {
            let mut client = connect(&shards, "publisher", false);
            client.publish((&topic, "on"), 2, 7).unwrap();
            assert_eq!(client.expect(PacketKind::PubRec).unwrap().body, [0, 7]);
        }
        let mut client = connect(&shards, "publisher", false);
        client.answer(PacketKind::PubRel, 7).unwrap();
        client.expect(PacketKind::PubComp).unwrap();
    }
    connect(&shards, "last", true).publish_acked((&topic, "end"), false, &[]).unwrap();
    assert_eq!(shards.drain(&format!("{topic}/copy")), ["on", "on", "end"]);
    let received: Vec<_> = (0..3).map(|_| subscriber.message().unwrap().payload).collect();
    assert_eq!(received, ["on", "on", "end"]);
}

#[test]
fn a_qos_2_message_that_has_reached_only_some_shards_is_completed_when_it_is_sent_again() {
    let shards = Shards::start(1);
    let (topic, queue) = (topic_on(&shards, 2), name_on("bound", 3));
    let commands = format!("DECLARE queue:{queue}\nBIND topic:{topic} queue:{queue}");
    shards.client().lines(&commands).unwrap();
    shards.network.set_reachable(3, false);
    let mut client = connect(&shards, "publisher", false);
    client.publish((&topic, "once"), 2, 7).unwrap();
    client.expect(PacketKind::Disconnect).unwrap();
    assert_eq!(shards.drain(&format!("{topic}/copy")), ["once"]);
    shards.network.set_reachable(3, true);
    let mut client = connect(&shards, "publisher", false);
    client.publish((&topic, "once"), 2, 7).unwrap();
    assert_eq!(client.expect(PacketKind::PubRec).unwrap().body, [0, 7]);
    assert_eq!(shards.drain(&queue), ["once"]);
    assert!(shards.drain(&format!("{topic}/copy")).is_empty());
}

#[test]
fn retained_messages_and_wills_reach_the_owner_of_their_topic_once() {
    let shards = Shards::start(1);
    let topic = topic_on(&shards, 3);
    let mut client = connect(&shards, "publisher", true);
    assert_eq!(client.publish_acked((&topic, "retained"), true, &[]).unwrap(), 0);
    assert_eq!(client.subscribe(&topic, 0).unwrap(), 0);
    assert_eq!(client.message().unwrap().payload, "retained");
    let hello = Hello { id: "lost", is_clean: true, will: Some((&topic, "will")), expiry_s: 0 };
    let mut connect = hello.packet(Version::V5);
    // The retain flag of the will.
    connect[9] |= 0x20;
    let mut lost = Mqtt::raw(shards.mqtt.local_addr(), Version::V5).unwrap();
    lost.send(&connect).unwrap();
    lost.expect(PacketKind::ConnAck).unwrap();
    drop(lost);
    assert_eq!(client.message().unwrap().payload, "will");
    client.publish((&topic, "end"), 0, 0).unwrap();
    let mut native = shards.client();
    native.line(&format!("SUB topic:{topic} name:copy")).unwrap();
    let bodies: Vec<_> = (0..3).map(|_| native.message().unwrap().body).collect();
    assert_eq!(bodies, ["retained", "will", "end"].map(str::as_bytes));
}

#[test]
fn a_retained_message_reaches_other_shards_once_while_it_waits_for_capacity() {
    let shards = Shards::start(1);
    let (topic, full) = (topic_on(&shards, 2), name_on("full", 0));
    let declare = format!("DECLARE queue:{full} max_length:1 overflow:block");
    shards.client().lines(&format!("{declare}\nBIND topic:{topic} queue:{full}")).unwrap();
    let mut client = connect(&shards, "publisher", false);
    client.publish_acked((&topic, "first"), true, &[]).unwrap();
    let mut consumer = connect(&shards, "consumer", true);
    consumer.subscribe(&format!("$queue/{full}"), 1).unwrap();
    let first = consumer.message().unwrap();
    client.send(&packet(0x35, &[&text(&topic), &[0, 7, 0], b"second"])).unwrap();
    assert!(client.is_quiet().unwrap());
    client.answer(PacketKind::PubRel, 9).unwrap();
    client.expect(PacketKind::PubComp).unwrap();
    consumer.answer(PacketKind::PubAck, first.id).unwrap();
    client.expect(PacketKind::PubRec).unwrap();
    assert_eq!(consumer.message().unwrap().payload, "second");
    assert_eq!(shards.drain(&format!("{topic}/copy")), ["first", "second"]);
}

#[test]
fn a_full_queue_on_another_shard_fails_the_publish() {
    let shards = Shards::start(1);
    let topic = name_on("topic", 3);
    let subscriber = format!("DECLARE topic:{topic} name:full max_length:1 overflow:reject");
    shards.client().lines(&format!("DECLARE topic:{topic}\n{subscriber}")).unwrap();
    let mut client = connect(&shards, "publisher", true);
    assert_eq!(client.publish_acked((&topic, "first"), true, &[]).unwrap(), 0);
    assert_eq!(client.publish_acked((&topic, "rejected"), true, &[]).unwrap(), 0x97);
    let mut reader = connect(&shards, "reader", true);
    assert_eq!(reader.subscribe(&topic, 1).unwrap(), 1);
    assert_eq!(reader.message().unwrap().payload, "first");
    // This queue has capacity, and is on the shard of the full one.
    shards.client().line(&format!("DECLARE topic:{topic} name:copy")).unwrap();
    for first_byte in [0x32, 0x33, 0x34, 0x35] {
        let mut client = connect(&shards, "persistent", false);
        client.send(&packet(first_byte, &[&text(&topic), &[0, 7, 0], b"rejected"])).unwrap();
        assert_eq!(client.hear().unwrap().body.get(2), Some(&0x97), "{first_byte:#x}");
    }
    let send_old = |first_byte, payload: &[u8]| {
        let hello = Hello { id: "old", is_clean: false, will: None, expiry_s: 0 };
        let mut client = Mqtt::open(shards.mqtt.local_addr(), Version::V311, &hello).unwrap().0;
        client.send(&packet(first_byte, &[&text(&topic), &[0, 7], payload])).unwrap();
        client
    };
    for first_byte in [0x33, 0x34, 0x35] {
        assert!(send_old(first_byte, b"rejected").is_closed(), "{first_byte:#x}");
    }
    // This one waits, because each resend would repeat it on the shards that have capacity.
    let mut client = send_old(0x32, b"last");
    assert!(client.is_quiet().unwrap());
    shards.client().line(&format!("DELETE topic:{topic} name:full")).unwrap();
    client.expect(PacketKind::PubAck).unwrap();
    assert_eq!(reader.message().unwrap().payload, "last");
    assert_eq!(shards.drain(&format!("{topic}/copy")), ["last"]);
}

#[test]
fn a_group_delivers_at_qos_2_whichever_shard_owns_its_topic() {
    let shards = Shards::start(1);
    let (mut publisher, mut member) = (connect(&shards, "p", true), connect(&shards, "m", false));
    for shard in 0..SHARDS {
        let topic = name_on("work", shard);
        assert_eq!(member.subscribe(&format!("$share/group/{topic}"), 2).unwrap(), 2);
        publisher.publish((&topic, "job"), 2, shard + 1).unwrap();
        let message = member.message().unwrap();
        assert_eq!((message.topic, message.flags.0), (topic, 2));
        member.answer(PacketKind::PubRec, message.id).unwrap();
        member.expect(PacketKind::PubRel).unwrap();
        member.answer(PacketKind::PubComp, message.id).unwrap();
    }
}

#[test]
fn queues_on_several_shards_share_the_receive_maximum() {
    let shards = Shards::start(1);
    let queues = [1, 2, 3].map(|shard| name_on("jobs", shard));
    let mut client = Mqtt::raw(shards.mqtt.local_addr(), Version::V5).unwrap();
    // The Receive Maximum is 2.
    client
        .send(&packet(0x10, &[&text("MQTT"), &[5, 2, 0, 30, 3, 0x21, 0, 2], &text("c")]))
        .unwrap();
    client.expect(PacketKind::ConnAck).unwrap();
    let mut native = shards.client();
    for (queue, reason) in queues.iter().zip([1, 1, 0x80]) {
        native.line(&format!("DECLARE queue:{queue}")).unwrap();
        assert_eq!(client.subscribe(&format!("$queue/{queue}"), 1).unwrap(), reason);
    }
    for queue in queues[..2].iter().flat_map(|queue| [queue; 3]) {
        native.publish(&format!("queue:{queue}"), b"job").unwrap();
    }
    for _ in 0..3 {
        let [one, other] = [(); 2].map(|()| client.message().unwrap());
        assert_ne!(one.topic, other.topic);
        for queue in &queues[..2] {
            let counts = native.line(&format!("STATS queue:{queue}")).unwrap();
            assert_eq!(courant_e2e::client::field(&counts, "open"), Some("1"));
        }
        for id in [one.id, other.id] {
            client.answer(PacketKind::PubAck, id).unwrap();
        }
    }
}
