//! The error types, one enum per operation. This crate never retries after any of them.

use std::io;
use std::sync::Arc;

use crate::limits;

/// The reason why a store has permanently stopped committing. Uncommitted data may or may not be
/// found during the next recovery.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Poison {
    /// A sync failed. It is never retried, because the state of the page cache is unknown.
    #[error("sync of {file} failed: {reason}")]
    Sync {
        /// The file or directory.
        file: Arc<str>,
        /// The operating system's error message.
        reason: Arc<str>,
    },
    /// A write failed.
    #[error("write to {file} at offset {offset} failed: {reason}")]
    Write {
        /// The file.
        file: Arc<str>,
        /// The offset of the write.
        offset: u64,
        /// The operating system's error message.
        reason: Arc<str>,
    },
    /// The disk is full.
    #[error("cannot write to {file} at offset {offset}: the disk is full")]
    DiskFull {
        /// The file.
        file: Arc<str>,
        /// The offset of the write.
        offset: u64,
    },
    /// The process ran out of file descriptors or memory.
    #[error("{what} {file} failed: {reason}")]
    Short {
        /// The operation that failed.
        what: &'static str,
        /// The file.
        file: Arc<str>,
        /// The operating system's error message.
        reason: Arc<str>,
    },
    /// The data directory, its lock or one of its files no longer exists.
    #[error(
        "{file} was removed, renamed, replaced or unmounted while the write-ahead log was open"
    )]
    Lost {
        /// The path of the directory or the lock, or the name of a file in the directory.
        file: Arc<str>,
    },
    /// A WAL file could not be created, renamed or removed.
    #[error("{what} {file} failed: {reason}")]
    Folder {
        /// The operation that failed.
        what: &'static str,
        /// The file.
        file: Arc<str>,
        /// The operating system's error message.
        reason: Arc<str>,
    },
    /// A thread of the store panicked, or a caller did while it held the open batch.
    #[error("a thread panicked while it held the write-ahead log's lock")]
    Panicked,
    /// A replicated store can no longer reach a majority, or another node has become the leader.
    #[error("this node is no longer the cluster's leader")]
    Deposed,
    /// The database was taken over, was unavailable for too long, or rejected a write.
    #[error("cannot use the database {name}: {reason}")]
    Database {
        /// The database's URL without its secrets.
        name: Arc<str>,
        /// The cause, and a fix if one is known.
        reason: Arc<str>,
    },
}

impl Poison {
    /// Returns true if what failed may be tried again until it works: nothing was lost, and what
    /// was missing comes back. A failed sync never passes.
    pub(crate) fn passes(&self) -> bool {
        matches!(self, Poison::DiskFull { .. } | Poison::Short { .. })
    }
}

/// The reason why an append was rejected. None of it was encoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// Too many bytes are uncommitted. [`Listener::room`](crate::Listener::room) is called when
    /// there is capacity again.
    #[error("{in_flight_bytes} bytes are waiting to be committed, and the limit is {limit_bytes}")]
    Full {
        /// The uncommitted bytes.
        in_flight_bytes: usize,
        /// The limit.
        limit_bytes: usize,
    },
    /// The disk has no guaranteed space for messages. [`Listener::room`](crate::Listener::room) is
    /// called when it has.
    #[error("the disk is full")]
    DiskFull,
    /// The store has failed and no longer commits.
    #[error("the write-ahead log has failed: {0}")]
    Poisoned(Poison),
    /// The store was closed.
    #[error("the write-ahead log is closed")]
    Closed,
    /// The store was not started.
    #[error("the write-ahead log has not been started")]
    NotStarted,
}

/// A body could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The WAL has no such frame.
    #[error("the frame is not in the write-ahead log")]
    NotFound,
    /// The file is corrupt.
    #[error("{file} is corrupt at offset {offset}")]
    Rotten {
        /// The file.
        file: String,
        /// The offset of the frame in the file.
        offset: u64,
    },
    /// An I/O error occurred.
    #[error("reading {file} at offset {offset} failed: {source}")]
    Io {
        /// The file.
        file: String,
        /// The offset in the file.
        offset: u64,
        /// The underlying error.
        source: io::Error,
    },
}

