//! Recovery finds the end of the valid WAL, and decides whether what follows is torn or corrupt.
//!
//! 1. Read the manifest, the checkpoint and the header of every listed segment. Damage to any of
//!    them is corruption, except that a single bad copy of the manifest is repaired.
//! 2. Skip the oldest segments if their index files show no frame at or above its lane's origin.
//!    Scan the remaining batches in order, verifying headers, heads, the chain and bodies, up to
//!    the first position P that is not a valid batch.
//! 3. Let D be the furthest durable mark in the checkpoint, or in any valid batch header at or
//!    after P. If P < D, the data at P was durable and is now corrupt. Recovery fails and changes
//!    nothing.
//! 4. Otherwise, the WAL ends at P. Any nonzero data after P is a torn tail. It is overwritten with
//!    zeros and synced, so that a later write cannot resurrect it.
//! 5. The data between D and P may exist only in the page cache. It is rewritten and synced before
//!    it is reported to the caller.
//!
//! A corrupt body below D does not end the scan. The frame keeps its position and is reported. At
//! or above D, a corrupt body marks its batch as torn. A valid frame after an invalid one in the
//! same batch proves nothing, because the sectors of one write can reach the disk in any order
//! (`docs/decisions/torn-writes-and-corruption.md`).

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use crate::disk::{Disk, write_full};
use crate::error::OpenError;
use crate::frame::{LaneId, Seq, raise};
use crate::kind;
use crate::limits::SEGMENT_BYTES_MIN;
use crate::wal::chain::BatchHeader;
use crate::wal::checkpoint::{self, CheckpointFile};
use crate::wal::copies::Copies;
use crate::wal::cursor::durable_mark;
use crate::wal::defect::Defect;
use crate::wal::directory::Directory;
use crate::wal::folder::{self, failed, rotten};
use crate::wal::index::Counts;
use crate::wal::manifest::{self, Manifest};
use crate::wal::reader::{self, Found, Placed, STEP_BYTES, Verdict, Window};
use crate::wal::segment::{FIRST_BATCH_AT, Mark, Segment};
use crate::wal::summary;
use crate::wal::writer::End;
use crate::wal::{Progress, Recovered, RottenBody, TornTail, WalOptions};

/// More damaged bodies than this are only counted.
const ROTTEN_BODIES_MAX: usize = 1024;

/// A recovered directory in which appends continue at `end`.
pub(crate) struct Opened {
    pub(crate) directory: Arc<Directory>,
    pub(crate) checkpoint: CheckpointFile,
    pub(crate) end: End,
    pub(crate) recovered: Recovered,
}

/// Recovers a directory that is already locked, and reports its progress to `progress`.
pub(crate) fn open(
    disk: Arc<dyn Disk>,
    options: WalOptions,
    progress: &mut dyn FnMut(Progress),
) -> Result<Opened, OpenError> {
    if options.segment_bytes < SEGMENT_BYTES_MIN {
        return Err(OpenError::SegmentTooSmall { segment_bytes: options.segment_bytes });
    }
    let names = disk.list().map_err(failed("listing", "the data directory"))?;
    if !names.iter().any(|name| manifest::NAMES.contains(&name.as_str())) {
        return create(disk, options, &names);
    }
    let (copies, manifest, mended) = Copies::read(&*disk)?;
    let checkpoint = folder::open_checkpoint(&*disk)?;
    let (shared, listed) = (Arc::clone(&disk), manifest.clone());
    let directory = Arc::new(Directory::new(shared, options, listed, copies));
    for entry in &manifest.segments {
        directory.add(folder::open_segment(&disk, entry)?);
    }
    let leftovers = folder::leftovers(&*disk, &manifest, &names)?;
    // The visible manifest may be left from a failed sync. Remove nothing, and write to no segment,
    // until both copies are durable.
    directory.sync_folder().map_err(unprepared("the data directory"))?;
    directory.change(|_| true).map_err(unprepared(manifest::NAMES[0]))?;
    for name in leftovers {
        disk.remove(name).map_err(failed("removing", name))?;
    }
    let mut walk = Walk::new(&directory, &checkpoint, progress);
    walk.recovered.mended = mended.map(str::to_owned);
    let end = walk.run(&manifest)?;
    let (durable, recovered) = (walk.durable, walk.recovered);
    finish(&directory, checkpoint, end, durable, recovered)
}

/// Converts a failure of the directory while recovery prepares `file`.
fn unprepared<E: ToString>(file: &str) -> impl FnOnce(E) -> OpenError {
    move |cause| failed("preparing", file)(io::Error::other(cause.to_string()))
}

