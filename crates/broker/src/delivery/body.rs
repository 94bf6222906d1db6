//! The location of a delivery's body, in memory or on disk.

use crate::log::codec::Form;
use courant_engine::Delivery;
use courant_storage::{Batch, FrameMeta, LaneId, Offset, OpenBatch, Seq};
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

/// Collects the bodies of another shard's messages in a batch.
pub(crate) struct Bodies {
    open: OpenBatch,
    /// The bytes to reserve with the first body.
    capacity: usize,
}

impl Bodies {
    /// `bytes` estimates the size of all bodies.
    pub(crate) fn new(bytes: usize) -> Self {
        Self { open: OpenBatch::new(), capacity: bytes + bytes / 8 }
    }

    /// Adds a body. Redeliveries can come in any order, so frames are numbered by their position.
    pub(crate) fn add(&mut self, body: &[u8]) -> Offset {
        let (Form { kind, version, .. }, seq) = (Form::PLAIN, Seq(self.open.len() as u64 + 1));
        let meta = FrameMeta { kind, version, critical: true, lane: LaneId(0), seq, term: 0 };
        let capacity = std::mem::take(&mut self.capacity);
        self.open.push_with(meta, |out| out.reserve(capacity), |out| out.extend_from_slice(body))
    }

    pub(crate) fn seal(self) -> Arc<Batch> {
        self.open.seal()
    }
}
