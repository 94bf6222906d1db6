//! Exhaustive corruption tests, which change each byte in turn and truncate each file at every
//! length. The directory was closed cleanly, and has origins, index files and rewritten segments.
//!
//! Either recovery must fail, or all of the following must hold:
//! - A scan returns every frame that it should.
//! - Every live body reads back unchanged or as corrupt, and is never reported as missing.
//! - Every corruption is reported by recovery or found by the scrubber.

use std::collections::BTreeMap;

use crate::error::{OpenError, ReadError};
use crate::frame::{LaneId, Seq};
use crate::sim::{Dice, SimDisk};
use crate::store::Store;
use crate::suite::history::Expected;
use crate::suite::work::{End, Work};
use crate::suite::{Failure, cases, ensure};
use crate::wal::{Recovered, Wal, WalOptions};

/// The number of workload steps that create the directory.
const STEPS: u64 = 70;
/// Every offset is tested in files up to this size, and this many offsets in larger files.
const ALL_BYTES: usize = 64 << 10;

/// The outcomes of the corruption tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, derive_more::AddAssign)]
pub struct Counts {
    /// Bytes that were changed, one at a time.
    pub flips: u64,
    /// Lengths to which a file was cut.
    pub cuts: u64,
    /// Directories that could not be opened.
    pub refused: u64,
    /// Directories with corrupt bodies that recovery reported.
    pub reported: u64,
    /// Directories with corrupt bodies that were detected only when read.
    pub found_by_reads: u64,
    /// Directories that lost nothing.
    pub whole: u64,
}

/// Corrupts one directory at every `stride`-th position, starting with `first`.
pub fn run(seed: u64, first: usize, stride: usize) -> Result<Counts, Failure> {
    let case = format!("decay, COURANT_SEED={seed}");
    all(seed, first, stride).map_err(|what| Failure { case, what })
}

struct Folder {
    files: BTreeMap<String, Vec<u8>>,
    options: WalOptions,
    expected: Expected,
}

fn folder(seed: u64) -> Result<Folder, String> {
    let mut work = Work::new(seed, None);
    let done = work.run(STEPS).and_then(|()| work.close());
    match done {
        Ok(()) => {}
        Err(End::Failed) => return Err("the write-ahead log failed on a healthy disk".to_owned()),
        Err(End::Wrong(what)) => return Err(what),
    }
    let (files, expected) = (work.disk.contents(), work.history.expected());
    Ok(Folder { files, options: work.options(), expected })
}

fn all(seed: u64, first: usize, stride: usize) -> Result<Counts, String> {
    let folder = folder(seed)?;
    let mut dice = Dice::new(seed);
    let mut counts = Counts::default();
    for (name, bytes) in &folder.files {
        let step = stride * bytes.len().div_ceil(ALL_BYTES).max(1);
        for at in (first..bytes.len()).step_by(step) {
            let bit = dice.below(8);
            let what = format!("bit {bit} of byte {at} of {name} flipped");
            let changed = folder.with(name, |bytes| {
                if let Some(byte) = bytes.get_mut(at) {
                    *byte ^= 1 << bit;
                }
            });
            counts.flips += 1;
            folder.judge(&changed, &mut counts).map_err(|why| format!("{what}: {why}"))?;
            let what = format!("{name} cut to {at} of {}", bytes.len());
            let changed = folder.with(name, |bytes| bytes.truncate(at));
            counts.cuts += 1;
            folder.judge(&changed, &mut counts).map_err(|why| format!("{what}: {why}"))?;
        }
    }
    Ok(counts)
}

impl Folder {
    fn with(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> SimDisk {
        let mut files = self.files.clone();
        if let Some(bytes) = files.get_mut(name) {
            change(bytes);
        }
        SimDisk::of(files)
    }

    fn judge(&self, disk: &SimDisk, counts: &mut Counts) -> Result<(), String> {
        match Wal::open(disk.mount(), self.options.clone()) {
            Err(OpenError::Io { source, .. }) => return Err(source.to_string()),
            Err(_) => counts.refused += 1,
            Ok((wal, recovered)) => self.judge_opened(&wal, &recovered, counts)?,
        }
        Ok(())
    }

    fn judge_opened(
        &self,
        wal: &Wal,
        recovered: &Recovered,
        counts: &mut Counts,
    ) -> Result<(), String> {
        let reach = self.expected.reach(wal)?;
        let all = self.expected.appended.len();
        ensure!(reach == all, "frames were lost without a report ({reach} of {all} found)");
        let (mut reported, mut unseen) = (0, 0);
        for &((lane, seq, len), _) in &self.expected.appended {
            let is_needed =
                seq >= self.expected.origin(lane) || !self.expected.given_up.contains(&(lane, seq));
            match wal.read(LaneId(lane), Seq(seq), &mut Vec::new()) {
                Ok(()) => cases::reads(wal, lane, seq, len)?,
                Err(ReadError::NotFound) if !is_needed => {}
                Err(ReadError::Rotten { .. }) => {
                    let mut told = recovered.rotten_bodies.iter();
                    let is_told = told.any(|body| (body.lane.0, body.seq.0) == (lane, seq));
                    *(if is_told { &mut reported } else { &mut unseen }) += 1;
                }
                Err(error) => return Err(format!("{lane}/{seq}: {error}")),
            }
        }
        if unseen > 0 {
            let scrubbed = wal.scrub(u64::MAX).map_err(|error| error.to_string())?;
            ensure!(
                !scrubbed.damaged.is_empty(),
                "the scrub missed corrupt bodies (count: {unseen})"
            );
            counts.found_by_reads += 1;
        }
        counts.reported += u64::from(reported > 0);
        counts.whole += u64::from(reported + unseen == 0);
        Ok(())
    }
}