/// Initializes a new directory. The manifest is written last, so a directory that a crash left
/// incomplete still counts as new.
fn create(disk: Arc<dyn Disk>, options: WalOptions, names: &[String]) -> Result<Opened, OpenError> {
    folder::refuse_foreign(names)?;
    for name in folder::leftovers(&*disk, &Manifest::default(), names)? {
        disk.remove(name).map_err(failed("removing", name))?;
    }
    let file = disk.create(checkpoint::NAME).map_err(failed("creating", checkpoint::NAME))?;
    let checkpoint = CheckpointFile::create(file).map_err(failed("writing", checkpoint::NAME))?;
    let directory = Directory::new(disk, options, Manifest::default(), Copies::default());
    let segment = directory.prepare_after(0).map_err(unprepared("the data directory"))?;
    let chain = segment.seed;
    let end = End { segment, offset: FIRST_BATCH_AT, chain };
    let recovered = Recovered { clean: true, ..Recovered::default() };
    Ok(Opened { directory: Arc::new(directory), checkpoint, end, recovered })
}

/// The walk over all batches.
struct Walk<'a> {
    directory: &'a Directory,
    progress: &'a mut dyn FnMut(Progress),
    segments: Vec<Arc<Segment>>,
    /// The furthest durable mark seen; complete once `looked_ahead`.
    durable: Mark,
    looked_ahead: bool,
    closed_at: Option<Mark>,
    trusts_anything: bool,
    recovered: Recovered,
    /// The frames of one batch, on their way into the index.
    placed: Vec<(LaneId, Seq, u64)>,
}

