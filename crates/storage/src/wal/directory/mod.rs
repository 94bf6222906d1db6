//! The set of segments. It creates and replaces them, and `lookup.rs` finds the frames in them.
//!
//! A segment is created in three steps, each durable before the next: the file with its header, its
//! directory entry, and the manifest that lists it. Data is written only after that, so a segment
//! that no manifest has listed is empty.

mod lookup;

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use crate::disk::{Disk, File, Space, is_full, is_short, write_full};
use crate::error::{KeepError, Poison};
use crate::frame::{LaneId, Seq};
use crate::limits::{
    RESERVE_BYTES_MIN, SECTOR_BYTES, SEGMENT_BYTES_ON_SMALL_VOLUME, SEGMENTS_PER_VOLUME,
};
use crate::room::Room;
use crate::wal::WalOptions;
use crate::wal::checkpoint;
use crate::wal::copies::{self, Copies};
use crate::wal::defect::Defect;
use crate::wal::handles::Handles;
use crate::wal::index::SegmentIndex;
use crate::wal::manifest::{self, Entry, Manifest};
use crate::wal::reclaim::Part;
use crate::wal::reserve::{Need, Reserve};
use crate::wal::segment::{self, Segment, SegmentHeader};
use crate::wal::summary;
use lookup::Known;

/// The generation of a segment that has not been rewritten.
const GENERATION: u64 = 1;

/// All segments of a data directory.
pub(crate) struct Directory {
    pub(crate) disk: Arc<dyn Disk>,
    /// With sizes that fit the volume.
    pub(crate) options: WalOptions,
    pub(crate) room: Arc<Room>,
    pub(crate) reserve: Reserve,
    listed: Mutex<Listed>,
    known: RwLock<Known>,
    handles: Handles,
}

#[derive(Default)]
struct Listed {
    manifest: Manifest,
    copies: Copies,
    /// A complete segment that could not be added to the manifest because the disk was full. It
    /// must be listed unchanged, because the update may have partly succeeded.
    unlisted: Option<Arc<Segment>>,
    /// Rewritten segments that could not be added to the manifest because the disk was full. One
    /// copy may name them, so their files stay until both copies are replaced.
    doubtful: Vec<Arc<str>>,
    /// The total number of doubtful segments, which keeps file names from being reused.
    doubts: u64,
    /// Set if a manifest update failed. It is never retried.
    failed: Option<Poison>,
}

/// A segment and what is known of it.
#[derive(Clone)]
pub(crate) struct Indexed {
    pub(crate) segment: Arc<Segment>,
    pub(crate) index: Arc<SegmentIndex>,
    /// Full, and all its frames are in the index.
    pub(crate) complete: bool,
    /// Whether its index file exists.
    pub(crate) summed_up: bool,
}

