//! Keeps the recent history of a queue, which the diagnosis compares with its current state.

use super::{Rates, Row};
use courant_engine::{QueueCounts, SampledQueue, Totals};

/// *Recent* outcomes are those of the last one to two such periods.
const RECENT_MS: u64 = 30_000;
/// The period for losses, which are still reported after they have stopped.
const LOSSES_MS: u64 = 600_000;
/// The period for which the lowest backlog is kept. It hides the bursts of a job that runs each
/// minute.
const LOW_MS: u64 = 60_000;

/// The totals of a queue at one time, or the difference between two times.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Outcomes {
    pub(crate) ms: u64,
    pub(crate) published: u64,
    pub(crate) acked: u64,
    pub(crate) failed: u64,
    pub(crate) timeouts: u64,
    pub(crate) discarded: u64,
    pub(crate) delivered: u64,
    pub(crate) redelivered: u64,
}

impl Outcomes {
    /// Returns the outcomes between `self` and `now_ms`.
    fn until(self, queue: &SampledQueue, now_ms: u64) -> Self {
        Self {
            ms: now_ms.saturating_sub(self.ms),
            published: queue.totals.published.saturating_sub(self.published),
            acked: queue.totals.acked.saturating_sub(self.acked),
            failed: queue.failures.attempts.saturating_sub(self.failed),
            timeouts: queue.failures.timeouts.saturating_sub(self.timeouts),
            discarded: queue.failures.lost.saturating_sub(self.discarded),
            delivered: queue.totals.delivered.saturating_sub(self.delivered),
            redelivered: queue.failures.redelivered.saturating_sub(self.redelivered),
        }
    }
}

/// The totals at the start of the previous period and of the current one.
#[derive(Debug, Clone, Copy, Default)]
struct Window([Outcomes; 2]);

impl Window {
    /// Returns true if a new period has started.
    fn advance(&mut self, queue: &SampledQueue, now_ms: u64, period_ms: u64) -> bool {
        let [_, current] = self.0;
        let has_ended = now_ms.saturating_sub(current.ms) >= period_ms;
        if has_ended {
            self.0 = [current, Outcomes::default().until(queue, now_ms)];
        }
        has_ended
    }
}

/// The visits of consumers that connect now and then, such as a batch job.
#[derive(Debug, Clone, Copy, Default)]
struct Visits {
    /// The first and the last time at which the latest visit was seen.
    began_ms: u64,
    seen_ms: u64,
    /// The number of acks at which that visit has cleared the backlog that it found.
    acks_needed: u64,
    /// The pause before that visit, if the one before it was shorter and cleared the backlog.
    pause_ms: u64,
}

impl Visits {
    fn note(&mut self, (before, queue): (&SampledQueue, &SampledQueue), now_ms: u64) {
        if queue.counts.subscriptions == 0 && before.totals.delivered == queue.totals.delivered {
            return;
        }
        let pause_ms = now_ms.saturating_sub(self.seen_ms);
        if pause_ms >= RECENT_MS {
            let was_visit = self.seen_ms > 0 && self.is_complete(before, pause_ms);
            self.pause_ms = if was_visit { pause_ms } else { 0 };
            (self.began_ms, self.acks_needed) = (now_ms, before.totals.acked + before.counts.ready);
        }
        self.seen_ms = now_ms;
    }

    fn is_complete(&self, queue: &SampledQueue, pause_ms: u64) -> bool {
        self.seen_ms - self.began_ms < pause_ms && queue.totals.acked >= self.acks_needed
    }
}

