//! A frame, which is the unit of appending, lookup and verification.
//!
//! ```text
//!  0        4        8        12       16
//!  ┌────────┬─┬─┬────┬────────┬────────┐
//!  │ hcrc   │k│v│lane│ head # │ body # │   k kind, v version with the critical bit on top
//!  ├────────┴─┴─┴────┼────────┴────────┤
//!  │ seq             │ term            │
//!  ├────────┬────────┼─────────────────┘
//!  │ prev   │ bcrc   │  head …  body …  zeros up to a multiple of 8
//!  └────────┴────────┘
//! ```
//!
//! `hcrc` is the CRC32C from byte 4 to the end of the head, and `bcrc` is that of the body. `prev`
//! is the `hcrc` of the previous frame in the batch, or the batch header's checksum for the first
//! frame. A frame can therefore be verified on its own, but cannot be moved undetected. All
//! integers are little-endian.

use crate::limits::{FRAME_ALIGN_BYTES, FRAME_HEADER_BYTES};

/// One independent sequence of frames in the log: one per shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LaneId(pub u16);

/// A position in a lane: strictly increasing, not dense, given by the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Seq(pub u64);

/// Returns the origin of a lane, which is 0 if the list does not have the lane.
pub(crate) fn origin(origins: &[(LaneId, Seq)], lane: LaneId) -> Seq {
    origins.iter().find(|(known, _)| *known == lane).map_or(Seq(0), |&(_, origin)| origin)
}

/// Raises the seq of a lane in a list that is sorted by lane. Returns true if the list changed.
pub(crate) fn raise(seqs: &mut Vec<(LaneId, Seq)>, lane: LaneId, seq: Seq) -> bool {
    match seqs.iter_mut().find(|(known, _)| *known == lane) {
        Some((_, held)) if seq <= *held => return false,
        Some((_, held)) => *held = seq,
        None => seqs.insert(seqs.partition_point(|(known, _)| *known < lane), (lane, seq)),
    }
    true
}

/// A place inside one [`Batch`](crate::Batch); meaningless for any other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Offset(pub(crate) u32);

/// What a frame is, without its contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameMeta {
    /// What the contents mean; the caller's kinds are `0x10..=0x7f`.
    pub kind: u8,
    /// Version of the kind's encoding, at most [`FRAME_VERSION_MAX`](crate::limits).
    pub version: u8,
    /// A reader that does not know the kind must refuse to go on.
    pub critical: bool,
    /// The lane it is appended to.
    pub lane: LaneId,
    /// Its position in the lane, above all positions given before.
    pub seq: Seq,
    /// The term (of the leader, or of the opening) in which it was written.
    pub term: u64,
}

/// One frame as read back, from a batch in memory or from a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame<'a> {
    /// What the contents mean.
    pub kind: u8,
    /// Version of the kind's encoding.
    pub version: u8,
    /// A reader that does not know the kind must refuse to go on.
    pub critical: bool,
    /// The lane it belongs to.
    pub lane: LaneId,
    /// Its position in the lane.
    pub seq: Seq,
    /// The term in which it was written.
    pub term: u64,
    /// The ledger's facts, covered by the header checksum.
    pub head: &'a [u8],
    /// Message properties and payload, covered by the body checksum. It can be empty in
    /// [`Store::scan`](crate::Store::scan).
    pub body: &'a [u8],
    /// Length of the body, also where `body` was not read.
    pub body_len: u32,
}

/// The fixed part of a frame, decoded; nothing in it is trusted yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) header_crc: u32,
    pub(crate) kind: u8,
    pub(crate) version: u8,
    pub(crate) critical: bool,
    pub(crate) lane: LaneId,
    pub(crate) head_len: u32,
    pub(crate) body_len: u32,
    pub(crate) seq: Seq,
    pub(crate) term: u64,
    pub(crate) prev: u32,
    pub(crate) body_crc: u32,
}

const CRITICAL_BIT: u8 = 0x80;
/// Where `prev` and the body checksum stand: the log thread fills them in.
pub(crate) const PREV_AT: usize = 32;
pub(crate) const BODY_CRC_AT: usize = 36;
/// The header checksum covers everything from here to the end of the head.
pub(crate) const COVERED_FROM: usize = 4;

impl FrameHeader {
    /// The header of a frame whose checksums are not computed yet.
    #[inline]
    pub(crate) fn unsealed(meta: FrameMeta, head_len: u32, body_len: u32) -> FrameHeader {
        FrameHeader {
            header_crc: 0,
            kind: meta.kind,
            version: meta.version,
            critical: meta.critical,
            lane: meta.lane,
            head_len,
            body_len,
            seq: meta.seq,
            term: meta.term,
            prev: 0,
            body_crc: 0,
        }
    }

