//! An offline check that reads and verifies a whole directory without changing it.
//!
//! 1. [`Check::begin`] takes the lock, and reads the metadata files and every segment header.
//! 2. [`Check::run`] scans all batches in order (`walk.rs`). After a corrupt range, it resumes
//!    where the checksum chain proves that valid frames start again (`salvage.rs`).
//! 3. A torn tail that recovery would discard is not corruption. The rule is in `recovery.rs`.
//!
//! The check reports a directory as intact if and only if recovery accepts it.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use crate::disk::{Disk, File, if_exists, read_all, read_full};
use crate::frame::{Frame, FrameHeader, LaneId, Seq, le_u32};
use crate::limits::SECTOR_BYTES;
use crate::store::{Damage, Damaged};
use crate::wal::TornTail;
use crate::wal::chain::BatchHeader;
use crate::wal::checkpoint::{self, Checkpoint};
use crate::wal::folder::LOCK_NAME;
use crate::wal::index::SegmentIndex;
use crate::wal::manifest::{self, Entry, FORMAT_VERSION, Manifest, ManifestFault};
use crate::wal::segment::{self, SegmentHeader};
use crate::wal::summary;
use crate::wal::walk::Walk;

/// The reason why a data directory could not be checked.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// Another process has locked it.
    #[error("the data directory is in use. Stop the broker first")]
    Locked,
    /// It does not contain a WAL.
    #[error("the directory does not contain a write-ahead log")]
    Foreign,
    /// A newer version wrote it.
    #[error(
        "the data directory has format {found}, but this version supports formats up to {known}. \
         Use the version that wrote it"
    )]
    Newer {
        /// The format of the directory.
        found: u32,
        /// The newest format that this version supports.
        known: u32,
    },
    /// Its format is no longer supported.
    #[error(
        "the data directory has format {found}, which is no longer supported. To convert it, run \
         Courant built from commit 2a4f856 on it until it logs a snapshot"
    )]
    Outdated {
        /// The format of the directory.
        found: u32,
    },
    /// An I/O error occurred.
    #[error("{what} {file} failed: {source}")]
    Io {
        /// The operation that failed.
        what: &'static str,
        /// The file.
        file: String,
        /// The underlying error.
        source: io::Error,
    },
}

/// A frame and its location.
#[derive(Debug, Clone, Copy)]
pub struct Seen<'a> {
    /// The segment's file.
    pub file: &'a str,
    /// The offset of the frame in the file.
    pub offset: u64,
    /// The frame with its body. Internal frame types are included.
    pub frame: Frame<'a>,
    /// Whether the body is what was written.
    pub body_is_intact: bool,
    pub(crate) header: FrameHeader,
}

/// An observer of the frames that a check reads.
pub trait Witness {
    /// Receives each frame whose head is intact, in append order. Breaking stops the check.
    fn frame(&mut self, seen: &Seen<'_>) -> ControlFlow<()>;

    /// Reports that `bytes` more bytes were read.
    fn progress(&mut self, bytes: u64) {
        let _ = bytes;
    }
}

impl<F: FnMut(&Seen<'_>) -> ControlFlow<()>> Witness for F {
    fn frame(&mut self, seen: &Seen<'_>) -> ControlFlow<()> {
        self(seen)
    }
}

/// How recovery handles a fault if the directory is opened unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// Recovery repairs it without loss.
    Mended,
    /// Recovery does not read this range. The fault is detected on a later read.
    Unseen,
    /// Recovery reports it and continues. The body is unreadable.
    Reported,
    /// Recovery fails.
    Refused,
}

/// Frames of one lane that may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The lane.
    pub lane: LaneId,
    /// The last seq before the damage; 0 if there is none.
    pub above: Seq,
    /// The first seq after the damage, if there is one.
    pub below: Option<Seq>,
}

