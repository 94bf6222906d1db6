//! The records that are written to the WAL. Each states an outcome, so applying it needs no
//! decision.

use crate::conditions::Conditions;
use crate::delivery::{Attempts, Cause, ReturnCause};
use crate::exchange::ExchangeSpec;
use crate::id::WorkerId;
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
use crate::setting::QueuePolicies;
use crate::setting::definition::Definition;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use strum::{IntoStaticStr, VariantArray};

/// Sequence numbers `first..=last` of one queue. Every message of the queue in between is meant.
pub type SeqRange = (u64, u64);

/// A message that came back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Back {
    /// Its number.
    pub seq: u64,
    /// The attempts made so far.
    pub attempts: Attempts,
    /// Before that nobody gets it, in milliseconds since 1970; 0 for at once.
    pub not_before_ms: u64,
}

/// Where a message was taken from that is published again elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// The queue. If it does not have the message any more, the record changes nothing.
    pub queue: QueueId,
    /// The message's number there.
    pub seq: u64,
    /// Why it was moved.
    pub cause: Cause,
}

/// One fact. Borrowed, so that it can be read straight out of a batch of the log.
#[derive(Debug, Clone, PartialEq)]
pub enum Record<'a> {
    /// The folder was opened (or a leader took over): a new term and a new block of numbers.
    Opened {
        /// Rises with every opening.
        term: u64,
        /// Sequence numbers from `block << 32` belong to this opening.
        block: u64,
    },
    /// The opening before ended without closing: messages below this number may have been handed
    /// over without a trace of it.
    CutShort {
        /// The first number of the opening that found out.
        below: u64,
    },
    /// Another block of numbers was reserved.
    BlockReserved {
        /// Sequence numbers from `block << 32`.
        block: u64,
    },
    /// A namespace exists.
    NamespaceDeclared {
        /// Its number.
        id: NamespaceId,
        /// Its name.
        name: &'a str,
    },
    /// An exchange exists.
    ExchangeDeclared {
        /// Its number.
        id: ExchangeId,
        /// Its namespace.
        namespace: NamespaceId,
        /// Its name.
        name: &'a str,
        /// How it routes.
        spec: ExchangeSpec,
    },
    /// An exchange is gone, with its bindings.
    ExchangeDeleted {
        /// Its number.
        id: ExchangeId,
    },
    /// A policy, the options of an exchange, or the labels of a binding have changed.
    Defined(Arc<Definition>),
    /// A durable queue exists.
    QueueDeclared {
        /// Its number.
        id: QueueId,
        /// Its namespace.
        namespace: NamespaceId,
        /// Its name.
        name: Name,
        /// Its policies.
        policies: Arc<QueuePolicies>,
    },
    /// A durable queue has other policies from now on.
    QueueChanged {
        /// Its number.
        id: QueueId,
        /// All its policies.
        policies: Arc<QueuePolicies>,
    },
    /// A durable queue has a new name, unless that name is taken.
    QueueRenamed {
        /// The queue.
        id: QueueId,
        /// Its new name.
        name: Name,
    },
    /// A new queue begins with the messages of another one, handled or not.
    Forked {
        /// The other one.
        from: QueueId,
        /// The new one, which is empty.
        to: QueueId,
        /// From this message on.
        first: u64,
    },
    /// Messages that were handled and kept are delivered again.
    Rewound {
        /// The queue.
        queue: QueueId,
        /// From this message on.
        first: u64,
        /// Up to those below this number.
        below: u64,
    },
    /// A message was the first with its deduplication key.
    KeyUsed {
        /// The key and the message.
        key: UsedKey,
        /// When, in milliseconds since 1970.
        time_ms: u64,
    },
    /// A schedule exists like this.
    ScheduleSet {
        /// Its namespace.
        namespace: NamespaceId,
        /// Its name.
        name: &'a str,
        /// When and where, in the shell's words.
        definition: &'a str,
        /// Due times up to this one are over, in milliseconds since 1970.
        done_ms: u64,
        /// The record's own number: its body is the message. It is given when the record is
        /// written.
        template: u64,
        /// Bytes of that.
        size: u32,
    },
    /// A schedule is gone.
    ScheduleEnded {
        /// Its namespace.
        namespace: NamespaceId,
        /// Its name.
        name: &'a str,
    },
    /// The message of a schedule was published: it stands before this record.
    ScheduleRan {
        /// Its namespace.
        namespace: NamespaceId,
        /// Its name.
        name: &'a str,
        /// Due times up to this one are over, in milliseconds since 1970.
        done_ms: u64,
        /// When it ran, by the same clock.
        ran_ms: u64,
    },
    /// A durable queue is gone, with its messages and bindings.
    QueueDeleted {
        /// Its number.
        id: QueueId,
    },
    /// An exchange routes messages with that key to that queue.
    Bound {
        /// From here.
        exchange: ExchangeId,
        /// To there.
        queue: QueueId,
        /// With this key.
        key: &'a [u8],
    },
    /// It does not any more.
    Unbound {
        /// From here.
        exchange: ExchangeId,
        /// To there.
        queue: QueueId,
        /// With this key.
        key: &'a [u8],
    },
    /// An exchange routes messages with that key to that exchange.
    ExchangeBound {
        /// From here.
        from: ExchangeId,
        /// To there.
        to: ExchangeId,
        /// With this key.
        key: &'a [u8],
    },
    /// It does not any more.
    ExchangeUnbound {
        /// From here.
        from: ExchangeId,
        /// To there.
        to: ExchangeId,
        /// With this key.
        key: &'a [u8],
    },
    /// A message was admitted into queues. Body and properties lie beside it in the log.
    Published {
        /// The message's number in its shard.
        seq: u64,
        /// Bytes of properties and body.
        size: u32,
        /// When it was admitted, and until when it is delivered.
        conditions: Conditions,
        /// The exchange it came through.
        exchange: ExchangeId,
        /// The queues it was routed to, 4 little-endian bytes each.
        targets: Targets<'a>,
        /// Where it was before, if it is moved.
        origin: Option<Origin>,
    },
    /// Long work began.
    WorkerBegun {
        /// Names the worker.
        id: WorkerId,
        /// What it does.
        kind: WorkerKind,
        /// With which queue.
        queue: QueueId,
        /// To messages with lower numbers.
        below: u64,
    },
    /// Long work was done.
    WorkerEnded {
        /// Names the worker.
        id: WorkerId,
    },
    /// Messages left a queue for good.
    Settled {
        /// The queue.
        queue: QueueId,
        /// Why they left.
        cause: Cause,
        /// Which.
        ranges: &'a [SeqRange],
    },
    /// One message of each of several queues was acked.
    Acked {
        /// Queue and message.
        each: Acked<'a>,
    },
    /// Messages that had been handed over went back into their queue.
    Returned {
        /// The queue.
        queue: QueueId,
        /// Why; records of commit 2a4f856 do not say.
        cause: Option<ReturnCause>,
        /// When, in milliseconds since 1970; 0 where the cause is not said.
        time_ms: u64,
        /// Which, and what became of them so far.
        messages: &'a [Back],
        /// What their consumer said, to be written behind the record. When it is applied, that is
        /// left in the log.
        text: &'a str,
        /// The record's own number if there is a text; otherwise 0.
        note: u64,
    },
}

