//! The index of a segment, which finds the rows that hold a frame.
//!
//! It has one entry for each *stretch* of about one block, so many small commits share an entry.
//! A full segment stores its index in its last rows, and recovery reads only those.
//!
//! ```text
//!  index    count u32 │ stretches
//!  stretch  first row u32 │ end row u32 │ frames u32 │ bytes u64 │ bodies u64 │ count u32 │ spans
//!  span     lane u16 │ first seq u64 │ last seq u64
//! ```

use std::ops::Range;

use crate::frame::{Fields, LaneId, Seq};
use crate::tables::count;

/// Adjacent blocks share a stretch up to this size.
const STRETCH_BYTES: u64 = 128 << 10;

/// The first and the last seq of a lane.
pub(super) type Span = (LaneId, Seq, Seq);

/// Consecutive blocks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Stretch {
    pub(super) rows: Range<u32>,
    pub(super) frames: u32,
    /// The size of the rows.
    pub(super) bytes: u64,
    pub(super) bodies_bytes: u64,
    pub(super) spans: Vec<Span>,
}

impl Stretch {
    /// Extends the span of a lane with later seqs.
    pub(super) fn cover(&mut self, lane: LaneId, first: Seq, last: Seq) {
        match self.spans.iter_mut().find(|span| span.0 == lane) {
            Some(span) => span.2 = last,
            None => self.spans.push((lane, first, last)),
        }
    }

    fn append(&mut self, next: &Stretch) {
        self.rows.end = next.rows.end;
        self.frames = self.frames.saturating_add(next.frames);
        self.bytes += next.bytes;
        self.bodies_bytes += next.bodies_bytes;
        for &(lane, first, last) in &next.spans {
            self.cover(lane, first, last);
        }
    }
}

/// The stretches of one segment.
#[derive(Debug, Default)]
pub(super) struct Index {
    pub(super) stretches: Vec<Stretch>,
    /// All stretches as one.
    pub(super) total: Stretch,
}

impl Index {
    /// Adds the next block.
    pub(super) fn add(&mut self, stretch: Stretch) {
        self.total.append(&stretch);
        match self.stretches.last_mut() {
            Some(last) if last.bytes + stretch.bytes <= STRETCH_BYTES => last.append(&stretch),
            _ => self.stretches.push(stretch),
        }
    }

    /// Returns the position of the only stretch that can hold a frame.
    pub(super) fn find(&self, lane: LaneId, seq: Seq) -> Option<usize> {
        // A segment has a few hundred stretches, and this runs once for each query.
        self.stretches.iter().position(|stretch| overlaps(stretch, lane, seq, seq))
    }

    /// Returns the rows of the stretches that `is_wanted` selects, in ranges of about `bytes`.
    pub(super) fn ranges(
        &self,
        bytes: u64,
        is_wanted: impl Fn(&Stretch) -> bool,
    ) -> Vec<Range<u32>> {
        let (mut ranges, mut held) = (Vec::<Range<u32>>::new(), 0);
        for stretch in self.stretches.iter().filter(|stretch| is_wanted(stretch)) {
            held += stretch.bytes;
            match ranges.last_mut() {
                Some(last) if last.end == stretch.rows.start && held <= bytes => {
                    last.end = stretch.rows.end;
                }
                _ => {
                    ranges.push(stretch.rows.clone());
                    held = stretch.bytes;
                }
            }
        }
        ranges
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = count(self.stretches.len()).to_le_bytes().to_vec();
        for stretch in &self.stretches {
            for number in [stretch.rows.start, stretch.rows.end, stretch.frames] {
                out.extend(number.to_le_bytes());
            }
            out.extend(stretch.bytes.to_le_bytes());
            out.extend(stretch.bodies_bytes.to_le_bytes());
            out.extend(count(stretch.spans.len()).to_le_bytes());
            for (lane, first, last) in &stretch.spans {
                out.extend(lane.0.to_le_bytes());
                out.extend(first.0.to_le_bytes());
                out.extend(last.0.to_le_bytes());
            }
        }
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Index> {
        let stretches = Fields(bytes).list(|fields| {
            Some(Stretch {
                rows: fields.u32()?..fields.u32()?,
                frames: fields.u32()?,
                bytes: fields.u64()?,
                bodies_bytes: fields.u64()?,
                spans: fields
                    .list(|it| Some((LaneId(it.u16()?), Seq(it.u64()?), Seq(it.u64()?))))?,
            })
        })?;
        let mut total = Stretch::default();
        for stretch in &stretches {
            total.append(stretch);
        }
        Some(Index { stretches, total })
    }
}

/// Returns true if a stretch may have frames of a lane between two seqs.
pub(super) fn overlaps(stretch: &Stretch, lane: LaneId, first: Seq, last: Seq) -> bool {
    stretch.spans.iter().any(|&(of, low, high)| of == lane && low <= last && first <= high)
}
