//! Restores a backup into a data directory.
//!
//! The files are written to a subdirectory, where the WAL also gets the record that skips used
//! message IDs. They are then moved up, the list of segments last. A restore that fails removes the
//! files that it wrote. A restore that is killed leaves a directory without a list of segments,
//! which a broker does not open.

use super::about::{About, STREAM};
use super::archive::{Archive, LAST};
use super::error::{BackupError, failed};
use super::write::{Progress, STEP_BYTES};
use crate::log::{EXTENDED_FORMAT, skip};
use courant_engine::collections::OrderBy as _;
use courant_storage::{ClockReading, OpenError, RealDisk, Wal, raise_format};
use std::fs;
use std::io::{self, Read, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The subdirectory in which the data directory is built.
const STAGING: &str = "incomplete-restore";
/// The subdirectory in which the directory of shard 0 has the other shards.
const SHARDS: &str = "shards";
const SKIPPING: &str = "skipping used message IDs in";

/// The result of a restore. The data is not yet verified, which
/// [`Inspection`](crate::inspect::Inspection) can do.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// The time when the backup started, in milliseconds since 1970.
    pub created_ms: u64,
    /// The path of the restored configuration file, if the backup had one.
    pub config: Option<PathBuf>,
}

/// Restores a backup into a new or empty directory.
///
/// Segments that the backup omits are looked up in `others`. When run as root, this assigns the
/// files to the directory's owner.
///
/// Restored messages keep their IDs. New messages get IDs far above those that the original broker
/// can have assigned since the backup, unless the backup is too corrupt for a broker to open.
pub fn restore(
    archive: &Archive,
    others: &[Archive],
    folder: &Path,
    watch: &mut dyn FnMut(Progress),
) -> Result<Restored, BackupError> {
    let mut parts: Vec<_> = archive.whole(others)?.into_iter().collect();
    parts.order_by_key(|(name, _)| name.starts_with(LAST));
    let source = archive.path().display().to_string();
    let mut folder = NewFolder::begin(folder, &archive.about, source, watch)?;
    folder.progress.of = parts.iter().map(|(_, part)| part.bytes).sum();
    for (name, part) in &parts {
        folder.put(name, part.bytes, part.reader().map_err(failed("opening", &*part.archive))?)?;
    }
    folder.finish(&archive.about)
}

/// Like `restore`, but reads the backup from a stream. The backup must not be incremental.
pub fn restore_from(
    reader: &mut dyn Read,
    folder: &Path,
    watch: &mut dyn FnMut(Progress),
) -> Result<Restored, BackupError> {
    let file = STREAM.to_owned();
    let mut tar = tar::Archive::new(reader);
    let mut entries = tar.entries().map_err(failed("reading", &file))?;
    let about = About::read(&file, &mut entries)?;
    if let count @ 1.. = about.left_out().count() {
        return Err(BackupError::Incomplete { file, count });
    }
    let mut folder = NewFolder::begin(folder, &about, file, watch)?;
    folder.progress.of = about.segments.iter().fold(0, |sum, it| it.bytes.saturating_add(sum));
    for entry in entries {
        let entry = entry.map_err(|_| folder.cut_off())?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        folder.put(&name, entry.size(), entry)?;
    }
    folder.finish(&about)
}

/// Makes a stopped broker's directory skip the message IDs that another copy of it may have
/// assigned since this one was last started. [`restore`] already does this.
pub fn skip_ids(folder: &Path) -> Result<(), BackupError> {
    skip_in(folder, None)
}

/// Like [`skip_ids`], for one of several shards, whose IDs have to stay within its own range.
pub fn skip_ids_of_shard(folder: &Path, shard: u16) -> Result<(), BackupError> {
    skip_in(folder, Some(shard))
}

/// Keeps releases that do not support drills from opening a directory.
pub fn raise_drill_format(folder: &Path) -> Result<(), BackupError> {
    let raised = RealDisk::new(folder).and_then(|disk| raise_format(&disk, EXTENDED_FORMAT));
    raised.map_err(failed("raising the storage format of", folder))
}

fn skip_in(folder: &Path, shard: Option<u16>) -> Result<(), BackupError> {
    let skipped = RealDisk::new(folder).and_then(|disk| {
        let since_ms = ClockReading::read(&disk).map(|clock| clock.wall_ms);
        let opened = Wal::open(Arc::new(disk), skip::wal_options()).map_err(io::Error::other)?;
        skip::append(opened, shard, since_ms)
    });
    skipped.map_err(failed(SKIPPING, folder))
}

/// A directory that is being restored into.
struct NewFolder<'a> {
    path: &'a Path,
    staging: PathBuf,
    /// The backup's name in error messages.
    source: String,
    /// User and group.
    owner: (u32, u32),
    /// The files that were moved up, which are removed if the restore does not finish.
    files: Vec<PathBuf>,
    progress: Progress,
    watch: &'a mut dyn FnMut(Progress),
}