/// One damaged range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Its location and the type of data that is affected.
    pub at: Damaged,
    /// A description of the problem.
    pub why: &'static str,
    /// How many frames are missing, where that is known.
    pub frames: Option<u64>,
    /// The seq ranges in which frames may be missing. Lanes with no surviving frames are not
    /// listed.
    pub gaps: Vec<Gap>,
    /// How recovery handles it.
    pub outcome: Outcome,
}

/// The frames of one lane in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// The lane.
    pub lane: LaneId,
    /// Its first seq here.
    pub first: Seq,
    /// Its last seq here.
    pub last: Seq,
    /// How many frames.
    pub frames: u64,
}

/// One segment as it was found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SegmentSeen {
    /// The file.
    pub file: String,
    /// Its number in the log.
    pub id: u64,
    /// How often it was rewritten, counted from 1.
    pub generation: u64,
    /// Length of the file.
    pub file_bytes: u64,
    /// The offset at which its batches end.
    pub used_bytes: u64,
    /// Whether it ends with a seal that marks it as full.
    pub is_full: bool,
    /// What it holds, by lane.
    pub lanes: Vec<Span>,
}

/// The results of a check.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Checked {
    /// All segments, in their order.
    pub segments: Vec<SegmentSeen>,
    /// All faults: first those in small files and headers, then the rest in WAL order.
    pub faults: Vec<Fault>,
    /// The WAL was closed cleanly.
    pub clean: bool,
    /// An incomplete tail that the next recovery drops. It was never confirmed, so it is not
    /// damage.
    pub torn: Option<TornTail>,
    /// Whether the witness stopped the check.
    pub stopped: bool,
    /// The origins of the lanes. Only live frames are needed below them.
    pub origins: Vec<(LaneId, Seq)>,
}

/// A check of a locked data directory.
pub struct Check {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) layout: Layout,
    /// The index of every segment, available after the run.
    pub(crate) indexes: Vec<SegmentIndex>,
    _lock: Box<dyn Send + Sync>,
}

/// The small files and the headers.
#[derive(Default)]
pub(crate) struct Layout {
    pub(crate) manifest: Manifest,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) segments: Vec<Listed>,
    pub(crate) faults: Vec<Fault>,
}

/// A segment that the manifest lists.
pub(crate) struct Listed {
    pub(crate) entry: Entry,
    /// Its file, if it exists.
    pub(crate) file: Option<Arc<dyn File>>,
    pub(crate) file_bytes: u64,
    /// From its header, or as its first batch proves it.
    pub(crate) seed: Option<u32>,
    /// The fault that hides all of it.
    pub(crate) fault: Option<usize>,
    /// Whether recovery skips it.
    pub(crate) is_passed: bool,
}

pub(crate) fn failed(what: &'static str, file: &str) -> impl Fn(io::Error) -> CheckError + Copy {
    move |source| CheckError::Io { what, file: file.to_owned(), source }
}

/// Returns the error for a manifest whose format is too new or too old.
pub(crate) fn unsupported(fault: ManifestFault) -> Option<CheckError> {
    match fault {
        ManifestFault::Newer(found) => Some(CheckError::Newer { found, known: FORMAT_VERSION }),
        ManifestFault::Outdated(found) => Some(CheckError::Outdated { found }),
        ManifestFault::Rotten => None,
    }
}

impl Check {
    /// Takes the lock and reads the directory's layout.
    pub fn begin(disk: &Arc<dyn Disk>) -> Result<Check, CheckError> {
        let names = disk.list().map_err(failed("listing", "the data directory"))?;
        let is_ours = |name: &String| {
            manifest::NAMES.contains(&name.as_str()) || name.ends_with(segment::FILE_SUFFIX)
        };
        if !names.iter().any(is_ours) {
            return Err(CheckError::Foreign);
        }
        let lock = disk.lock(LOCK_NAME).map_err(failed("locking", LOCK_NAME))?;
        let lock = lock.ok_or(CheckError::Locked)?;
        let layout = Layout::read(&**disk, &names)?;
        Ok(Check { disk: Arc::clone(disk), layout, indexes: Vec::new(), _lock: lock })
    }

