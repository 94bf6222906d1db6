//! The state machine of a delivery.
//!
//! ```text
//!            ┌─────────── nack, deadline, release ───────────┐
//!            ▼                                               │
//!   ready ──────► leased ── extend ──► leased                │
//!                   │ └──────────────────────────────────────┘
//!                   └── ack, reject, queue deleted ──► gone
//! ```
//!
//! [`outcome`] implements this diagram: it maps each verdict on a leased delivery to its result.
//!
//! A requeue counts as a delivery unless it is a snooze, but only some requeues count as a *failed
//! attempt* ([`ReturnCause::is_failure`]). Queues limit failed attempts, not deliveries. A consumer
//! prefetches messages, and those still in its buffer when it disconnects, crashes or hangs were
//! never attempted, so they must not be dropped for that reason.

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

/// The effect that a verdict has on a delivered message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The message is removed from the queue.
    Gone(Cause),
    /// The message is requeued.
    Ready(ReturnCause),
    /// The message stays leased, with a later deadline.
    Leased,
}

/// The reason why a message was requeued. The numbers are part of the storage format.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    IntoStaticStr,
    VariantArray,
)]
#[strum(serialize_all = "kebab-case")]
#[repr(u8)]
pub enum ReturnCause {
    /// Its consumer nacked it.
    Nacked = 1,
    /// Its consumer did not acknowledge it in time.
    TimedOut = 2,
    /// Its consumer's connection was lost while it was that consumer's oldest unacked message.
    ConsumerLost = 3,
    /// It was not attempted: its consumer left, or had not reached it yet.
    Released = 4,
    /// Its consumer postponed it. This counts as neither a delivery nor a failed attempt.
    Snoozed = 5,
}

impl ReturnCause {
    /// Returns true if the requeue counts as a failed attempt.
    pub fn is_failure(self) -> bool {
        !matches!(self, Self::Released | Self::Snoozed)
    }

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

/// The delivery history of a message.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Attempts {
    /// The number of times it was delivered.
    pub deliveries: u16,
    /// The number of failed attempts to process it.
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

/// A consumer's response to a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The message was processed.
    Ack,
    /// Processing failed. The message returns to its position in the queue and is redelivered after
    /// the queue's retry delay.
    Nack,
    /// Like `Nack`, but the message is redelivered after this many milliseconds.
    NackFor(u64),
    /// The message is redelivered after this many milliseconds, and this delivery is not counted.
    Snooze(u64),
    /// The message cannot be processed and must not be retried.
    Reject,
    /// Extends the lease to this many milliseconds from now. `None` uses the queue's setting.
    Extend(Option<u64>),
}

impl Verdict {
    /// Like `Reject`, but a queue without a dead-letter destination keeps the message in
    /// `NAME/dead`. Use it for a reject that the application did not ask for, such as after a
    /// decoding error.
    // A new variant would break exhaustive matches, so this is a nack that is never retried. Nodes
    // of earlier releases return an error for this delay, and keep the message.
    pub const DEAD_LETTER: Self = Self::NackFor(0xdead << 48);

    /// Returns true for `Reject` and [`Self::DEAD_LETTER`].
    #[inline]
    pub fn is_reject(self) -> bool {
        matches!(self, Self::Reject | Self::DEAD_LETTER)
    }
}

/// The reason why a message left a queue or a subscription ended. The numbers are part of the
/// storage format.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    IntoStaticStr,
    VariantArray,
)]
#[strum(serialize_all = "kebab-case")]
#[repr(u8)]
pub enum Cause {
    /// A consumer acknowledged it.
    Acked = 1,
    /// A consumer rejected it.
    Rejected = 2,
    /// Its queue was deleted.
    QueueDeleted = 3,
    /// It was purged.
    Purged = 4,
    /// Its TTL expired.
    Expired = 5,
    /// Its session ended.
    SessionEnded = 6,
    /// Its body in the WAL is corrupt.
    Corrupt = 7,
    /// Its queue was full.
    Overflow = 8,
    /// It reached the queue's limit of failed attempts.
    MaxAttempts = 9,
    /// The permission to consume was revoked.
    NotAllowed = 10,
    /// Its queue was deleted because it was unused.
    Unused = 11,
    /// It was moved to another queue.
    Moved = 12,
    /// A consumer acknowledged it, and its queue retains it.
    Retained = 13,
    /// It was retained, and the retention ended.
    Forgotten = 14,
}

impl Cause {
    /// The number of causes. They are numbered from 1.
    pub const COUNT: usize = 14;

    /// Returns true for the causes that dead-letter a message if it has a destination.
    pub(crate) fn is_death(self) -> bool {
        matches!(self, Self::Rejected | Self::Expired | Self::Overflow | Self::MaxAttempts)
    }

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

/// Returns the effect of a verdict on a leased delivery.
pub fn outcome(verdict: Verdict) -> Outcome {
    match verdict {
        Verdict::Ack => Outcome::Gone(Cause::Acked),
        Verdict::Reject | Verdict::DEAD_LETTER => Outcome::Gone(Cause::Rejected),
        Verdict::Nack | Verdict::NackFor(_) => Outcome::Ready(ReturnCause::Nacked),
        Verdict::Snooze(_) => Outcome::Ready(ReturnCause::Snoozed),
        Verdict::Extend(_) => Outcome::Leased,
    }
}

/// The number of one delivery.
///
/// It consists of the term of the current run (16 bits), the slot's generation (24 bits) and the
/// slot (24 bits). Together with the message's sequence number, it identifies a delivery uniquely.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lease(pub u64);

impl Lease {
    /// The lease of a delivery that needs no acknowledgment.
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

    /// Returns how far its generation is past another one, or 0 if it is behind. Generations wrap
    /// around.
    pub(crate) fn generations_since(self, earlier: u32) -> u32 {
        let distance = self.generation().wrapping_sub(earlier) % (1 << Self::SLOT_BITS);
        if distance < 1 << (Self::SLOT_BITS - 1) { distance } else { 0 }
    }

    pub(crate) fn slot(self) -> u32 {
        // The mask leaves 24 bits.
        u32::try_from(self.0 & Self::MASK).unwrap_or(u32::MAX)
    }
}

/// The handle with which a client acks, nacks or rejects a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handle {
    /// The message's sequence number in its shard.
    pub seq: u64,
    /// The delivery's number.
    pub lease: Lease,
}

/// Selects the unacked deliveries of a session to which a verdict applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selector {
    /// Only this delivery.
    One(Handle),
    /// This delivery and all earlier ones of the same subscription.
    UpTo(Handle),
    /// The session's only unacked delivery of the message with this sequence number.
    Message(u64),
}
