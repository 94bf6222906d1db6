//! The pages that the last finished snapshot and the current one refer to.

use crate::name::QueueId;
use crate::queue::chunk::residency::PagingMode;

/// What snapshots left behind.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// The numbers and sizes of the pages that the last finished one refers to.
    pub(crate) finished: Vec<(u64, u32)>,
    /// The same for the one that is being written.
    pub(crate) unfinished: Vec<(u64, u32)>,
    /// The queue and the number of each chunk that gets a new page.
    pub(crate) fresh: Vec<(QueueId, u64)>,
    pub(crate) fresh_keys: Vec<(u64, u64)>,
    /// Bytes of the last root: the next one is about as long.
    pub(crate) root_bytes: usize,
    pub(crate) mode: PagingMode,
    /// Whether `mode` may become extended for the sake of first seqs.
    pub(crate) may_extend: bool,
    /// The messages with lower seqs may lack their first seq.
    pub(crate) unindexed_below: u64,
}
