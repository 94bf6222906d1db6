//! Detects a store that fails reads or makes no progress, for the readiness check.
//!
//! Time is counted in ticks of 50 ms, so a pause of the whole process is not blamed on the store.

use crate::shard::Shard;
use courant_storage::{ReadError, Ticket};

/// Reads or commits have stalled if none completes for this many ticks.
const STALL_TICKS: u64 = 100;
/// A failed read is reported for this many ticks. Retries renew the report.
const FAILURE_TICKS: u64 = 40;

const READS_FAIL: &str = "stored messages cannot be read, so their deliveries wait: check the \
                          server's log for the cause";
const READS_STALL: &str = "a read has not completed for 5 s: check the disk or the database";
const COMMITS_STALL: &str =
    "a commit has not completed for 5 s, so publishers wait: check the disk or the database";
const INDEX_STALLS: &str = "the queue index has not been saved for 5 s, so publishers wait: check \
                            the server's log for the cause, or raise memory.queue_index_bytes";

#[derive(Default)]
pub(crate) struct Health {
    committed: Ticket,
    commit_ticks: u64,
    running_reads: usize,
    read_ticks: u64,
    failure_ticks_left: u64,
    index_ticks: u64,
}

impl Shard {
    /// Runs the read of a message or a page, and records whether it hangs or fails.
    pub(crate) fn watch_read(
        &self,
        seq: u64,
        read: impl FnOnce() -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        self.health.lock().running_reads += 1;
        let result = read();
        let mut health = self.health.lock();
        (health.running_reads, health.read_ticks) = (health.running_reads - 1, 0);
        if let Err(error @ ReadError::Io { .. }) = &result
            && std::mem::replace(&mut health.failure_ticks_left, FAILURE_TICKS) == 0
        {
            drop(health);
            tracing::error!(seq, %error, "cannot read a message, so it stays in its queue");
        }
        result
    }

    /// Counts one tick. A cluster watches its commits itself.
    pub(crate) fn check_progress(&self) {
        let is_idle = self.is_replicated() || self.store.in_flight_bytes() == 0;
        let (committed, mut health) = (self.store.committed(), self.health.lock());
        let has_moved = std::mem::replace(&mut health.committed, committed) != committed;
        health.commit_ticks = if is_idle || has_moved { 0 } else { health.commit_ticks + 1 };
        health.read_ticks += u64::from(health.running_reads > 0);
        health.failure_ticks_left = health.failure_ticks_left.saturating_sub(1);
        health.index_ticks = if self.is_waiting_for_index() { health.index_ticks + 1 } else { 0 };
        let is_new =
            [health.commit_ticks, health.read_ticks, health.index_ticks].contains(&STALL_TICKS);
        drop(health);
        if let Some(problem) = self.progress_problem().filter(|_| is_new) {
            tracing::warn!("{problem}");
        }
    }

    /// Describes why the store makes no progress, if it does not.
    pub(crate) fn progress_problem(&self) -> Option<&'static str> {
        let health = self.health.lock();
        (health.commit_ticks >= STALL_TICKS)
            .then_some(COMMITS_STALL)
            .or((health.read_ticks >= STALL_TICKS).then_some(READS_STALL))
            .or((health.failure_ticks_left > 0).then_some(READS_FAIL))
            .or((health.index_ticks >= STALL_TICKS).then_some(INDEX_STALLS))
    }
}
