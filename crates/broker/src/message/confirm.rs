//! Publisher confirms and their durability levels.

use courant_engine::MessageId;

courant_engine::named_enum! {
    /// The durability of a message at the time it is confirmed.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum ConfirmLevel: word;

    /// The message is in the broker's memory.
    Memory => "memory",
    /// The message has been written to the operating system, but not necessarily synced.
    Written => "written",
    /// The message has been synced to disk. In a cluster, this would mean on a quorum of nodes.
    Committed => "committed",
}

/// The confirmation that the broker has accepted a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Confirm {
    /// The message ID.
    pub id: MessageId,
    /// The durability level that the message has reached.
    pub level: ConfirmLevel,
    /// The number of queues that the message was routed to.
    pub queues: u32,
}
