//! The contents of the write-ahead log: records, snapshots and recovery.

pub(crate) mod codec;
pub(crate) mod rebuild;
pub(crate) mod recovery;
pub(crate) mod skip;
pub(crate) mod snapshot;

/// The storage format of a restore drill, and of the values in `shard/extended.rs`.
pub(crate) const EXTENDED_FORMAT: u32 = 14;
