//! A point-in-time view of the WAL, for backing up a directory while a broker is using it.
//!
//! The broker is not involved. WAL data is immutable, a deleted segment stays readable while it is
//! open here, and confirmed data is already on disk. A backup is therefore equivalent to the state
//! after a crash at that moment.
//!
//! 1. [`Backup::begin`] reads the manifest and opens all segments, omitting those after the last
//!    one that has a batch. In that segment, the WAL ends at the first invalid position that was
//!    not yet durable. Later data is not part of the backup.
//! 2. [`Backup::verify`] scans a segment and returns its end.
//! 3. [`Backup::small_files`] produces a matching manifest and checkpoint.

use std::io;
use std::sync::Arc;

use crate::clock_file;
use crate::disk::{Disk, File, if_exists, read_full};
use crate::frame::{LaneId, Seq};
use crate::limits::SECTOR_BYTES;
use crate::store::{Damage, Damaged};
use crate::wal::chain::BatchHeader;
use crate::wal::check::{CheckError, failed, place, proven_seed, unsupported, whole};
use crate::wal::checkpoint::{self, Checkpoint};
use crate::wal::cursor::{each_sector, last_byte, next_header};
use crate::wal::manifest::{self, Entry, Manifest};
use crate::wal::reader::{self, Found, STEP_BYTES, Verdict, Window};
use crate::wal::segment::{FIRST_BATCH_AT, Mark, SegmentHeader};

/// A broker may replace listed files between two reads of the directory.
const TRIES_MAX: u32 = 100;

/// A WAL whose files are held open for a backup.
pub struct Backup {
    disk: Arc<dyn Disk>,
    manifest: Manifest,
    durable: Mark,
    files: Vec<Held>,
    /// The last segment, as it was when the backup started.
    last: Option<Verified>,
}

struct Held {
    file: Arc<dyn File>,
    seed: u32,
    is_header_intact: bool,
}

/// Identifies a full segment among others of the same name, by its length and the checksum of its
/// last batch, which depends on all earlier batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Seal {
    /// The offset at which its batches end.
    pub bytes: u64,
    /// The checksum.
    pub crc: u32,
}

/// A segment that was verified.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Verified {
    /// The offset at which its batches end.
    pub bytes: u64,
    /// The corrupt ranges, which are copied unchanged.
    pub damaged: Vec<Damaged>,
}

impl Backup {
    /// Opens all current files of the WAL. They contain everything that was confirmed before the
    /// call.
    pub fn begin(disk: &Arc<dyn Disk>) -> Result<Backup, CheckError> {
        let mut tries = 0;
        loop {
            tries += 1;
            match Backup::try_begin(disk) {
                // A segment was deleted after it was listed.
                Err(CheckError::Io { source, .. })
                    if source.kind() == io::ErrorKind::NotFound && tries < TRIES_MAX => {}
                outcome => return outcome,
            }
        }
    }

    fn try_begin(disk: &Arc<dyn Disk>) -> Result<Backup, CheckError> {
        let mut manifest = read_manifest(&**disk)?;
        let name = checkpoint::NAME;
        let slots = disk.open(name).and_then(|file| checkpoint::slots(&*file));
        let slots = slots.map_err(failed("reading", name))?;
        let durable = slots.iter().flatten().map(|slot| slot.durable).max().unwrap_or_default();
        let (mut files, mut in_use) = (Vec::new(), 1);
        for entry in &manifest.segments {
            let (held, is_written) = open(&**disk, entry)?;
            files.push(held);
            if is_written || durable > (Mark { segment: entry.id, offset: FIRST_BATCH_AT }) {
                in_use = files.len();
            }
        }
        files.truncate(in_use);
        manifest.segments.truncate(in_use);
        let disk = Arc::clone(disk);
        let mut backup = Backup { disk, manifest, durable, files, last: None };
        backup.last = Some(backup.verify(in_use - 1)?);
        Ok(backup)
    }

