//! What a publisher is told.

use courant_engine::MessageId;

/// How durable a message is when it is confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfirmLevel {
    /// The broker has it in memory.
    Memory,
    /// The operating system has it.
    Written,
    /// It is on disk: synced here, on a quorum in a cluster.
    Committed,
}

impl ConfirmLevel {
    /// The word for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Written => "written",
            Self::Committed => "committed",
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// What a confirm states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Confirm {
    /// The message.
    pub id: MessageId,
    /// How far it has come.
    pub level: ConfirmLevel,
    /// How many queues it reached.
    pub queues: u32,
}
