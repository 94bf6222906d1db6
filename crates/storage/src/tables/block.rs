//! Packs frames into rows, and verifies and unpacks rows.
//!
//! A *block* is a run of frames in append order, with their heads and their bodies in two separate
//! byte strings. It takes one row, unless one of the strings exceeds [`PART_BYTES`].
//!
//! ```text
//!  Row::heads   crc u32 │ flags u8 │ a part of the block's heads
//!  Row::bodies  a part of the block's bodies
//!  frame head   kind u8 │ version u8 │ lane u16 │ head # u32 │ body # u32 │ body crc u32 │
//!               seq u64 │ term u64 │ head
//! ```
//!
//! The row's CRC32C covers its segment, its number, the flags and the heads, so a row cannot be
//! moved undetected. Each body has its own checksum, so a corrupt body affects only one frame. The
//! top bit of `version` is the critical bit.

use std::ops::Range;

use crate::checksum::{crc32c, crc32c_seeded};
use crate::frame::{Fields, Frame, LaneId, Seq};
use crate::tables::contract::{BLOB_BYTES_MAX, Row};
use crate::tables::count;
use crate::tables::index::Stretch;

/// The size at which a block is closed. Reading one message fetches about this much.
pub(super) const BLOCK_BYTES: usize = 128 << 10;
/// The approximate space that a database needs for a row, in addition to its blobs.
const ROW_OVERHEAD_BYTES: u64 = 64;
const ROW_HEADER_BYTES: usize = 5;
const FRAME_HEADER_BYTES: usize = 32;
const PART_BYTES: usize = BLOB_BYTES_MAX - ROW_HEADER_BYTES;

/// The next row belongs to the same block.
const HAS_NEXT: u8 = 1;
/// The previous row belongs to the same block.
const HAS_PREVIOUS: u8 = 2;
/// The block holds the index of its segment instead of frames.
const IS_INDEX: u8 = 4;
const CRITICAL_BIT: u8 = 0x80;

/// Rows that are ready to be committed.
#[derive(Debug, Default)]
pub(super) struct Packed {
    pub(super) rows: Vec<Row>,
    /// One for each block of frames.
    pub(super) stretches: Vec<Stretch>,
}

/// Turns frames into the consecutive rows of one segment.
pub(super) struct Packer {
    segment: u32,
    /// The number of the next row.
    next: u32,
    heads: Vec<u8>,
    bodies: Vec<u8>,
    open: Stretch,
    packed: Packed,
}

impl Packer {
    pub(super) fn new(segment: u32, next: u32) -> Packer {
        let (heads, bodies) = (Vec::new(), Vec::new());
        Packer { segment, next, heads, bodies, open: Stretch::default(), packed: Packed::default() }
    }

    /// Adds a frame with its body. The checksum is passed in, so that a rewrite does not make a
    /// corrupt body look intact.
    pub(super) fn push(&mut self, frame: &Frame<'_>, body_crc: u32) {
        let bytes = FRAME_HEADER_BYTES + frame.head.len() + frame.body.len();
        if self.heads.len() + self.bodies.len() + bytes > BLOCK_BYTES {
            self.close_block();
        }
        let flags = if frame.critical { CRITICAL_BIT } else { 0 };
        let heads = &mut self.heads;
        heads.extend_from_slice(&[frame.kind, frame.version | flags]);
        heads.extend_from_slice(&frame.lane.0.to_le_bytes());
        heads.extend_from_slice(&count(frame.head.len()).to_le_bytes());
        heads.extend_from_slice(&frame.body_len.to_le_bytes());
        heads.extend_from_slice(&body_crc.to_le_bytes());
        heads.extend_from_slice(&frame.seq.0.to_le_bytes());
        heads.extend_from_slice(&frame.term.to_le_bytes());
        heads.extend_from_slice(frame.head);
        self.bodies.extend_from_slice(frame.body);
        note(&mut self.open, frame);
    }

    /// Adds the index of the segment as a block of its own.
    pub(super) fn push_index(&mut self, index: &[u8]) {
        self.close_block();
        self.heads.extend_from_slice(index);
        self.emit(IS_INDEX);
    }

