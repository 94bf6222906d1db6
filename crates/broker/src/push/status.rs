//! The volatile state of a push subscription, which the sender reports.

use super::{RESPONSE_TEXT_BYTES_MAX, RESPONSES_MAX};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use strum::{IntoStaticStr, VariantArray};

/// The number of bytes that are kept of the description of a state.
const DETAIL_BYTES_MAX: usize = 1024;

/// The state of a push subscription. More variants may be added in later releases.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case")]
#[non_exhaustive]
pub enum PushState {
    /// The sender has not reported yet.
    #[default]
    Starting,
    /// The subscription consumes its queue or, for dial-back, is connected.
    Active,
    /// A user or a 410 response paused the subscription. The sender need not report this.
    Paused,
    /// The endpoint asked the broker to wait, with 429 or `Retry-After`.
    Throttled,
    /// The broker cannot connect, and keeps trying.
    Unreachable,
    /// The allowlist does not permit the URL.
    Denied,
    /// The owner no longer exists, or may not consume the queue.
    Unauthorized,
    /// The queue does not exist.
    NoQueue,
    /// No sender is registered. The sender need not report this.
    Stopped,
}

impl PushState {
    /// All variants.
    pub const ALL: &'static [Self] = Self::VARIANTS;

    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The result of a request or connection attempt. More variants may be added in later releases.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case")]
#[non_exhaustive]
pub enum PushOutcome {
    /// The status was 2xx, or a dial-back connection was established.
    Delivered,
    /// The status was an error or a redirect, or the request timed out. The message was nacked.
    Failed,
    /// The response had a `Courant-Reject` header.
    Rejected,
    /// The status was 429, or 503 with `Retry-After`.
    Throttled,
    /// The status was 410.
    Gone,
    /// The broker could not connect.
    Unreachable,
}

impl PushOutcome {
    /// All variants.
    pub const ALL: &'static [Self] = Self::VARIANTS;

    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A response of the endpoint, or the failure to get one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PushResponse {
    /// The result.
    pub outcome: PushOutcome,
    /// The time of the response, in milliseconds since 1970.
    pub at_ms: u64,
    /// The HTTP status, if a response arrived.
    pub status: Option<u16>,
    /// The duration of the request, in milliseconds.
    pub duration_ms: u64,
    /// The start of the body, the reason of a rejection, or a description of the failure. This is
    /// untrusted text. The broker shortens it and replaces control characters.
    pub text: String,
}

impl PushResponse {
    /// Returns a response without a status, duration or text.
    pub fn new(outcome: PushOutcome, at_ms: u64) -> Self {
        Self { outcome, at_ms, status: None, duration_ms: 0, text: String::new() }
    }

    /// Makes the text short and safe to print.
    pub(crate) fn cleaned(mut self) -> Self {
        self.text = printable(&self.text, RESPONSE_TEXT_BYTES_MAX);
        self
    }
}

/// The number of requests by outcome, since the broker started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushCounts([u64; PushOutcome::ALL.len()]);

impl PushCounts {
    /// Returns the number of requests with this outcome.
    pub fn of(&self, outcome: PushOutcome) -> u64 {
        self.0[outcome as usize]
    }
}

/// The state, counters and latest responses of one subscription.
#[derive(Debug, Default)]
pub struct PushStatus {
    reported: Mutex<Reported>,
    in_flight: AtomicU32,
    concurrency: AtomicU32,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Reported {
    pub(crate) state: PushState,
    pub(crate) detail: String,
    pub(crate) counts: PushCounts,
    /// The newest is first.
    pub(crate) responses: VecDeque<PushResponse>,
    /// Kept separately, because successes soon displace it from `responses`.
    pub(crate) last_failure: Option<PushResponse>,
}

impl PushStatus {
    /// Sets the state. `detail` gives the cause and the fix, or is empty. It must not contain the
    /// text of a response, or the URL's path or query.
    pub fn set_state(&self, state: PushState, detail: &str) {
        let detail = printable(detail, DETAIL_BYTES_MAX);
        let mut reported = self.lock();
        (reported.state, reported.detail) = (state, detail);
    }

    /// Counts a response, and keeps it among the latest. This does not allocate if the text is
    /// empty, so it can be called for every request.
    pub fn record(&self, response: PushResponse) {
        let response = response.cleaned();
        let mut reported = self.lock();
        reported.counts.0[response.outcome as usize] += 1;
        if response.outcome != PushOutcome::Delivered {
            reported.last_failure = Some(response.clone());
        }
        reported.responses.truncate(RESPONSES_MAX - 1);
        reported.responses.push_front(response);
    }

    /// Sets the number of requests in flight, and the current adaptive limit on that number.
    pub fn set_load(&self, in_flight: u32, concurrency: u32) {
        self.in_flight.store(in_flight, Ordering::Relaxed);
        self.concurrency.store(concurrency, Ordering::Relaxed);
    }

    pub(crate) fn forget_responses(&self) {
        let mut reported = self.lock();
        (reported.responses, reported.last_failure) = (VecDeque::new(), None);
    }

    /// Returns the values of [`Self::set_load`].
    pub(crate) fn load(&self) -> (u32, u32) {
        (self.in_flight.load(Ordering::Relaxed), self.concurrency.load(Ordering::Relaxed))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Reported> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns up to `bytes_max` bytes of `text`, with a space for each character that could control a
/// terminal or reorder a line.
pub(crate) fn printable(text: &str, bytes_max: usize) -> String {
    let is_unsafe = |c: char| {
        c.is_control()
            || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}')
            || matches!(c, '\u{2066}'..='\u{2069}')
    };
    let start = text.char_indices().take_while(|(at, c)| at + c.len_utf8() <= bytes_max);
    let mut safe: String = start.map(|(_, c)| if is_unsafe(c) { ' ' } else { c }).collect();
    safe.truncate(safe.trim_end().len());
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_responses_and_the_last_failure_are_kept() {
        let status = PushStatus::default();
        status.record(PushResponse::new(PushOutcome::Failed, 0));
        for at_ms in 1..=100 {
            status.record(PushResponse::new(PushOutcome::Delivered, at_ms));
        }
        let reported = status.lock();
        let times: Vec<_> = reported.responses.iter().map(|it| it.at_ms).collect();
        assert_eq!(times, (91..=100).rev().collect::<Vec<_>>());
        assert_eq!(reported.last_failure.as_ref().map(|it| it.at_ms), Some(0));
        assert_eq!(reported.counts.of(PushOutcome::Delivered), 100);
        assert_eq!(reported.counts.of(PushOutcome::Failed), 1);
    }

    #[test]
    fn untrusted_text_is_short_and_printable() {
        assert_eq!(printable("a\x1b[2J\r\nb\u{202e}c\n", 200), "a [2J  b c");
        assert_eq!(printable("ééé", 5), "éé");
    }
}
