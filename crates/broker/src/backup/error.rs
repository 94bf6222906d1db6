//! Errors from writing, reading and restoring backups.

use courant_storage::CheckError;
use std::io;
use std::path::Path;

/// The reason why a backup could not be written, read or restored.
///
/// More variants may be added in later releases.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The data directory cannot be read.
    #[error(transparent)]
    Folder(#[from] CheckError),
    /// An I/O operation failed.
    #[error("{what} {file} failed: {source}")]
    Io {
        /// The operation that failed.
        what: &'static str,
        /// The affected file.
        file: String,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The file is not a Courant backup.
    #[error(
        "{file} is not a Courant backup. If it is compressed or encrypted, decompress or decrypt \
         it first"
    )]
    Foreign {
        /// The file.
        file: String,
    },
    /// The backup was written by a newer version.
    #[error("{file} was written by Courant {version}. Restore it with that version or a later one")]
    Newer {
        /// The backup file.
        file: String,
        /// The version of Courant that wrote it.
        version: String,
    },
    /// The backup is truncated.
    #[error("{file} is truncated or corrupt. Use another backup")]
    CutOff {
        /// The backup file.
        file: String,
    },
    /// The backup is incremental, and an earlier backup that it depends on is missing.
    #[error(
        "{file} depends on earlier backups that are missing (missing segments: {count}). Put the \
         earlier backup files in the same directory"
    )]
    Incomplete {
        /// The backup file.
        file: String,
        /// The number of missing segments.
        count: usize,
    },
    /// The configuration file in the backup does not match its checksum.
    #[error(
        "{file} in the backup is corrupt. Use another backup, or unpack this one with tar and \
         correct the file"
    )]
    DamagedConfig {
        /// The file's name in the backup.
        file: String,
    },
    /// The target directory is not empty.
    #[error(
        "cannot restore into {folder}: the directory is not empty. Choose a new or empty directory"
    )]
    NotEmpty {
        /// The target directory.
        folder: String,
    },
}

pub(super) fn failed<P: AsRef<Path>>(
    what: &'static str,
    file: P,
) -> impl FnOnce(io::Error) -> BackupError {
    move |source| BackupError::Io { what, file: file.as_ref().display().to_string(), source }
}
