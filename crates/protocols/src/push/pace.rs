//! Decides how many requests a webhook may start, and how long retries wait.

#[cfg(test)]
use super::simulation::random;
use std::time::Duration;
use tokio::time::Instant;

/// The delays of a failed message, for queues without retry settings.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(5));
/// The delays between attempts to connect, and the range of waits without `Retry-After`.
const PROBE_DELAYS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// Each further 429 response lengthens the wait by this time. The wait does not double, because
/// each one may be caused by just one bad message.
const THROTTLE_STEP: Duration = Duration::from_millis(10);
/// The requests that follow a repeated `Retry-After`, to find a message that the endpoint accepts.
const ROUND: u32 = 8;
/// The increase of the gap between two requests per failure of an outage, and the longest gap.
const OUTAGE_GAPS: (Duration, Duration) = (Duration::from_micros(10), Duration::from_secs(1));
/// The time after which the window grows without a success.
const GROW_EVERY: Duration = Duration::from_millis(500);
/// The unused time that the rate limit carries over, because timers fire late.
const RATE_SLACK: Duration = Duration::from_millis(10);
/// A fast webhook prefetches the messages that it sends in this time.
const PREFETCH_TIME: Duration = Duration::from_millis(10);
const PREFETCH_MAX: u32 = 512;
/// The shortest period over which the speed is measured.
const SAMPLE_TIME: Duration = Duration::from_millis(50);

/// Returns the delay of a message after a failed attempt, as the workers of the SDKs compute it.
pub(super) fn retry_delay(attempt: u32) -> Duration {
    backoff(RETRY_DELAYS, attempt)
}

/// Returns the delay after a number of failed connections in a row.
pub(super) fn probe_delay(failures: u32) -> Duration {
    backoff(PROBE_DELAYS, failures)
}

/// Doubles a delay for each failure after the first, with jitter.
fn backoff((min, max): (Duration, Duration), failures: u32) -> Duration {
    jitter(min.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1))).min(max))
}

/// Picks a time in the second half of a delay.
pub(super) fn jitter(full: Duration) -> Duration {
    full.mul_f64(0.5 + f64::from(random()) / f64::from(u32::MAX) / 2.0)
}

pub(super) fn one_in(count: u32) -> bool {
    random() <= u32::MAX / count
}

#[cfg(not(test))]
fn random() -> u32 {
    getrandom::u32().unwrap_or(u32::MAX)
}

/// The limits of one webhook.
#[derive(Debug)]
pub(super) struct Pace {
    /// The adaptive limit on concurrent requests, from 1 to `window_max`.
    window: u32,
    window_max: u32,
    /// The time at which the window was last halved.
    halved_at: Instant,
    /// The time from which the window may grow without a success.
    grows_at: Instant,
    /// The time after a failure in which no request starts, which is zero except in an outage.
    gap: Duration,
    /// The time between two requests, if there is a rate limit.
    interval: Option<Duration>,
    /// The time from which the rate limit and the gap permit the next request.
    next_at: Instant,
    /// No request starts before this time.
    blocked_until: Instant,
    /// The number of probes that have failed in a row.
    outages: u32,
    /// The start of the current sample, and the successes in it.
    sample: (Instant, u32),
    prefetch: u32,
}

impl Pace {
    pub(super) fn new(concurrency: u32, rate: Option<u32>, now: Instant) -> Self {
        Self {
            window: concurrency,
            window_max: concurrency,
            halved_at: now,
            grows_at: now,
            gap: Duration::ZERO,
            interval: rate.map(|rate| Duration::from_secs(1) / rate.max(1)),
            next_at: now,
            blocked_until: now,
            outages: 0,
            sample: (now, 0),
            prefetch: 0,
        }
    }

    pub(super) fn window(&self) -> u32 {
        self.window
    }

    pub(super) fn is_serial(&self) -> bool {
        self.window_max == 1
    }

    /// Returns the time between two requests, which is zero without a rate limit or an outage.
    pub(super) fn interval(&self) -> Duration {
        self.interval.unwrap_or_default().max(self.gap)
    }

    pub(super) fn is_blocked(&self, now: Instant) -> bool {
        now < self.blocked_until
    }

    /// Returns the number of requests that may start now.
    pub(super) fn slots(&self, running: u32, now: Instant) -> u32 {
        if self.wake_at(now).is_some() {
            return 0;
        }
        let free = self.window.saturating_sub(running);
        let Some(interval) = self.interval else { return free };
        let saved = (now - self.next_at).min(RATE_SLACK).as_nanos() / interval.as_nanos().max(1);
        free.min(u32::try_from(saved + 1).unwrap_or(u32::MAX))
    }

    /// Returns the time at which a wait for the rate limit or the endpoint ends.
    pub(super) fn wake_at(&self, now: Instant) -> Option<Instant> {
        Some(self.blocked_until.max(self.next_at)).filter(|at| *at > now)
    }

    /// Returns how many messages may wait in addition to the requests. Only a webhook that sends
    /// them within milliseconds has any, so that a slow one withholds nothing from other consumers.
    pub(super) fn prefetch(&mut self, now: Instant) -> u32 {
        let (start, successes) = self.sample;
        if now - start >= SAMPLE_TIME {
            let count = (PREFETCH_TIME * successes).as_nanos() / (now - start).as_nanos();
            self.prefetch = u32::try_from(count).unwrap_or(u32::MAX).min(PREFETCH_MAX);
            self.sample = (now, 0);
        }
        if self.interval.is_some() || self.is_blocked(now) { 0 } else { self.prefetch }
    }

    pub(super) fn started(&mut self, now: Instant) {
        if let Some(interval) = self.interval {
            self.next_at = self.next_at.max(now.checked_sub(RATE_SLACK).unwrap_or(now)) + interval;
        }
    }