    /// Bytes that a run reads.
    pub fn bytes(&self) -> u64 {
        self.layout.segments.iter().map(|listed| listed.file_bytes).sum()
    }

    /// Returns the storage format of the directory.
    pub fn version(&self) -> u32 {
        self.layout.manifest.version
    }

    /// Reads everything and passes the frames to `witness`.
    pub fn run(&mut self, witness: &mut dyn Witness) -> Result<Checked, CheckError> {
        let (checked, indexes) = Walk::new(&self.layout, witness).run_from(0)?;
        self.indexes = indexes;
        Ok(checked)
    }
}

impl Layout {
    fn read(disk: &dyn Disk, names: &[String]) -> Result<Layout, CheckError> {
        let mut layout = Layout::default();
        layout.manifest = layout.read_manifest(disk)?.map_or_else(|| rebuilt(disk, names), Ok)?;
        layout.read_checkpoint(disk)?;
        for entry in layout.manifest.segments.clone() {
            layout.read_segment(disk, entry)?;
        }
        layout.read_indexes(disk)?;
        Ok(layout)
    }

    /// Returns the newest intact copy of the manifest, if any.
    fn read_manifest(&mut self, disk: &dyn Disk) -> Result<Option<Manifest>, CheckError> {
        let mut newest: Option<Manifest> = None;
        let mut version = None;
        let mut damaged = Vec::new();
        for name in manifest::NAMES {
            let bytes = if_exists(whole(disk, name)).map_err(failed("reading", name))?;
            let bytes = bytes.unwrap_or_default();
            match Manifest::decode(&bytes) {
                Ok(manifest) => {
                    let known = newest.as_ref().map(|newest| newest.generation);
                    if known < Some(manifest.generation) {
                        newest = Some(manifest);
                    }
                }
                Err(fault) => {
                    version = unsupported(fault).or(version);
                    damaged.push(place(name, 0, bytes.len() as u64, Damage::Manifest));
                }
            }
        }
        if let (None, Some(version)) = (&newest, version) {
            return Err(version);
        }
        let outcome = if newest.is_some() { Outcome::Mended } else { Outcome::Refused };
        let faults = damaged.into_iter().map(|at| fault(at, "invalid manifest", outcome));
        self.faults.extend(faults);
        Ok(newest)
    }

    /// Reads the index files, and determines which segments recovery skips because of them.
    fn read_indexes(&mut self, disk: &dyn Disk) -> Result<(), CheckError> {
        let mut is_passing = true;
        for listed in &mut self.segments {
            let name = summary::name_beside(&listed.entry.name);
            let bytes = if_exists(whole(disk, &name)).map_err(failed("reading", &name))?;
            let found = bytes.as_ref().zip(listed.seed);
            let index = found.and_then(|(bytes, seed)| summary::decode(bytes, seed));
            let manifest = &self.manifest;
            is_passing &= index.as_ref().is_some_and(|(index, _)| {
                index.spans().all(|(lane, _, last)| last < manifest.origin(lane))
            });
            listed.is_passed = is_passing;
            if let (Some(bytes), None, Some(_)) = (bytes, index, listed.seed) {
                let at = place(&name, 0, bytes.len() as u64, Damage::Index);
                self.faults.push(fault(at, "invalid segment index", Outcome::Mended));
            }
        }
        Ok(())
    }

    fn read_checkpoint(&mut self, disk: &dyn Disk) -> Result<(), CheckError> {
        let name = checkpoint::NAME;
        let slots = disk.open(name).and_then(|file| checkpoint::slots(&*file));
        let slots = if_exists(slots).map_err(failed("reading", name))?.unwrap_or_default();
        let outcome =
            if slots.iter().any(Option::is_some) { Outcome::Mended } else { Outcome::Refused };
        for (slot, number) in slots.iter().zip(0u64..) {
            if slot.is_none() {
                let offset = number * checkpoint::SLOT_STRIDE;
                let at = place(name, offset, SECTOR_BYTES as u64, Damage::Checkpoint);
                self.faults.push(fault(at, "invalid checkpoint", outcome));
            }
        }
        let latest = slots.iter().flatten().max_by_key(|slot| slot.generation);
        self.checkpoint = latest.copied().unwrap_or_default();
        Ok(())
    }

