//! The policies of a queue as fields. What is known of each stands in `policy/table.rs`.

use crate::limits::VISIBILITY_MS_DEFAULT;

/// What happens to a message that a full queue has no room for. The numbers are part of the log's
/// format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u8)]
pub enum Overflow {
    /// It is refused.
    #[default]
    Reject = 1,
    /// Its publisher is held for a while; then it is refused.
    Block = 2,
    /// It is taken, and the oldest ready messages leave.
    DropOldest = 3,
}

impl Overflow {
    /// The choice with that number.
    pub fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Reject,
            2 => Self::Block,
            3 => Self::DropOldest,
            _ => return None,
        })
    }

    /// Its word in the protocols.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Reject => "reject",
            Self::Block => "block",
            Self::DropOldest => "drop-oldest",
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// The policies of a queue. `None` means no limit, or that it is off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueOptions {
    /// Whether queue and messages outlive the process.
    pub durable: bool,
    /// How long a delivery may stay unsettled before it goes back.
    pub visibility_ms: u64,
    /// Whether only the session that declares it may use it, and it goes with that session. Never
    /// with `durable`.
    pub exclusive: bool,
    /// Whether it goes when its last subscription ends; not before there was one.
    pub auto_delete: bool,
    /// Most messages in it: ready, handed over, and on their way into it.
    pub max_length: Option<u64>,
    /// Most bytes of properties and bodies of the same.
    pub max_bytes: Option<u64>,
    /// Most bytes of the body of one message.
    pub max_message_bytes: Option<u32>,
    /// What happens when `max_length` or `max_bytes` is reached.
    pub overflow: Overflow,
    /// How long a message may stay in it, in milliseconds; the earlier of this and the message's
    /// own deadline counts.
    pub message_ttl_ms: Option<u64>,
    /// After so many milliseconds without a subscription, claim or declaration it goes.
    pub expires_ms: Option<u64>,
    /// After so many hand-overs a message leaves instead of going back.
    pub max_attempts: Option<u16>,
}

impl Default for QueueOptions {
    fn default() -> Self {
        Self {
            durable: true,
            visibility_ms: VISIBILITY_MS_DEFAULT,
            exclusive: false,
            auto_delete: false,
            max_length: None,
            max_bytes: None,
            max_message_bytes: None,
            overflow: Overflow::Reject,
            message_ttl_ms: None,
            expires_ms: None,
            max_attempts: None,
        }
    }
}

impl QueueOptions {
    /// Returns true if a message may not find room in it, or may be too large for it.
    pub fn has_limits(&self) -> bool {
        self.max_length.is_some() || self.max_bytes.is_some() || self.max_message_bytes.is_some()
    }
}
