//! The MQTT workloads. Live messages use version 3.1.1 at `QoS` 0. Acknowledged messages use
//! version 5 at `QoS` 1, with a persistent session.

use std::sync::atomic::{AtomicU16, Ordering};

use anyhow::{Result, bail};
use courant_load::answered::{Event, OnEvent, Parser};
use courant_wire::mqtt::packet::{self, Read};
use courant_wire::mqtt::reply::{Publication, answer};
use courant_wire::mqtt::{PacketKind, Publish, Version, reason};

use crate::rivals::durable::Durable;
use crate::rivals::link::Answers;
use crate::rivals::protocol::Protocol;

const PACKET_BYTES_MAX: usize = 16 << 20;

/// Topic `x`.
pub const MOSQUITTO: Protocol = Protocol {
    name: "mosquitto",
    answers: Answers::Bytes,
    // No name, no keep-alive.
    publisher: &[(b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0", b"\x20\x02\0\0")],
    subscriber: &[
        (b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0", b"\x20\x02\0\0"),
        (b"\x82\x06\0\x01\0\x01x\0", b"\x90\x03\0\x01\0"),
    ],
    publish: |out, body| publish(out, (0, 0), None, body),
    deliver: |out, body| publish(out, (0, 0), None, body),
    varies: (0, 0),
    sign_of_life: b"",
    asks: b"",
};

/// Topic `x` for the client `bench`. What CONNACK says is the broker's own: it is read with the
/// answer to what comes next.
pub const MOSQUITTO_DURABLE: Durable = Durable {
    answers: Answers::Bytes,
    publisher: &[(b"\x10\x0d\0\x04MQTT\x05\x02\0\0\0\0\0\xc0\0", b"\xd0\0")],
    consumer: &[(
        b"\x10\x17\0\x04MQTT\x05\0\0\0\x05\x11\xff\xff\xff\xff\0\x05bench\
          \x82\x07\0\x01\0\0\x01x\x01",
        b"\x90\x04\0\x01\0\x01",
    )],
    publish: |out, body| {
        /// Two that are on their way have different numbers.
        static LAST: AtomicU16 = AtomicU16::new(0);
        let id = LAST.fetch_add(1, Ordering::Relaxed).max(1);
        publish(out, (1, id), Some(&[]), body);
    },
    parser: || Box::new(MqttParser),
};

fn publish(out: &mut Vec<u8>, (qos, id): (u8, u16), properties: Option<&[u8]>, payload: &[u8]) {
    let (is_again, is_retained, topic) = (false, false, &b"x"[..]);
    Publication { is_again, qos, is_retained, topic, id, properties, payload }.write(out);
}

struct MqttParser;

impl Parser for MqttParser {
    fn take(
        &mut self,
        input: &[u8],
        out: &mut Vec<u8>,
        on_event: OnEvent<'_>,
    ) -> Result<Option<usize>> {
        let packet = match packet::read(input, PACKET_BYTES_MAX) {
            Read::Packet(packet) => packet,
            Read::Incomplete(_) => return Ok(None),
            Read::Refused(error) => return Err(error.into()),
        };
        match packet.kind {
            PacketKind::PubAck => on_event(Event::Confirmed(1))?,
            PacketKind::Publish => {
                let publish = Publish::read(&packet, Version::V5)?;
                answer(out, Version::V5, (PacketKind::PubAck, publish.id), reason::SUCCESS);
                on_event(Event::Message(publish.payload))?;
            }
            _ => bail!("the broker says {}", packet.body.escape_ascii()),
        }
        Ok(Some(packet.size))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use courant_load::answered::testing::{cut_anywhere, is_refused};

    #[test]
    fn packets_are_as_the_standard_has_them() {
        let mut out = Vec::new();
        (MOSQUITTO.publish)(&mut out, b"hello");
        assert_eq!(out, b"\x30\x08\0\x01xhello");
        out.clear();
        (MOSQUITTO_DURABLE.publish)(&mut out, &[b'y'; 256]);
        assert_eq!((&out[..6], out.len()), (&b"\x32\x86\x02\0\x01x"[..], 3 + 6 + 256));
        let questions = MOSQUITTO_DURABLE.publisher.iter().chain(MOSQUITTO_DURABLE.consumer);
        for mut said in questions.map(|(said, _)| *said) {
            while !said.is_empty() {
                let Read::Packet(packet) = packet::read(said, 100) else { panic!("{said:?}") };
                said = &said[packet.size..];
            }
        }
    }

    #[test]
    fn a_message_is_answered_by_its_number() {
        let input = b"\x32\x08\0\x01x\x01\x02\0hi\x40\x02\0\x07";
        let (events, answer) = cut_anywhere(MOSQUITTO_DURABLE.parser, input);
        assert_eq!(events, ["Message([104, 105])", "Confirmed(1)"]);
        assert_eq!(answer, b"\x40\x02\x01\x02");
        assert!(is_refused(MOSQUITTO_DURABLE.parser, b"\xe0\x01\x8b"));
    }
}
