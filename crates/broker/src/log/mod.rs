//! The contents of the write-ahead log: records, snapshots and recovery.

pub(crate) mod codec;
pub(crate) mod rebuild;
pub(crate) mod recovery;
pub(crate) mod skip;
pub(crate) mod snapshot;
