//! The life of one delivery.
//!
//! ```text
//!            ┌─────────── nack, deadline, release ───────────┐
//!            ▼                                               │
//!   ready ──────► leased ── extend ──► leased                │
//!                   │ └──────────────────────────────────────┘
//!                   └── ack, reject, queue deleted ──► gone
//! ```
//!
//! [`outcome`] is that picture as a table: what each verdict on a leased delivery does.
//!
//! Each return counts a delivery, and only some a *failed attempt* ([`ReturnCause::is_failure`]),
//! which is what a queue has a limit for. A consumer gets messages ahead of its work; what lay in
//! its buffer when it left, crashed or got stuck was not tried, and is not to be lost for that.

/// What becomes of a message when a verdict on its delivery arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It leaves the queue for good.
    Gone(Cause),
    /// It is ready again, and counts one delivery more.
    Ready(ReturnCause),
    /// It stays leased, with a later deadline.
    Leased,
}

/// Why a message went back into its queue. The numbers are part of the log's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum ReturnCause {
    /// Its consumer nacked it.
    Nacked = 1,
    /// Its consumer did not settle it in time.
    TimedOut = 2,
    /// The connection of its consumer was lost while it was the oldest that this one had.
    ConsumerLost = 3,
    /// Nobody tried it: its consumer left, or had not come to it yet.
    Released = 4,
    /// Its consumer wants it later; that counts for nothing.
    Snoozed = 5,
}

impl ReturnCause {
    /// The cause with that number.
    pub fn from_number(number: u8) -> Option<Self> {
        [Self::Nacked, Self::TimedOut, Self::ConsumerLost, Self::Released, Self::Snoozed]
            .into_iter()
            .find(|cause| *cause as u8 == number)
    }

    /// Returns true if somebody tried to handle the message and did not.
    pub fn is_failure(self) -> bool {
        !matches!(self, Self::Released | Self::Snoozed)
    }

    /// A word for people and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Nacked => "nacked",
            Self::TimedOut => "timed-out",
            Self::ConsumerLost => "consumer-lost",
            Self::Released => "released",
            Self::Snoozed => "snoozed",
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// What became of a message so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Attempts {
    /// How often it was handed over.
    pub deliveries: u16,
    /// How often a consumer tried to handle it and failed.
    pub failed: u16,
}

impl Attempts {
    /// Counts a delivery that ended with the message's return.
    pub(crate) fn count(&mut self, cause: ReturnCause) {
        if cause == ReturnCause::Snoozed {
            return;
        }
        self.deliveries = self.deliveries.saturating_add(1);
        self.failed = self.failed.saturating_add(u16::from(cause.is_failure()));
    }

    /// What is known of the counts: no more failed than were handed over. The record of a rejected
    /// message has a mark in the place of that number.
    pub(crate) fn known(self) -> Self {
        Self { failed: self.failed.min(self.deliveries), ..self }
    }

    /// The higher of both counts.
    pub(crate) fn highest(self, other: Self) -> Self {
        let deliveries = self.deliveries.max(other.deliveries);
        Self { deliveries, failed: self.failed.max(other.failed) }
    }
}

/// What a client says of its delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It was handled.
    Ack,
    /// It was not handled and goes back to its place in the queue, for as long as the queue says
    /// that failed messages wait.
    Nack,
    /// The same, and it comes again after so many milliseconds.
    NackFor(u64),
    /// It comes again after so many milliseconds, as if this one had not been handed over.
    Snooze(u64),
    /// It cannot be handled by anybody.
    Reject,
    /// It needs that many milliseconds more, from now; `None`: as many as its queue says.
    Extend(Option<u64>),
}