impl Record<'_> {
    /// Splits a record about several messages into two that have the same effect together.
    pub fn halves(&self) -> Option<[Self; 2]> {
        fn halves<T>(all: &[T]) -> Option<[&[T]; 2]> {
            (all.len() > 1).then(|| all.split_at(all.len() / 2).into())
        }
        match *self {
            Self::Settled { queue, cause, ranges } => {
                Some(halves(ranges)?.map(|ranges| Self::Settled { queue, cause, ranges }))
            }
            Self::Acked { each } => {
                let parts = halves(each.0.as_chunks::<{ Acked::EACH_BYTES }>().0)?;
                Some(parts.map(|part| Self::Acked { each: Acked(part.as_flattened()) }))
            }
            Self::Returned { queue, cause, time_ms, messages, text, note } => {
                let part =
                    |messages| Self::Returned { queue, cause, time_ms, messages, text, note };
                Some(halves(messages)?.map(part))
            }
            _ => None,
        }
    }
}

/// Queues and a message of each as they lie in a record: 4 and 8 little-endian bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acked<'a>(&'a [u8]);

impl<'a> Acked<'a> {
    /// What one of them takes.
    pub const EACH_BYTES: usize = 12;

    /// Takes bytes whose length is a multiple of [`Self::EACH_BYTES`].
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        bytes.len().is_multiple_of(Self::EACH_BYTES).then_some(Self(bytes))
    }

    /// Adds one to bytes that will be a record.
    pub fn put(out: &mut Vec<u8>, queue: QueueId, seq: u64) {
        out.extend_from_slice(&queue.0.to_le_bytes());
        out.extend_from_slice(&seq.to_le_bytes());
    }

    /// The bytes.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// Queues and their messages.
    pub fn iter(self) -> impl ExactSizeIterator<Item = (QueueId, u64)> + 'a {
        let (whole, _) = self.0.as_chunks::<{ Acked::EACH_BYTES }>();
        whole.iter().map(|[a, b, c, d, seq @ ..]| {
            (QueueId(u32::from_le_bytes([*a, *b, *c, *d])), u64::from_le_bytes(*seq))
        })
    }
}

/// Queue numbers as they lie in a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Targets<'a>(&'a [u8]);

impl<'a> Targets<'a> {
    /// Takes bytes whose length is a multiple of four.
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        bytes.len().is_multiple_of(4).then_some(Self(bytes))
    }

    /// The bytes.
    pub fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// The numbers.
    pub fn iter(self) -> impl ExactSizeIterator<Item = QueueId> + 'a {
        let (whole, _) = self.0.as_chunks::<4>();
        whole.iter().map(|bytes| QueueId(u32::from_le_bytes(*bytes)))
    }
}

/// The type of a worker. The numbers are part of the WAL's format.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case")]
#[repr(u8)]
pub enum WorkerKind {
    /// Takes the ready messages out of a queue.
    Purge = 1,
}

impl WorkerKind {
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

/// The first message with a deduplication key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct UsedKey {
    /// Stands for the destination and the key.
    pub hash: u128,
    /// The message.
    pub seq: u64,
    /// From then on another message with the key is a new one, in milliseconds since 1970.
    pub until_ms: u64,
}

impl UsedKey {
    /// What one takes in a page and a root.
    pub(crate) const BYTES: usize = 32;
}
