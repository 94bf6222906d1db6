//! The hot paths of the AMQP codec. The other codecs are in [`path`](crate::path).

use std::hint::black_box;

use anyhow::{Context, Result, ensure};
use courant_wire::amqp::method::{self, id};
use courant_wire::amqp::{ContentHeader, FrameKind, Method, Read, frame};

use crate::engine::BATCH;
use crate::path::batches;

/// The largest frame that is agreed by default.
const FRAME_MAX: usize = 131_072;

fn content(out: &mut Vec<u8>, body: &[u8]) {
    ContentHeader::write_plain(out, 1, body.len() as u64, Some(2));
    frame::write_body(out, 1, body, FRAME_MAX);
}

/// Decodes batches of the same frames. Returns how many messages or methods there were.
fn decode(messages: u64, write: impl Fn(&mut Vec<u8>)) -> Result<()> {
    let mut input = Vec::new();
    (0..BATCH).for_each(|_| write(&mut input));
    for _ in 0..batches(messages) {
        let (mut rest, mut decoded) = (black_box(&input[..]), 0);
        while let Read::Frame(frame) = frame::read(rest, FRAME_MAX) {
            match frame.kind {
                FrameKind::Method => {
                    black_box(&Method::read(frame.payload)?);
                    decoded += 1;
                }
                FrameKind::Header => _ = black_box(&ContentHeader::read(frame.payload)?),
                FrameKind::Body | FrameKind::Heartbeat => _ = black_box(&frame.payload),
            }
            rest = rest.get(frame.size()..).context("a frame within its input")?;
        }
        ensure!(decoded == BATCH, "{decoded} methods of a batch were decoded");
    }
    Ok(())
}

/// `basic.publish` with its header and its body.
pub(crate) fn decode_publish(messages: u64) -> Result<()> {
    decode(messages, |out| {
        method::write(out, 1, id::PUBLISH, |it| it.u16(0).short(b"").short(b"orders").u8(0));
        content(out, &[b'x'; 16]);
    })
}

/// `basic.ack`.
pub(crate) fn decode_ack(messages: u64) -> Result<()> {
    decode(messages, |out| method::write(out, 1, id::ACK, |it| it.u64(7).u8(0)))
}

/// `basic.deliver` with its header and its body.
pub(crate) fn encode_deliver(messages: u64) {
    let mut out = Vec::new();
    for _ in 0..batches(messages) {
        out.clear();
        for number in 0..u64::from(BATCH) {
            method::write(&mut out, 1, id::DELIVER, |it| {
                it.short(b"c").u64(number).u8(0).short(b"").short(black_box(b"orders"))
            });
            content(&mut out, black_box(&[b'x'; 16]));
        }
        black_box(&out);
    }
}
