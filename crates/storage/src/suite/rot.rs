//! Corruption tests, which make one change to a directory at rest. Recovery must detect the change
//! or find all data intact.
//!
//! Either recovery fails, or it finds every confirmed frame, and each body reads back unchanged or
//! as corrupt, in agreement with the recovery report. Changes to unused bytes (padding or the older
//! checkpoint slot) are harmless. After the last seal, corruption cannot be distinguished from a
//! torn write. Only there may the last append be dropped, and it must be reported unless no trace
//! of it remains.

use std::sync::Arc;

use crate::error::ReadError;
use crate::frame::{LaneId, Seq};
use crate::limits::SECTOR_BYTES;
use crate::sim::{Dice, SimDisk};
use crate::store::{Store, Urgency};
use crate::suite::{Failure, Watch, cases, ensure};
use crate::wal::{Defect, Recovered, Wal, WalOptions};

/// The outcomes of the corruption tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, derive_more::AddAssign)]
pub struct Counts {
    /// Directories that could not be opened.
    pub refused: u64,
    /// Directories that were opened with corrupt bodies.
    pub rotten_bodies: u64,
    /// Directories in which the unsealed last append was dropped.
    pub torn: u64,
    /// Directories that lost nothing.
    pub harmless: u64,
}

/// The contents of the directory before it was damaged.
struct Stored {
    frames: Vec<(u16, u64, usize)>,
    /// The number of frames that must survive any damage after the last seal.
    sealed: usize,
    /// The number of frames below the checkpoint. Later ones may be truncated without a trace.
    checkpointed: usize,
}

/// Uses small segments, so that a run has many, and random values for the other options.
fn options(dice: &mut Dice, defect: Option<Defect>) -> WalOptions {
    let segments = [2_048, 4_096, 16_384, 1 << 20];
    let segment_bytes = segments.get(dice.below(4) as usize).copied().unwrap_or(4_096);
    let fills = segment_bytes < 1 << 20 && dice.chance(20);
    WalOptions {
        segment_bytes,
        fill_ahead_bytes: u64::from(fills),
        write_delay_ms: 0,
        sync_delay_ms: if dice.chance(20) { 1 } else { 60_000 },
        seal_delay_ms: if dice.chance(30) { 1 } else { 60_000 },
        defect,
        ..WalOptions::default()
    }
}

/// Damages one directory in one way.
pub fn run(seed: u64, defect: Option<Defect>) -> Result<Counts, Failure> {
    let failed = |what| Failure { case: format!("corruption, seed {seed}"), what };
    one(seed, defect).map_err(failed)
}

fn one(seed: u64, defect: Option<Defect>) -> Result<Counts, String> {
    let mut dice = Dice::new(seed);
    let disk = SimDisk::new();
    let mut options = options(&mut dice, defect);
    options.seal_delay_ms = 60_000;
    let stored = fill(&disk, &options, &mut dice)?;
    let damage = damage(&disk, &mut dice);
    let opened = Wal::open(disk.mount(), options);
    let mut counts = Counts::default();
    match opened {
        Err(_) => counts.refused += 1,
        Ok((wal, recovered)) => {
            let judged = judge(&wal, &recovered, &stored, &mut counts, &damage);
            judged.map_err(|what| format!("{damage}: {what}"))?;
        }
    }
    Ok(counts)
}

fn fill(disk: &SimDisk, options: &WalOptions, dice: &mut Dice) -> Result<Stored, String> {
    let mut stored = Stored { frames: Vec::new(), sealed: 0, checkpointed: 0 };
    let mut seq = 0;
    for _ in 0..=dice.below(3) {
        let (wal, _) =
            Wal::open(disk.mount(), options.clone()).map_err(|error| error.to_string())?;
        stored.checkpointed = stored.frames.len();
        let watch = Watch::new();
        wal.start(Arc::clone(&watch) as Arc<_>).map_err(|error| error.to_string())?;
        for _ in 0..=dice.below(12) {
            stored.sealed = stored.frames.len();
            let frames: Vec<_> = (0..=dice.below(3))
                .map(|_| {
                    seq += 1;
                    (dice.below(2) as u16, seq, dice.below(900) as usize)
                })
                .collect();
            let ticket = cases::append(&wal, Urgency::Now, &frames);
            watch.wait_committed(ticket.map_err(|error| error.to_string())?)?;
            stored.frames.extend(frames);
        }
        if dice.chance(80) {
            wal.close().map_err(|error| error.to_string())?;
            stored.sealed = stored.frames.len();
            stored.checkpointed = stored.sealed;
        }
        // Without a clean close, no seal follows the last append.
        disk.kill();
    }
    Ok(stored)
}

/// Makes one change and returns its description.
fn damage(disk: &SimDisk, dice: &mut Dice) -> String {
    let files = disk.files();
    let (name, len) =
        files.get(dice.below(files.len() as u64) as usize).cloned().unwrap_or_default();
    let at = dice.below(len as u64) as usize;
    let bit = dice.below(8);
    let (range, what) = match dice.below(100) {
        0..60 => (at..at, format!("bit {bit} of byte {at} of {name} flipped")),
        60..75 => (at..len, format!("{name} cut to {at} of {len}")),
        75..85 => (at..(at + 4096).min(len), format!("4096 bytes at {at} of {name} zeroed")),
        85..97 => {
            let from = at / SECTOR_BYTES * SECTOR_BYTES;
            let range = from..(from + SECTOR_BYTES).min(len);
            (range, format!("the sector at {from} of {name} zeroed"))
        }
        _ => {
            disk.lose(&name);
            return format!("{name} removed");
        }
    };
    let is_cut = what.contains(" cut to ");
    disk.damage(&name, |bytes| {
        if is_cut {
            bytes.truncate(range.start);
        } else if range.is_empty() {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << bit;
            }
        } else if let Some(bytes) = bytes.get_mut(range.clone()) {
            bytes.fill(0);
        }
    });
    what
}

fn judge(
    wal: &Wal,
    recovered: &Recovered,
    stored: &Stored,
    counts: &mut Counts,
    damage: &str,
) -> Result<(), String> {
    let found = cases::scanned(wal)?;
    let all = stored.frames.len();
    let leaves_a_trace = damage.contains("flipped");
    let certain = if leaves_a_trace { stored.sealed } else { stored.checkpointed };
    ensure!(found.len() >= certain, "sealed frames were lost ({} of {certain} found)", found.len());
    ensure!(stored.frames.starts_with(&found), "found frames that were never stored");
    let dropped = found.len() < all;
    let told = recovered.torn.is_some() || !leaves_a_trace;
    ensure!(!dropped || told, "the last append was lost without a report");
    let mut rotten = 0;
    for (lane, seq, len) in found {
        let read = wal.read(LaneId(lane), Seq(seq), &mut Vec::new());
        if matches!(read, Err(ReadError::Rotten { .. })) {
            rotten += 1;
            let reported = recovered.rotten_bodies.iter();
            let is_reported = reported.clone().any(|body| (body.lane.0, body.seq.0) == (lane, seq));
            ensure!(is_reported, "{lane}/{seq} is corrupt but was not reported");
        } else {
            cases::reads(wal, lane, seq, len)?;
        }
    }
    ensure!(
        rotten == recovered.rotten_bodies_count,
        "the corrupt body count should be {rotten}: {recovered:?}"
    );
    counts.rotten_bodies += u64::from(rotten > 0);
    counts.torn += u64::from(dropped);
    counts.harmless += u64::from(rotten == 0 && !dropped);
    Ok(())
}
