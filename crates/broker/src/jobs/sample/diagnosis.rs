//! Diagnoses a queue by its acks and failures. `explain`, the overview and the metrics all use
//! [`Row::troubles`], and `docs/operations/troubleshooting.md` lists its rules.

use super::Row;
use courant_engine::{QueueContents, Repeated, SampledQueue, Unbound};
use strum::IntoStaticStr;

/// Recent outcomes are those of the last one to two such periods.
const PERIOD_MS: u64 = 30_000;
/// How long ready messages may wait while none is delivered. It is just under one round.
const WAIT_MS_MAX: u64 = 9_000;
/// The number of returns that makes a loop.
const LOOP_RETURNS_MIN: u64 = 10;
/// The number of ready or unacked messages that counts as large.
const MANY: u64 = 100;

/// A reason why a queue needs attention, in the order in which the overview ranks queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Trouble {
    Full,
    Unreachable,
    Looping,
    TimingOut,
    Failing,
    NotAcking,
    Blocked,
    Growing,
    Paused,
    NoConsumers,
    NoDeadLetterDestination,
    Discarding,
    // Shards exchange these ranks, so a new one comes last.
    Unbound,
}

impl Trouble {
    pub(crate) fn is_about_consumers(self) -> bool {
        !matches!(
            self,
            Self::Paused
                | Self::Full
                | Self::NoDeadLetterDestination
                | Self::Discarding
                | Self::Unbound
        )
    }

    /// Returns the name that the protocols and logs use.
    pub(crate) fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The totals of a queue at one time, or the difference between two times.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Outcomes {
    pub(crate) ms: u64,
    pub(crate) acked: u64,
    pub(crate) failed: u64,
    pub(crate) timeouts: u64,
    pub(crate) discarded: u64,
    pub(crate) redelivered: u64,
}

impl Outcomes {
    /// Returns the outcomes from `self` until now.
    fn until(self, queue: &SampledQueue, now_ms: u64) -> Self {
        Self {
            ms: now_ms.saturating_sub(self.ms),
            acked: queue.totals.acked.saturating_sub(self.acked),
            failed: queue.failures.attempts.saturating_sub(self.failed),
            timeouts: queue.failures.timeouts.saturating_sub(self.timeouts),
            discarded: queue.failures.discarded.saturating_sub(self.discarded),
            redelivered: queue.failures.redelivered.saturating_sub(self.redelivered),
        }
    }
}

/// The recent past of a queue. Its times have the precision of the sampler's rounds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Trend {
    /// The totals at the start of the previous period and of the current one.
    starts: [Outcomes; 2],
    now_ms: u64,
    /// The last time at which a message was delivered, or none was ready.
    flowed_ms: u64,
    /// The last time at which a delivery ended, or none was unacked.
    finished_ms: u64,
    /// The number of consecutive rounds in which the backlog grew quickly.
    pub(super) growing_rounds: u32,
}

impl Trend {
    /// Continues the trend of a queue. Without an earlier row, it is counted from `since_ms`.
    pub(super) fn of(
        queue: &SampledQueue,
        known: Option<&Row>,
        since_ms: u64,
        now_ms: u64,
    ) -> Self {
        let starts = [Outcomes { ms: since_ms, ..Outcomes::default() }; 2];
        let new =
            Self { starts, now_ms, flowed_ms: now_ms, finished_ms: now_ms, growing_rounds: 0 };
        let Some(Row { queue: before, trend: old, .. }) = known else { return new };
        let mut trend = Self { starts: old.starts, growing_rounds: old.growing_rounds, ..new };
        if before.counts.ready > 0 && before.totals.delivered == queue.totals.delivered {
            trend.flowed_ms = old.flowed_ms;
        }
        let ended = |it: &SampledQueue| it.totals.delivered.wrapping_sub(it.counts.leased);
        if before.counts.leased > 0 && ended(before) == ended(queue) {
            trend.finished_ms = old.finished_ms;
        }
        let [_, current] = old.starts;
        if now_ms.saturating_sub(current.ms) >= PERIOD_MS {
            trend.starts = [current, Outcomes::default().until(queue, now_ms)];
        }
        trend
    }

    /// Returns for how long no unacked message has been acked or returned.
    pub(crate) fn unfinished_ms(&self) -> u64 {
        self.now_ms.saturating_sub(self.finished_ms)
    }
}