impl<'a> NewFolder<'a> {
    fn begin(
        path: &'a Path,
        about: &About,
        source: String,
        watch: &'a mut dyn FnMut(Progress),
    ) -> Result<Self, BackupError> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o750).create(path);
        made.map_err(failed("creating", path))?;
        let mut entries = fs::read_dir(path).map_err(failed("reading", path))?;
        // A new volume contains `lost+found`.
        let is_allowed = |entry: fs::DirEntry| {
            entry.file_name() == "lost+found"
                || entry.file_name() == super::DRILL_FILE
                || about.shard.is_some() && entry.file_name() == SHARDS
        };
        if !entries.all(|entry| entry.is_ok_and(is_allowed)) {
            return Err(BackupError::NotEmpty { folder: path.display().to_string() });
        }
        let folder = path.metadata().map_err(failed("reading", path))?;
        let owner = (folder.uid(), folder.gid());
        let (staging, progress) = (path.join(STAGING), Progress::default());
        fs::DirBuilder::new().mode(0o750).create(&staging).map_err(failed("creating", &staging))?;
        Ok(Self { path, staging, source, owner, files: Vec::new(), progress, watch })
    }

    fn cut_off(&self) -> BackupError {
        BackupError::CutOff { file: self.source.clone() }
    }

    /// Returns the path for a file of the backup. Rejects names that could escape the directory.
    fn path_of(&self, name: &str) -> Result<PathBuf, BackupError> {
        if name.contains('/') || name.starts_with('.') || name.is_empty() {
            return Err(BackupError::Foreign { file: self.source.clone() });
        }
        Ok(self.staging.join(name))
    }

    /// Writes one file durably.
    fn put(&mut self, name: &str, bytes: u64, mut reader: impl Read) -> Result<(), BackupError> {
        let path = self.path_of(name)?;
        let file = fs::File::options().write(true).create_new(true).mode(0o640).open(&path);
        let mut file = file.map_err(failed("creating", &path))?;
        let (mut step, mut left) = (vec![0; STEP_BYTES], bytes);
        while left > 0 {
            step.truncate(usize::try_from(left).unwrap_or(usize::MAX));
            reader.read_exact(&mut step).map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => self.cut_off(),
                _ => failed("reading", &self.source)(error),
            })?;
            file.write_all(&step).map_err(failed("writing", &path))?;
            left -= step.len() as u64;
            self.progress.advance(step.len());
            (self.watch)(self.progress);
        }
        file.sync_all().map_err(failed("syncing", &path))
    }

    fn finish(mut self, about: &About) -> Result<Restored, BackupError> {
        if !self.staging.join(LAST).exists() {
            return Err(self.cut_off());
        }
        let mut restored = Restored { created_ms: about.created_ms, config: None };
        if let Some(config) = &about.config {
            let path = self.path_of(&config.file)?;
            config.verify(&fs::read(&path).map_err(failed("reading", &path))?)?;
            restored.config = Some(self.path.join(&config.file));
        }
        // Otherwise a check run by root would create a lock file that the broker cannot open.
        self.put("lock", 0, io::empty())?;
        self.skip_ids(about).map_err(failed(SKIPPING, self.path))?;
        self.move_up().map_err(failed("moving the restored files into", self.path))?;
        // Persist the name of a new directory. The parent of an existing one may be inaccessible.
        let _ = sync(&self.path.join(".."));
        self.files.clear();
        Ok(restored)
    }

    fn skip_ids(&self, about: &About) -> io::Result<()> {
        let shard = about.shard.map(|it| it.number);
        match Wal::open(Arc::new(RealDisk::new(&self.staging)?), skip::wal_options()) {
            Ok(opened) => skip::append(opened, shard, Some(about.created_ms)),
            Err(error @ OpenError::Io { .. }) => Err(io::Error::other(error)),
            // No broker opens this data either. Keep it, so that a check can report and repair it.
            Err(_) => Ok(()),
        }
    }

    /// Moves the files from the subdirectory into the data directory.
    fn move_up(&mut self) -> io::Result<()> {
        let names = fs::read_dir(&self.staging)?.map(|entry| Ok(entry?.file_name()));
        let names = names.collect::<io::Result<Vec<_>>>()?;
        for is_last in [false, true] {
            for name in names.iter().filter(|it| it.to_string_lossy().starts_with(LAST) == is_last)
            {
                let (from, to) = (self.staging.join(name), self.path.join(name));
                // Only root can do this, and only root needs to. The broker runs as the owner.
                let _ = lchown(&from, Some(self.owner.0), Some(self.owner.1));
                fs::rename(from, &to)?;
                self.files.push(to);
            }
            sync(self.path)?;
        }
        fs::remove_dir(&self.staging)
    }
}

fn sync(folder: &Path) -> io::Result<()> {
    fs::File::open(folder)?.sync_all()
}

impl Drop for NewFolder<'_> {
    fn drop(&mut self) {
        for file in self.files.iter().rev() {
            let _ = fs::remove_file(file);
        }
        let _ = fs::remove_dir_all(&self.staging);
    }
}
