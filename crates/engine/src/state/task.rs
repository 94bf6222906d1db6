//! Long-running tasks that proceed in small steps, such as purging a queue.
//!
//! A worker starts and ends with a record (`WorkerBegun`, `WorkerEnded`), so one that a crash
//! interrupts resumes after the restart. In each step, it removes a limited number of the ready
//! messages below its sequence number, oldest first. The queue delivers nothing in the
//! meantime. A worker for a transient queue has no records and ends with the queue.
//!
//! Deleting a long queue removes its transient messages immediately. Their bodies are also freed
//! here in steps, after the workers have run.

pub use crate::id::WorkerId;
use crate::name::{Name, QueueId};
pub use crate::record::WorkerKind;
use serde::{Deserialize, Serialize};

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Task {
    pub(crate) kind: WorkerKind,
    pub(crate) queue: QueueId,
    /// Messages with lower numbers are meant.
    pub(crate) below: u64,
}

/// A worker of this process.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) task: Task,
    /// Messages taken out in this opening.
    pub(crate) done: u64,
    /// Nothing is left; its record follows.
    pub(crate) is_over: bool,
}

impl Worker {
    pub(crate) fn new(task: Task) -> Self {
        Self { task, done: 0, is_over: false }
    }
}

/// How far a worker has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Which.
    pub id: WorkerId,
    /// What it does.
    pub kind: WorkerKind,
    /// In which namespace.
    pub namespace: Name,
    /// With which queue.
    pub queue: Name,
    /// Messages it took out since the opening.
    pub done: u64,
    /// Messages that are ready in the queue now.
    pub ready: u64,
}
