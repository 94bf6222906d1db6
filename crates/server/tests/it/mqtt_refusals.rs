//! What is wrong at the MQTT door: each ends its connection as the specification says, whose clause
//! stands beside it, and nobody else notices.

use courant_e2e::broker::Broker;
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_wire::mqtt::{PacketKind, Version, reason};
use std::net::SocketAddr;

/// A clause, what is wrong, how it is said, and the reason that the client hears.
type Case = (&'static str, &'static str, fn() -> Vec<u8>, u8);

/// CONNECT of version 5 with those flags, properties, and what stands behind the client id.
fn connect(flags: u8, properties: &[u8], behind: &[u8]) -> Vec<u8> {
    let length = u8::try_from(properties.len()).unwrap();
    let head = [5, flags, 0, 30, length];
    packet(0x10, &[&text("MQTT"), &head, properties, &text("wrong"), behind])
}

/// Returns a CONNECT of MQTT 3.1.1.
fn connect_v4(flags: u8, payload: &[u8]) -> Vec<u8> {
    packet(0x10, &[&text("MQTT"), &[4, flags, 0, 30], payload])
}

/// PUBLISH of version 5 to the topic `t`, of quality 1.
fn publish(properties: &[u8]) -> Vec<u8> {
    let length = u8::try_from(properties.len()).unwrap();
    packet(0x32, &[&text("t"), &[0, 1, length], properties, b"x"])
}

/// SUBSCRIBE of version 5.
fn subscribe(filter: &str, options: u8) -> Vec<u8> {
    packet(0x82, &[&[0, 1, 0], &text(filter), &[options]])
}

/// UNSUBSCRIBE of version 5.
fn unsubscribe(filter: &str) -> Vec<u8> {
    packet(0xa2, &[&[0, 1, 0], &text(filter)])
}

const MALFORMED: u8 = reason::MALFORMED;
const PROTOCOL: u8 = reason::PROTOCOL;
/// The broker closes without a word: it cannot know that there is a client of MQTT.
const NOTHING: u8 = 0;