    /// Returns the rows so far. The packer continues with the next row.
    pub(super) fn take(&mut self) -> Packed {
        self.close_block();
        std::mem::take(&mut self.packed)
    }

    /// Returns the number of finished rows that have not been taken.
    pub(super) fn rows(&self) -> usize {
        self.packed.rows.len()
    }

    fn close_block(&mut self) {
        if self.heads.is_empty() {
            return;
        }
        let rows = self.emit(0);
        self.packed.stretches.push(placed(std::mem::take(&mut self.open), rows));
    }

    /// Moves the open block into rows, and returns their numbers.
    fn emit(&mut self, kind: u8) -> Range<u32> {
        let first = self.next;
        let parts = self.heads.len().max(self.bodies.len()).div_ceil(PART_BYTES);
        let (mut heads, mut bodies) =
            (self.heads.chunks(PART_BYTES), self.bodies.chunks(PART_BYTES));
        for part in 0..parts {
            let previous = if part > 0 { HAS_PREVIOUS } else { 0 };
            let flags = kind | previous | if part + 1 < parts { HAS_NEXT } else { 0 };
            let part = heads.next().unwrap_or_default();
            let mut row = Row {
                number: self.next,
                heads: Vec::with_capacity(ROW_HEADER_BYTES + part.len()),
                bodies: bodies.next().unwrap_or_default().to_vec(),
            };
            row.heads.extend(row_crc(self.segment, self.next, flags, part).to_le_bytes());
            row.heads.push(flags);
            row.heads.extend_from_slice(part);
            self.packed.rows.push(row);
            self.next += 1;
        }
        self.heads.clear();
        self.bodies.clear();
        first..self.next
    }
}

fn row_crc(segment: u32, number: u32, flags: u8, heads: &[u8]) -> u32 {
    let place = crc32c(&Row::key(segment, number).to_le_bytes());
    crc32c_seeded(place ^ u32::from(flags), heads)
}

fn note(stretch: &mut Stretch, frame: &Frame<'_>) {
    stretch.frames += 1;
    stretch.bodies_bytes += u64::from(frame.body_len);
    stretch.bytes += (FRAME_HEADER_BYTES + frame.head.len()) as u64 + u64::from(frame.body_len);
    stretch.cover(frame.lane, frame.seq, frame.seq);
}

fn placed(stretch: Stretch, rows: Range<u32>) -> Stretch {
    let bytes = stretch.bytes + u64::from(rows.end - rows.start) * ROW_OVERHEAD_BYTES;
    Stretch { rows, bytes, ..stretch }
}

/// A block whose heads have been verified.
#[derive(Debug)]
pub(super) struct Block {
    pub(super) rows: Range<u32>,
    pub(super) is_index: bool,
    pub(super) heads: Vec<u8>,
    /// Empty if only the heads were fetched.
    pub(super) bodies: Vec<u8>,
}

/// A frame of a block, without its body.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stored<'a> {
    pub(super) frame: Frame<'a>,
    /// The offset of the body in [`Block::bodies`].
    pub(super) body_at: usize,
    pub(super) body_crc: u32,
}

impl Block {
    /// Returns the frames in append order.
    pub(super) fn frames(&self) -> impl Iterator<Item = Stored<'_>> {
        let heads: &[u8] = if self.is_index { &[] } else { &self.heads };
        let (mut fields, mut next_body) = (Fields(heads), 0);
        std::iter::from_fn(move || {
            let (kind, flags, lane) = (fields.u8()?, fields.u8()?, LaneId(fields.u16()?));
            let (head_len, body_len, body_crc) = (fields.u32()?, fields.u32()?, fields.u32()?);
            let (seq, term) = (Seq(fields.u64()?), fields.u64()?);
            let head = fields.bytes(head_len as usize)?;
            let (version, critical) = (flags & !CRITICAL_BIT, flags & CRITICAL_BIT != 0);
            let frame =
                Frame { kind, version, critical, lane, seq, term, head, body: &[], body_len };
            let body_at = next_body;
            next_body += body_len as usize;
            Some(Stored { frame, body_at, body_crc })
        })
    }

    /// Returns a body without verifying it, or `None` if the row is too short.
    pub(super) fn body(&self, at: usize, len: u32) -> Option<&[u8]> {
        self.bodies.get(at..at + len as usize)
    }

    /// Returns the summary that the packer made of this block.
    pub(super) fn stretch(&self) -> Stretch {
        let mut stretch = Stretch::default();
        self.frames().for_each(|stored| note(&mut stretch, &stored.frame));
        placed(stretch, self.rows.clone())
    }
}

