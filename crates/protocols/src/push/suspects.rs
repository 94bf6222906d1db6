//! Tells a webhook's bad messages from a bad endpoint, and keeps them from holding up the others.
//!
//! A *suspect* is a message that has been sent before. The queue delivers it ahead of new ones, so
//! while suspects fail, they get only half of the webhook's capacity. The others are snoozed.
//!
//! A request to wait or to stop is a *strike* against its message. It applies to the endpoint,
//! unless it is repeated while new messages succeed. A failure applies to its message, unless
//! many messages fail in a row, which is an *outage*.

use super::inbox::Attempt;
use super::outcome::Outcome;
use super::pace::{Pace, jitter, one_in, retry_delay};
use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// Suspects are limited once failed requests have taken this long since one of them succeeded.
const WASTED_MAX: Duration = Duration::from_millis(250);
/// The range of the time between the turns of two snoozed suspects.
const STEPS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
const SNOOZE_MAX: Duration = Duration::from_mins(1);
/// The longest time for which new messages go first after a wait.
const HEAD_START: Duration = Duration::from_secs(1);
/// After this many waits, suspects go first at random, so that a quota does not starve them.
const TURNS_FROM: u32 = 8;
/// The number of strikes, and of successes of new messages in a row, that blame a message.
const EVIDENCE: u32 = 3;
/// The number of 410 responses in a row after which no further message is tried.
const GONE_MAX: usize = 32;
/// The time for which a success after another message's strike shows that the endpoint exists.
const PATIENCE: Duration = Duration::from_mins(5);
const STRUCK_MAX: usize = 4096;
/// The number of different messages that can fail in a row before it is an outage.
const FAILING_MAX: usize = 8;
/// An outage costs one attempt in this time, because all remaining messages may really be bad.
const CHARGE_EVERY: Duration = Duration::from_secs(10);

/// The cause of a strike.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Blame {
    Endpoint,
    /// New messages succeed, but there is too little evidence to count an attempt.
    Unproven,
    Message,
}

/// The failures since the last success.
#[derive(Default)]
pub(super) struct Outage {
    /// The sequence numbers of the first messages that have failed.
    failing: Vec<u64>,
    /// The highest sequence number that has failed during the outage.
    through: Option<u64>,
    charged_at: Option<Instant>,
}

impl Outage {
    /// Records a failure. Returns true if it is part of an outage.
    pub(super) fn failed(&mut self, seq: u64) -> bool {
        if self.failing.len() <= FAILING_MAX && !self.failing.contains(&seq) {
            self.failing.push(seq);
        }
        self.through = self.through.max((self.failing.len() > FAILING_MAX).then_some(seq));
        self.through.is_some()
    }

    /// Returns true if a failure during the outage uses an attempt.
    pub(super) fn charges(&mut self, now: Instant) -> bool {
        let is_due = now - *self.charged_at.get_or_insert(now) >= CHARGE_EVERY;
        self.charged_at = self.charged_at.max(is_due.then_some(now));
        is_due
    }
}

#[derive(Default)]
pub(super) struct Suspects {
    pub(super) outage: Outage,
    /// The number of strikes and the time of the first one, by sequence number.
    struck: HashMap<u64, (u32, Instant)>,
    /// The latest start of a successful request.
    success_at: Option<Instant>,
    /// The number of new messages that have succeeded in a row.
    streak: u32,
    /// The time of the latest first strike.
    struck_at: Option<Instant>,
    /// The number of waits since a message with strikes has succeeded.
    waits: u32,
    /// The number of messages in a row that have received 410.
    gone: usize,
    /// Whether the subscription has been resumed, and no message has succeeded since.
    is_resumed: bool,
    wasted: Duration,
    step: Duration,
    /// No suspect is sent before this time.
    rest_until: Option<Instant>,
    /// The time at which the last snoozed suspect returns.
    last_turn: Option<Instant>,
}

impl Suspects {
    /// Tries more messages before the next pause, since those that caused the last one come first.
    pub(super) fn resumed(&mut self) {
        self.is_resumed = true;
    }

    pub(super) fn contains(&self, attempt: Attempt) -> bool {
        attempt.number > 1
            || self.strikes(attempt) > 0
            || self.outage.through >= Some(attempt.handle.seq)
    }

    pub(super) fn backoff(&self, attempt: Attempt) -> Duration {
        retry_delay(self.strikes(attempt))
    }

    fn strikes(&self, attempt: Attempt) -> u32 {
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

    /// Counts a strike if the outcome is one, and returns its cause.
    pub(super) fn strike(&mut self, attempt: Attempt, outcome: &Outcome, now: Instant) -> Blame {
        if !matches!(outcome, Outcome::Throttled(_) | Outcome::Gone) {
            return Blame::Unproven;
        }
        if self.struck.len() >= STRUCK_MAX {
            self.struck.clear();
        }
        let (strikes, first_at) = self.struck.entry(attempt.handle.seq).or_insert((0, now));
        *strikes = strikes.saturating_add(1);
        if *strikes == 1 {
            (self.streak, self.struck_at) = (0, Some(now));
            self.gone += usize::from(*outcome == Outcome::Gone);
        }
        match (*strikes).min(self.streak) {
            evidence if evidence == 0 || self.success_at < Some(*first_at) => Blame::Endpoint,
            EVIDENCE.. => Blame::Message,
            _ => Blame::Unproven,
        }
    }

    /// Returns true if a 410 response applies to the endpoint, since no other message succeeds.
    pub(super) fn is_gone(&self, attempt: Attempt, ran: Range<Instant>, has_others: bool) -> bool {
        let Range { start, end: now } = ran;
        let counts = |seq: u64, at: Instant| seq == attempt.handle.seq || now - at < PATIENCE;
        let works = || {
            self.struck
                .iter()
                .any(|(seq, (_, at))| counts(*seq, *at) && self.success_at >= Some(*at))
        };
        let has_tried_all = !has_others && self.struck_at.is_none_or(|at| at + HEAD_START <= start);
        self.gone >= if self.is_resumed { STRUCK_MAX } else { GONE_MAX }
            || self.strikes(attempt) >= EVIDENCE && has_tried_all && !works()
    }

    /// Decides which messages go first after a wait. After the first one, the order is kept.
    pub(super) fn throttled(&mut self, until: Instant, is_new: bool, now: Instant) {
        self.waits = self.waits.saturating_add(u32::from(is_new));
        let is_turn = if is_new {
            self.waits == 1 || self.waits > TURNS_FROM && one_in(3)
        } else {
            self.rest_until.is_none()
        };
        // Suspects must be back in the queue when the next wait ends, or they miss their turn.
        let head_start = HEAD_START.min((until - now) / 2);
        self.rest_until = (!is_turn).then_some(until + head_start);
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
            self.waits = 0;
        }
        (self.outage, self.is_resumed) = (Outage::default(), false);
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
    fn an_earlier_bad_message_does_not_keep_a_retired_endpoint_active() {
        let (mut suspects, now) = (Suspects::default(), crate::clock::now());
        suspects.strike(message(1), &Outcome::Gone, now);
        suspects.succeeded(message(2), now);
        for _ in 0..3 {
            suspects.strike(message(3), &Outcome::Gone, now + HEAD_START);
        }
        let is_gone = |time| suspects.is_gone(message(3), now + time..now + time, false);
        assert!(!is_gone(HEAD_START * 3) && is_gone(PATIENCE));
    }
}