/// Before there is a session: the reason stands in CONNACK.
const GREETINGS: &[Case] = &[
    ("3.1.0-1", "another packet first", || vec![0xc0, 0], NOTHING),
    ("2.1.3-1", "CONNECT with flags in its first byte", || vec![0x11, 0], NOTHING),
    ("1.5.5", "a length of five bytes", || vec![0x10, 0xff, 0xff, 0xff, 0xff, 1], NOTHING),
    ("2.1.2", "a packet of type 0", || vec![0, 0], NOTHING),
    ("3.1.2-24", "no room for CONNACK", || connect(2, &[39, 0, 0, 0, 2], &[]), NOTHING),
    ("3.1.4-1", "3.1.1 with the reserved flag", || connect_v4(3, &text("wrong")), NOTHING),
    ("3.1.4-1", "3.1.1 with an ID that is not UTF-8", || connect_v4(2, &[0, 1, 0xff]), NOTHING),
    (
        "3.1.4-1",
        "3.1.1 with a wildcard in the will",
        || connect_v4(6, &[text("wrong"), text("#"), text("x")].concat()),
        NOTHING,
    ),
    ("3.1.2-3", "the reserved flag", || connect(3, &[], &[]), MALFORMED),
    ("3.1.2-11", "a will's quality without a will", || connect(0b1010, &[], &[]), MALFORMED),
    ("3.1.2-13", "a retained will without one", || connect(0b10_0010, &[], &[]), MALFORMED),
    ("3.1.2-12", "a will of quality 3", || connect(0b1_1110, &[], &[]), MALFORMED),
    ("3.1.2-9", "a will that is announced and not there", || connect(6, &[], &[]), MALFORMED),
    ("3.1.2-17", "a user who is announced and not there", || connect(0x82, &[], &[]), MALFORMED),
    (
        "3.1.2-19",
        "a password that is announced and not there",
        || connect(0xc2, &[], &text("ann")),
        MALFORMED,
    ),
    ("3.1.2-16", "a user who is not announced", || connect(2, &[], &text("ann")), MALFORMED),
    (
        "3.1.3-11",
        "a will's topic that is not UTF-8",
        || connect(6, &[], &[0, 0, 1, 0xff, 0, 0]),
        MALFORMED,
    ),
    (
        "4.7.1-1",
        "a will to a topic with a wildcard",
        || connect(6, &[], &[&[0][..], &text("a/#"), &text("x")].concat()),
        reason::TOPIC,
    ),
    (
        "3.1.2-2",
        "no such version",
        || packet(0x10, &[&text("MQTT"), &[9, 2, 0, 30, 0], &text("wrong")]),
        1,
    ),
    (
        "3.1.2-1",
        "another protocol",
        || packet(0x10, &[&text("MQTX"), &[5, 2, 0, 30, 0], &text("wrong")]),
        1,
    ),
    ("3.1.2.11.3", "nothing may be on its way", || connect(2, &[33, 0, 0], &[]), PROTOCOL),
    ("3.1.2.11.4", "packets of no bytes", || connect(2, &[39, 0, 0, 0, 0], &[]), PROTOCOL),
    (
        "3.1.2.11.2",
        "a property twice",
        || connect(2, &[17, 0, 0, 0, 1, 17, 0, 0, 0, 2], &[]),
        PROTOCOL,
    ),
    ("3.1.2.11.6", "neither yes nor no", || connect(2, &[25, 2], &[]), PROTOCOL),
    ("3.1.2.11", "a property of another packet", || connect(2, &[35, 0, 1], &[]), MALFORMED),
    ("2.2.2.2", "no such property", || connect(2, &[99, 0], &[]), MALFORMED),
    ("2.2.2.1", "properties that are cut off", || connect(2, &[17, 0, 0], &[]), MALFORMED),
    (
        "4.12.0-1",
        "another way to log in",
        || connect(2, &[&[21][..], &text("SCRAM-SHA-1")].concat(), &[]),
        reason::AUTH_METHOD,
    ),
    (
        "3.1.2.11.10",
        "a login's data without its way",
        || connect(2, &[22, 0, 1, b'x'], &[]),
        PROTOCOL,
    ),
    (
        "3.1.3-8",
        "a client id that is too long",
        || packet(0x10, &[&text("MQTT"), &[5, 2, 0, 30, 0], &text(&"i".repeat(4097))]),
        reason::CLIENT_ID,
    ),
];

/// In a session of version 5: the reason stands in DISCONNECT.
const PACKETS: &[Case] = &[
    ("3.1.0-2", "CONNECT again", || connect(2, &[], &[]), PROTOCOL),
    ("2.1.2", "a packet of type 0", || vec![0, 0], MALFORMED),
    ("1.5.5", "a length of five bytes", || vec![0x30, 0xff, 0xff, 0xff, 0xff, 1], MALFORMED),
    ("3.2", "CONNACK from a client", || vec![0x20, 3, 0, 0, 0], PROTOCOL),
    ("3.9", "SUBACK from a client", || vec![0x90, 4, 0, 1, 0, 0], PROTOCOL),
    ("3.13", "PINGRESP from a client", || vec![0xd0, 0], PROTOCOL),
    ("4.12.0-6", "AUTH without a way to log in", || vec![0xf0, 0], PROTOCOL),
    ("2.1.3-1", "PINGREQ with flags", || vec![0xc1, 0], MALFORMED),
    ("3.12", "PINGREQ with a body", || vec![0xc0, 1, 0], MALFORMED),
    ("3.6.1-1", "PUBREL without its flag", || vec![0x60, 2, 0, 1], MALFORMED),
    (
        "3.8.1-1",
        "SUBSCRIBE without its flag",
        || packet(0x80, &[&[0, 1, 0], &text("a"), &[0]]),
        MALFORMED,
    ),
    (
        "3.10.1-1",
        "UNSUBSCRIBE without its flag",
        || packet(0xa0, &[&[0, 1, 0], &text("a")]),
        MALFORMED,
    ),
    ("3.14.1-1", "DISCONNECT with flags", || vec![0xe1, 0], MALFORMED),
    ("4.13.1-1", "more than stands in a packet", || vec![0x40, 5, 0, 1, 0, 0, 9], MALFORMED),
    (
        "3.14.2.2.2",
        "a session that is to be kept after all",
        || vec![0xe0, 7, 0, 5, 17, 0, 0, 0, 9],
        PROTOCOL,
    ),
];

