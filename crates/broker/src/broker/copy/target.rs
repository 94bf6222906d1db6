//! Writes the target of a copy, which no broker opens until it is complete.
//!
//! A database has a flag for this. A data directory is built in a subdirectory, whose files are
//! moved up at the end, the manifest last. A broker rejects a directory that has an unknown entry
//! and no manifest.

use super::source::Facts;
use super::{FRAME_BYTES, Location, hash, not_opened, recover, text, unless_down};
use crate::backup::DRILL_FILE;
use crate::log::skip::Failure;
use crate::platform::threads;
use courant_storage::tables::{TableOptions, TableStore};
use courant_storage::{
    AppendError, Check, Disk, Frame, FrameMeta, Listener, OpenBatch, Purpose, RealDisk, Seen,
    Store, Ticket, Urgency, Wal, WalOptions, is_wal_file,
};
use std::fs;
use std::ops::ControlFlow;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The subdirectory in which a data directory is built.
const STAGING: &str = "incomplete-copy";
const LOCK: &str = "lock";
/// The start of the names of the files that make a directory a store.
const MANIFEST: &str = "manifest";
/// The size of one append.
const APPEND_BYTES: usize = 1 << 20;
/// The limit on uncommitted bytes, which also keeps each transaction short.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;
/// The polling interval while waiting for a commit or for capacity.
const POLL: Duration = Duration::from_millis(1);

enum Place {
    Directory { path: PathBuf, disk: Arc<dyn Disk>, _lock: Box<dyn Send + Sync> },
    Tables(Arc<TableStore>),
}

/// A locked store that is being filled.
pub(super) struct Target {
    store: Arc<dyn Store>,
    place: Place,
    failure: Arc<Failure>,
    version: u32,
    /// The frames for the next append.
    pending: OpenBatch,
    ticket: Ticket,
}

impl Target {
    /// Opens an empty store for frames of a storage format.
    pub(super) fn open(location: &Location, version: u32) -> Result<Self, String> {
        // Without a cache, the verification reads what was really stored.
        let (in_flight_bytes_max, cache_bytes_max) = (IN_FLIGHT_BYTES_MAX, 0);
        let (store, place): (Arc<dyn Store>, _) = match location {
            Location::Tables(tables) => {
                let options = TableOptions {
                    in_flight_bytes_max,
                    cache_bytes_max,
                    ..TableOptions::default()
                };
                let observer = &mut unless_down;
                let opened = TableStore::open_for_copy(Arc::clone(tables), options, observer);
                let store = Arc::new(opened.map_err(not_opened)?);
                (Arc::clone(&store) as Arc<dyn Store>, Place::Tables(store))
            }
            Location::Directory(path) => {
                let lock = clear(path)?;
                let disk: Arc<dyn Disk> = Arc::new(text(RealDisk::new(path.join(STAGING)))?);
                let options =
                    WalOptions { in_flight_bytes_max, cache_bytes_max, ..WalOptions::default() };
                let (wal, _) = text(Wal::open(Arc::clone(&disk), options))?;
                let place = Place::Directory { path: path.clone(), disk, _lock: lock };
                (Arc::new(wal) as Arc<dyn Store>, place)
            }
        };
        let failure = Arc::<Failure>::default();
        text(store.start(Arc::clone(&failure) as Arc<dyn Listener>))?;
        Ok(Self { store, place, failure, version, pending: OpenBatch::new(), ticket: Ticket(0) })
    }

    /// Adds a frame. Returns true if this has caused an append.
    pub(super) fn push(&mut self, frame: &Frame<'_>) -> Result<bool, String> {
        // A batch panics on seqs that do not increase, so a repeated frame is an error here.
        if self.pending.last_seq(frame.lane).is_some_and(|last| last >= frame.seq) {
            return Err(format!("record {} of the source is out of order", frame.seq.0));
        }
        put(&mut self.pending, frame);
        let is_full = self.pending.len_bytes() >= APPEND_BYTES;
        if is_full {
            self.flush()?;
        }
        Ok(is_full)
    }

    fn flush(&mut self) -> Result<(), String> {
        let bytes = self.pending.len_bytes() + FRAME_BYTES;
        let batch = std::mem::take(&mut self.pending).seal();
        let mut fill = |open: &mut OpenBatch| {
            open.needs_folder_version(self.version);
            batch.frames().for_each(|(_, frame)| put(open, &frame));
        };
        self.ticket = loop {
            match self.store.append(Urgency::Now, Purpose::Messages { bytes }, &mut fill) {
                Err(AppendError::Full { .. }) => self.pause()?,
                appended => break text(appended)?,
            }
        };
        Ok(())
    }

