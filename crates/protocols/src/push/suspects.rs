//! Tells a webhook's bad messages from a bad endpoint, and keeps them from holding up the others.
//!
//! A *suspect* is a message that has been sent before. The queue delivers it ahead of new ones, so
//! while suspects fail, they get only half of the webhook's capacity. The others are snoozed.
//!
//! A request to wait or to stop is a *strike* against its message. It applies to the endpoint,
//! unless the message collects several while new messages succeed.

use super::inbox::Attempt;
use super::outcome::Outcome;
use super::pace::{Pace, jitter};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// Suspects are limited once failed requests have taken this long since one of them succeeded.
const WASTED_MAX: Duration = Duration::from_millis(250);
/// The range of the time between the turns of two snoozed suspects.
const STEPS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
const SNOOZE_MAX: Duration = Duration::from_mins(1);
/// The time for which new messages go first after the wait that a repeated strike has caused.
const HEAD_START: Duration = Duration::from_secs(1);
/// The number of strikes, and of successes of new messages in a row, that blame a message.
const EVIDENCE: u32 = 3;
/// The number of 410 responses in a row after which no further message is tried.
const GONE_MAX: u32 = 32;
/// The longest wait for evidence. None can come if the other messages have the same ordering key.
const PATIENCE: Duration = Duration::from_mins(5);
const STRUCK_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Suspects {
    /// The number of strikes and the time of the first one, by sequence number.
    struck: HashMap<u64, (u32, Instant)>,
    /// The latest start of a successful request.
    success_at: Option<Instant>,
    /// The number of new messages that have succeeded in a row.
    streak: u32,
    gone: u32,
    wasted: Duration,
    step: Duration,
    /// No suspect is sent before this time.
    rest_until: Option<Instant>,
    /// The time at which the last snoozed suspect returns.
    last_turn: Option<Instant>,
}

impl Suspects {
    pub(super) fn contains(&self, attempt: Attempt) -> bool {
        attempt.number > 1 || self.strikes(attempt) > 0
    }

    pub(super) fn strikes(&self, attempt: Attempt) -> u32 {
        self.struck.get(&attempt.handle.seq).map_or(0, |it| it.0)
    }

    pub(super) fn are_failing(&self) -> bool {
        self.wasted >= WASTED_MAX
    }

    /// Returns the time for which a suspect must be snoozed, if `running` others are being sent.
    pub(super) fn delay(&mut self, running: u32, pace: &Pace, now: Instant) -> Option<Duration> {
        let is_full = self.are_failing() && running >= (pace.window() / 2).max(1);
        if !is_full && self.rest_until <= Some(now) {
            return None;
        }
        // Each gets its own turn, which limits how often messages are read only to be snoozed.
        let wait =
            self.last_turn.max(self.rest_until).unwrap_or(now).saturating_duration_since(now);
        if wait >= SNOOZE_MAX {
            return Some(jitter(SNOOZE_MAX));
        }
        let delay = wait + jitter(self.step.max(STEPS.0));
        self.last_turn = Some(now + delay);
        Some(delay)
    }

    /// Counts a strike. Returns true if the message is to blame for it.
    pub(super) fn blames(&mut self, attempt: Attempt, outcome: &Outcome, now: Instant) -> bool {
        if !matches!(outcome, Outcome::Throttled(_) | Outcome::Gone) {
            return false;
        }
        if self.struck.len() >= STRUCK_MAX {
            self.struck.clear();
        }
        let (strikes, first_at) = self.struck.entry(attempt.handle.seq).or_insert((0, now));
        *strikes = strikes.saturating_add(1);
        if *strikes == 1 {
            self.streak = 0;
            self.gone += u32::from(*outcome == Outcome::Gone);
        }
        (*strikes).min(self.streak) >= EVIDENCE && self.success_at >= Some(*first_at)
            || *outcome == Outcome::Throttled(None) && now - *first_at >= PATIENCE
    }

    /// Returns true if a 410 response applies to the endpoint, since no other message succeeds.
    pub(super) fn is_gone(&self, attempt: Attempt, has_requests: bool, now: Instant) -> bool {
        let counts = |seq: u64, at: Instant| seq == attempt.handle.seq || now - at < PATIENCE;
        let works = || {
            self.struck
                .iter()
                .any(|(seq, (_, at))| counts(*seq, *at) && self.success_at >= Some(*at))
        };
        self.gone >= GONE_MAX || self.strikes(attempt) >= EVIDENCE && !has_requests && !works()
    }

    pub(super) fn throttled(&mut self, attempt: Attempt, until: Instant) {
        if self.strikes(attempt) > 1 {
            self.rest_until = self.rest_until.max(Some(until + HEAD_START));
        }
    }

    pub(super) fn succeeded(&mut self, attempt: Attempt, started: Instant) {
        (self.success_at, self.gone) = (self.success_at.max(Some(started)), 0);
        if self.contains(attempt) {
            (self.wasted, self.rest_until, self.last_turn) = (Duration::ZERO, None, None);
        } else {
            self.streak = self.streak.saturating_add(1);
        }
        if self.strikes(attempt) > 0 {
            // The endpoint did need a pause, so the other strikes prove nothing.
            self.struck.clear();
        }
    }

    /// Records a failed attempt. Returns true if the endpoint may be to blame for it.
    pub(super) fn failed(
        &mut self,
        attempt: Attempt,
        took: Duration,
        pace: &Pace,
        now: Instant,
    ) -> bool {
        let (is_suspect, two_turns) = (self.contains(attempt), pace.interval() * 2);
        self.wasted = self.wasted.saturating_add(took.max(two_turns));
        self.step = (took / pace.window()).clamp(STEPS.0, STEPS.1).max(two_turns);
        let rest = match (is_suspect, pace.is_serial()) {
            // A single slot can only be shared in time.
            (true, true) => took.max(self.step),
            (false, false) => Duration::ZERO,
            _ => self.step,
        };
        self.rest_until = self.rest_until.max(self.are_failing().then_some(now + rest));
        if !is_suspect {
            self.streak = 0;
        }
        self.streak == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use courant::{Handle, Lease};

    fn message(seq: u64) -> Attempt {
        Attempt { handle: Handle { seq, lease: Lease::NONE }, number: 1 }
    }

    #[test]
    fn a_message_is_not_throttled_forever_without_retry_after() {
        let (mut suspects, now) = (Suspects::default(), crate::clock::now());
        let mut blames = |wait, at| suspects.blames(message(1), &Outcome::Throttled(wait), at);
        assert!((0..9).all(|_| !blames(None, now)));
        assert!(!blames(Some(HEAD_START), now + PATIENCE) && blames(None, now + PATIENCE));
    }

    #[test]
    fn an_earlier_bad_message_does_not_keep_a_retired_endpoint_active() {
        let (mut suspects, now) = (Suspects::default(), crate::clock::now());
        suspects.blames(message(1), &Outcome::Gone, now);
        suspects.succeeded(message(2), now);
        assert!((0..3).all(|_| !suspects.blames(message(3), &Outcome::Gone, now + HEAD_START)));
        let is_gone = |time| suspects.is_gone(message(3), false, now + time);
        assert!(!is_gone(HEAD_START) && is_gone(PATIENCE));
    }
}