impl<'a> Walk<'a> {
    fn new(
        directory: &'a Directory,
        checkpoint: &CheckpointFile,
        progress: &'a mut dyn FnMut(Progress),
    ) -> Walk<'a> {
        let latest = checkpoint.latest();
        Walk {
            directory,
            progress,
            segments: directory.segments(),
            durable: latest.durable,
            looked_ahead: false,
            closed_at: latest.closed.then_some(latest.durable),
            trusts_anything: Defect::TruncateAtBadChecksum.is_in(&directory.options),
            recovered: Recovered::default(),
            placed: Vec::new(),
        }
    }

    /// Walks to the end of the WAL and returns its position.
    fn run(&mut self, manifest: &Manifest) -> Result<End, OpenError> {
        let segments = self.segments.clone();
        let passed = self.pass_over(manifest);
        let mut rolled = passed.checked_sub(1).and_then(|last| segments.get(last));
        for segment in segments.iter().skip(passed) {
            self.recovered.walked_segments += 1;
            if let Some(end) = self.segment(segment)? {
                return Ok(end);
            }
            rolled = Some(segment);
        }
        // All segments are full, so the crash happened before the next one was created.
        let last = rolled.map_or(0, |segment| segment.last);
        if self.durable.segment > last {
            return Err(rotten(
                manifest::NAMES[0],
                0,
                "the manifest omits a segment that is in use",
            ));
        }
        let next = self.directory.prepare_after(last).map_err(unprepared("the data directory"))?;
        let chain = next.seed;
        Ok(End { segment: next, offset: FIRST_BATCH_AT, chain })
    }

    /// Loads the index files of the oldest segments that need no replay, and returns the number of
    /// those segments.
    fn pass_over(&mut self, manifest: &Manifest) -> usize {
        for &(lane, origin) in &manifest.origins {
            if let Some(below) = origin.0.checked_sub(1) {
                self.recovered.note(lane, Seq(below), manifest.term);
            }
        }
        let segments = self.segments.clone();
        for (passed, segment) in segments.iter().enumerate() {
            let Some((index, end)) = summary::read(&*self.directory.disk, segment) else {
                return passed;
            };
            if !index.spans().all(|(lane, _, last)| last < manifest.origin(lane)) {
                return passed;
            }
            self.recovered.frames += index.counts.frames;
            self.recovered.last_term = self.recovered.last_term.max(index.counts.last_term);
            segment.seal(end);
            self.directory.add_index(segment, index);
            self.recovered.passed_segments += 1;
        }
        segments.len()
    }

    /// Decides how to handle the end of the walk at this position.
    fn stop(
        &mut self,
        segment: &Arc<Segment>,
        offset: u64,
        chain: u32,
        fault: Option<(u64, &'static str)>,
    ) -> Result<End, OpenError> {
        let place = Mark { segment: segment.id, offset };
        if self.closed_at != Some(place) || fault.is_some() {
            self.look_ahead(place)?;
        }
        if place < self.durable && !self.trusts_anything {
            let (at, what) = fault.unwrap_or((offset, "missing batch"));
            return Err(rotten(&segment.name, at, what));
        }
        self.recovered.clean = self.closed_at == Some(place) && fault.is_none();
        Ok(End { segment: Arc::clone(segment), offset, chain })
    }

    /// Walks a segment. Returns the end of the WAL, or `None` if a seal marks the segment as full.
    fn segment(&mut self, segment: &Arc<Segment>) -> Result<Option<End>, OpenError> {
        let reading = failed("reading", &segment.name);
        let mut window = Window::open(segment).map_err(reading)?;
        let (mut at, mut chain) = (FIRST_BATCH_AT, segment.seed);
        let fault = loop {
            let header = match window.batch(at).map_err(reading)? {
                Found::Batch(header) => header,
                Found::Nothing => break None,
                Found::Bad(what) => break Some((at, what)),
            };
            let bytes = window.bytes(at, header.len as usize).map_err(reading)?;
            let (after, rotten_bodies) = match reader::verify(bytes, &header, chain) {
                Verdict::Bad { at: inside, what } => break Some((at + inside as u64, what)),
                Verdict::Intact { chain, rotten_bodies } => (chain, rotten_bodies),
            };
            if rotten_bodies && !self.is_durable(segment, at)? {
                break Some((at, "body checksum mismatch"));
            }
            chain = after;
            self.durable = self.durable.max(header.durable);
            if rotten_bodies {
                self.note_rotten(segment, at, bytes, &header);
            }
            let rolled = self.batch(segment, at, bytes, &header)?;
            at += u64::from(header.len);
            self.walked(header.len, window.file_len);
            if rolled {
                segment.seal(at);
                self.directory.complete(segment);
                return Ok(None);
            }
        };
        drop(window);
        self.stop(segment, at, chain, fault).map(Some)
    }

    /// Indexes all frames of a batch, and returns whether it ends its segment.
    fn batch(
        &mut self,
        segment: &Arc<Segment>,
        at: u64,
        bytes: &[u8],
        header: &BatchHeader,
    ) -> Result<bool, OpenError> {
        let mut rolled = false;
        let mut counts = Counts::default();
        for placed in reader::frames(bytes, header) {
            let Placed { header, .. } = &placed;
            if kind::is_callers(header.kind) {
                let frame_at = at + placed.at as u64;
                self.placed.push((header.lane, header.seq, frame_at));
                counts.add(placed.counts());
                self.recovered.note(header.lane, header.seq, header.term);
            } else if kind::is_understood(header.kind) {
                rolled |= placed.ends_segment();
            } else if header.critical {
                let (file, offset) = (segment.name.to_string(), at + placed.at as u64);
                return Err(OpenError::UnknownKind { file, offset, kind: header.kind });
            }
        }
        self.recovered.frames += counts.frames;
        self.directory.note(segment, self.placed.drain(..), counts);
        Ok(rolled)
    }

    /// Reports progress once per step.
    fn walked(&mut self, bytes: u32, file_len: u64) {
        let before = self.recovered.walked_bytes;
        self.recovered.walked_bytes += u64::from(bytes);
        let step = STEP_BYTES as u64;
        if before / step != self.recovered.walked_bytes / step {
            let left = self.segments.len() as u64 - self.recovered.passed_segments;
            (self.progress)(Progress {
                walked_bytes: self.recovered.walked_bytes,
                of_bytes: (left * file_len).max(self.recovered.walked_bytes),
            });
        }
    }

    /// Reports the corrupt bodies of a batch.
    fn note_rotten(&mut self, segment: &Segment, at: u64, bytes: &[u8], header: &BatchHeader) {
        let rotten = reader::frames(bytes, header).filter(|placed| !placed.body_is_intact());
        for placed in rotten {
            self.recovered.rotten_bodies_count += 1;
            if self.recovered.rotten_bodies.len() < ROTTEN_BODIES_MAX {
                self.recovered.rotten_bodies.push(RottenBody {
                    file: segment.name.to_string(),
                    offset: at + placed.at as u64,
                    lane: placed.header.lane,
                    seq: placed.header.seq,
                });
            }
        }
    }

    /// Returns true if the batch at `at` is known to have been durable.
    fn is_durable(&mut self, segment: &Segment, at: u64) -> Result<bool, OpenError> {
        let place = Mark { segment: segment.id, offset: at };
        if place >= self.durable {
            self.look_ahead(place)?;
        }
        Ok(place < self.durable)
    }

    /// Collects the durable marks of all valid batch headers from `place` on.
    fn look_ahead(&mut self, place: Mark) -> Result<(), OpenError> {
        if std::mem::replace(&mut self.looked_ahead, true) {
            return Ok(());
        }
        for segment in self.segments.iter().filter(|segment| segment.id >= place.segment) {
            let here = segment.id == place.segment;
            let from = if here { place.offset } else { FIRST_BATCH_AT };
            let durable = Window::open(segment).and_then(|window| durable_mark(window, from));
            self.durable = self.durable.max(durable.map_err(failed("reading", &segment.name))?);
        }
        Ok(())
    }
}

