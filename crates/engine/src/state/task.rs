//! Long work in small steps: emptying a queue.
//!
//! A worker begins with a record and ends with one (`WorkerBegun`, `WorkerEnded`), so one
//! that a crash cut short goes on at the next opening, with what is left. Between these it takes
//! ready messages with a number below its own, oldest first, at most a step's worth at a time; what
//! is handed over meanwhile stays. A worker for a transient queue has no records: it goes with it.
//!
//! Transient messages of a long queue that was deleted have left it at once; their bodies are freed
//! here, too, a step's worth at a time, after what the workers do.

pub use crate::id::WorkerId;
use crate::name::{Name, QueueId};
pub use crate::record::WorkerKind;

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
#[derive(Debug, Clone, PartialEq, Eq)]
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
