//! Backups of a data directory, which can be taken while a broker is running.
//!
//! A backup is a standard tar file that contains the data directory as a crash would leave it. It
//! starts with `backup.json`, which has the metadata that later backups need, followed by the
//! configuration and the segments of the write-ahead log (WAL) in order. The list of segments comes
//! last. A broker does not open a directory without it, so a truncated backup is never mistaken for
//! a complete one.
//!
//! An incremental backup omits segments that earlier backups contain, and restoring it requires
//! those backups too.
//!
//! [`Backup`] writes a backup and [`Archive`] reads one. [`Archive::disk`] presents it as a data
//! directory, so that [`Inspection`](crate::inspect::Inspection) can check it like any other.

mod about;
mod archive;
mod disk;
mod error;
mod restore;
mod write;

pub use about::ShardLabel;
pub use archive::{Archive, Series};
pub use error::BackupError;
#[doc(hidden)]
pub use restore::raise_drill_format;
pub use restore::{Restored, restore, restore_from, skip_ids, skip_ids_of_shard};
pub use write::{Backup, Progress, Started, Written};

/// The file with which the server marks a data directory as a restore drill.
#[doc(hidden)]
pub const DRILL_FILE: &str = "restore-drill";