/// The blocks of a range of rows.
#[derive(Debug, Default)]
pub(super) struct Unpacked {
    /// The intact blocks, in order.
    pub(super) blocks: Vec<Block>,
    /// The first row that is missing or corrupt.
    pub(super) fault: Option<u32>,
}

/// Verifies the rows that were fetched for a range that starts and ends with a block.
pub(super) fn unpack(segment: u32, range: Range<u32>, rows: Vec<Row>) -> Unpacked {
    let mut unpacked = Unpacked::default();
    let (mut open, mut next) = (None::<Block>, range.start);
    for Row { number, mut heads, bodies } in rows {
        let mut fields = Fields(&heads);
        let (crc, flags) = (fields.u32(), fields.u8().unwrap_or(0));
        if crc != Some(row_crc(segment, number, flags, fields.0)) || !range.contains(&number) {
            continue;
        }
        heads.drain(..ROW_HEADER_BYTES.min(heads.len()));
        if number != next {
            unpacked.fault.get_or_insert(next);
            open = None;
        }
        next = number + 1;
        let block = match open.take() {
            Some(mut block) if flags & HAS_PREVIOUS != 0 => {
                block.rows.end = next;
                block.heads.extend(heads);
                block.bodies.extend(bodies);
                block
            }
            None if flags & HAS_PREVIOUS == 0 => {
                Block { rows: number..next, is_index: flags & IS_INDEX != 0, heads, bodies }
            }
            _ => {
                unpacked.fault.get_or_insert(number);
                continue;
            }
        };
        if flags & HAS_NEXT == 0 {
            unpacked.blocks.push(block);
        } else {
            open = Some(block);
        }
    }
    if next != range.end || open.is_some() {
        unpacked.fault.get_or_insert(next);
    }
    unpacked
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(sizes: &[usize]) -> Vec<Row> {
        let mut packer = Packer::new(3, 10);
        for (seq, &len) in (1..).zip(sizes) {
            let body = vec![7; len];
            let frame = Frame {
                kind: 0x10,
                version: 1,
                critical: true,
                lane: LaneId(0),
                seq: Seq(seq),
                term: 2,
                head: b"head",
                body: &body,
                body_len: count(len),
            };
            packer.push(&frame, crc32c(&body));
        }
        packer.take().rows
    }

    fn seqs(unpacked: &Unpacked) -> Vec<u64> {
        unpacked.blocks.iter().flat_map(Block::frames).map(|it| it.frame.seq.0).collect()
    }

    #[test]
    fn a_missing_row_costs_only_its_block() {
        let all = rows(&[10, 20, 2 * BLOB_BYTES_MAX, 30]);
        assert_eq!(all.len(), 5);
        assert!(all.iter().all(|row| row.bodies.len() <= BLOB_BYTES_MAX));
        let intact = unpack(3, 10..15, all.clone());
        assert_eq!((seqs(&intact), intact.fault), (vec![1, 2, 3, 4], None));
        let left: [&[u64]; 5] = [&[3, 4], &[1, 2, 4], &[1, 2, 4], &[1, 2, 4], &[1, 2, 3]];
        for (at, left) in left.into_iter().enumerate() {
            let mut rows = all.clone();
            let lost = rows.remove(at).number;
            let unpacked = unpack(3, 10..15, rows);
            assert_eq!((&seqs(&unpacked)[..], unpacked.fault), (left, Some(lost)));
        }
    }

    #[test]
    fn a_changed_or_moved_row_is_detected() {
        let all = rows(&[10]);
        for bit in 0..all[0].heads.len() * 8 {
            let mut rows = all.clone();
            rows[0].heads[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(unpack(3, 10..11, rows).fault, Some(10), "bit {bit}");
        }
        assert_eq!(unpack(4, 10..11, all).fault, Some(10));
    }
}
