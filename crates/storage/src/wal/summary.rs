//! The index file of a full segment, which saves recovery from scanning the segment.
//!
//! ```text
//!  0           8         12      16     20      24     32       40             48             56
//!  ┌───────────┬─────────┬───────┬──────┬───────┬──────┬────────┬──────────────┬──────────────┬──
//!  │ "couridx" │ version │ crc   │ seed │ lanes │ end  │ frames │ frames bytes │ bodies bytes │
//!  └───────────┴─────────┴───────┴──────┴───────┴──────┴────────┴──────────────┴──────────────┴──
//!   56: last term, then each lane:  lane u32 │ runs u32 │ last seq │ then each run
//!       a run:  base seq │ entries u64 │ then each entry: distance from the base u32, place u32
//! ```
//!
//! The file is derived data and is written without a sync. The seed ties it to its segment, and a
//! checksum covers its contents. If it is missing or invalid, it is rebuilt by scanning the
//! segment.

use crate::checksum::{STAMP_BYTES, stamp};
use crate::disk::{Disk, read_all, write_full};
use crate::frame::{Fields, LaneId, Seq, le_u32};
use crate::wal::index::{Counts, LaneIndex, Run, SegmentIndex};
use crate::wal::segment::{FILE_SUFFIX, Segment};

const MAGIC: [u8; 8] = *b"couridx\0";
const VERSION: u32 = 1;
/// A larger file is not an index: it would be that of a segment of 64 GiB.
const FILE_BYTES_MAX: u64 = 128 << 20;

/// How the names of all these files end.
pub(crate) const SUFFIX: &str = ".index";

/// The name of the file beside a segment.
pub(crate) fn name_beside(segment: &str) -> String {
    format!("{}{SUFFIX}", segment.strip_suffix(FILE_SUFFIX).unwrap_or(segment))
}

/// Writes the index of a segment that ends at `end`. If that fails nothing is left.
pub(crate) fn write(disk: &dyn Disk, segment: &Segment, index: &SegmentIndex, end: u64) -> bool {
    let name = name_beside(&segment.name);
    let put = || write_full(&*disk.create(&name)?, &encode(index, segment.seed, end), 0);
    let done = put().is_ok();
    if !done {
        let _ = disk.remove(&name);
    }
    done
}

/// Reads the index of a segment and where it ends; `None` if there is none that is intact.
pub(crate) fn read(disk: &dyn Disk, segment: &Segment) -> Option<(SegmentIndex, u64)> {
    let file = disk.open(&name_beside(&segment.name)).ok()?;
    decode(&read_all(&*file, FILE_BYTES_MAX).ok()?, segment.seed)
}

fn encode(index: &SegmentIndex, seed: u32, end: u64) -> Vec<u8> {
    let counts = index.counts;
    let mut bytes = seed.to_le_bytes().to_vec();
    bytes.extend(u32::try_from(index.lanes.len()).unwrap_or(0).to_le_bytes());
    let sums = [counts.frames, counts.frames_bytes, counts.bodies_bytes, counts.last_term];
    for number in [end].into_iter().chain(sums) {
        bytes.extend(number.to_le_bytes());
    }
    for lane in &index.lanes {
        bytes.extend(u32::from(lane.lane.0).to_le_bytes());
        bytes.extend(u32::try_from(lane.runs.len()).unwrap_or(0).to_le_bytes());
        bytes.extend(lane.last.0.to_le_bytes());
        for run in &lane.runs {
            bytes.extend(run.base.0.to_le_bytes());
            bytes.extend((run.entries.len() as u64).to_le_bytes());
            for (distance, place) in &run.entries {
                bytes.extend(distance.to_le_bytes());
                bytes.extend(place.to_le_bytes());
            }
        }
    }
    [&stamp(MAGIC, VERSION, &bytes), bytes.as_slice()].concat()
}

/// The index and the end that a file says, if it is intact and beside the segment of that seed.
pub(crate) fn decode(bytes: &[u8], seed: u32) -> Option<(SegmentIndex, u64)> {
    let mut fields = Fields(bytes);
    if fields.array::<STAMP_BYTES>()? != stamp(MAGIC, VERSION, fields.0) || fields.u32()? != seed {
        return None;
    }
    let (lanes, end) = (fields.u32()?, fields.u64()?);
    let counts = Counts {
        frames: fields.u64()?,
        frames_bytes: fields.u64()?,
        bodies_bytes: fields.u64()?,
        last_term: fields.u64()?,
    };
    let lanes = (0..lanes).map(|_| decode_lane(&mut fields)).collect::<Option<_>>()?;
    (end > 0 && fields.0.is_empty()).then_some((SegmentIndex { lanes, counts }, end))
}

fn decode_lane(fields: &mut Fields<'_>) -> Option<LaneIndex> {
    let lane = LaneId(u16::try_from(fields.u32()?).ok()?);
    let (count, last, mut runs) = (fields.u32()?, Seq(fields.u64()?), Vec::new());
    for _ in 0..count {
        let (base, len) = (Seq(fields.u64()?), usize::try_from(fields.u64()?).ok()?);
        let entries = fields.bytes(len.checked_mul(8)?)?.chunks(8);
        let entries = entries.map(|entry| (le_u32(entry, 0), le_u32(entry, 4)));
        runs.push(Run { base, entries: entries.collect() });
    }
    // A full segment notes nothing more, so the place of the last entry is not needed again.
    Some(LaneIndex { lane, last, noted_at: 0, runs })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index() -> SegmentIndex {
        let mut index = SegmentIndex::default();
        for (lane, seq, at) in [(0, 5, 576), (1, 1 << 40, 640), (0, 9, 8_000), (0, 1 << 41, 9_000)]
        {
            index.note(LaneId(lane), Seq(seq), at);
        }
        let sums = Counts { frames: 4, frames_bytes: 300, bodies_bytes: 100, last_term: 7 };
        index.counts.add(sums);
        index
    }

    #[test]
    fn reads_back_and_sees_every_flipped_bit_every_cut_and_another_segment() {
        let bytes = encode(&index(), 77, 9_216);
        let (read, end) = decode(&bytes, 77).expect("intact");
        assert_eq!((read.counts, end), (index().counts, 9_216));
        assert!(read.spans().eq(index().spans()));
        for (lane, seq) in [(0, 5), (0, 8), (0, 9), (0, 1 << 41), (1, 1 << 40), (2, 1)] {
            let (lane, seq) = (LaneId(lane), Seq(seq));
            assert_eq!(read.find(lane, seq), index().find(lane, seq));
        }
        assert!(decode(&bytes, 78).is_none());
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&damaged, 77).is_none(), "bit {bit}");
        }
        for len in 0..bytes.len() {
            assert!(decode(&bytes[..len], 77).is_none(), "cut to {len}");
        }
    }
}
