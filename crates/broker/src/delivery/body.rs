//! The location of a delivery's body, in memory or on disk.

use courant_engine::Delivery;
use courant_storage::{Batch, LaneId, Offset, Seq};
use std::sync::Arc;

/// The location of the bodies of a run.
#[derive(Debug, Clone)]
pub(crate) enum Source {
    /// In this batch.
    Memory(Arc<Batch>),
    /// Only in the WAL's files.
    Disk,
}

/// A delivery, and where in its batch the body is.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Placed {
    pub(crate) delivery: Delivery,
    pub(crate) at: Option<Offset>,
}

impl Placed {
    /// Size of its body.
    pub(crate) fn bytes(&self) -> usize {
        self.delivery.size as usize
    }

    /// Returns the offset of the body, for a delivery whose source is a batch.
    pub(crate) fn at(&self) -> Offset {
        self.at.unwrap_or_else(|| unreachable!("a delivery from memory has a place"))
    }
}

/// Returns the offset of a message in a batch.
pub(crate) fn find(batch: &Batch, shard: u16, seq: u64) -> Option<Offset> {
    batch.find(LaneId(shard), Seq(seq))
}