/// The same of messages.
const MESSAGES: &[Case] = &[
    ("3.3.1-4", "quality 3", || packet(0x36, &[&text("t"), &[0, 1, 0]]), MALFORMED),
    ("3.3.1-2", "quality 0, again", || packet(0x38, &[&text("t"), &[0]]), MALFORMED),
    ("2.2.1-3", "the number 0", || packet(0x32, &[&text("t"), &[0, 0, 0]]), PROTOCOL),
    ("3.3.2-1", "a topic that is cut off", || vec![0x30, 3, 0, 9, b't'], MALFORMED),
    ("1.5.4-1", "a topic that is not UTF-8", || packet(0x30, &[&[0, 2, 0xc3, 0x28, 0]]), MALFORMED),
    (
        "1.5.4-1",
        "half a character of UTF-16 in a topic",
        || packet(0x30, &[&[0, 3, 0xed, 0xa0, 0x80, 0]]),
        MALFORMED,
    ),
    ("1.5.4-2", "U+0000 in a topic", || packet(0x30, &[&text("a\0b"), &[0]]), MALFORMED),
    ("1.5.4", "a line break in a topic", || packet(0x30, &[&text("a\r\n"), &[0]]), MALFORMED),
    ("1.5.4", "a noncharacter in a topic", || packet(0x30, &[&text("\u{ffff}"), &[0]]), MALFORMED),
    (
        "3.3",
        "a payload of 16 MiB and one byte",
        || packet(0x30, &[&text("t"), &[0], &vec![0; (16 << 20) + 1]]),
        reason::TOO_LARGE,
    ),
    ("3.3.2-2", "a topic with #", || packet(0x30, &[&text("a/#"), &[0]]), reason::TOPIC),
    ("3.3.2-2", "a topic with +", || packet(0x30, &[&text("a/+"), &[0]]), reason::TOPIC),
    ("4.7.3-1", "no topic", || packet(0x30, &[&text(""), &[0]]), PROTOCOL),
    ("3.3.2-8", "the topic alias 0", || publish(&[35, 0, 0]), reason::ALIAS),
    ("3.3.2-9", "a higher topic alias than agreed", || publish(&[35, 1, 0]), reason::ALIAS),
    (
        "3.3.2.3.4",
        "a topic alias that stands for nothing",
        || packet(0x30, &[&text(""), &[3, 35, 0, 7]]),
        PROTOCOL,
    ),
    ("3.3.4-6", "a subscription identifier", || publish(&[11, 1]), PROTOCOL),
    (
        "3.3.2-14",
        "an answer to a topic with a wildcard",
        || publish(&[&[8][..], &text("a/+")].concat()),
        PROTOCOL,
    ),
    ("3.3.2.3.2", "neither text nor bytes", || publish(&[1, 2]), PROTOCOL),
    (
        "1.5.5-1",
        "a number that is longer than it has to be",
        || packet(0x30, &[&text("t"), &[0x80, 0]]),
        MALFORMED,
    ),
    (
        "3.3.2.3.1",
        "properties that are longer than the packet",
        || packet(0x30, &[&text("t"), &[9, 1, 0]]),
        MALFORMED,
    ),
    ("3.1.2-24", "a packet of 200 MiB", || vec![0x30, 0x80, 0x80, 0x80, 0x64], reason::TOO_LARGE),
];