    /// The names of the segments, in the order of the log.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.manifest.segments.iter().map(|entry| entry.name.as_str())
    }

    /// Where the log ends in its last segment.
    fn end(&self) -> u64 {
        self.last.as_ref().map_or(0, |last| last.bytes)
    }

    /// Returns the maximum size of a segment in bytes.
    pub fn bytes_max(&self, at: usize) -> u64 {
        let file_bytes = self.files.get(at).and_then(|held| held.file.len().ok()).unwrap_or(0);
        if at + 1 == self.files.len() { self.end() } else { file_bytes }
    }

    /// Returns the seal of the segment at this index, or `None` if it is not full or its end is
    /// damaged. Reads only a small part of the file.
    pub fn seal(&self, at: usize) -> Result<Option<Seal>, CheckError> {
        let Some((entry, held)) = self.manifest.segments.get(at).zip(self.files.get(at)) else {
            return Ok(None);
        };
        // The broker may have filled it since: the backup has only a part of it then.
        if at + 1 == self.files.len() {
            return Ok(None);
        }
        let reading = failed("reading", &entry.name);
        let mut to = held.file.len().map_err(reading)?;
        let mut bytes = vec![0; STEP_BYTES];
        while to > FIRST_BATCH_AT {
            let from = to.saturating_sub(STEP_BYTES as u64).max(FIRST_BATCH_AT);
            let from = from.next_multiple_of(SECTOR_BYTES as u64).min(to);
            let len = usize::try_from(to - from).unwrap_or(STEP_BYTES);
            let step = bytes.get_mut(..len).unwrap_or_default();
            read_full(&*held.file, step, from).map_err(reading)?;
            if let Some(last) = step.iter().rposition(|&byte| byte != 0) {
                let start = last - last % SECTOR_BYTES;
                let end = from + (start + SECTOR_BYTES) as u64;
                let sector = step.get(start..).unwrap_or_default();
                let header = BatchHeader::decode(sector, held.seed);
                let is_last = header.is_some_and(|header| {
                    reader::frames(sector, &header).any(|placed| placed.ends_segment())
                });
                let seal = header.map(|header| Seal { bytes: end, crc: header.crc });
                return Ok(seal.filter(|_| is_last));
            }
            to = from;
        }
        Ok(None)
    }

    /// Verifies everything in a segment and finds its end.
    pub fn verify(&self, at: usize) -> Result<Verified, CheckError> {
        let Some((entry, held)) = self.manifest.segments.get(at).zip(self.files.get(at)) else {
            return Ok(Verified::default());
        };
        let is_last = at + 1 == self.files.len();
        if let Some(last) = self.last.as_ref().filter(|_| is_last) {
            return Ok(last.clone());
        }
        let reading = failed("reading", &entry.name);
        let fresh = || Window::over(Arc::clone(&held.file), held.seed).map_err(reading);
        let mut window = fresh()?;
        let (mut verified, mut chain) = (Verified::default(), Some(held.seed));
        if !held.is_header_intact {
            verified.damaged.push(place(&entry.name, 0, FIRST_BATCH_AT, Damage::Segment));
        }
        let (mut at, mut is_fresh) = (FIRST_BATCH_AT, false);
        loop {
            if let Some((len, after, is_end)) = good(&mut window, at, chain).map_err(reading)? {
                (at, chain, is_fresh) = (at + len, Some(after), false);
                if is_end {
                    break;
                }
                continue;
            }
            if is_last && !self.is_durable(entry, held, at).map_err(reading)? {
                break;
            }
            // It became durable after the window was read.
            if !is_fresh {
                (window, is_fresh) = (fresh()?, true);
                continue;
            }
            let next = next_header(&mut window, at).map_err(reading)?;
            let to = match &next {
                Some((to, _)) => *to,
                None => last_byte(&mut window, at).map_err(reading)?,
            };
            // Zeros are damage too, because durable data or the seal should be here.
            verified.damaged.push(place(&entry.name, at, to - at, Damage::Batch));
            chain = next.as_ref().map(|(_, header)| header.prev);
            (at, is_fresh) = (to, false);
            if next.is_none() {
                break;
            }
        }
        verified.bytes = at;
        Ok(verified)
    }

    /// Returns the frames with corrupt bodies in a range that [`Backup::verify`] reported, or
    /// `None` if anything else in it is corrupt.
    pub fn corrupt_bodies(&self, at: usize, damaged: &Damaged) -> Option<Vec<(LaneId, Seq)>> {
        let held = self.files.get(at)?;
        let mut window = Window::over(Arc::clone(&held.file), held.seed).ok()?;
        let Ok(Found::Batch(header)) = window.batch(damaged.offset) else { return None };
        let bytes = window.bytes(damaged.offset, header.len as usize).ok()?;
        let is_intact =
            matches!(reader::verify(bytes, &header, header.prev), Verdict::Intact { .. });
        let corrupt = reader::frames(bytes, &header).filter(|placed| !placed.body_is_intact());
        (is_intact && damaged.bytes <= u64::from(header.len))
            .then(|| corrupt.map(|placed| (placed.header.lane, placed.header.seq)).collect())
    }

    /// Reads from a segment, as [`File::read_at`].
    pub fn read_at(&self, at: usize, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.files.get(at).map_or(Ok(0), |held| held.file.read_at(into, offset))
    }

    /// Returns the directory's other files in the order in which they must be created. The
    /// directory cannot be opened without the last one.
    pub fn small_files(&self) -> Result<Vec<(&'static str, Vec<u8>)>, CheckError> {
        let mut files = Vec::new();
        if let Ok(clock) = whole(&*self.disk, clock_file::NAME) {
            files.push((clock_file::NAME, clock));
        }
        let segment = self.manifest.segments.last().map_or(0, |last| last.id);
        let durable = Mark { segment, offset: self.end() };
        files.push((checkpoint::NAME, Checkpoint::file(durable)));
        let mut manifest = self.manifest.clone();
        // Something may have been written meanwhile that needs a later version.
        manifest.raise_version(read_manifest(&*self.disk)?.version);
        files.extend(manifest::NAMES.iter().rev().map(|name| (*name, manifest.encode())));
        Ok(files)
    }

    /// Returns true if what stands at `offset` is known to be durable by now.
    fn is_durable(&self, entry: &Entry, held: &Held, offset: u64) -> io::Result<bool> {
        let (place, mut durable) = (Mark { segment: entry.id, offset }, self.durable);
        let mut window = Window::over(Arc::clone(&held.file), held.seed)?;
        each_sector(&mut window, offset, &mut |_, sector| {
            let found = BatchHeader::decode(sector, held.seed);
            durable = durable.max(found.map_or_default(|header| header.durable));
            durable > place
        })?;
        Ok(durable > place)
    }
}

