//! A consumer's subscription to a queue, and its prefetch limits.

use crate::collections::slab::Key;
pub use crate::id::SubscriptionId;
use crate::limits::{CREDIT_DEFAULT, CREDIT_MAX};
use crate::name::{ExchangeId, QueueId};
use crate::queue::Queue;
use crate::queue::leases::OpenList;
use crate::state::credit::Credit;
use crate::state::session::Session;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;
use std::collections::BTreeSet;

/// The acknowledgment mode of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Settling {
    /// The client acks, nacks or rejects each delivery.
    #[default]
    Manual,
    /// A message is acknowledged as soon as it is delivered.
    Auto,
}

/// The options of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, SmartDefault)]
pub struct SubscribeOptions {
    /// The prefetch limit: the maximum number of unacked deliveries.
    #[default(CREDIT_DEFAULT)]
    pub credit: u32,
    /// The maximum total size of unacked deliveries in bytes, or `None` for no limit. A larger
    /// message is delivered only when nothing else is unacked.
    pub credit_bytes: Option<u64>,
    /// The acknowledgment mode.
    pub settling: Settling,
    /// How long a delivery may stay unacked. `None` uses the queue's setting.
    pub visibility_ms: Option<u64>,
}

impl SubscribeOptions {
    /// Returns true if every option is within its range.
    pub fn is_valid(&self) -> bool {
        use crate::limits::{VISIBILITY_MS_MAX, VISIBILITY_MS_MIN};
        self.credit <= CREDIT_MAX
            && self
                .visibility_ms
                .is_none_or(|ms| (VISIBILITY_MS_MIN..=VISIBILITY_MS_MAX).contains(&ms))
    }
}

/// Its part in the credit of its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Share {
    /// The session has no bounds.
    Uncounted,
    /// What it opens counts.
    Counted,
    /// The same, and it waits in the session for room.
    Starved,
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Subscription {
    pub(crate) session: Key,
    pub(crate) queue: QueueId,
    /// See [`crate::Engine::end_with_topic`].
    pub(crate) topic: Option<ExchangeId>,
    pub(crate) settling: Settling,
    pub(crate) visibility_ms: u64,
    pub(crate) credit: Credit,
    pub(crate) open: OpenList,
    /// Deliveries that are over.
    pub(crate) settled: u64,
    /// Whether it is in its queue's turns.
    pub(crate) has_turn: bool,
    /// Whether what it has open counts for its session.
    pub(crate) share: Share,
    /// Ended by its session; stays until its open deliveries are settled.
    pub(crate) is_ended: bool,
    /// It claims messages and goes: a queue that ends with its last consumer does not mind.
    pub(crate) is_passing: bool,
    /// Whether it takes part in the isolation of suspects. See `consume/isolation.rs`.
    pub(crate) runs_jobs: bool,
    /// See [`crate::Engine::mark_worker`].
    pub(crate) is_worker: bool,
    /// Whether it keeps receiving during a drain, because its queue is exclusive.
    pub(crate) ignores_drain: bool,
    /// Whether it has waited long enough for its session's other jobs to get its next suspect.
    pub(crate) has_waited: bool,
    /// See [`crate::Engine::deliver_as_stream`].
    pub(crate) is_stream: bool,
    /// See [`crate::Engine::await_node_acks`].
    pub(crate) is_acked_by_node: bool,
    /// Those with a higher one come first.
    pub(crate) priority: i32,
    /// When the floor will look at its deadlines next.
    pub(crate) alarm_ms: Option<u64>,
}

impl Subscription {
    /// Creates a subscription that has no deliveries and does not share its session's prefetch.
    pub(crate) fn new(session: Key, queue: &Queue, options: SubscribeOptions) -> Self {
        Self {
            session,
            queue: queue.id,
            topic: None,
            settling: options.settling,
            visibility_ms: options.visibility_ms.unwrap_or(queue.policies.visibility_ms),
            credit: Credit::new(Some(options.credit), options.credit_bytes),
            open: OpenList::default(),
            settled: 0,
            has_turn: false,
            share: Share::Uncounted,
            is_ended: false,
            is_passing: false,
            runs_jobs: false,
            ignores_drain: false,
            is_worker: false,
            has_waited: false,
            is_stream: false,
            is_acked_by_node: false,
            priority: 0,
            alarm_ms: None,
        }
    }

    /// Sees to it that the floor looks at the deadlines no later than that.
    pub(crate) fn set_alarm(
        &mut self,
        id: SubscriptionId,
        deadline_ms: u64,
        alarms: &mut BTreeSet<(u64, SubscriptionId)>,
    ) {
        if self.alarm_ms.is_none_or(|alarm| alarm > deadline_ms) {
            if let Some(alarm) = self.alarm_ms.replace(deadline_ms) {
                alarms.remove(&(alarm, id));
            }
            alarms.insert((deadline_ms, id));
        }
    }

    #[inline]
    pub(crate) fn is_counted(&self) -> bool {
        self.share != Share::Uncounted
    }

    /// Returns true if its session has no room for what it would open.
    #[inline]
    pub(crate) fn is_without_room(&self, session: &Session) -> bool {
        self.is_counted() && self.settling == Settling::Manual && !session.credit.has_room()
    }

    /// Returns true if it takes messages of any size: no bytes are counted for it.
    pub(crate) fn has_any_size(&self, session: &Session) -> bool {
        self.credit.bytes_max == u64::MAX
            && (!self.is_counted() || session.credit.bytes_max == u64::MAX)
    }

    pub(crate) fn has_credit(&self) -> bool {
        !self.is_ended
            && (self.settling == Settling::Auto && self.credit.messages_max > 0
                || self.credit.has_room())
    }
}
