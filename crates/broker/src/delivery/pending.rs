//! The data that has been pushed for a client but not yet encoded.
//!
//! Replies that wait for a commit are kept in spans, in request order. When the first span is
//! released, it moves to the items together with all following spans that are ready too.

use crate::delivery::body::{LiveRun, Placed, Source};
use crate::delivery::joint::Joint;
use crate::delivery::outlet::{LiveFormat, Tag};
use crate::error::Refused;
use crate::memory::pool::Reservation;
use crate::message::confirm::ConfirmLevel;
use crate::stats::alarm::{Alarm, AlarmSet};
use courant_engine::{Cause, Refusal};
use courant_storage::Ticket;
use std::collections::VecDeque;
use std::sync::Arc;

/// Something to send, in order.
pub(crate) enum Item {
    /// That many bytes of [`Queue::bytes`].
    Bytes(usize),
    /// That many of [`Queue::deliveries`], with the location of their bodies.
    Run(Tag, Source, usize),
    /// The next deliveries need that much memory, which may be reserved already.
    Gate(usize, Option<Box<Reservation>>),
    /// The memory for the preceding bytes.
    Reserved(Box<Reservation>),
    /// Live messages after a gate, and their encoded size.
    Live(usize, Box<(Arc<dyn LiveFormat>, Arc<LiveRun>)>),
    /// A subscription ended.
    Cancelled(Tag, Cause),
    /// The job with this seq was canceled.
    JobCanceled(Tag, u64),
    /// An alarm was raised.
    Blocked(Alarm),
    /// A publish has waited for an alarm.
    Waiting(Alarm),
    /// All alarms have cleared.
    Unblocked,
    /// The session ends.
    Refused(Refusal),
    /// The session ends with an error that has its own message.
    Explained(Box<Refused>),
    /// An administrator has closed the connection.
    ClosedByAdmin,
}

/// The items, and the deliveries and bytes that they refer to.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) items: VecDeque<Item>,
    pub(crate) deliveries: VecDeque<Placed>,
    pub(crate) bytes: Vec<u8>,
}

/// The capacity above which an empty buffer is freed.
const KEEP_BYTES: usize = 64 << 10;

impl Queue {
    /// Frees the capacity that only a burst needed. Called when the queue is empty.
    pub(crate) fn shrink(&mut self) {
        if self.items.capacity() * size_of::<Item>() > KEEP_BYTES {
            self.items = VecDeque::new();
        }
        if self.deliveries.capacity() * size_of::<Placed>() > KEEP_BYTES {
            self.deliveries = VecDeque::new();
        }
        if self.bytes.capacity() > KEEP_BYTES {
            self.bytes = Vec::new();
        }
    }
}

/// Replies to consecutive requests that wait for the same thing.
#[derive(Debug)]
pub(crate) struct Span {
    pub(crate) after: Ticket,
    pub(crate) level: ConfirmLevel,
    pub(crate) bytes: usize,
}

#[derive(Default)]
pub(crate) struct Inbox {
    pub(crate) queue: Queue,
    /// Replies that wait for a commit, or behind one that does.
    pub(crate) spans: VecDeque<Span>,
    pub(crate) span_bytes: VecDeque<u8>,
    /// The replies and notices that have been encoded since the client last took everything.
    pub(crate) unread_bytes: usize,
    pub(crate) committed: Ticket,
    pub(crate) written: Ticket,
    pub(crate) failed: Option<Refusal>,
    /// The alarms that the client has been notified of since all were last clear.
    pub(crate) told: AlarmSet,
    /// The tickets that cover other shards.
    pub(crate) joint: Option<Box<Joint>>,
}

impl Inbox {
    pub(crate) fn reached(&self, after: Ticket, level: ConfirmLevel) -> bool {
        let is_reached = match level {
            ConfirmLevel::Memory => true,
            ConfirmLevel::Written => self.written.max(self.committed) >= after,
            ConfirmLevel::Committed => self.committed >= after,
        };
        is_reached || self.joint.as_ref().is_some_and(|joint| joint.has_completed(after))
    }

    pub(crate) fn push_bytes(&mut self, bytes: &[u8]) {
        self.queue.bytes.extend_from_slice(bytes);
        match self.queue.items.back_mut() {
            Some(Item::Bytes(count)) => *count += bytes.len(),
            _ => self.queue.items.push_back(Item::Bytes(bytes.len())),
        }
    }

    /// Moves the replies that need not wait any more to the items.
    pub(crate) fn release_replies(&mut self) {
        if let Some(joint) = &mut self.joint {
            joint.advance(self.committed);
        }
        let mut ready = 0;
        while let Some(span) = self.spans.front()
            && self.reached(span.after, span.level)
        {
            ready += span.bytes;
            self.spans.pop_front();
        }
        if ready > 0 {
            let (front, back) = self.span_bytes.as_slices();
            let from_front = ready.min(front.len());
            self.queue.bytes.extend_from_slice(&front[..from_front]);
            self.queue.bytes.extend_from_slice(&back[..ready - from_front]);
            self.span_bytes.drain(..ready);
            if self.span_bytes.is_empty() && self.span_bytes.capacity() > KEEP_BYTES {
                self.span_bytes = VecDeque::new();
            }
            match self.queue.items.back_mut() {
                Some(Item::Bytes(count)) => *count += ready,
                _ => self.queue.items.push_back(Item::Bytes(ready)),
            }
        }
    }
}