/// The recent past of a queue. Its times have the precision of the sampler's rounds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Trend {
    now_ms: u64,
    recent: Window,
    losses: Window,
    /// The last time at which a message was delivered, or none was ready.
    flowed_ms: u64,
    /// The last time at which a delivery ended, or none was unacked.
    finished_ms: u64,
    /// The last time at which another message became the oldest waiting one.
    advanced_ms: u64,
    /// The last time at which the holder of the oldest unacked message changed or finished one.
    held_ms: u64,
    visits: Visits,
    /// When the queue lost its last binding, if no message has arrived since.
    unbound_since_ms: Option<u64>,
    /// The rounds with deliveries, the time of the last one, and the delayed messages at that time.
    pub(super) delivering_rounds: u32,
    delivered_ms: u64,
    pub(super) delayed_then: u64,
    /// The last time at which no message was waiting, or the queue was paused.
    waiting_since_ms: u64,
    /// The longest of the recent waits for an ack, which stands for the duration of a job.
    pub(crate) usual_ms: u64,
    /// The lowest backlog in each of the last three periods, and in the current one.
    lows: [u64; 4],
    low_since_ms: u64,
    /// The largest backlog in the previous period of `losses`, and in the current one.
    peaks: [u64; 2],
    /// The number of consecutive rounds in which the backlog grew quickly.
    pub(super) growing_rounds: u32,
}

impl Trend {
    /// Starts the trend of a queue that was created after `since_ms`, or else before the start.
    pub(super) fn new(queue: &SampledQueue, since_ms: Option<u64>, now_ms: u64) -> Self {
        // The messages from before the start count as published, but have not arrived recently.
        let published = if since_ms.is_some() { 0 } else { queue.totals.published };
        // An MQTT session is not sampled from its creation on.
        let acked = if queue.role.is_internal() { queue.totals.acked } else { 0 };
        let start =
            Outcomes { ms: since_ms.unwrap_or(now_ms), published, acked, ..Outcomes::default() };
        let (window, backlog) = (Window([start; 2]), backlog(queue));
        Self {
            now_ms,
            recent: window,
            losses: window,
            flowed_ms: now_ms,
            finished_ms: now_ms,
            advanced_ms: now_ms,
            held_ms: now_ms,
            lows: [backlog; 4],
            low_since_ms: now_ms,
            peaks: [backlog; 2],
            ..Self::default()
        }
    }

    /// Continues a trend from one state of its queue to the next.
    pub(super) fn after(
        mut self,
        (before, queue): (&SampledQueue, &SampledQueue),
        now_ms: u64,
    ) -> Self {
        let ended = |it: &SampledQueue| it.totals.delivered.wrapping_sub(it.counts.leased);
        let acked = queue.totals.acked.saturating_sub(before.totals.acked);
        if acked > 0 {
            // A wait that ends with a returned message can be a hang, and not a usual duration.
            let are_all_acked = ended(queue).wrapping_sub(ended(before)) <= acked;
            let wait_ms = if are_all_acked { self.unfinished_ms() } else { 0 };
            self.usual_ms = wait_ms.max(self.usual_ms - self.usual_ms / 100);
        }
        self.now_ms = now_ms;
        if before.counts.ready == 0 || before.totals.delivered != queue.totals.delivered {
            self.flowed_ms = now_ms;
        }
        if before.counts.leased == 0 || ended(before) != ended(queue) {
            self.finished_ms = now_ms;
        }
        let progress = |it: &SampledQueue| Some(it.holder?.progress());
        if queue.holder.is_none() || progress(before) != progress(queue) {
            self.held_ms = now_ms;
        }
        if before.totals.delivered != queue.totals.delivered {
            self.delivering_rounds = self.delivering_rounds.saturating_add(1);
            (self.delivered_ms, self.delayed_then) = (now_ms, queue.counts.delayed);
        }
        if before.is_bound != queue.is_bound || before.totals.published != queue.totals.published {
            self.unbound_since_ms = (before.is_bound && !queue.is_bound).then_some(now_ms);
        }
        self.visits.note((before, queue), now_ms);
        if before.oldest != queue.oldest || queue.is_paused {
            self.advanced_ms = now_ms;
        }
        if queue.oldest.is_none() || queue.is_paused {
            (self.waiting_since_ms, self.peaks) = (now_ms, [0; 2]);
        }
        self.recent.advance(queue, now_ms, RECENT_MS);
        if self.losses.advance(queue, now_ms, LOSSES_MS) {
            self.peaks = [self.peaks[1], 0];
        }
        let (backlog, [_, first, second, current]) = (backlog(queue), self.lows);
        self.lows[3] = current.min(backlog);
        if now_ms.saturating_sub(self.low_since_ms) >= LOW_MS {
            (self.lows, self.low_since_ms) = ([first, second, self.lows[3], backlog], now_ms);
        }
        self.peaks[1] = self.peaks[1].max(backlog);
        self
    }

