//! Tracks the destinations whose rows wait because a queue is full.
//!
//! Queries leave these destinations out, so any number of waiting rows can precede the others. To
//! retry, the relay forgets them all. It then reads each one's lowest rows again, which keeps their
//! order.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The most destinations that a query leaves out. The rows of further ones take up space in pages.
const DESTINATIONS_MAX: usize = 1024;
/// The delay before a retry. It doubles while no blocked destination accepts a message.
const DELAY_MIN: Duration = Duration::from_millis(10);
const DELAY_MAX: Duration = Duration::from_millis(500);

/// A destination that has no capacity for its next row.
#[derive(Debug)]
pub(super) struct Full {
    pub(super) destination: String,
    pub(super) reason: String,
    /// Whether it accepted earlier rows of the same page.
    pub(super) has_moved: bool,
}

#[derive(Debug, smart_default::SmartDefault)]
pub(super) struct Blocked {
    reasons: BTreeMap<String, String>,
    #[default(DELAY_MIN)]
    delay: Duration,
    /// Whether a blocked destination has accepted a message since the last retry.
    has_moved: bool,
    /// It is `None` until a page has found no further blocked destination. An earlier retry could
    /// keep the relay from ever reaching the rows that follow.
    retry_at: Option<Instant>,
}

impl Blocked {
    /// Returns the reason why each destination is blocked.
    pub(super) fn reasons(&self) -> &BTreeMap<String, String> {
        &self.reasons
    }

    /// Records the outcome of a page. Returns true if it has blocked a further destination.
    pub(super) fn add(&mut self, full: Vec<Full>) -> bool {
        let before = self.reasons.len();
        for Full { destination, reason, has_moved } in full {
            self.has_moved |= has_moved;
            if self.reasons.len() < DESTINATIONS_MAX {
                self.reasons.insert(destination, reason);
            }
        }
        let has_grown = self.reasons.len() > before;
        if has_grown {
            self.retry_at = None;
        } else if self.reasons.is_empty() {
            self.delay = DELAY_MIN;
        } else if self.retry_at.is_none() {
            self.delay = if self.has_moved { DELAY_MIN } else { DELAY_MAX.min(self.delay * 2) };
            self.retry_at = Some(Instant::now() + self.delay);
        }
        has_grown
    }

    pub(super) fn retry_if_due(&mut self) {
        if self.until_retry().is_zero() {
            self.reasons.clear();
            (self.has_moved, self.retry_at) = (false, None);
        }
    }

    pub(super) fn until_retry(&self) -> Duration {
        self.retry_at.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()))
    }
}