    fn pause(&self) -> Result<(), String> {
        threads::sleep(POLL);
        self.failure.cause().map_or(Ok(()), |cause| Err(cause.to_string()))
    }

    /// Verifies that the copy has the state of its source, and makes it a store.
    pub(super) fn finish(mut self, facts: &Facts, state_hash: u64) -> Result<(), String> {
        self.flush()?;
        while self.store.committed() < self.ticket {
            self.pause()?;
        }
        text(self.store.raise_origins(&facts.origins))?;
        let verify = |store: &dyn Store| {
            let is_same = hash(&recover(store)?.0, store)? == state_hash;
            is_same.then_some(()).ok_or_else(|| "the copy differs from its source".to_owned())
        };
        match &self.place {
            Place::Tables(store) => {
                text(facts.clock.map_or(Ok(()), |clock| store.keep_clock(&clock)))?;
                verify(&**store)?;
                text(store.finish_copy(facts.is_clean))
            }
            Place::Directory { path, disk, .. } => {
                text(facts.clock.map_or(Ok(()), |clock| clock.write(&**disk)))?;
                if facts.is_clean {
                    text(self.store.close())?;
                } else {
                    // Everything is committed. This leaves the WAL as unclean as its source.
                    self.store.abandon();
                    let _ = self.store.close();
                }
                let mut check = text(Check::begin(disk))?;
                let checked = text(check.run(&mut |_: &Seen<'_>| ControlFlow::Continue(())))?;
                if let Some(fault) = checked.faults.first() {
                    return Err(format!("{} was corrupt when it was read back", fault.at.file));
                }
                verify(&check)?;
                text(publish(path))
            }
        }
    }
}

fn put(open: &mut OpenBatch, frame: &Frame<'_>) {
    let Frame { kind, version, critical, lane, seq, term, head, body, .. } = *frame;
    open.push(FrameMeta { kind, version, critical, lane, seq, term }, &[head], &[body]);
}

/// Creates and locks a directory, and removes an incomplete copy from it. Fails if it has anything
/// else in it.
fn clear(path: &Path) -> Result<Box<dyn Send + Sync>, String> {
    let disk = text(RealDisk::new(path))?;
    let leftovers = || {
        let mut names = text(disk.list())?;
        let was_interrupted = names.iter().any(|name| name == STAGING);
        // A new volume has `lost+found`.
        names.retain(|name| ![STAGING, LOCK, DRILL_FILE, "lost+found"].contains(&name.as_str()));
        let is_leftover =
            |name: &String| was_interrupted && is_wal_file(name) && !name.starts_with(MANIFEST);
        if names.iter().all(is_leftover) {
            return Ok(names);
        }
        Err("the directory is not empty. Choose a new or empty directory".to_owned())
    };
    // The first check keeps a lock file out of an unrelated directory.
    leftovers()?;
    let lock = text(disk.lock(LOCK))?.ok_or("the directory is in use by another process")?;
    for name in leftovers()? {
        text(disk.remove(&name))?;
    }
    // The subdirectory itself stays, because it marks the directory as incomplete.
    for entry in fs::read_dir(path.join(STAGING)).into_iter().flatten() {
        text(entry.and_then(|entry| fs::remove_file(entry.path())))?;
    }
    Ok(lock)
}

/// Moves the files of a complete copy into the data directory.
fn publish(path: &Path) -> std::io::Result<()> {
    let (staging, owner) = (path.join(STAGING), path.metadata()?);
    let sync = || fs::File::open(path)?.sync_all();
    // Only root can do this, and only root needs to. The broker runs as the directory's owner.
    let assign = |name: &str| chown(path.join(name), Some(owner.uid()), Some(owner.gid())).is_ok();
    fs::remove_file(staging.join(LOCK))?;
    assign(LOCK);
    let names = RealDisk::read_only(&staging)?.list()?;
    for is_manifest in [false, true] {
        for name in names.iter().filter(|name| name.starts_with(MANIFEST) == is_manifest) {
            fs::rename(staging.join(name), path.join(name))?;
            assign(name);
        }
        sync()?;
    }
    fs::remove_dir(&staging)?;
    sync()
}