    /// Returns the largest backlog of the last 10 to 20 minutes.
    pub(super) fn peak(&self) -> u64 {
        self.peaks[0].max(self.peaks[1])
    }

    fn since(&self, ms: u64) -> u64 {
        self.now_ms.saturating_sub(ms)
    }

    /// Returns for how long no ready message has been delivered.
    pub(super) fn undelivered_ms(&self) -> u64 {
        self.since(self.flowed_ms)
    }

    /// Returns for how long no unacked message has been acked or returned.
    pub(crate) fn unfinished_ms(&self) -> u64 {
        self.since(self.finished_ms)
    }

    /// Returns for how long nothing has been delivered, even if nothing was ready.
    pub(crate) fn idle_ms(&self) -> u64 {
        self.since(self.delivered_ms)
    }

    /// Returns for how long the queue has had neither a binding nor a new message.
    pub(crate) fn unbound_ms(&self) -> u64 {
        self.unbound_since_ms.map_or(0, |it| self.since(it))
    }

    /// Returns for how long one of several consumers has finished nothing.
    pub(crate) fn held_ms(&self) -> u64 {
        self.since(self.held_ms)
    }

    /// Returns for how long the same message has been the oldest waiting one.
    pub(crate) fn unadvanced_ms(&self) -> u64 {
        self.since(self.advanced_ms)
    }

    /// Returns the lowest backlog since the last period, if that has risen from period to period.
    pub(super) fn rising_low(&self) -> Option<u64> {
        let [first, second, third, current] = self.lows;
        // A steady backlog also rises a little for three periods now and then.
        let is_clear = third >= first + (first / 100).clamp(20, 50);
        (first < second && second < third && third <= current && is_clear).then_some(third)
    }
}

/// Returns the messages that consumers have yet to finish. A consumer without a prefetch limit
/// holds all of them as unacked messages, but long jobs that are running are no backlog.
pub(super) fn backlog(queue: &SampledQueue) -> u64 {
    let QueueCounts { ready, delayed, leased, .. } = queue.counts;
    // A throttled consumer postpones a part of a backlog. Retries alone are none.
    let postponed = delayed.min(queue.returned as u64).min(ready);
    ready + postponed + if queue.has_long_jobs { 0 } else { leased }
}

impl Row {
    /// Returns true while a consumer that connects now and then is not overdue.
    pub(super) fn expects_visit(&self) -> bool {
        let visits = &self.trend.visits;
        visits.is_complete(&self.queue, visits.pause_ms)
            && self.trend.since(visits.seen_ms) * 2 < visits.pause_ms * 3
    }

    /// Returns the outcomes of the last 30 to 60 seconds.
    pub(crate) fn recent(&self) -> Outcomes {
        self.trend.recent.0[0].until(&self.queue, self.trend.now_ms)
    }

    /// Returns the outcomes of the last 10 to 20 minutes.
    pub(crate) fn lately(&self) -> Outcomes {
        self.trend.losses.0[0].until(&self.queue, self.trend.now_ms)
    }

    /// Returns the rates at which messages have recently arrived, and have been acked.
    pub(crate) fn growth(&self) -> Rates {
        let Outcomes { ms, published, acked, .. } = self.recent();
        let totals = Totals { published, settled: acked, ..Totals::default() };
        Rates::between(&Totals::default(), &totals, ms)
    }

    /// Returns for how long the oldest message has waited for a consumer. A delay or a pause that
    /// has ended does not count, as far as the samples show it.
    pub(crate) fn wait_ms(&self) -> u64 {
        let start_ms = if self.queue.is_paused { 0 } else { self.trend.waiting_since_ms };
        self.since.map_or(0, |it| self.trend.since(it.0.max(start_ms)))
    }
}
