//! Encodes the packets that a broker sends.

use super::fields::{number_bytes, put_bytes, put_number};
use super::property::{self, Value, id};
use super::{PacketKind, Version, reason};

fn packet(out: &mut Vec<u8>, kind: PacketKind, flags: u8, length: usize) {
    out.push((kind as u8) << 4 | flags);
    put_number(out, length);
}

fn put_properties(out: &mut Vec<u8>, properties: &[u8]) {
    put_number(out, properties.len());
    out.extend_from_slice(properties);
}

/// A client is let in, or with a reason not. `properties` as [`property::put`] writes them.
pub fn connack(
    out: &mut Vec<u8>,
    version: Version,
    (has_session, reason): (bool, u8),
    properties: &[u8],
) {
    let more = match version {
        Version::V5 => number_bytes(properties.len()) + properties.len(),
        Version::V31 | Version::V311 => 0,
    };
    packet(out, PacketKind::ConnAck, 0, 2 + more);
    out.extend_from_slice(&[u8::from(has_session && version != Version::V31), reason]);
    if version == Version::V5 {
        put_properties(out, properties);
    }
}

/// PUBACK, PUBREC, PUBREL or PUBCOMP.
pub fn answer(out: &mut Vec<u8>, version: Version, (kind, id): (PacketKind, u16), reason: u8) {
    let says_why = version == Version::V5 && reason != reason::SUCCESS;
    let flags = if kind == PacketKind::PubRel { 0b0010 } else { 0 };
    packet(out, kind, flags, if says_why { 3 } else { 2 });
    out.extend_from_slice(&id.to_be_bytes());
    if says_why {
        out.push(reason);
    }
}

/// SUBACK or UNSUBACK, with what became of each filter.
pub fn answers(out: &mut Vec<u8>, version: Version, (kind, id): (PacketKind, u16), reasons: &[u8]) {
    let reasons = match (version, kind) {
        (Version::V31 | Version::V311, PacketKind::UnsubAck) => &[],
        _ => reasons,
    };
    let more = usize::from(version == Version::V5);
    packet(out, kind, 0, 2 + more + reasons.len());
    out.extend_from_slice(&id.to_be_bytes());
    if version == Version::V5 {
        out.push(0);
    }
    out.extend_from_slice(reasons);
}

/// Writes an MQTT 5 PUBACK, PUBREC or SUBACK with a Reason String. Only SUBACK has several reasons.
pub fn explained(out: &mut Vec<u8>, (kind, id): (PacketKind, u16), reasons: &[u8], text: &str) {
    let mut properties = Vec::new();
    property::put(&mut properties, id::REASON, Value::Text(text));
    packet(out, kind, 0, 2 + reasons.len() + number_bytes(properties.len()) + properties.len());
    out.extend_from_slice(&id.to_be_bytes());
    let (before, after) =
        reasons.split_at(if kind == PacketKind::SubAck { 0 } else { reasons.len() });
    out.extend_from_slice(before);
    put_properties(out, &properties);
    out.extend_from_slice(after);
}

/// The broker is there.
pub fn pong(out: &mut Vec<u8>) {
    packet(out, PacketKind::PingResp, 0, 0);
}

/// The broker ends a connection of version 5, and says why.
pub fn disconnect(out: &mut Vec<u8>, reason: u8, text: &str) {
    let mut properties = Vec::new();
    if !text.is_empty() {
        property::put(&mut properties, id::REASON, Value::Text(text));
    }
    let length = 1 + number_bytes(properties.len()) + properties.len();
    packet(out, PacketKind::Disconnect, 0, length);
    out.push(reason);
    put_properties(out, &properties);
}

/// A message for a client.
#[derive(Debug, Clone, Copy)]
pub struct Publication<'a> {
    /// Whether it may have been sent before.
    pub is_again: bool,
    /// 0: at most once; 1: at least once; 2: exactly once.
    pub qos: u8,
    /// Whether it was there before the subscription, or the client wants to know that it is kept.
    pub is_retained: bool,
    /// Its topic.
    pub topic: &'a [u8],
    /// Its number; not written with quality 0.
    pub id: u16,
    /// As [`property::put`] writes them; `None` before version 5.
    pub properties: Option<&'a [u8]>,
    /// What it says.
    pub payload: &'a [u8],
}

impl Publication<'_> {
    fn length(&self) -> usize {
        let properties = self.properties.map_or(0, |it| number_bytes(it.len()) + it.len());
        let id = if self.qos > 0 { 2 } else { 0 };
        2 + self.topic.len() + id + properties + self.payload.len()
    }

    /// Bytes of the packet.
    pub fn size(&self) -> usize {
        let length = self.length();
        1 + number_bytes(length) + length
    }

    /// Writes the packet.
    pub fn write(&self, out: &mut Vec<u8>) {
        let flags = u8::from(self.is_again) << 3 | self.qos << 1 | u8::from(self.is_retained);
        packet(out, PacketKind::Publish, flags, self.length());
        put_bytes(out, self.topic);
        if self.qos > 0 {
            out.extend_from_slice(&self.id.to_be_bytes());
        }
        if let Some(properties) = self.properties {
            put_properties(out, properties);
        }
        out.extend_from_slice(self.payload);
    }
}