/// The same of subscriptions.
const FILTERS: &[Case] = &[
    ("3.8.3-2", "SUBSCRIBE without a filter", || packet(0x82, &[&[0, 1, 0]]), PROTOCOL),
    (
        "2.2.1-3",
        "SUBSCRIBE with the number 0",
        || packet(0x82, &[&[0, 0, 0], &text("a"), &[0]]),
        PROTOCOL,
    ),
    ("3.8.3.1", "quality 3", || subscribe("a", 3), PROTOCOL),
    ("3.8.3-5", "reserved options", || subscribe("a", 0x40), MALFORMED),
    ("3.8.3.1", "retained messages in a fourth way", || subscribe("a", 0x30), PROTOCOL),
    ("3.8.3-4", "a shared subscription without one's own", || subscribe("$share/g/a", 4), PROTOCOL),
    (
        "3.8.2.1.2",
        "the subscription identifier 0",
        || packet(0x82, &[&[0, 1, 2, 11, 0], &text("a"), &[0]]),
        PROTOCOL,
    ),
    ("4.7.3-1", "a filter without a character", || subscribe("", 0), MALFORMED),
    ("4.7.1-1", "# before the end", || subscribe("a/#/b", 0), MALFORMED),
    ("4.7.1-1", "# beside others", || subscribe("a/b#", 0), MALFORMED),
    ("4.7.1-2", "+ beside others", || subscribe("a/b+", 0), MALFORMED),
    ("1.5.4", "a control character in a filter", || subscribe("a\u{85}", 0), MALFORMED),
    ("4.8.2-1", "a group without a name", || subscribe("$share//a", 0), MALFORMED),
    ("4.8.2-2", "a group with a wildcard", || subscribe("$share/g+/a", 0), MALFORMED),
    ("4.8.2-2", "a group without a filter", || subscribe("$share/g", 0), MALFORMED),
    ("3.10.3-2", "UNSUBSCRIBE without a filter", || packet(0xa2, &[&[0, 1, 0]]), PROTOCOL),
    ("3.10.3-1", "UNSUBSCRIBE of no filter", || unsubscribe("a/#/b"), MALFORMED),
];

/// In a session of version 3.1.1, which has no word for the reason: clauses of its specification.
const OLDER: &[Case] = &[
    (
        "2.3.1-1",
        "SUBSCRIBE with the number 0",
        || packet(0x82, &[&[0, 0], &text("a"), &[0]]),
        NOTHING,
    ),
    ("3.8.3-4", "options of version 5", || packet(0x82, &[&[0, 1], &text("a"), &[4]]), NOTHING),
    ("3.3.2-2", "a topic with a wildcard", || packet(0x30, &[&text("#")]), NOTHING),
    ("3.14.1-1", "DISCONNECT that says something", || vec![0xe0, 1, 0], NOTHING),
];

fn hello(id: &str) -> Hello<'_> {
    Hello { id, is_clean: true, will: None, expiry_s: 0 }
}

/// Says each thing to a broker, and sees that it ends its connection for that reason.
fn refuse(address: SocketAddr, version: Option<Version>, cases: &[Case]) {
    for (clause, what, bytes, reason) in cases {
        let about = format!("{clause}: {what}");
        let mut client = match version {
            Some(version) => Mqtt::open(address, version, &hello("wrong")).unwrap().0,
            None => Mqtt::raw(address, Version::V5).unwrap(),
        };
        // It may close before it has read all.
        let _ = client.send(&bytes());
        if *reason != NOTHING {
            let said = client.hear().unwrap_or_else(|error| panic!("{about}: {error}"));
            let (kind, place) = match version {
                Some(_) => (PacketKind::Disconnect, 0),
                None => (PacketKind::ConnAck, 1),
            };
            assert_eq!((said.kind, said.body.get(place)), (kind, Some(reason)), "{about}");
        }
        let after = client.hear();
        let is_closed = after.as_ref().is_err_and(|error| {
            let kind = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
            kind.is_none_or(|kind| kind == std::io::ErrorKind::ConnectionReset)
        });
        assert!(is_closed, "{about}: {after:?}");
    }
}

#[test]
fn what_is_wrong_is_refused_and_says_why() {
    let broker = Broker::launched(courant_e2e::server::Launch::mqtt);
    let address = broker.server().mqtt_address().unwrap();
    let (mut other, _) = Mqtt::open(address, Version::V5, &hello("other")).unwrap();
    assert_eq!(other.subscribe("t", 0).unwrap(), 0);
    refuse(address, None, GREETINGS);
    refuse(address, Some(Version::V5), PACKETS);
    refuse(address, Some(Version::V5), MESSAGES);
    refuse(address, Some(Version::V5), FILTERS);
    refuse(address, Some(Version::V311), OLDER);
    other.publish(("t", "still there"), 0, 0).unwrap();
    assert_eq!(other.message().unwrap().payload, "still there");
}