/// Reads the current manifest. A broker may be replacing one of its copies concurrently.
fn read_manifest(disk: &dyn Disk) -> Result<Manifest, CheckError> {
    let mut tries = 0;
    loop {
        tries += 1;
        let (mut newest, mut is_there): (Option<Manifest>, _) = (None, false);
        for name in manifest::NAMES {
            let bytes = if_exists(whole(disk, name)).map_err(failed("reading", name))?;
            let Some(bytes) = bytes else { continue };
            is_there = true;
            match Manifest::decode(&bytes) {
                Ok(read) if newest.as_ref().is_none_or(|it| it.generation < read.generation) => {
                    newest = Some(read);
                }
                Ok(_) => {}
                Err(fault) => unsupported(fault).map_or(Ok(()), Err)?,
            }
        }
        match newest {
            Some(newest) => return Ok(newest),
            None if !is_there => return Err(CheckError::Foreign),
            None if tries < TRIES_MAX => {}
            None => {
                let source = io::Error::other("both copies of the manifest are corrupt");
                return Err(failed("reading", manifest::NAMES[0])(source));
            }
        }
    }
}

/// Opens a segment, and also returns whether it has data after its header.
fn open(disk: &dyn Disk, entry: &Entry) -> Result<(Held, bool), CheckError> {
    let file = disk.open(&entry.name).map_err(failed("opening", &entry.name))?;
    let mut sectors = [0; 2 * SECTOR_BYTES];
    read_full(&*file, &mut sectors, 0).map_err(failed("reading", &entry.name))?;
    let (first, second) = sectors.split_at(SECTOR_BYTES);
    let seed = SegmentHeader::decode(first).ok().map(|(_, seed)| seed);
    let is_header_intact = seed.is_some();
    let seed = seed.or_else(|| proven_seed(second)).unwrap_or(0);
    Ok((Held { file, seed, is_header_intact }, !reader::is_zero(second)))
}

/// Returns an intact batch's length, the checksum that the next batch chains to, and whether it
/// ends its segment.
fn good(window: &mut Window, at: u64, chain: Option<u32>) -> io::Result<Option<(u64, u32, bool)>> {
    let Found::Batch(header) = window.batch(at)? else { return Ok(None) };
    let bytes = window.bytes(at, header.len as usize)?;
    let verdict = reader::verify(bytes, &header, chain.unwrap_or(header.prev));
    let Verdict::Intact { chain, rotten_bodies: false } = verdict else { return Ok(None) };
    let is_end = reader::frames(bytes, &header).any(|placed| placed.ends_segment());
    Ok(Some((u64::from(header.len), chain, is_end)))
}