/// Drops the torn tail, makes the rest durable, and records that in the checkpoint.
fn finish(
    directory: &Arc<Directory>,
    mut checkpoint: CheckpointFile,
    end: End,
    durable: Mark,
    mut recovered: Recovered,
) -> Result<Opened, OpenError> {
    let place = Mark { segment: end.segment.id, offset: end.offset };
    for segment in directory.segments().iter().filter(|other| other.id >= end.segment.id) {
        // All writers of a segment share one file handle, so that they see a failed sync.
        segment.hold(segment.file().map_err(failed("opening", &segment.name))?);
    }
    if !recovered.clean {
        recovered.torn = drop_tail(directory, &end)?;
        write_again(directory, durable, place)?;
        let putting = failed("writing", checkpoint::NAME);
        checkpoint.put(place, false).map_err(putting)?;
    }
    directory.sum_up();
    Ok(Opened { directory: Arc::clone(directory), checkpoint, end, recovered })
}

/// Overwrites everything after the end with zeros.
fn drop_tail(directory: &Directory, end: &End) -> Result<Option<TornTail>, OpenError> {
    let mut torn: Option<TornTail> = None;
    for segment in directory.segments().iter().filter(|other| other.id >= end.segment.id) {
        let here = segment.id == end.segment.id;
        let from = if here { end.offset } else { FIRST_BATCH_AT };
        let mut dropped_to = None;
        let zeros = vec![0; STEP_BYTES];
        let file = segment.file().map_err(failed("opening", &segment.name))?;
        let mut overwrite = |at: u64, bytes: &[u8]| {
            let after = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
            dropped_to = Some(at + after as u64);
            write_full(&*file, zeros.get(..bytes.len()).unwrap_or(&zeros), at)?;
            Ok(ControlFlow::Continue(()))
        };
        let window = Window::open(segment);
        let done = window.and_then(|mut window| window.each_step(from, &mut overwrite));
        done.map_err(failed("overwriting the torn tail of", &segment.name))?;
        if let Some(to) = dropped_to {
            file.sync_data().map_err(failed("syncing", &segment.name))?;
            let (file, bytes) = (segment.name.to_string(), to - from);
            torn.get_or_insert(TornTail { file, offset: from, bytes });
        }
    }
    Ok(torn)
}

/// Rewrites and syncs a range. After a failed sync, the operating system may return data that never
/// reached the disk and treat it as written.
fn write_again(directory: &Directory, from: Mark, to: Mark) -> Result<(), OpenError> {
    for segment in directory.segments() {
        if segment.id < from.segment || segment.id > to.segment {
            continue;
        }
        let start = if segment.id == from.segment { from.offset } else { 0 };
        let end = if segment.id == to.segment { to.offset } else { u64::MAX };
        let file = segment.file().map_err(failed("opening", &segment.name))?;
        let mut step = |at: u64, bytes: &[u8]| {
            let left = usize::try_from(end.saturating_sub(at)).unwrap_or(usize::MAX);
            let bytes = bytes.get(..left.min(bytes.len())).unwrap_or(&[]);
            write_full(&*file, bytes, at)?;
            Ok(ControlFlow::Continue(()))
        };
        let window = Window::open(&segment);
        let done = window.and_then(|mut window| window.each_step(start, &mut step));
        done.map_err(failed("rewriting", &segment.name))?;
        file.sync_data().map_err(failed("syncing", &segment.name))?;
    }
    Ok(())
}

impl Recovered {
    fn note(&mut self, lane: LaneId, seq: Seq, term: u64) {
        self.last_term = self.last_term.max(term);
        raise(&mut self.lanes, lane, seq);
    }
}
