//! The pages that the last finished snapshot and the current one refer to.

use crate::name::QueueId;

/// A page that a snapshot made: what it will be of once it is committed.
#[derive(Debug)]
pub(crate) struct Fresh {
    pub(crate) queue: QueueId,
    pub(crate) base: u64,
    pub(crate) page: u64,
    pub(crate) len: u32,
}

/// What snapshots left behind.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// Pages that the last finished one refers to.
    pub(crate) finished: Vec<u64>,
    /// Pages that the one being written refers to, and those of them that are new.
    pub(crate) unfinished: Vec<u64>,
    pub(crate) fresh: Vec<Fresh>,
    pub(crate) fresh_keys: Vec<(u64, u64)>,
    /// Bytes of the last root: the next one is about as long.
    pub(crate) root_bytes: usize,
}