/// The reason why a scan could not finish.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    /// The file is corrupt.
    #[error("{file} is corrupt at offset {offset}")]
    Rotten {
        /// The file.
        file: String,
        /// The offset of the batch or frame in the file.
        offset: u64,
    },
    /// An I/O error occurred.
    #[error("reading {file} at offset {offset} failed: {source}")]
    Io {
        /// The file.
        file: String,
        /// The offset in the file.
        offset: u64,
        /// The underlying error.
        source: io::Error,
    },
}

/// The reason why the WAL thread was not started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// It has already been started.
    #[error("the write-ahead log has already been started")]
    Started,
    /// The operating system could not create the thread.
    #[error("cannot start the write-ahead log thread: {0}")]
    Thread(io::Error),
    /// The data directory is not writable.
    #[error("cannot write to the write-ahead log: {0}")]
    Poisoned(Poison),
}

/// The store was closed, and not everything is durable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CloseError {
    /// Uncommitted data may be lost.
    #[error(
        "the write-ahead log did not close cleanly, so messages that were not yet confirmed as \
         durable may be lost: {0}"
    )]
    Poisoned(Poison),
}

/// The reason why origins were not raised or space was not reclaimed. No live data was lost.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeepError {
    /// The disk has no space for the data that must be written first.
    #[error("cannot write to {file}: the disk is full")]
    DiskFull {
        /// The file.
        file: String,
    },
    /// A file is corrupt, and is left unchanged.
    #[error("{file} is corrupt at offset {offset}")]
    Rotten {
        /// The file.
        file: String,
        /// The offset in the file.
        offset: u64,
    },
    /// The store has failed and no longer writes.
    #[error("the write-ahead log has failed: {0}")]
    Poisoned(Poison),
    /// The store was closed.
    #[error("the write-ahead log is closed")]
    Closed,
    /// An I/O error occurred.
    #[error("{what} {file} failed: {reason}")]
    Io {
        /// The operation that failed.
        what: &'static str,
        /// The file.
        file: String,
        /// The underlying error.
        reason: String,
    },
}

/// The reason why a data directory was not opened. It is unchanged, except that a torn tail may
/// have been removed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has locked it.
    #[error(
        "the data directory is in use by another process. Stop that process or choose another \
         directory"
    )]
    Locked,
    /// A running broker owns the database.
    #[error(
        "the database is in use by another broker. Stop that broker first. To run a second broker \
         as a standby, set storage.standby = true"
    )]
    DatabaseInUse,
    /// The database is unreachable, misconfigured or corrupt, or a newer version wrote it.
    #[error("{reason}")]
    Database {
        /// The cause, and a fix if one is known.
        reason: String,
    },
    /// A newer version wrote it.
    #[error(
        "the data directory has format {found}, but this version supports formats up to {known}. \
         Use the version that wrote it, or restore a backup from before the upgrade"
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
         Courant built from commit 2a4f856 on it until it logs a snapshot, then start this \
         version"
    )]
    Outdated {
        /// The format of the directory.
        found: u32,
    },
    /// It is neither empty nor a data directory.
    #[error(
        "the directory contains {file} but no write-ahead log manifest. Choose an empty \
         directory, or restore the manifest"
    )]
    Foreign {
        /// A file that should not be there.
        file: String,
    },
    /// Committed data is corrupt. Nothing is truncated.
    #[error(
        "{file} is corrupt at offset {offset}: {what}. Committed data is damaged, and no files \
         were changed. Restore the data directory from a backup, or quarantine the damaged range \
         with `courant check DIR --quarantine`"
    )]
    Rotten {
        /// The file.
        file: String,
        /// The offset of the corruption.
        offset: u64,
        /// A description of the problem.
        what: &'static str,
    },
    /// A file that the manifest lists is missing.
    #[error("{file} is missing: restore it from a backup")]
    Missing {
        /// The file.
        file: String,
    },
    /// A required frame has an unknown type.
    #[error(
        "{file} contains a record of unknown type {kind:#04x} at offset {offset}. Use a newer \
         version of Courant"
    )]
    UnknownKind {
        /// The file.
        file: String,
        /// The offset of the frame.
        offset: u64,
        /// The kind.
        kind: u8,
    },
    /// The segment size is below the minimum.
    #[error(
        "segment size {segment_bytes} is below the minimum of {} bytes",
        limits::SEGMENT_BYTES_MIN
    )]
    SegmentTooSmall {
        /// The requested size.
        segment_bytes: u64,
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
