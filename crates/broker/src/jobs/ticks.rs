//! The job that checks deadlines and purges queues, one step at a time.
//!
//! It is a thread and not a task on the runtime that serves connections. Waking an idle thread of
//! that runtime makes it take over the sockets of the others, which delays the next messages.

use super::shutdown::Shutdown;
use crate::clock::Stopwatch;
use crate::shard::Shard;
use std::time::Duration;

/// The interval between deadline checks.
const TICK_MS: u64 = 50;
/// The interval between checks for shards without a leader.
const OUTAGE_CHECK_MS: u64 = 500;

pub(super) fn run(shard: &Shard, shutdown: &Shutdown) {
    let (mut since_tick, mut has_more) = (Stopwatch::start(), false);
    let (mut since_check, mut outage) = (Stopwatch::start(), None);
    loop {
        let left_ms = if has_more { 0 } else { TICK_MS.saturating_sub(since_tick.passed_ms()) };
        if shutdown.park(Duration::from_millis(left_ms)) {
            return shard.losses.write_due(u64::MAX);
        }
        if since_check.passed_ms() >= OUTAGE_CHECK_MS {
            since_check = Stopwatch::start();
            shard.keep_queues_during(&mut outage);
        }
        if since_tick.passed_ms() >= TICK_MS {
            since_tick = Stopwatch::start();
            shard.tick();
            shard.check_index(&mut shard.lock());
            shard.check_progress();
            shard.losses.write_due(shard.clock.now_ms());
        }
        has_more = shard.work_step();
    }
}