    #[inline]
    pub(crate) fn encode(&self) -> [u8; FRAME_HEADER_BYTES] {
        let mut bytes = [0; FRAME_HEADER_BYTES];
        let flags = if self.critical { CRITICAL_BIT } else { 0 };
        bytes[0..4].copy_from_slice(&self.header_crc.to_le_bytes());
        bytes[4] = self.kind;
        bytes[5] = (self.version & !CRITICAL_BIT) | flags;
        bytes[6..8].copy_from_slice(&self.lane.0.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.head_len.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.body_len.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.seq.0.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.term.to_le_bytes());
        bytes[32..36].copy_from_slice(&self.prev.to_le_bytes());
        bytes[36..40].copy_from_slice(&self.body_crc.to_le_bytes());
        bytes
    }

    /// Decodes the fixed part at the start of `bytes`; `None` if there are too few.
    #[inline]
    pub(crate) fn decode(bytes: &[u8]) -> Option<FrameHeader> {
        let fixed: &[u8; FRAME_HEADER_BYTES] = bytes.first_chunk()?;
        let u32_at = |at: usize| le_u32(fixed, at);
        let u64_at = |at: usize| le_u64(fixed, at);
        Some(FrameHeader {
            header_crc: u32_at(0),
            kind: fixed[4],
            version: fixed[5] & !CRITICAL_BIT,
            critical: fixed[5] & CRITICAL_BIT != 0,
            lane: LaneId(u16::from_le_bytes([fixed[6], fixed[7]])),
            head_len: u32_at(8),
            body_len: u32_at(12),
            seq: Seq(u64_at(16)),
            term: u64_at(24),
            prev: u32_at(PREV_AT),
            body_crc: u32_at(BODY_CRC_AT),
        })
    }

    /// Fixed part and head, in bytes.
    pub(crate) fn headed_len(&self) -> usize {
        FRAME_HEADER_BYTES + self.head_len as usize
    }

    /// Everything, without the padding after it. Cannot overflow on a 64-bit machine.
    pub(crate) fn len(&self) -> usize {
        self.headed_len() + self.body_len as usize
    }

    /// Everything, with the padding after it.
    pub(crate) fn padded_len(&self) -> usize {
        self.len().next_multiple_of(FRAME_ALIGN_BYTES)
    }

    #[inline]
    pub(crate) fn frame<'a>(&self, head: &'a [u8], body: &'a [u8]) -> Frame<'a> {
        Frame {
            kind: self.kind,
            version: self.version,
            critical: self.critical,
            lane: self.lane,
            seq: self.seq,
            term: self.term,
            head,
            body,
            body_len: self.body_len,
        }
    }
}

/// Four little-endian bytes of `bytes` at `at`; zero where there are too few.
#[inline]
pub(crate) fn le_u32(bytes: &[u8], at: usize) -> u32 {
    let chunk = bytes.get(at..).and_then(|tail| tail.first_chunk::<4>());
    chunk.map_or(0, |chunk| u32::from_le_bytes(*chunk))
}

/// Eight little-endian bytes of `bytes` at `at`; zero where there are too few.
#[inline]
pub(crate) fn le_u64(bytes: &[u8], at: usize) -> u64 {
    let chunk = bytes.get(at..).and_then(|tail| tail.first_chunk::<8>());
    chunk.map_or(0, |chunk| u64::from_le_bytes(*chunk))
}

/// Reads values from the front of a slice. Integers are little-endian. Each method returns `None`
/// if too few bytes are left.
#[derive(Debug, Clone, Copy)]
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    #[inline]
    pub(crate) fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        self.0.split_off(..len)
    }

    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    /// Reads a `u8`.
    #[inline]
    pub fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    /// Reads a `u16`.
    #[inline]
    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    /// Reads a `u32`.
    #[inline]
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a `u64`.
    #[inline]
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a length (u32), and then that many bytes.
    #[inline]
    pub fn field(&mut self) -> Option<&'a [u8]> {
        let len = self.u32()?;
        self.bytes(len as usize)
    }

    /// Reads a field that contains UTF-8.
    pub fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.field()?).ok()
    }

    /// Reads a type (u8) and a field, or nothing if they are incomplete.
    #[inline]
    pub fn frame(&mut self) -> Option<(u8, &'a [u8])> {
        let mut rest = *self;
        let frame = (rest.u8()?, rest.field()?);
        *self = rest;
        Some(frame)
    }

    /// Reads a count (u32), and then that many items.
    pub(crate) fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        (0..self.u32()?).map(|_| item(self)).collect()
    }
}

/// Overwrites the bytes at `at` with `field`, if it fits.
#[inline]
pub(crate) fn put(bytes: &mut [u8], at: usize, field: &[u8]) {
    if let Some(room) = bytes.get_mut(at..at + field.len()) {
        room.copy_from_slice(field);
    }
}
