//! The state in the owner row, which corresponds to the manifest of a data directory.
//!
//! ```text
//!  state    crc u32 │ generation u64 │ flags u8 │ next segment u32 │ clock │
//!           count u32 │ origins │ count u32 │ segments │ count u32 │ garbage u32 …
//!  clock    caller ms u64 │ wall ms u64 │ boot ms u64 │ boot id u128
//!  origin   lane u16 │ seq u64
//!  segment  id u32 │ rows of frames u32 │ rows of the index u32
//! ```
//!
//! The CRC32C covers everything after it. A segment exists only while the state lists it.

use crate::checksum::crc32c;
use crate::clock_file::ClockReading;
use crate::frame::{Fields, LaneId, Seq};
use crate::tables::count;

/// The storage format of a new store, as for a new data directory.
const FIRST_VERSION: u32 = 2;

const IS_RUNNING: u8 = 1;
const IS_INCOMPLETE: u8 = 2;
const HAS_CLOCK: u8 = 4;

/// A segment in the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) id: u32,
    /// The number of rows before the index. The active segment has at least this many.
    pub(super) rows: u32,
    /// The number of rows that its index takes, or 0 for the active segment.
    pub(super) index_rows: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct State {
    /// The storage format, which has its own column.
    pub(super) version: u32,
    /// Set from the start until a clean close.
    pub(super) is_running: bool,
    /// Set while the store is the target of a copy.
    pub(super) is_incomplete: bool,
    pub(super) next_segment: u32,
    pub(super) clock: Option<ClockReading>,
    /// Sorted by lane.
    pub(super) origins: Vec<(LaneId, Seq)>,
    /// In append order. Only the last one can be active.
    pub(super) segments: Vec<Entry>,
    /// Segments that may exist in the database, and that nothing refers to.
    pub(super) garbage: Vec<u32>,
}

impl State {
    /// Returns the ID for a new segment.
    pub(super) fn allocate(&mut self) -> u32 {
        self.next_segment += 1;
        self.next_segment - 1
    }

    pub(super) fn encode(&self, generation: u64) -> Vec<u8> {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let mut out = generation.to_le_bytes().to_vec();
        out.push(
            flag(self.is_running, IS_RUNNING)
                | flag(self.is_incomplete, IS_INCOMPLETE)
                | flag(self.clock.is_some(), HAS_CLOCK),
        );
        out.extend(self.next_segment.to_le_bytes());
        let clock = self.clock.unwrap_or_default();
        for ms in [clock.caller_ms, clock.wall_ms, clock.boot_ms] {
            out.extend(ms.to_le_bytes());
        }
        out.extend(clock.boot_id.to_le_bytes());
        out.extend(count(self.origins.len()).to_le_bytes());
        for (lane, seq) in &self.origins {
            out.extend(lane.0.to_le_bytes());
            out.extend(seq.0.to_le_bytes());
        }
        out.extend(count(self.segments.len()).to_le_bytes());
        let numbers = self.segments.iter().flat_map(|it| [it.id, it.rows, it.index_rows]);
        out.extend(numbers.flat_map(u32::to_le_bytes));
        out.extend(count(self.garbage.len()).to_le_bytes());
        out.extend(self.garbage.iter().copied().flat_map(u32::to_le_bytes));
        [&crc32c(&out).to_le_bytes()[..], &out[..]].concat()
    }

    /// Returns the generation and the state, or `None` if the bytes are corrupt.
    pub(super) fn decode(version: u32, bytes: &[u8]) -> Option<(u64, State)> {
        if bytes.is_empty() {
            let state = State { version: FIRST_VERSION, next_segment: 1, ..State::default() };
            return (version == 0).then_some((0, state));
        }
        let mut fields = Fields(bytes);
        if fields.u32()? != crc32c(fields.0) {
            return None;
        }
        let (generation, flags, next_segment) = (fields.u64()?, fields.u8()?, fields.u32()?);
        let clock = ClockReading::take(&mut fields)?;
        let state = State {
            version,
            is_running: flags & IS_RUNNING != 0,
            is_incomplete: flags & IS_INCOMPLETE != 0,
            next_segment,
            clock: (flags & HAS_CLOCK != 0).then_some(clock),
            origins: fields.list(|it| Some((LaneId(it.u16()?), Seq(it.u64()?))))?,
            segments: fields
                .list(|it| Some(Entry { id: it.u32()?, rows: it.u32()?, index_rows: it.u32()? }))?,
            garbage: fields.list(Fields::u32)?,
        };
        Some((generation, state))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_survives_a_round_trip_and_corruption_is_detected() {
        let state = State {
            version: 7,
            is_running: true,
            is_incomplete: false,
            next_segment: 9,
            clock: Some(ClockReading { caller_ms: 1, wall_ms: 2, boot_ms: 3, boot_id: 4 << 90 }),
            origins: vec![(LaneId(0), Seq(5)), (LaneId(0x8000), Seq(6))],
            segments: vec![Entry { id: 8, rows: 11, index_rows: 1 }],
            garbage: vec![2, 3],
        };
        let bytes = state.encode(12);
        assert_eq!(State::decode(7, &bytes), Some((12, state)));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(State::decode(7, &damaged), None, "bit {bit}");
        }
        assert_eq!(State::decode(7, &[]), None, "an erased state is not a new store");
    }
}
