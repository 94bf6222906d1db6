//! Backpressure on a publisher whose message targets a full queue that blocks on overflow.
//!
//! The session pauses at the first message that does not fit, for at most [`HOLD_MS`]. That message
//! is then rejected, as are those after it in the same batch. The shard increments a counter
//! whenever a queue with blocked publishers gains capacity, and a publisher retries when it sees
//! that the counter has changed.

use crate::session::Session;
use crate::session::publish::PublishBuffers;
use crate::shard::Shard;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The longest time that a message waits for capacity in a queue.
const HOLD_MS: u64 = 30_000;

/// The state of a publisher that waits for capacity.
#[derive(Debug)]
pub(crate) struct Hold {
    until_ms: u64,
    /// The value of the shard's capacity counter at the last attempt.
    seen: u64,
}

impl Hold {
    /// Returns the session's wait after a batch, if any. A message that is blocked again keeps its
    /// original deadline. Called with the shard's lock held.
    pub(crate) fn after(
        before: Option<Self>,
        (shard, now_ms): (&Shard, u64),
        buffers: &PublishBuffers,
    ) -> Option<Self> {
        if !buffers.is_held {
            return None;
        }
        let is_same = buffers.outcomes.is_empty();
        let until_ms = before.filter(|_| is_same).map(|hold| hold.until_ms);
        let until_ms = until_ms.unwrap_or(now_ms.saturating_add(HOLD_MS));
        Some(Self { until_ms, seen: Self::count(shard) })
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
        let left = self.until_ms.saturating_sub(shard.clock.now_ms());
        let _ = tokio::time::timeout(Duration::from_millis(left), room).await;
    }

    fn count(shard: &Shard) -> u64 {
        shard.rooms.load(Ordering::Acquire)
    }
}

impl Session {
    /// Makes a full queue reject this session's messages instead of blocking it. This suits a
    /// session that publishes for many clients.
    pub fn reject_when_queue_is_full(&mut self) {
        self.buffers.never_holds = true;
    }
}

impl Shard {
    /// Wakes all publishers that wait for capacity in a queue.
    pub(crate) fn tell_room(&self) {
        self.rooms.fetch_add(1, Ordering::AcqRel);
        self.queue_room.notify_waiters();
    }
}
