//! MQTT's codec against literal bytes, as the specification and clients have them.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests panic")]

use courant_wire::mqtt::packet::{self, Packet, Read};
use courant_wire::mqtt::property::{self, id};
use courant_wire::mqtt::reply::{self, Publication};
use courant_wire::mqtt::{
    Answer, Connect, Disconnect, PacketKind, Publish, Subscribe, Unsubscribe, Value, Version,
    reason,
};

fn packet_of(bytes: &[u8]) -> Packet<'_> {
    match packet::read(bytes, 1 << 20) {
        Read::Packet(packet) => packet,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_client_introduces_itself() {
    let old = b"\x10\x17\0\x06MQIsdp\x03\x02\0\x3c\0\x09mosqpub|1";
    let connect = Connect::read(packet_of(old).body).unwrap();
    assert_eq!((connect.version, connect.is_clean), (Version::V31, true));
    assert_eq!((connect.client_id, connect.keep_alive), ("mosqpub|1", 60));

    // With a retained will of quality 1, a user and a password.
    let new = b"\x10\x2e\0\x04MQTT\x05\xee\0\x0a\x05\x11\0\0\0\x1e\0\x02id\
                \x05\x18\0\0\0\x05\0\x04gone\0\x03now\0\x03ann\0\x02pw";
    let connect = Connect::read(packet_of(new).body).unwrap();
    assert_eq!((connect.version, connect.is_clean), (Version::V5, true));
    assert_eq!(connect.properties.number(id::SESSION_EXPIRY), Some(30));
    assert_eq!((connect.user, connect.password), (Some("ann"), Some(&b"pw"[..])));
    let will = connect.will.unwrap();
    assert_eq!((will.delay_s, will.message.topic, will.message.payload), (5, "gone", &b"now"[..]));
    assert_eq!((will.message.qos, will.message.is_retained), (1, true));
}

#[test]
fn a_packet_is_whole_or_waited_for() {
    let long = [&b"\x30\x81\x01\0\x01t"[..], &[b'x'; 126]].concat();
    for end in 0..long.len() {
        let wanted = match packet::read(&long[..end], 1 << 20) {
            Read::Incomplete(wanted) => wanted,
            other => panic!("{end}: {other:?}"),
        };
        assert!(wanted > end && wanted <= long.len(), "{end}: {wanted}");
    }
    let packet = packet_of(&long);
    let publish = Publish::read(&packet, Version::V311).unwrap();
    assert_eq!((publish.topic, publish.payload.len()), ("t", 126));
    let refused = packet::read(b"\x30\x81\x01", 100);
    assert!(matches!(refused, Read::Refused(error) if error.reason == reason::TOO_LARGE));
}

#[test]
fn messages_are_read_and_written() {
    let bytes = b"\x3b\x0d\0\x03a/b\0\x07\x03\x23\0\x02hi";
    let read = Publish::read(&packet_of(bytes), Version::V5).unwrap();
    assert_eq!((read.qos, read.is_again, read.is_retained), (1, true, true));
    assert_eq!((read.topic, read.id, read.payload), ("a/b", 7, &b"hi"[..]));
    assert_eq!(read.properties.number(id::TOPIC_ALIAS), Some(2));

    let mut properties = Vec::new();
    property::put(&mut properties, id::TOPIC_ALIAS, Value::Number(2));
    let publication = Publication {
        is_again: true,
        qos: 1,
        is_retained: true,
        topic: b"a/b",
        id: 7,
        properties: Some(&properties),
        payload: b"hi",
    };
    let mut written = Vec::new();
    publication.write(&mut written);
    assert_eq!((&written[..], publication.size()), (&bytes[..], bytes.len()));
    let old = Publication { properties: None, qos: 0, is_again: false, ..publication };
    let mut written = Vec::new();
    old.write(&mut written);
    assert_eq!(written, b"\x31\x07\0\x03a/bhi");
}

#[test]
fn subscriptions_come_with_their_options() {
    let bytes = b"\x82\x11\0\x0a\x02\x0b\x07\0\x03a/+\x2d\0\x03b/#\x02";
    let read = Subscribe::read(packet_of(bytes).body, Version::V5).unwrap();
    assert_eq!((read.id, read.properties.number(id::SUBSCRIPTION_ID)), (10, Some(7)));
    let said = read
        .filters()
        .map(|it| (it.text, it.qos, it.no_local, it.as_published, it.retain_handling));
    let expected = [("a/+", 1, true, true, 2), ("b/#", 2, false, false, 0)];
    assert_eq!(said.collect::<Vec<_>>(), expected);
    let read = Unsubscribe::read(b"\0\x0b\0\x01a\0\x01b", Version::V311).unwrap();
    assert_eq!((read.id, read.filters().collect::<Vec<_>>()), (11, vec!["a", "b"]));
}

#[test]
fn filters_are_told_from_others() {
    let read = |filter: &str| {
        let length = u16::try_from(filter.len()).unwrap().to_be_bytes();
        let body = [&[0, 1][..], &length, filter.as_bytes(), &[0]].concat();
        Subscribe::read(&body, Version::V311).map(|_| ())
    };
    for right in ["a", "/", "a/+/b", "+", "#", "a/#", "+/+", "/#", "a/*/>", "$share/g/+/a"] {
        assert_eq!(read(right), Ok(()), "{right}");
    }
    for wrong in ["", "a#", "a/#/b", "a+/b", "#/a", "a/+b", "$share/g", "$share//a", "$share/#/a"] {
        assert!(read(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn answers_are_as_short_as_they_may_be() {
    let mut out = Vec::new();
    reply::answer(&mut out, Version::V5, (PacketKind::PubRel, 258), reason::SUCCESS);
    reply::answer(&mut out, Version::V5, (PacketKind::PubAck, 258), reason::NO_SUBSCRIBERS);
    reply::answer(&mut out, Version::V311, (PacketKind::PubAck, 258), reason::NO_SUBSCRIBERS);
    assert_eq!(out, b"\x62\x02\x01\x02\x40\x03\x01\x02\x10\x40\x02\x01\x02");
    for (body, reason) in
        [(&b"\x01\x02"[..], 0), (b"\x01\x02\x10", 0x10), (b"\x01\x02\x80\0", 0x80)]
    {
        assert_eq!(Answer::read(body, Version::V5), Ok(Answer { id: 258, reason }));
    }

    let mut out = Vec::new();
    reply::connack(&mut out, Version::V311, (true, 0), b"");
    reply::connack(&mut out, Version::V5, (false, 0), b"\x22\0\x40");
    assert_eq!(out, b"\x20\x02\x01\0\x20\x06\0\0\x03\x22\0\x40");

    let mut out = Vec::new();
    reply::answers(&mut out, Version::V5, (PacketKind::SubAck, 9), &[1, 0x8f]);
    reply::answers(&mut out, Version::V311, (PacketKind::UnsubAck, 9), &[0]);
    assert_eq!(out, b"\x90\x05\0\x09\0\x01\x8f\xb0\x02\0\x09");

    let mut out = Vec::new();
    reply::disconnect(&mut out, reason::TAKEN_OVER, "x");
    assert_eq!(out, b"\xe0\x06\x8e\x04\x1f\0\x01x");
    let goes = Disconnect::read(b"\x04\x05\x11\0\0\0\x09", Version::V5);
    assert_eq!(goes, Ok(Disconnect { reason: reason::WITH_WILL, session_expiry_s: Some(9) }));
}
