//! The position of a scan within a segment, and the data that it finds there.

use std::io;
use std::ops::ControlFlow;

use crate::limits::SECTOR_BYTES;
use crate::wal::chain::BatchHeader;
use crate::wal::check::{CheckError, Listed, Outcome, failed};
use crate::wal::reader::{Window, is_zero};
use crate::wal::segment::Mark;

/// The part of a segment that the walk stands in.
pub(crate) struct SegmentCursor<'a> {
    pub(crate) listed: &'a Listed,
    pub(crate) window: Window,
    pub(crate) at: u64,
    /// What the next batch has to have as `prev`, where it is known.
    pub(crate) chain: Option<u32>,
    pub(crate) is_full: bool,
}

impl SegmentCursor<'_> {
    pub(crate) fn name(&self) -> &str {
        &self.listed.entry.name
    }

    /// What an opening does about damage here.
    pub(crate) fn refused(&self) -> Outcome {
        if self.listed.is_passed { Outcome::Unseen } else { Outcome::Refused }
    }

    pub(crate) fn bytes(&mut self, at: u64, len: usize) -> Result<&[u8], CheckError> {
        self.window.bytes(at, len).map_err(reading(self.listed))
    }

    /// Returns the intact batch header at an offset, or describes what is there instead.
    pub(crate) fn header(
        &mut self,
        at: u64,
    ) -> Result<Result<BatchHeader, &'static str>, CheckError> {
        let seed = self.window.seed;
        let sector = self.bytes(at, SECTOR_BYTES)?;
        let why = || if is_zero(sector) { "missing batch" } else { "invalid batch header" };
        Ok(BatchHeader::decode(sector, seed).ok_or_else(why))
    }
}

pub(crate) fn reading(listed: &Listed) -> impl Fn(io::Error) -> CheckError + Copy {
    failed("reading", &listed.entry.name)
}

/// Returns the first intact batch header after the sector at `at`, with its offset.
pub(crate) fn next_header(window: &mut Window, at: u64) -> io::Result<Option<(u64, BatchHeader)>> {
    let (seed, mut found) = (window.seed, None);
    each_sector(window, at + SECTOR_BYTES as u64, &mut |at, sector| {
        found = BatchHeader::decode(sector, seed).map(|header| (at, header));
        found.is_some()
    })?;
    Ok(found)
}

/// Returns the furthest durable mark in the intact batch headers at or after `from`.
pub(crate) fn durable_mark(mut window: Window, from: u64) -> io::Result<Mark> {
    let (seed, mut durable) = (window.seed, Mark::default());
    each_sector(&mut window, from, &mut |_, sector| {
        if let Some(header) = BatchHeader::decode(sector, seed) {
            durable = durable.max(header.durable);
        }
        false
    })?;
    Ok(durable)
}

/// Shows the sectors of a file that are not zeros, until `see` says that it is enough.
pub(crate) fn each_sector(
    window: &mut Window,
    from: u64,
    see: &mut dyn FnMut(u64, &[u8]) -> bool,
) -> io::Result<()> {
    window.each_step(from, &mut |at, bytes| {
        for (sector, number) in bytes.chunks(SECTOR_BYTES).zip(0u64..) {
            if see(at + number * SECTOR_BYTES as u64, sector) {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    })
}

/// Where the last byte that is not zero ends; `from` if there is none.
pub(crate) fn last_byte(window: &mut Window, from: u64) -> io::Result<u64> {
    let mut last = from;
    each_sector(window, from, &mut |at, sector| {
        if let Some(inside) = sector.iter().rposition(|&byte| byte != 0) {
            last = at + inside as u64 + 1;
        }
        false
    })?;
    Ok(last)
}
