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
//! Neither time limit applies to the output of a job (`output.rs`).

use crate::delivery::link::Stake;
use crate::memory::pool::SMALL_BYTES_MAX;
use crate::session::Session;
use crate::session::publish::Outgoing;
use crate::session::transaction::Transaction;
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
    until_ms: u64,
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
        session: &Session,
        engine: &mut Engine,
        now_ms: u64,
        batch: &[Outgoing<'_>],
    ) -> Self {
        let mut until_ms = before.map_or(now_ms.saturating_add(HOLD_MS), |it| it.until_ms);
        let bytes: usize = batch.iter().map(|message| message.payload.len()).sum();
        let is_large = bytes.max(session.mode.request_bytes) > SMALL_BYTES_MAX;
        let is_stuck = engine.blocked_for_ms(now_ms) >= STUCK_MS;
        if is_large && is_stuck && session.outbox.memory().delays_requests() {
            until_ms = now_ms;
        }
        let retry_ms = if session.stake(engine, &Transaction::None) != Stake::Nothing {
            now_ms + OUTPUT_CHECK_MS
        } else if is_large {
            until_ms.min(now_ms + CHECK_MS)
        } else {
            until_ms
        };
        if session.confirms.is_some() {
            session.outbox.list_later_deliveries();
        }
        Self { until_ms, seen: Self::count(&session.shard), retry_ms }
    }

    /// Returns true if the message has waited long enough.
    pub(crate) fn is_over(&self, now_ms: u64) -> bool {
        now_ms >= self.until_ms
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
