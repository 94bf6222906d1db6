//! The hot paths of the MQTT codec. The other codecs are in [`path`](crate::path).

use std::hint::black_box;

use anyhow::{Result, ensure};
use courant_wire::mqtt::packet::{self, Read};
use courant_wire::mqtt::reply::Publication;
use courant_wire::mqtt::{Publish, Version};

use crate::engine::BATCH;
use crate::path::batches;

/// Bytes of the largest packet.
const PACKET_BYTES_MAX: usize = 16 << 20;

const MESSAGE: Publication<'static> = Publication {
    is_again: false,
    qos: 1,
    is_retained: false,
    topic: b"sensors/7/temperature",
    id: 7,
    properties: Some(&[]),
    payload: &[b'x'; 16],
};

/// PUBLISH from a client.
pub(crate) fn decode_publish(messages: u64) -> Result<()> {
    let mut input = Vec::new();
    (0..BATCH).for_each(|_| MESSAGE.write(&mut input));
    for _ in 0..batches(messages) {
        let (mut rest, mut decoded) = (black_box(&input[..]), 0);
        while let Read::Packet(packet) = packet::read(rest, PACKET_BYTES_MAX) {
            black_box(&Publish::read(&packet, Version::V5)?);
            rest = &rest[packet.size..];
            decoded += 1;
        }
        ensure!(decoded == BATCH, "{decoded} packets of a batch were decoded");
    }
    Ok(())
}

/// PUBLISH to a client.
pub(crate) fn encode_publish(messages: u64) {
    let mut out = Vec::new();
    for _ in 0..batches(messages) {
        out.clear();
        (0..BATCH).for_each(|_| black_box(&MESSAGE).write(&mut out));
        black_box(&out);
    }
}