    /// Grows the window over time, so that slow messages cannot hold a small one after an outage.
    pub(super) fn grow(&mut self, now: Instant) {
        if now >= self.grows_at.max(self.blocked_until + GROW_EVERY) {
            (self.window, self.grows_at) = (self.window_max.min(self.window + 1), now + GROW_EVERY);
        }
    }

    /// Postpones that growth after a request, because a slow one may indicate too much load.
    pub(super) fn hold(&mut self, took: Duration, now: Instant) {
        self.grows_at = self.grows_at.max(now + GROW_EVERY.max(took * 2));
    }

    /// Leaves a growing gap after a failure during an outage.
    pub(super) fn slow_down(&mut self, now: Instant) {
        self.gap = (self.gap + OUTAGE_GAPS.0).min(OUTAGE_GAPS.1);
        self.next_at = self.next_at.max(now + self.gap);
    }

    pub(super) fn succeeded(&mut self) {
        self.gap = Duration::ZERO;
        (self.window, self.outages) = (self.window_max.min(self.window + 1), 0);
        self.sample.1 = self.sample.1.saturating_add(1);
    }

    /// Halves the window. Concurrent requests fail together, which counts once.
    pub(super) fn failed(&mut self, started: Instant, now: Instant) {
        if started >= self.halved_at {
            (self.window, self.halved_at) = ((self.window / 2).max(1), now);
        }
        self.outages = 0;
        // The hold must last until the next timeout, which is the only sign of too much load.
        self.hold((now - started) * 5, now);
    }

    /// Waits for the given time, or else with backoff. Returns the end of the wait.
    pub(super) fn throttled(&mut self, wait: Option<Duration>, now: Instant) -> Instant {
        self.outages = self.outages.saturating_add(u32::from(!self.is_blocked(now)));
        let backoff = jitter((THROTTLE_STEP * self.outages).clamp(PROBE_DELAYS.0, PROBE_DELAYS.1));
        self.blocked_until = self.blocked_until.max(now + wait.unwrap_or(backoff));
        let floor = if wait.is_some() && self.outages > 1 { ROUND } else { 1 };
        self.window = (self.window / 2).max(floor).min(self.window_max);
        self.blocked_until
    }

    /// Waits with backoff, and then starts with a single probe.
    pub(super) fn unreachable(&mut self, now: Instant) {
        if !self.is_blocked(now) {
            self.outages = self.outages.saturating_add(1);
            self.blocked_until = now + probe_delay(self.outages);
        }
        (self.window, self.grows_at) = (1, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_failure_halves_the_window_and_a_success_adds_one() {
        let mut pace = Pace::new(8, None, clock::now());
        let windows = "sffffsssssssss".chars().map(|event| {
            if event == 's' {
                pace.succeeded();
            } else {
                pace.failed(clock::now(), clock::now());
            }
            pace.window()
        });
        assert_eq!(windows.collect::<Vec<_>>(), [8, 4, 2, 1, 1, 2, 3, 4, 5, 6, 7, 8, 8, 8]);
    }

    #[test]
    fn an_outage_allows_one_probe_at_a_time_with_backoff() {
        let mut now = clock::now();
        let mut pace = Pace::new(8, None, now);
        let fail = |pace: &mut Pace, now| {
            pace.unreachable(now);
            pace.blocked_until - now
        };
        for full_ms in [100, 200, 400, 800, 1600, 3200, 6400, 10_000, 10_000] {
            let wait = fail(&mut pace, now);
            assert!((MS * full_ms / 2..=MS * full_ms).contains(&wait), "{wait:?}");
            assert_eq!((fail(&mut pace, now), pace.slots(0, now)), (wait, 0));
            now += wait;
            assert_eq!((pace.slots(0, now), pace.slots(1, now)), (1, 0));
        }
        pace.succeeded();
        assert!(fail(&mut pace, now) <= MS * 100);
    }

    #[test]
    fn a_success_does_not_shorten_a_wait_that_the_endpoint_requested() {
        let now = clock::now();
        let mut pace = Pace::new(8, None, now);
        pace.throttled(Some(MS * 5000), now);
        pace.throttled(Some(MS * 1000), now);
        pace.succeeded();
        assert_eq!([4999, 5000].map(|ms| pace.slots(0, now + MS * ms)), [0, 3]);
    }

    #[test]
    fn the_rate_holds_with_a_coarse_timer_and_after_an_idle_hour() {
        for rate in [1, 7, 1000, 50_000] {
            let start = clock::now();
            let (mut pace, mut sent) = (Pace::new(1024, Some(rate), start), 0);
            for ms in (0..9990).step_by(3) {
                let now = start + Duration::from_hours(1) + MS * ms;
                for _ in 0..pace.slots(0, now) {
                    pace.started(now);
                    sent += 1;
                }
            }
            assert!((rate * 99 / 10..=rate * 10).contains(&sent), "{sent} at {rate}");
        }
    }

    #[test]
    fn only_a_fast_webhook_prefetches() {
        let start = clock::now();
        let mut pace = Pace::new(8, None, start);
        (0..1000).for_each(|_| pace.succeeded());
        assert_eq!(pace.prefetch(start + MS * 100), 100);
        (0..9).for_each(|_| pace.succeeded());
        assert_eq!(pace.prefetch(start + MS * 200), 0);
    }

    #[test]
    fn the_retry_delay_doubles_up_to_five_minutes() {
        for (attempt, full_s) in [(1, 1), (2, 2), (9, 256), (10, 300), (u32::MAX, 300)] {
            let full = Duration::from_secs(full_s);
            assert!((full / 2..=full).contains(&retry_delay(attempt)));
        }
    }
}
