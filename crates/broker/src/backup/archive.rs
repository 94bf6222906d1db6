//! Reads a backup file, or all backups in a directory.

use super::about::{About, ShardLabel};
use super::disk::{ArchiveDisk, Part};
use super::error::{BackupError, failed};
use courant_engine::collections::OrderBy as _;
use courant_storage::Disk;
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The last file of every backup.
pub(super) const LAST: &str = "manifest";

/// A backup file that was written completely.
#[derive(Debug, Clone)]
pub struct Archive {
    path: Arc<PathBuf>,
    pub(super) about: About,
    parts: BTreeMap<String, Part>,
}

/// The backups in a directory.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Series {
    /// The usable backups, oldest first.
    pub archives: Vec<Archive>,
    /// The error for each `.tar` file that is not a usable backup.
    pub unusable: Vec<BackupError>,
}

impl Series {
    /// Opens all `.tar` files in a directory.
    pub fn read(folder: impl AsRef<Path>) -> Result<Self, BackupError> {
        let (folder, mut series) = (folder.as_ref(), Self::default());
        for entry in std::fs::read_dir(folder).map_err(failed("reading", folder))? {
            let path = entry.map_err(failed("reading", folder))?.path();
            if path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("tar")) {
                match Archive::open(path) {
                    Ok(archive) => series.archives.push(archive),
                    Err(error) => series.unusable.push(error),
                }
            }
        }
        series.archives.order_by_key(|archive| (archive.created_ms(), Arc::clone(&archive.path)));
        Ok(series)
    }
}

impl Archive {
    /// Opens a backup file and lists its contents, without reading the write-ahead log (WAL) in it.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is truncated, or is not a supported backup.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, BackupError> {
        let path = Arc::new(path.as_ref().to_owned());
        let name = path.display().to_string();
        let cut_off = || BackupError::CutOff { file: name.clone() };
        let file = File::open(&*path).map_err(failed("opening", &name))?;
        let len = file.metadata().map_err(failed("reading", &name))?.len();
        let mut tar = tar::Archive::new(file);
        let mut entries = tar.entries_with_seek().map_err(failed("reading", &name))?;
        let about = About::read(&name, &mut entries)?;
        let mut parts = BTreeMap::new();
        for entry in entries {
            let entry = entry.map_err(|_| cut_off())?;
            let (at, bytes) = (entry.raw_file_position(), entry.size());
            if at.saturating_add(bytes) > len {
                return Err(cut_off());
            }
            let part = Part { archive: Arc::clone(&path), at, bytes };
            parts.insert(String::from_utf8_lossy(&entry.path_bytes()).into_owned(), part);
        }
        if !parts.contains_key(LAST) {
            return Err(cut_off());
        }
        Ok(Self { path, about, parts })
    }

    /// Returns the path of the backup file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the time when the backup started, in milliseconds since 1970. The backup contains
    /// everything that was confirmed before then.
    pub fn created_ms(&self) -> u64 {
        self.about.created_ms
    }

    /// Returns the label of a backup that contains one of several shards.
    pub fn shard(&self) -> Option<ShardLabel> {
        self.about.shard
    }

    /// Returns true if the backup omits segments that earlier backups contain.
    pub fn is_incremental(&self) -> bool {
        self.about.left_out().next().is_some()
    }

    /// Returns a read-only view of the data directory in the backup. Omitted segments are looked up
    /// in `others`.
    pub fn disk(&self, others: &[Self]) -> Result<Arc<dyn Disk>, BackupError> {
        let parts = self.whole(others)?;
        if let Some(config) = &self.about.config {
            let mut contents = Vec::new();
            if let Some(part) = parts.get(&config.file) {
                let read = part.reader().and_then(|mut part| part.read_to_end(&mut contents));
                read.map_err(failed("reading", self.path()))?;
            }
            config.verify(&contents)?;
        }
        Ok(Arc::new(ArchiveDisk { parts }))
    }

    /// Returns all files of the data directory, including those in earlier backups.
    pub(super) fn whole(&self, others: &[Self]) -> Result<BTreeMap<String, Part>, BackupError> {
        let others: HashMap<_, _> = others.iter().map(|other| (&other.about.id, other)).collect();
        let (mut parts, mut count) = (self.parts.clone(), 0);
        for (file, id) in self.about.left_out() {
            match others.get(id).and_then(|other| other.parts.get(file)) {
                Some(part) => _ = parts.insert(file.clone(), part.clone()),
                None => count += 1,
            }
        }
        if count > 0 {
            return Err(BackupError::Incomplete { file: self.path.display().to_string(), count });
        }
        Ok(parts)
    }
}
