//! The actions that the engine asks its caller to perform. Buffers are reused, and deliveries are
//! grouped into runs.

use crate::collections::slab::Key;
use crate::delivery::{Cause, Lease, Outcome};
use crate::id::{SessionId, SubscriptionId};
use crate::name::QueueId;
use crate::name::{Name, NamespaceId};
use serde::{Deserialize, Serialize};

/// One message handed over to one subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The message's number in its shard.
    pub seq: u64,
    /// What settles it; 0 where the subscription settles by receiving.
    pub lease: Lease,
    /// Bytes of properties and body.
    pub size: u32,
    /// 1 for the first handing-over.
    pub attempt: u16,
    /// Whether it may have been handed over before without a trace of it.
    pub is_suspect: bool,
    /// Whether the body lies in the log (otherwise in memory).
    pub durable: bool,
}

/// Consecutive deliveries for one subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryRun {
    /// The session that gets them.
    pub session: Key,
    /// The subscription that gets them.
    pub subscription: SubscriptionId,
    /// The queue they come from.
    pub queue: QueueId,
    /// First of the run in [`Effects::deliveries`].
    pub start: u32,
    /// One past the last.
    pub end: u32,
}

/// A subscription ended without its session's wish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cancelled {
    /// Whose it was.
    pub session: Key,
    /// Which it was.
    pub subscription: SubscriptionId,
    /// Why.
    pub cause: Cause,
}

/// A job that was canceled while a worker held it.
#[derive(Debug, Clone, Copy)]
pub struct CanceledJob {
    /// The worker's session.
    pub session: Key,
    /// Its subscription.
    pub subscription: SubscriptionId,
    /// The job's sequence number.
    pub seq: u64,
}

/// Messages that left a queue without an ack and were not dead-lettered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dropped {
    /// The queue's namespace.
    pub namespace: NamespaceId,
    /// The queue.
    pub queue: Name,
    /// Why they left.
    pub cause: Cause,
    /// How many there were.
    pub count: u64,
}

/// Messages with nearby sequence numbers that left a queue in the same way.
///
/// This is a bitmap, because a range would also cover the messages of other queues.
#[derive(Debug, Clone, Copy)]
pub struct Departures {
    /// Their sequence numbers divided by 64.
    pub block: u64,
    /// One bit for the remainder of each sequence number.
    pub members: u64,
    /// The queue.
    pub queue: QueueId,
    /// Why they left.
    pub cause: Cause,
    /// Whether they entered another queue.
    pub is_moved: bool,
}

/// A delivery that counted as a failed attempt.
#[derive(Debug, Clone)]
pub struct FailedDelivery {
    /// The message's sequence number.
    pub seq: u64,
    /// Its queue.
    pub queue: QueueId,
    /// How the delivery ended.
    pub outcome: Outcome,
    /// The consumer's session.
    pub session: Option<SessionId>,
    /// The start of the consumer's reason.
    pub reason: String,
    /// The details that followed the reason.
    pub details: String,
}

/// What one or more steps of the engine ask for, in order.
#[derive(Debug, Default)]
pub struct Effects {
    /// All deliveries, grouped by `runs`.
    pub deliveries: Vec<Delivery>,
    /// Who gets which of them.
    pub runs: Vec<DeliveryRun>,
    /// Subscriptions that ended.
    pub cancelled: Vec<Cancelled>,
    /// The jobs whose workers have to be told.
    pub canceled_jobs: Vec<CanceledJob>,
    /// The jobs that workers have reported, and that no longer wait. They may have been canceled.
    pub missing_jobs: Vec<CanceledJob>,
    /// Transient messages whose body one queue does not need any more, once per queue.
    pub freed: Vec<u64>,
    /// Pages of chunks to be loaded, for [`Engine::install_page`](crate::Engine::install_page);
    /// what waits for one goes on by itself when it comes.
    pub wanted: Vec<u64>,
    /// How many messages left queues otherwise than by being handled, and why; once per queue.
    pub left: Vec<(Cause, u64)>,
    /// The part of `left` that is gone for good, by queue.
    pub dropped: Vec<Dropped>,
    /// The queues that are about to be deleted with their messages, because nobody has used them.
    pub expired_queues: Vec<Dropped>,
    /// All messages that left queues.
    pub departures: Vec<Departures>,
    /// The failed attempts.
    pub failures: Vec<FailedDelivery>,
    /// Records for something that was gone already.
    pub noops: u64,
}

impl Effects {
    /// Notes that a message has left a queue, either for another queue or for good.
    #[inline]
    pub fn note_departure(&mut self, queue: QueueId, seq: u64, cause: Cause, is_moved: bool) {
        let (block, members) = (seq / 64, 1 << (seq % 64));
        let key = (block, queue, cause, is_moved);
        match self.departures.last_mut() {
            Some(it) if (it.block, it.queue, it.cause, it.is_moved) == key => it.members |= members,
            _ => self.departures.push(Departures { block, members, queue, cause, is_moved }),
        }
    }

    /// Counts messages that left otherwise than by being handled.
    pub(crate) fn note_left(&mut self, cause: Cause, count: u64) {
        match self.left.iter_mut().find(|(known, _)| *known == cause) {
            _ if count == 0 => {}
            Some((_, sum)) => *sum += count,
            None => self.left.push((cause, count)),
        }
    }

    /// How many messages left for that reason.
    pub fn left_by(&self, cause: Cause) -> u64 {
        self.left.iter().find(|(known, _)| *known == cause).map_or(0, |(_, count)| *count)
    }

    /// Forgets everything and keeps the buffers.
    pub fn clear(&mut self) {
        self.deliveries.clear();
        self.runs.clear();
        self.cancelled.clear();
        self.canceled_jobs.clear();
        self.missing_jobs.clear();
        self.freed.clear();
        self.wanted.clear();
        self.left.clear();
        self.dropped.clear();
        self.expired_queues.clear();
        self.departures.clear();
        self.failures.clear();
        self.noops = 0;
    }

    /// Returns true if nothing is asked for.
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
            && self.cancelled.is_empty()
            && self.canceled_jobs.is_empty()
            && self.missing_jobs.is_empty()
            && self.freed.is_empty()
            && self.wanted.is_empty()
    }
}
