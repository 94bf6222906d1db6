//! The progress of a purge or redrive, as administrators see it.

use courant_engine::Progress;

/// Work that is done in steps, and how far it has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerReport {
    /// Its number.
    pub id: u32,
    /// What it does: `purge` or `redrive`.
    pub kind: &'static str,
    /// In which namespace.
    pub namespace: String,
    /// With which queue.
    pub queue: String,
    /// Messages it has dealt with since the opening.
    pub done: u64,
    /// Messages that are ready in the queue now; those that are still to be sent back.
    pub ready: u64,
}

impl From<Progress> for WorkerReport {
    fn from(worker: Progress) -> Self {
        Self {
            id: worker.id.0,
            kind: worker.kind.as_str(),
            namespace: worker.namespace.to_string(),
            queue: worker.queue.to_string(),
            done: worker.done,
            ready: worker.ready,
        }
    }
}
