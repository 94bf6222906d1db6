//! Writes a backup.

use super::about::{self, About, ConfigFile, Listed, ShardLabel};
use super::archive::Archive;
use super::error::{BackupError, failed};
use crate::log::skip;
use courant_storage::{Backup as Log, Damaged, Disk, RealDisk};
use std::collections::{HashMap, HashSet};
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

/// Bytes that are read at a time.
pub(super) const STEP_BYTES: usize = 1 << 20;

type Tar<'a> = tar::Builder<&'a mut dyn Write>;

/// The progress of a backup or restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// The number of bytes copied so far.
    pub done: u64,
    /// The total number of bytes to copy. This is an estimate until the end.
    pub of: u64,
}

impl Progress {
    pub(super) fn advance(&mut self, bytes: usize) {
        self.done += bytes as u64;
        self.of = self.of.max(self.done);
    }
}

/// A summary of a finished backup.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Written {
    /// The number of segments that were copied.
    pub segments: usize,
    /// The total size of the copied segments, in bytes.
    pub bytes: u64,
    /// The number of segments that were omitted because earlier backups contain them.
    pub earlier: usize,
    /// The corrupt regions that were found in the WAL. They were copied unchanged.
    pub damaged: Vec<Damaged>,
}

/// A builder that configures and writes a backup.
#[derive(Debug)]
pub struct Backup<'a> {
    folder: PathBuf,
    created_ms: u64,
    config: Option<(String, Vec<u8>)>,
    earlier: &'a [Archive],
    shard: Option<ShardLabel>,
}

/// A backup whose contents are fixed, but not yet written.
#[derive(derive_more::Debug)]
#[debug("Started {{ directory: {:?}, .. }}", backup.folder)]
pub struct Started<'a> {
    backup: Backup<'a>,
    log: Log,
}

impl Started<'_> {
    /// Writes the backup, as [`Backup::write`] does.
    pub fn write(
        self,
        out: &mut dyn Write,
        watch: &mut dyn FnMut(Progress),
    ) -> Result<Written, BackupError> {
        let Self { backup, log } = &self;
        let names: Vec<String> = log.names().map(str::to_owned).collect();
        let segments = backup.listed(log, &names)?;
        let full: HashMap<_, _> = segments.iter().map(|listed| (&listed.file, listed)).collect();
        let is_earlier = |name: &String| full.get(name).is_some_and(|it| it.backup.is_some());
        let (mut tar, progress) = (Tar::new(out), &mut Progress::default());
        for (at, name) in names.iter().enumerate().filter(|(_, name)| !is_earlier(name)) {
            progress.of += full.get(name).map_or_else(|| log.bytes_max(at), |it| it.bytes);
        }
        let id = skip::random().map_err(failed("generating", "a random number"))?;
        let about = About {
            format: if backup.shard.is_some() { about::SHARD_FORMAT } else { about::FORMAT },
            id: format!("{id:016x}"),
            created_ms: backup.created_ms,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            config: backup.config.as_ref().map(|(name, contents)| ConfigFile::of(name, contents)),
            shard: backup.shard,
            segments: segments.clone(),
        };
        let about = serde_json::to_vec(&about).map_err(io::Error::from);
        backup.add_file(&mut tar, about::NAME, &about.map_err(failed("writing", about::NAME))?)?;
        if let Some((name, contents)) = &backup.config {
            backup.add_file(&mut tar, name, contents)?;
        }
        let mut written = Written::default();
        for (at, name) in names.iter().enumerate() {
            if is_earlier(name) {
                written.earlier += 1;
                continue;
            }
            let verified = log.verify(at)?;
            let reader =
                SegmentReader { log, at, offset: 0, bytes: verified.bytes, progress, watch };
            // Larger reads than tar's own.
            let reader = io::BufReader::with_capacity(STEP_BYTES, reader);
            let mut header = backup.header(verified.bytes);
            tar.append_data(&mut header, name, reader).map_err(failed("copying", name))?;
            written.segments += 1;
            written.bytes += verified.bytes;
            written.damaged.extend(verified.damaged);
        }
        for (name, contents) in log.small_files()? {
            backup.add_file(&mut tar, name, &contents)?;
        }
        tar.into_inner().and_then(Write::flush).map_err(failed("writing", "the backup"))?;
        Ok(written)
    }
}

