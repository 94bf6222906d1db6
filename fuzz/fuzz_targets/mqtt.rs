//! MQTT: whatever the bytes are, packets and what stands in them are read or refused, and messages
//! that are written again are read as the same.

#![no_main]

use courant_wire::mqtt::packet::{self, Packet, Read};
use courant_wire::mqtt::reply::{self, Publication};
use courant_wire::mqtt::{
    Answer, Connect, Disconnect, PacketKind, Properties, Publish, Subscribe, Unsubscribe, Version,
    WireError,
};
use libfuzzer_sys::fuzz_target;

/// Small, so that the bound is reached by a short input.
const PACKET_BYTES_MAX: usize = 500;

fn look(properties: Properties<'_>) {
    let mut again = Vec::new();
    for (id, value) in properties.iter() {
        courant_wire::mqtt::property::put(&mut again, id, value);
    }
    assert_eq!(again, properties.bytes());
}

fn publish(packet: &Packet<'_>, version: Version) -> Result<(), WireError> {
    let read = Publish::read(packet, version)?;
    look(read.properties);
    let publication = Publication {
        is_again: read.is_again,
        qos: read.qos,
        is_retained: read.is_retained,
        topic: read.topic.as_bytes(),
        id: read.id,
        properties: (version == Version::V5).then_some(read.properties.bytes()),
        payload: read.payload,
    };
    let mut again = Vec::new();
    publication.write(&mut again);
    assert_eq!(again.len(), publication.size());
    let Read::Packet(packet) = packet::read(&again, PACKET_BYTES_MAX) else {
        panic!("what was written");
    };
    assert_eq!(Publish::read(&packet, version), Ok(read));
    Ok(())
}

fn read(packet: &Packet<'_>, version: Version) -> Result<(), WireError> {
    let body = packet.body;
    match packet.kind {
        PacketKind::Connect => {
            let connect = Connect::read(body)?;
            look(connect.properties);
            assert_eq!(Version::of(body), Some(connect.version));
        }
        PacketKind::Publish => publish(packet, version)?,
        PacketKind::PubAck | PacketKind::PubRec | PacketKind::PubRel | PacketKind::PubComp => {
            let Answer { id, reason } = Answer::read(body, version)?;
            let mut again = Vec::new();
            reply::answer(&mut again, version, (packet.kind, id), reason);
            assert_eq!(Answer::read(&again[2..], version)?.id, id);
        }
        PacketKind::Subscribe => {
            let subscribe = Subscribe::read(body, version)?;
            look(subscribe.properties);
            assert!(subscribe.filters().all(|filter| !filter.text.is_empty() && filter.qos < 3));
            assert!(subscribe.filters().count() > 0);
        }
        PacketKind::Unsubscribe => assert!(Unsubscribe::read(body, version)?.filters().count() > 0),
        PacketKind::Disconnect => _ = Disconnect::read(body, version)?,
        _ => {}
    }
    Ok(())
}

fuzz_target!(|input: &[u8]| {
    let Some((first, mut left)) = input.split_first() else { return };
    let version = [Version::V31, Version::V311, Version::V5][usize::from(first % 3)];
    loop {
        let packet = match packet::read(left, PACKET_BYTES_MAX) {
            Read::Packet(packet) => packet,
            Read::Incomplete(wanted) => {
                assert!(wanted > left.len() && wanted <= PACKET_BYTES_MAX);
                return;
            }
            Read::Refused(error) => {
                assert!(!error.text.is_empty() && error.reason >= 0x80);
                return;
            }
        };
        if let Err(error) = read(&packet, version) {
            assert!(!error.text.is_empty() && error.reason >= 0x80);
        }
        left = &left[packet.size..];
    }
});