impl Row {
    pub(crate) fn recent(&self) -> Outcomes {
        self.trend.starts[0].until(&self.queue, self.trend.now_ms)
    }

    /// Returns the troubles of the queue, each cause before its effects.
    pub(crate) fn troubles(&self) -> impl Iterator<Item = Trouble> + use<> {
        let Self { queue, trend, .. } = self;
        // Nobody is expected to consume dead letters or stored results.
        let is_archive = match queue.role.contents() {
            QueueContents::Work | QueueContents::DeadLetters => self.is_dead,
            QueueContents::Results | QueueContents::Records => true,
        };
        let (counts, Outcomes { acked, discarded, .. }) = (&queue.counts, self.recent());
        let has_consumers = counts.subscriptions > 0 || queue.is_polled;
        let is_waiting =
            queue.oldest.is_some() && trend.now_ms.saturating_sub(trend.flowed_ms) > WAIT_MS_MAX;
        let is_neglected = is_waiting && !queue.is_paused && !queue.waits_by_design;
        let failure = self.failure();
        // A loop can also be the reason why the consumers are gone.
        let is_looping = failure == Some(Trouble::Looping);
        let is_blocked = is_neglected && counts.subscriptions > 0 && counts.leased == 0;
        let backlog = if queue.has_long_jobs { counts.ready } else { self.backlog() };
        let is_growing = has_consumers && backlog >= MANY && trend.growing_rounds >= 3;
        let is_discarding = discarded >= 5 && discarded * 10 >= acked && !is_archive;
        let is_unbound = match queue.unbound {
            Some(Unbound::BindingLost) => true,
            Some(Unbound::TopicDeleted) => has_consumers && counts.bytes == 0,
            Some(Unbound::NameOnly) | None => false,
        };
        let all = [
            is_unbound.then_some(Trouble::Unbound),
            (is_waiting && queue.is_paused).then_some(Trouble::Paused),
            (self.is_unreachable && counts.bytes > 0).then_some(Trouble::Unreachable),
            is_looping.then_some(Trouble::Looping),
            (is_neglected && !has_consumers && !is_archive).then_some(Trouble::NoConsumers),
            failure.filter(|_| !is_looping),
            is_blocked.then_some(Trouble::Blocked),
            (is_growing && !queue.is_paused).then_some(Trouble::Growing),
            queue.is_full.then_some(Trouble::Full),
            queue.lacks_dead_letter_destination.then_some(Trouble::NoDeadLetterDestination),
            is_discarding.then_some(Trouble::Discarding),
        ];
        all.into_iter().flatten()
    }

    /// Returns the way in which deliveries go wrong, if they do.
    fn failure(&self) -> Option<Trouble> {
        let (queue, Outcomes { acked, failed, timeouts, .. }) = (&self.queue, self.recent());
        let is_failing = if acked == 0 {
            // With a long retry delay, earlier failures matter until something succeeds.
            timeouts > 0 || queue.failures.in_a_row >= 3 && (failed > 0 || queue.returned > 1)
        } else {
            failed >= 10.max(acked / 3)
        };
        // If many messages fail, the one that fails most often is not the cause.
        let is_loop = |it: Repeated| {
            it.returns >= LOOP_RETURNS_MIN
                && (!is_failing || it.returns * 2 >= failed && timeouts * 2 <= failed)
        };
        let patience_ms = match queue.counts.leased {
            _ if queue.has_long_jobs => 3_600_000,
            MANY.. => 60_000,
            _ => 120_000,
        };
        if queue.failures.repeated.is_some_and(is_loop) {
            Some(Trouble::Looping)
        } else if is_failing {
            Some(if timeouts * 2 > failed { Trouble::TimingOut } else { Trouble::Failing })
        } else {
            // A claim has no subscription, and ends with the lease that its consumer has chosen.
            let is_held = queue.counts.leased > 0 && queue.counts.subscriptions > 0;
            (is_held && self.trend.unfinished_ms() >= patience_ms).then_some(Trouble::NotAcking)
        }
    }

    /// Returns the key by which the overview orders stuck queues, the highest first.
    pub(crate) fn urgency(&self) -> Option<u64> {
        let rank = self.troubles().map(|it| u64::from(u8::MAX - it as u8)).max()?;
        Some(rank << 56 | self.queue.counts.ready)
    }
}