impl<'a> Backup<'a> {
    /// Prepares a backup of a data directory. `now_ms` is the time in milliseconds since 1970.
    pub fn of(folder: impl Into<PathBuf>, now_ms: u64) -> Self {
        Self { folder: folder.into(), created_ms: now_ms, config: None, earlier: &[], shard: None }
    }

    /// Marks the backup as that of one of several shards.
    #[must_use]
    pub fn with_shard(self, shard: ShardLabel) -> Self {
        Self { shard: Some(shard), ..self }
    }

    /// Includes a configuration file in the backup.
    #[must_use]
    pub fn with_config(self, name: &str, contents: Vec<u8>) -> Self {
        Self { config: Some((name.to_owned(), contents)), ..self }
    }

    /// Makes the backup incremental. It omits the full segments that the last backup in `earlier`
    /// contains or refers to in the others.
    ///
    /// A backup therefore never depends on one that is older than the latest full backup.
    #[must_use]
    pub fn after(self, earlier: &'a [Archive]) -> Self {
        Self { earlier, ..self }
    }

    /// Writes the backup to `out`.
    ///
    /// It contains everything that was confirmed before the call, and no changes made during the
    /// copy. Each segment needs one file descriptor. The broker keeps running, but disk space that
    /// it reclaims becomes free only when the backup has finished.
    ///
    /// # Errors
    /// Fails if reading or writing fails. The partial output is never accepted as a backup.
    pub fn write(
        self,
        out: &mut dyn Write,
        watch: &mut dyn FnMut(Progress),
    ) -> Result<Written, BackupError> {
        self.start()?.write(out, watch)
    }

    /// Fixes the contents of the backup without writing it, so that the backups of several
    /// directories can be taken at nearly the same moment.
    pub fn start(self) -> Result<Started<'a>, BackupError> {
        let disk = RealDisk::read_only(&self.folder).map_err(failed("opening", &self.folder))?;
        let disk: Arc<dyn Disk> = Arc::new(disk);
        Ok(Started { log: Log::begin(&disk)?, backup: self })
    }

    fn header(&self, bytes: u64) -> tar::Header {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes);
        header.set_uid(0);
        header.set_gid(0);
        // The configuration contains secrets, and messages may too.
        header.set_mode(0o600);
        header.set_mtime(self.created_ms / 1000);
        header
    }

    fn add_file(&self, tar: &mut Tar<'_>, name: &str, contents: &[u8]) -> Result<(), BackupError> {
        let mut header = self.header(contents.len() as u64);
        tar.append_data(&mut header, name, contents).map_err(failed("writing", name))
    }

    /// The full segments, with the earlier backup that has each.
    fn listed(&self, log: &Log, names: &[String]) -> Result<Vec<Listed>, BackupError> {
        let there: HashSet<_> = self.earlier.iter().map(|archive| &archive.about.id).collect();
        let mut holders = HashMap::new();
        if let Some(Archive { about, .. }) = self.earlier.last() {
            for Listed { file, bytes, crc, backup } in &about.segments {
                holders.insert((file, *bytes, *crc), backup.as_ref().unwrap_or(&about.id));
            }
        }
        let mut all = Vec::new();
        for (at, file) in names.iter().enumerate() {
            let Some(seal) = log.seal(at)? else { continue };
            let holder = holders.get(&(file, seal.bytes, seal.crc)).copied();
            let backup = holder.filter(|id| there.contains(id)).cloned();
            all.push(Listed { file: file.clone(), bytes: seal.bytes, crc: seal.crc, backup });
        }
        Ok(all)
    }
}

struct SegmentReader<'a> {
    log: &'a Log,
    at: usize,
    offset: u64,
    bytes: u64,
    progress: &'a mut Progress,
    watch: &'a mut dyn FnMut(Progress),
}

impl Read for SegmentReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.bytes - self.offset).unwrap_or(usize::MAX);
        let len = into.len().min(left);
        let read = self.log.read_at(self.at, &mut into[..len], self.offset)?;
        if read == 0 && len > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.offset += read as u64;
        self.progress.advance(read);
        (self.watch)(*self.progress);
        Ok(read)
    }
}