/// Why a message left a queue, or a subscription ended. The numbers are part of the log's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Cause {
    /// A consumer handled it.
    Acked = 1,
    /// A consumer rejected it.
    Rejected = 2,
    /// Its queue was deleted.
    QueueDeleted = 3,
    /// It was purged.
    Purged = 4,
    /// Its time to live passed.
    Expired = 5,
    /// Its session ended.
    SessionEnded = 6,
    /// Its body in the log is damaged.
    Corrupt = 7,
    /// Its queue was full.
    Overflow = 8,
    /// As many attempts to handle it failed as its queue allows.
    MaxAttempts = 9,
    /// The permission to consume was revoked.
    NotAllowed = 10,
    /// Its queue was deleted because nobody used it.
    Unused = 11,
    /// It was moved to another queue.
    Moved = 12,
    /// A consumer handled it, and its queue keeps it.
    Retained = 13,
    /// Its queue kept it, and does not any longer.
    Forgotten = 14,
}

impl Cause {
    /// How many there are; their numbers begin with 1.
    pub const COUNT: usize = 14;

    /// The cause with that number.
    pub fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Acked,
            2 => Self::Rejected,
            3 => Self::QueueDeleted,
            4 => Self::Purged,
            5 => Self::Expired,
            6 => Self::SessionEnded,
            7 => Self::Corrupt,
            8 => Self::Overflow,
            9 => Self::MaxAttempts,
            10 => Self::NotAllowed,
            11 => Self::Unused,
            12 => Self::Moved,
            13 => Self::Retained,
            14 => Self::Forgotten,
            _ => return None,
        })
    }

    /// A word for people and logs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Acked => "acked",
            Self::Rejected => "rejected",
            Self::QueueDeleted => "queue-deleted",
            Self::Purged => "purged",
            Self::Expired => "expired",
            Self::SessionEnded => "session-ended",
            Self::Corrupt => "corrupt",
            Self::Overflow => "overflow",
            Self::MaxAttempts => "max-attempts",
            Self::NotAllowed => "not-allowed",
            Self::Unused => "unused",
            Self::Moved => "moved",
            Self::Retained => "retained",
            Self::Forgotten => "forgotten",
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// What each verdict does to a leased delivery.
pub fn outcome(verdict: Verdict) -> Outcome {
    match verdict {
        Verdict::Ack => Outcome::Gone(Cause::Acked),
        Verdict::Reject => Outcome::Gone(Cause::Rejected),
        Verdict::Nack | Verdict::NackFor(_) => Outcome::Ready(ReturnCause::Nacked),
        Verdict::Snooze(_) => Outcome::Ready(ReturnCause::Snoozed),
        Verdict::Extend(_) => Outcome::Leased,
    }
}

/// The number of one handing-over: the opening's term (16 bits), the generation of the slot (24)
/// and the slot (24). Together with the message's number it never names two deliveries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lease(pub u64);

impl Lease {
    /// Stands where nothing has to be settled.
    pub const NONE: Self = Self(0);
    const SLOT_BITS: u32 = 24;
    const MASK: u64 = (1 << Self::SLOT_BITS) - 1;

    pub(crate) fn new(term: u64, generation: u32, slot: u32) -> Self {
        Self(
            (term & 0xffff) << 48
                | (u64::from(generation) & Self::MASK) << Self::SLOT_BITS
                | u64::from(slot) & Self::MASK,
        )
    }

    pub(crate) fn generation(self) -> u32 {
        // The mask leaves 24 bits.
        u32::try_from(self.0 >> Self::SLOT_BITS & Self::MASK).unwrap_or(u32::MAX)
    }

    pub(crate) fn slot(self) -> u32 {
        // The mask leaves 24 bits.
        u32::try_from(self.0 & Self::MASK).unwrap_or(u32::MAX)
    }
}

/// What a client settles a delivery by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Handle {
    /// The message's number in its shard.
    pub seq: u64,
    /// The delivery's number.
    pub lease: Lease,
}

/// Which open deliveries of a session a verdict is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    /// Exactly this one.
    One(Handle),
    /// This one and all of its subscription that were handed over before it.
    UpTo(Handle),
    /// The only open delivery of that message in this session.
    Message(u64),
}