impl Directory {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        options: WalOptions,
        manifest: Manifest,
        copies: Copies,
    ) -> Directory {
        let known = Known { origins: manifest.origins.clone(), ..Known::default() };
        let listed = Mutex::new(Listed { manifest, copies, ..Listed::default() });
        // If the volume cannot be queried, the first write reports the same problem.
        let volume = disk.space().ok().flatten();
        let options = volume.map_or(options.clone(), |volume| options.on(volume));
        let room = Arc::new(match volume {
            None => Room::endless(),
            Some(_) => Room::on(Arc::clone(&disk), options.segment_bytes, options.reserve_bytes),
        });
        let held = if volume.is_some() { options.reserve_bytes } else { 0 };
        let mut reserve = Reserve::new(Arc::clone(&disk), Arc::clone(&room), held);
        reserve.is_stuck = Defect::ReserveNotReleased.is_in(&options);
        let (known, handles) = (RwLock::new(known), Handles::default());
        Directory { disk, options, room, reserve, listed, known, handles }
    }

    /// Returns true if the volume has an end that is known.
    pub(crate) fn is_bounded(&self) -> bool {
        self.room.is_bounded()
    }

    /// Adds a segment from the manifest. Segments must be added in ID order.
    pub(crate) fn add(&self, segment: Arc<Segment>) {
        let index = Arc::default();
        let indexed = Indexed { segment, index, complete: false, summed_up: false };
        self.known.write().segments.push(indexed);
    }

    /// Marks a segment as full and completely indexed.
    pub(crate) fn complete(&self, segment: &Segment) {
        if let Some(indexed) = self.known.write().get_mut(segment.id) {
            indexed.complete = true;
        }
    }

    /// All segments, by id.
    pub(crate) fn segments(&self) -> Vec<Arc<Segment>> {
        self.known.read().segments.iter().map(|indexed| Arc::clone(&indexed.segment)).collect()
    }

    /// Returns the full segments whose frames are all below their lanes' origins, by ID.
    pub(crate) fn below_origins(&self) -> Vec<Indexed> {
        let known = self.known.read();
        let below = |indexed: &&Indexed| indexed.complete && known.is_below(&indexed.index);
        known.segments.iter().filter(below).cloned().collect()
    }

    /// The origins, by lane.
    pub(crate) fn origins(&self) -> Vec<(LaneId, Seq)> {
        self.known.read().origins.clone()
    }

    /// Returns the segment after the one with `id`, if it exists.
    pub(crate) fn after(&self, id: u64) -> Option<Arc<Segment>> {
        let known = self.known.read();
        let last = known.segments.last().filter(|last| last.segment.id > id)?;
        Some(Arc::clone(&last.segment))
    }

    /// Returns the segment after the one with `id`, and creates it if necessary. The call can be
    /// retried if the disk is full.
    pub(crate) fn prepare_after(&self, id: u64) -> Result<Arc<Segment>, Poison> {
        self.prepare(id, self.options.segment_bytes)
    }

    /// As [`Directory::prepare_after`], on a full disk: of `bytes`, or a piece of the reserve if
    /// that is more, with all of the reserve if it has to be.
    pub(crate) fn prepare_from_reserve(&self, id: u64, bytes: u64) -> Result<Arc<Segment>, Poison> {
        let least = bytes.next_multiple_of(SECTOR_BYTES as u64);
        let piece = self.reserve.piece_bytes().next_multiple_of(SECTOR_BYTES as u64).max(least);
        let mut attempt = (Need::Log, piece);
        loop {
            let (need, bytes) = attempt;
            let is_given = self.reserve.give(bytes + self.reserve.margin_bytes(), need);
            attempt = match (self.prepare(id, bytes), need) {
                (Err(Poison::DiskFull { .. }), _) if is_given => attempt,
                (Err(Poison::DiskFull { .. }), Need::Log) => (Need::Anything, piece),
                (Err(Poison::DiskFull { .. }), _) if bytes > least => (need, least),
                (made, _) => return made,
            };
        }
    }

    /// Measures the volume, and tells the admission control.
    pub(crate) fn measure_space(&self) -> Option<Space> {
        let space = self.disk.space().ok().flatten();
        self.room.note_space(space);
        space
    }

    fn prepare(&self, id: u64, bytes: u64) -> Result<Arc<Segment>, Poison> {
        let mut listed = self.listed.lock();
        if let Some(next) = self.after(id) {
            return Ok(next);
        }
        if let Some(cause) = &listed.failed {
            return Err(cause.clone());
        }
        let made = self.make(&mut listed, id + 1, bytes);
        match &made {
            Ok(segment) => {
                self.add(Arc::clone(segment));
                self.measure_space();
                self.room.state_next(segment.id, segment.room());
            }
            Err(cause) if cause.passes() => {}
            Err(cause) => listed.failed = Some(cause.clone()),
        }
        made
    }

    fn make(&self, listed: &mut Listed, id: u64, bytes: u64) -> Result<Arc<Segment>, Poison> {
        let unlisted = listed.unlisted.take().filter(|segment| segment.id == id);
        let segment = unlisted.map_or_else(|| self.make_file(id, bytes), Ok)?;
        let mut manifest = listed.manifest.clone();
        manifest.segments.push(Entry::of(&segment));
        if let Err(cause) = self.replace(listed, manifest) {
            listed.unlisted = Some(segment);
            return Err(cause);
        }
        Ok(segment)
    }

    /// Creates a file with its header, its full allocation and its directory entry, or else
    /// nothing.
    fn make_file(&self, id: u64, bytes: u64) -> Result<Arc<Segment>, Poison> {
        let header = SegmentHeader { id, generation: GENERATION, salt: self.disk.entropy() };
        let name: Arc<str> = segment::file_name(id, header.generation).into();
        let made = self.lay_out(&header, &name, bytes);
        if made.as_ref().is_err_and(Poison::passes) {
            // Its space is needed elsewhere. If removal fails too, the next attempt truncates it.
            let _ = self.disk.remove(&name);
        }
        let file = made?;
        self.sync_folder()?;
        let segment = Segment::new(&self.disk, &header, name);
        segment.hold(file);
        segment.state_size(bytes);
        Ok(Arc::new(segment))
    }

    fn lay_out(
        &self,
        header: &SegmentHeader,
        name: &str,
        bytes: u64,
    ) -> Result<Arc<dyn File>, Poison> {
        let file = self.disk.create_log(name).map_err(folder("creating", name))?;
        if self.options.fill_ahead_bytes > 0 || self.is_bounded() {
            file.allocate(bytes).map_err(written(name, 0))?;
        }
        write_full(&*file, &header.encode(), 0).map_err(written(name, 0))?;
        match file.sync_all() {
            // Nothing of it is in use yet: space that was missing only now is missing space.
            Err(error) if is_full(&error) => Err(written(name, 0)(error)),
            done => done.map_err(synced(name)),
        }?;
        Ok(file)
    }

    /// Writes a new manifest to both copies. If it grows, the reserve is the last resort for space.
    fn replace(&self, listed: &mut Listed, mut manifest: Manifest) -> Result<(), Poison> {
        manifest.generation += 1;
        let copies = &mut listed.copies;
        let skips_sync = Defect::MissingManifestSync.is_in(&self.options);
        let replace = || copies.replace(&*self.disk, &manifest, skips_sync);
        let replaced = self.reserve.lend(copies::ROOM_BYTES, replace);
        if replaced.is_err() {
            // One copy may already contain it, so the next manifest must be newer.
            listed.manifest.generation = manifest.generation;
            return replaced;
        }
        listed.manifest = manifest;
        for name in listed.doubtful.drain(..) {
            let _ = self.disk.remove(&name);
            let _ = self.disk.remove(&summary::name_beside(&name));
        }
        Ok(())
    }

    /// Returns the generation for a merged segment, given the highest generation of its parts.
    pub(crate) fn generation_above(&self, highest: u64) -> u64 {
        highest + 1 + self.listed.lock().doubts
    }

    /// Changes the manifest durably. `change` returns whether it changed anything.
    pub(crate) fn change(
        &self,
        change: impl FnOnce(&mut Manifest) -> bool,
    ) -> Result<(), KeepError> {
        let mut listed = self.listed.lock();
        if let Some(cause) = &listed.failed {
            return Err(KeepError::Poisoned(cause.clone()));
        }
        let mut manifest = listed.manifest.clone();
        if !change(&mut manifest) {
            return Ok(());
        }
        let replaced = self.replace(&mut listed, manifest);
        if let Err(cause) = replaced {
            return Err(match cause {
                Poison::DiskFull { file, .. } => KeepError::DiskFull { file: file.to_string() },
                Poison::Short { what, file, reason } => {
                    KeepError::Io { what, file: file.to_string(), reason: reason.to_string() }
                }
                cause => {
                    listed.failed = Some(cause.clone());
                    KeepError::Poisoned(cause)
                }
            });
        }
        self.known.write().origins.clone_from(&listed.manifest.origins);
        Ok(())
    }

    /// Durably raises the data directory's format. This needs no extra space.
    pub(crate) fn raise_version(&self, version: u32) -> Result<(), Poison> {
        self.change(|manifest| manifest.raise_version(version)).map_err(|error| match error {
            KeepError::Poisoned(cause) => cause,
            error => Poison::Folder {
                what: "changing",
                file: manifest::NAMES[0].into(),
                reason: error.to_string().into(),
            },
        })
    }

    /// Durably raises the origins of lanes, so that the next recovery skips the segments below all
    /// of them.
    pub(crate) fn raise_origins(&self, origins: &[(LaneId, Seq)]) -> Result<(), KeepError> {
        self.change(|manifest| {
            let mut changed = false;
            for &(mut lane, origin) in origins {
                if Defect::LaneMixedUp.is_in(&self.options) {
                    lane.0 &= 0x7fff;
                }
                changed |= manifest.raise(lane, origin);
            }
            changed
        })?;
        self.sum_up();
        Ok(())
    }

    /// Prevents all further changes to the manifest.
    pub(crate) fn poison(&self, cause: Poison) -> KeepError {
        self.listed.lock().failed.get_or_insert(cause.clone());
        KeepError::Poisoned(cause)
    }

    /// Returns true if no segment stands between two.
    pub(crate) fn are_neighbours(&self, one: &Segment, next: &Segment) -> bool {
        let known = self.known.read();
        known.place(one.id).zip(known.place(next.id)).is_some_and(|(one, next)| one + 1 == next)
    }

    /// Replaces the parts with a segment, or with nothing, and removes their files. After an error,
    /// all files are kept, because the current manifest is unknown.
    pub(crate) fn swap(&self, parts: &[&Part], by: Option<Indexed>) -> Result<(), KeepError> {
        let is_part = |id: u64| parts.iter().any(|part| part.segment().id == id);
        let changed = self.change(|manifest| {
            let terms = parts.iter().map(|part| part.indexed.index.counts.last_term);
            manifest.term = terms.fold(manifest.term, u64::max);
            manifest.segments.retain(|entry| !is_part(entry.id));
            if let Some(Indexed { segment, .. }) = &by {
                let at = manifest.segments.partition_point(|entry| entry.id < segment.id);
                manifest.segments.insert(at, Entry::of(segment));
            }
            !parts.is_empty()
        });
        if let (Err(_), Some(Indexed { segment, .. })) = (&changed, &by) {
            let mut listed = self.listed.lock();
            listed.doubtful.push(Arc::clone(&segment.name));
            listed.doubts += 1;
        }
        changed?;
        self.known.write().swap(&is_part, by);
        for part in parts {
            let name = &part.segment().name;
            // A file that cannot be removed now is unlisted, and the next recovery removes it.
            let _ = self.disk.remove(name);
            let _ = self.disk.remove(&summary::name_beside(name));
            self.handles.forget(part.segment());
        }
        // The file system may keep the space until the removal is durable.
        if parts.is_empty() { Ok(()) } else { self.sync_folder().map_err(|it| self.poison(it)) }
    }

    /// Writes the missing index file of every segment that is below all origins, and truncates the
    /// segment's unused space.
    pub(crate) fn sum_up(&self) {
        for Indexed { segment, index, .. } in
            self.below_origins().iter().filter(|indexed| !indexed.summed_up)
        {
            let Some(end) = segment.sealed_at() else { continue };
            segment.trim(end);
            if summary::write(&*self.disk, segment, index, end)
                && let Some(indexed) = self.known.write().get_mut(segment.id)
            {
                indexed.summed_up = true;
            }
        }
    }

    /// Makes file creations and renames durable.
    pub(crate) fn sync_folder(&self) -> Result<(), Poison> {
        if Defect::SkippedDirectorySync.is_in(&self.options) {
            return Ok(());
        }
        self.disk.sync_folder().map_err(synced("the data directory"))
    }

    /// Returns the directory or file that recovery needs, if one has disappeared.
    pub(crate) fn lost(&self) -> Option<String> {
        let segments = self.segments();
        let mut files = vec![manifest::NAMES[0], manifest::NAMES[1], checkpoint::NAME];
        files.extend(segments.iter().map(|segment| &*segment.name));
        let lost = self.disk.lost(&files)?;
        // A segment that was reclaimed in the meantime is not lost.
        let segment = segments.iter().find(|segment| *segment.name == *lost);
        segment.is_none_or(|segment| self.has(segment)).then_some(lost)
    }
}

