//! Backpressure on a publisher whose message targets a full queue that blocks on overflow.
//!
//! The session pauses at the first message that does not fit, for at most [`HOLD_MS`]. That message
//! is then rejected, as are those after it in the same batch. The shard increments a counter
//! whenever a queue with blocked publishers gains capacity, and a publisher retries when it sees
//! that the counter has changed.
//!
//! A large request keeps its memory while it is blocked. If other requests wait for that memory and
//! its queue has gained no capacity for [`STUCK_MS`], it is rejected early.
//!
//! `output.rs` has the exceptions for the output of a job.

use super::ShardSession;
use super::publish::Outgoing;
use super::transaction::Transaction;
use crate::delivery::link::Stake;
use crate::memory::pool::SMALL_BYTES_MAX;
use crate::shard::Shard;
use courant_engine::Engine;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The longest time that a message waits for capacity in a queue.
pub const FULL_QUEUE_WAIT: Duration = Duration::from_millis(HOLD_MS);
const HOLD_MS: u64 = 30_000;
/// The time without new capacity after which a queue counts as stuck.
const STUCK_MS: u64 = 5_000;
/// How often a large request checks whether it has to give up its memory.
const CHECK_MS: u64 = 1_000;
/// How often the output of a job checks for a deadlock, and for the end of an alarm.
const OUTPUT_CHECK_MS: u64 = 250;

/// The state of a publisher that waits for capacity.
#[derive(Debug)]
pub(crate) struct Hold {
    since_ms: u64,
    /// Whether the message has to give up its memory.
    pub(super) is_evicted: bool,
    /// The value of the shard's capacity counter at the last attempt.
    seen: u64,
    /// The time of the next attempt, even if no queue gains capacity.
    retry_ms: u64,
}

impl Hold {
    /// Returns the wait for a batch that has stopped at a full queue. `before` is the previous wait
    /// of the same message. Called with the shard's lock held.
    pub(crate) fn new(
        before: Option<Self>,
        session: &ShardSession,
        engine: &mut Engine,
        now_ms: u64,
        batch: &[Outgoing<'_>],
    ) -> Self {
        let since_ms = before.map_or(now_ms, |it| it.since_ms);
        let until_ms = since_ms.saturating_add(HOLD_MS);
        let bytes: usize = batch.iter().map(|message| message.payload.len()).sum();
        let is_large = bytes.max(session.mode.request_bytes) > SMALL_BYTES_MAX;
        let is_output = session.stake(engine, &Transaction::None) != Stake::Nothing;
        let blocked_ms =
            if is_output { now_ms.saturating_sub(since_ms) } else { engine.blocked_for_ms(now_ms) };
        let is_evicted =
            is_large && blocked_ms >= STUCK_MS && session.outbox.memory().delays_requests();
        let retry_ms = if is_output {
            now_ms + OUTPUT_CHECK_MS
        } else if is_evicted {
            now_ms
        } else if is_large {
            until_ms.min(now_ms + CHECK_MS)
        } else {
            until_ms
        };
        if session.confirms.is_some() {
            session.outbox.list_later_deliveries();
        }
        Self { since_ms, is_evicted, seen: Self::count(&session.shard), retry_ms }
    }

    /// Returns true if the message has waited long enough.
    pub(crate) fn is_over(&self, now_ms: u64) -> bool {
        self.is_evicted || now_ms >= self.since_ms.saturating_add(HOLD_MS)
    }

    /// Returns true if the message has waited for less than one check of a job's output.
    pub(super) fn is_early(&self, now_ms: u64) -> bool {
        now_ms < self.since_ms + OUTPUT_CHECK_MS
    }

    /// Waits until a queue gains capacity or the deadline passes.
    pub(crate) async fn wait(&self, shard: &Shard) {
        let room = shard.queue_room.notified();
        if Self::count(shard) != self.seen {
            return;
        }
        let left = self.retry_ms.saturating_sub(shard.clock.now_ms());
        let _ = tokio::time::timeout(Duration::from_millis(left), room).await;
    }

    fn count(shard: &Shard) -> u64 {
        shard.rooms.load(Ordering::Acquire)
    }
}

impl Shard {
    /// Wakes all publishers that wait for capacity in a queue.
    pub(crate) fn tell_room(&self) {
        self.rooms.fetch_add(1, Ordering::AcqRel);
        self.queue_room.notify_waiters();
    }
}