    fn read_segment(&mut self, disk: &dyn Disk, entry: Entry) -> Result<(), CheckError> {
        let name = entry.name.clone();
        let file = if_exists(disk.open(&name)).map_err(failed("opening", &name))?;
        let mut listed =
            Listed { entry, file: None, file_bytes: 0, seed: None, fault: None, is_passed: false };
        let Some(file) = file else {
            listed.fault = Some(self.faults.len());
            let at = place(&name, 0, 0, Damage::Missing);
            self.faults.push(fault(at, "missing segment file", Outcome::Refused));
            self.segments.push(listed);
            return Ok(());
        };
        listed.file_bytes = file.len().map_err(failed("reading", &name))?;
        let mut sectors = [0; 2 * SECTOR_BYTES];
        let read = read_full(&*file, &mut sectors, 0).map_err(failed("reading", &name))?;
        let (first, second) = sectors.split_at(SECTOR_BYTES);
        let is_there = read >= SECTOR_BYTES;
        let Entry { id, generation, .. } = listed.entry;
        listed.seed = match SegmentHeader::decode(first) {
            Ok((it, seed)) if is_there && (it.id, it.generation) == (id, generation) => Some(seed),
            _ => {
                let seed = proven_seed(second);
                listed.fault = seed.is_none().then_some(self.faults.len());
                let at = place(&name, 0, SECTOR_BYTES as u64, Damage::Segment);
                self.faults.push(fault(at, "invalid segment header", Outcome::Refused));
                seed
            }
        };
        listed.file = Some(file);
        self.segments.push(listed);
        Ok(())
    }
}

/// The seed of a segment whose header is damaged: its first batch has it as `prev`, and is intact
/// with it alone.
pub(crate) fn proven_seed(second: &[u8]) -> Option<u32> {
    let seed = le_u32(second, 32);
    BatchHeader::decode(second, seed).map(|_| seed)
}

/// Rebuilds the manifest from the files, using the highest generation of each ID.
fn rebuilt(disk: &dyn Disk, names: &[String]) -> Result<Manifest, CheckError> {
    let mut segments: Vec<Entry> = Vec::new();
    for name in names.iter().filter(|name| name.ends_with(segment::FILE_SUFFIX)) {
        let mut sector = [0; SECTOR_BYTES];
        let file = disk.open(name).map_err(failed("opening", name))?;
        read_full(&*file, &mut sector, 0).map_err(failed("reading", name))?;
        let header = SegmentHeader::decode(&sector).ok();
        let (id, generation) = header
            .map(|(header, _)| (header.id, header.generation))
            .or_else(|| segment::parse_name(name))
            .unwrap_or_default();
        segments.push(Entry { id, generation, last: id, name: name.clone() });
    }
    segments.sort_unstable_by_key(|entry| (entry.id, std::cmp::Reverse(entry.generation)));
    segments.dedup_by_key(|entry| entry.id);
    // The format of the segments' contents is unknown.
    Ok(Manifest { version: FORMAT_VERSION, segments, ..Manifest::default() })
}

pub(crate) fn whole(disk: &dyn Disk, name: &str) -> io::Result<Vec<u8>> {
    read_all(&*disk.open(name)?, u64::MAX)
}

pub(crate) fn place(file: &str, offset: u64, bytes: u64, what: Damage) -> Damaged {
    Damaged { file: file.to_owned(), offset, bytes, what }
}

pub(crate) fn fault(at: Damaged, why: &'static str, outcome: Outcome) -> Fault {
    Fault { at, why, frames: None, gaps: Vec::new(), outcome }
}
