//! Acks, nacks and rejects, and their commits.

use super::ShardSession;
use crate::clock::Stopwatch;
use crate::shard::state::State;
use crate::stats::Stats;
use courant_engine::{Handle, Refusal, Selector, Verdict};
use courant_storage::{Ticket, Urgency};
use std::sync::Arc;

/// The longest wait of a synced ack for space on a full disk.
const FULL_DISK_WAIT_MS: u64 = 5_000;

impl ShardSession {
    /// Acks, nacks or rejects deliveries in order, and appends one result per verdict to `results`.
    pub(crate) fn settle(
        &mut self,
        verdicts: &[(Selector, Verdict)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        if !self.outbox.admit_acks() {
            return self.ignore_verdicts(verdicts.len(), results);
        }
        let verdicts = verdicts.iter().map(|(selector, verdict)| (*selector, (*verdict, "")));
        self.settle_each(verdicts, results);
    }

    /// Like `settle`, with a reason for each verdict.
    pub(crate) fn settle_with_reason(
        &mut self,
        verdicts: &[(Selector, Verdict, &str)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        if !self.outbox.admit_acks() {
            return self.ignore_verdicts(verdicts.len(), results);
        }
        let verdicts = verdicts.iter().map(|(selector, verdict, text)| {
            (*selector, (*verdict, courant_engine::excerpt(text)))
        });
        self.settle_each(verdicts, results);
    }

    pub(crate) fn settle_each<'a>(
        &mut self,
        verdicts: impl Iterator<Item = (Selector, (Verdict, &'a str))>,
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        let shard = Arc::clone(&self.shard);
        let (mut settled, mut rejected) = (0, 0);
        {
            let Ok(mut guard) = shard.lock_intact() else {
                return results.extend(verdicts.map(|_| Err(Refusal::LogPoisoned)));
            };
            let now_ms = shard.clock.now_ms();
            for (selector, said) in verdicts {
                let (session, verdict) = (self.id, said.0);
                let settle = |State { engine, effects, .. }: &mut State| {
                    engine.settle_with_reason(session, selector, said, now_ms, effects)
                };
                let mut result = settle(&mut guard);
                // A cumulative verdict is applied in steps, releasing the lock in between.
                while let (Selector::UpTo(handle), Ok(count)) = (selector, result)
                    && !matches!(verdict, Verdict::Extend(_))
                    && guard.engine.is_open(handle)
                {
                    shard.dispatch(&mut guard, &mut self.touched);
                    drop(guard);
                    guard = shard.lock();
                    let more = settle(&mut guard);
                    result = more.map(|more| count + more).or(Ok(count));
                    if more.is_err() {
                        break;
                    }
                }
                let count = u64::from(result.unwrap_or(0));
                settled += count;
                if verdict.is_reject() {
                    rejected += count;
                }
                results.push(result);
            }
            shard.dispatch(&mut guard, &mut self.touched);
        }
        Stats::add(&shard.stats.settled, settled);
        self.outbox.note_done(0, settled);
        self.outbox.note_progress();
        if rejected > 0 {
            Stats::add(&shard.stats.rejected, rejected);
        }
        self.flush_touched();
    }

    /// Makes every message that this session returns count toward the `max_attempts` of a classic
    /// or quorum queue, also if the session merely closes.
    pub(crate) fn count_every_return(&mut self) {
        self.shard.lock().engine.count_every_return(self.id);
    }

    /// Returns true if a delivery is still unacked, or is from another shard.
    pub(crate) fn is_unacked(&self, handle: Handle) -> bool {
        self.shard.lock().engine.is_open(handle)
    }

    /// Returns true for an unacked delivery whose queue has been deleted.
    pub(crate) fn is_orphan(&self, handle: Handle) -> bool {
        self.shard.lock().engine.is_orphan(handle)
    }

    /// Writes all pending acks, nacks and rejects, and returns the ticket whose commit makes them
    /// durable.
    pub(crate) fn settles_synced(&mut self) -> Result<Ticket, Refusal> {
        let shard = Arc::clone(&self.shard);
        let mut state = shard.lock();
        let ticket = shard.log_settles(&mut state, Urgency::Now)?;
        state.wait(ticket, &self.outbox);
        Ok(ticket)
    }

    pub(crate) async fn settles_logged(&mut self) -> Result<Ticket, Refusal> {
        let start = Stopwatch::start();
        while let Some(left_bytes) = self.shard.store.usage().left_bytes {
            let wait = {
                let state = &mut *self.shard.lock();
                let now_ms = self.shard.clock.now_ms();
                state
                    .engine
                    .has_settles()
                    .then(|| state.settle_pace.wait_for_sync(now_ms, left_bytes))
            };
            let Some(wait) = wait.flatten() else { break };
            if start.passed_ms() > FULL_DISK_WAIT_MS {
                return Err(Refusal::DiskFull);
            }
            tokio::time::sleep(wait).await;
        }
        self.retry_append(Self::settles_synced).await
    }

    /// Waits for the next turn to write synced acks to a full disk, for at most five seconds.
    pub(crate) async fn pace_settles(&self) {
        let start = Stopwatch::start();
        while let Some(left_bytes) = self.shard.store.usage().left_bytes
            && start.passed_ms() <= FULL_DISK_WAIT_MS
        {
            let now_ms = self.shard.clock.now_ms();
            let wait = self.shard.lock().settle_pace.wait_for_sync(now_ms, left_bytes);
            let Some(wait) = wait else { break };
            tokio::time::sleep(wait).await;
        }
    }

    /// Waits until all acks, nacks and rejects so far are on disk.
    pub(crate) async fn sync_settles(&mut self) -> Result<(), Refusal> {
        let ticket = self.settles_logged().await?;
        self.outbox.committed(ticket).await
    }
}
