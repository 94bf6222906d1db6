//! The basic settings of a queue, as struct fields. `policy/table.rs` describes each setting.

use crate::limits::VISIBILITY_MS_DEFAULT;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;
use strum::{IntoStaticStr, VariantArray};

/// What a full queue does with a new message. The numbers are part of the storage format.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "kebab-case")]
#[repr(u8)]
pub enum Overflow {
    /// The message is rejected.
    #[default]
    Reject = 1,
    /// The publisher waits for a limited time. If the queue is still full, the message is rejected.
    Block = 2,
    /// The message is accepted, and the oldest ready messages are dropped.
    DropOldest = 3,
}

impl Overflow {
    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns the variant with this number.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::VARIANTS.iter().copied().find(|it| *it as u8 == number)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// The basic settings of a queue. `None` means that a limit or feature is off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, SmartDefault)]
pub struct QueueOptions {
    /// Whether the queue and its messages survive a restart.
    #[default(true)]
    pub durable: bool,
    /// How long a delivery may stay unacked before the message is requeued.
    #[default(VISIBILITY_MS_DEFAULT)]
    pub visibility_ms: u64,
    /// Whether only the declaring session may use the queue, which is deleted when that session
    /// ends. Cannot be combined with `durable`.
    pub exclusive: bool,
    /// Whether the queue is deleted when its last subscription ends. A queue that never had a
    /// subscription is kept.
    pub auto_delete: bool,
    /// The maximum number of messages, counting ready, unacked and uncommitted ones.
    pub max_length: Option<u64>,
    /// The maximum total size of those messages' properties and bodies, in bytes.
    pub max_bytes: Option<u64>,
    /// The maximum size of one message's body, in bytes.
    pub max_message_bytes: Option<u32>,
    /// What happens when `max_length` or `max_bytes` is reached.
    #[default(Overflow::Reject)]
    pub overflow: Overflow,
    /// How long a message may stay in the queue, in milliseconds. If the message's own deadline is
    /// earlier, that applies.
    pub message_ttl_ms: Option<u64>,
    /// The queue is deleted after this many milliseconds without a subscription, claim or
    /// declaration.
    pub expires_ms: Option<u64>,
    /// After this many failed attempts, a message leaves the queue instead of being requeued.
    pub max_attempts: Option<u16>,
}

impl QueueOptions {
    /// Returns true if the queue limits its length, its total size or the size of a message.
    pub fn has_limits(&self) -> bool {
        self.max_length.is_some() || self.max_bytes.is_some() || self.max_message_bytes.is_some()
    }
}