impl WalOptions {
    /// Reduces the sizes to fit a small volume.
    fn on(mut self, volume: Space) -> WalOptions {
        let share = volume.total / SEGMENTS_PER_VOLUME;
        self.segment_bytes = self.segment_bytes.min(share.max(SEGMENT_BYTES_ON_SMALL_VOLUME));
        self.reserve_bytes = self.reserve_bytes.min((2 * share).max(RESERVE_BYTES_MIN));
        self
    }
}

/// Turns an error of a write into the cause of a poison.
pub(crate) fn written(file: &str, offset: u64) -> impl FnOnce(io::Error) -> Poison {
    let file = Arc::from(file);
    move |error| {
        if is_full(&error) {
            return Poison::DiskFull { file, offset };
        }
        if is_short(&error) {
            return Poison::Short { what: "writing", file, reason: error.to_string().into() };
        }
        Poison::Write { file, offset, reason: error.to_string().into() }
    }
}

/// Turns an error of a sync into the cause of a poison.
pub(crate) fn synced(file: &str) -> impl FnOnce(io::Error) -> Poison {
    let file = Arc::from(file);
    move |error| Poison::Sync { file, reason: error.to_string().into() }
}

pub(crate) fn folder(what: &'static str, file: &str) -> impl FnOnce(io::Error) -> Poison {
    let file = Arc::from(file);
    move |error| {
        if is_full(&error) {
            return Poison::DiskFull { file, offset: 0 };
        }
        if is_short(&error) {
            return Poison::Short { what, file, reason: error.to_string().into() };
        }
        Poison::Folder { what, file, reason: error.to_string().into() }
    }
}
