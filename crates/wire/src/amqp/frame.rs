//! AMQP frames: a type, a channel, a size, a payload, and an end byte that validates the size.

use super::WireError;
use crate::binary::body::push_str32;

/// Bytes of a frame beside its payload.
pub const OVERHEAD: usize = 8;
/// Bytes before the payload.
const HEAD: usize = 7;
/// The last byte.
const END: u8 = 0xce;

/// What a frame is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    /// A method.
    Method = 1,
    /// What a message says beside its body.
    Header = 2,
    /// A part of a message's body.
    Body = 3,
    /// A sign of life.
    Heartbeat = 8,
}

/// One frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame<'a> {
    /// What it is.
    pub kind: FrameKind,
    /// Which channel it belongs to; 0 is the connection.
    pub channel: u16,
    /// What it says.
    pub payload: &'a [u8],
}

impl Frame<'_> {
    /// Bytes of the whole frame.
    pub fn size(&self) -> usize {
        self.payload.len() + OVERHEAD
    }
}

/// What stands at the beginning of some bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Read<'a> {
    /// A whole frame.
    Frame(Frame<'a>),
    /// The beginning of one that has so many bytes, as far as that is known.
    Incomplete(usize),
    /// No frame.
    Refused(WireError),
}

/// Reads the frame at the beginning of `input`. As in `RabbitMQ`, only the payload counts toward
/// `size_max`, because some clients forget the overhead when they split a body.
#[inline]
pub fn read(input: &[u8], size_max: usize) -> Read<'_> {
    let Some((&[kind, c0, c1, s0, s1, s2, s3], after)) = input.split_first_chunk::<HEAD>() else {
        return Read::Incomplete(OVERHEAD);
    };
    let kind = match kind {
        1 => FrameKind::Method,
        2 => FrameKind::Header,
        3 => FrameKind::Body,
        8 => FrameKind::Heartbeat,
        other => return Read::Refused(WireError::FrameKind(other)),
    };
    let length = usize::try_from(u32::from_be_bytes([s0, s1, s2, s3])).unwrap_or(usize::MAX);
    let size = length.saturating_add(OVERHEAD);
    if length > size_max {
        return Read::Refused(WireError::FrameTooLarge { size, most: size_max });
    }
    let Some((payload, after)) = after.split_at_checked(length) else {
        return Read::Incomplete(size);
    };
    match after.first() {
        None => Read::Incomplete(size),
        Some(&END) => Read::Frame(Frame { kind, channel: u16::from_be_bytes([c0, c1]), payload }),
        Some(_) => Read::Refused(WireError::FrameEnd),
    }
}

/// Writes a frame.
#[inline]
pub fn write(out: &mut Vec<u8>, kind: FrameKind, channel: u16, payload: impl FnOnce(&mut Vec<u8>)) {
    out.push(kind as u8);
    out.extend_from_slice(&channel.to_be_bytes());
    push_str32(out, payload);
    out.push(END);
}

/// Writes a message's body as frames of at most `size_max` bytes each; nothing if it is empty.
#[inline]
pub fn write_body(out: &mut Vec<u8>, channel: u16, body: &[u8], size_max: usize) {
    for part in body.chunks(size_max.saturating_sub(OVERHEAD).max(1)) {
        write(out, FrameKind::Body, channel, |out| out.extend_from_slice(part));
    }
}

/// Writes a sign of life.
pub fn heartbeat(out: &mut Vec<u8>) {
    write(out, FrameKind::Heartbeat, 0, |_| {});
}
