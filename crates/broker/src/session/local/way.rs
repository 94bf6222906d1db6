//! The shards that a message goes to, and its outcome on them.

use super::publish::Published;
use courant_engine::partition::ShardSet;
use courant_engine::{Plan, Refusal};
use std::sync::Arc;

/// The shards that own the names in a destination.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Owners {
    /// The owner of the first name. It counts the message as published.
    pub(crate) first: u16,
    /// Empty until it has been computed.
    pub(crate) all: ShardSet,
}

/// What a shard has of a message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Share {
    /// It goes to this shard only.
    #[default]
    Whole,
    /// It also goes to other shards, so only its home can tell whether it is unroutable.
    First,
    /// Like `First`, and another shard counts it as published.
    Further,
}

/// The shards that a message goes to.
#[derive(Clone, Default)]
pub(crate) struct Way {
    /// The shard that counts it as published.
    pub(crate) first: u16,
    /// A message without recipients still needs one shard to check it.
    pub(crate) shards: ShardSet,
    /// Set for an exchange or a topic, unless each shard routes by its own bindings.
    pub(crate) plan: Option<Arc<Plan>>,
}

impl Way {
    pub(crate) fn share(&self, shard: u16) -> Share {
        match self.shards.len() {
            0 | 1 => Share::Whole,
            _ if shard == self.first => Share::First,
            _ => Share::Further,
        }
    }
}

/// The outcome of a message on one or more shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) result: Result<Published, Refusal>,
    /// Whether some queue has rejected a message that was accepted.
    pub(crate) is_partial: bool,
}

/// The reason why a shard has not taken all of its part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    Capacity,
    Alarm,
    /// The part is the output of a job on another shard, and is not committed yet.
    Commit,
}
