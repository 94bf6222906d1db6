//! Publisher confirms and their durability levels.

use courant_engine::MessageId;
use strum::IntoStaticStr;

/// The durability of a message at the time it is confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum ConfirmLevel {
    /// The message is in the broker's memory.
    Memory,
    /// The message has been written to the operating system, but not necessarily synced.
    Written,
    /// The message has been synced to disk. In a cluster, this would mean on a quorum of nodes.
    Committed,
}

impl ConfirmLevel {
    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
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
