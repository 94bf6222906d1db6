//! Applies the outcomes of a webhook's requests to its pace and its suspects.

use super::inbox::Attempt;
use super::outcome::Outcome;
use super::pace::{Pace, retry_delay};
use super::suspects::{Blame, Suspects};
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

pub(super) struct Flow {
    pub(super) pace: Pace,
    pub(super) suspects: Suspects,
    /// Whether the subscription must be paused because of 410 responses.
    pub(super) is_gone: bool,
    concurrency: u32,
}

impl Flow {
    pub(super) fn new(concurrency: u32, rate: Option<u32>, now: Instant) -> Self {
        let pace = Pace::new(concurrency, rate, now);
        Self { pace, suspects: Suspects::default(), is_gone: false, concurrency }
    }

    /// Returns the number of requests that may start. `retrying` of those running are suspects.
    pub(super) fn slots(&mut self, running: u32, retrying: u32, now: Instant) -> u32 {
        self.pace.grow(now);
        // One failing suspect does not count toward the window, so that it cannot fill a small one.
        let exempt = u32::from(self.suspects.are_failing() && retrying > 0);
        self.pace.slots(running - exempt, now).min(self.concurrency.saturating_sub(running))
    }

    /// Records the end of a request. Returns a delay if the message must be sent again without
    /// using an attempt. A 429 or 410 for which the message is to blame becomes a failure.
    pub(super) fn finished(
        &mut self,
        attempt: Attempt,
        outcome: &mut Outcome,
        Range { start, end: now }: Range<Instant>,
        has_others: bool,
    ) -> Option<Duration> {
        let Self { pace, suspects, .. } = self;
        let took = now - start;
        let blame = suspects.strike(attempt, outcome, now);
        let excused = match *outcome {
            Outcome::Delivered | Outcome::Rejected => {
                suspects.succeeded(attempt, start);
                pace.succeeded();
                pace.hold(took, now);
                return None;
            }
            Outcome::Stale => return Some(Duration::ZERO),
            Outcome::NotConnected(_) => {
                pace.unreachable(now);
                return Some(Duration::ZERO);
            }
            Outcome::Throttled(wait) if blame == Blame::Endpoint => {
                let is_new = !pace.is_blocked(now);
                suspects.throttled(pace.throttled(wait, now), is_new, now);
                return Some(Duration::ZERO);
            }
            _ if blame == Blame::Message => {
                *outcome = Outcome::Failed;
                None
            }
            Outcome::Throttled(wait) => {
                Some(suspects.backoff(attempt).max(wait.unwrap_or_default()))
            }
            Outcome::Gone if suspects.is_gone(attempt, start..now, has_others) => {
                self.is_gone = true;
                return Some(Duration::ZERO);
            }
            Outcome::Gone => Some(suspects.backoff(attempt)),
            Outcome::Failed => {
                if suspects.failed(attempt, took, pace, now) {
                    pace.failed(start, now);
                }
                let is_outage = suspects.outage.failed(attempt.handle.seq);
                if is_outage {
                    pace.slow_down(now);
                }
                let is_free = is_outage && !suspects.outage.charges(now);
                return is_free.then(|| retry_delay(attempt.number.into()));
            }
        };
        suspects.failed(attempt, took, pace, now);
        excused
    }
}
