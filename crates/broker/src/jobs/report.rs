//! The progress of a purge or redrive, as administrators see it.

use courant_engine::Progress;
use serde::{Deserialize, Deserializer, Serialize};

/// A name from a fixed list. Without the alias, serde would try to borrow it from the input.
pub(crate) type Word = &'static str;

/// The progress of a background operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerReport {
    /// The operation's ID.
    pub id: u32,
    /// The type of operation: `purge` or `redrive`.
    #[serde(deserialize_with = "read_kind")]
    pub kind: Word,
    /// The queue's namespace.
    pub namespace: String,
    /// The queue that the operation works on.
    pub queue: String,
    /// The number of messages that it has processed since the broker started.
    pub done: u64,
    /// For a purge, the queue's ready messages. For a redrive, the messages that remain to be
    /// moved.
    pub ready: u64,
}

fn read_kind<'de, D: Deserializer<'de>>(input: D) -> Result<Word, D::Error> {
    let kind = String::deserialize(input)?;
    Ok(["purge", "redrive"].into_iter().find(|known| *known == kind).unwrap_or("other"))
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
