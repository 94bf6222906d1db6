//! Computes the scheduled send time of each message.
//!
//! Message n is due at start + n / rate, regardless of earlier messages. Latency is measured from
//! that time, not from the actual send, so delays in both the sender and the broker are counted.

use std::time::{Duration, Instant};

use crate::clock;

const SECOND_NS: u128 = 1_000_000_000;

/// A steady rate.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    start: Instant,
    /// Messages a second.
    rate: u64,
}

impl Pace {
    /// Begins soon: nobody is late for the first message.
    pub(crate) fn new(rate: u64) -> Pace {
        Pace { start: clock::now() + Duration::from_millis(10), rate: rate.max(1) }
    }

    /// When a message is due.
    pub(crate) fn due(self, number: u64) -> Instant {
        let after = u128::from(number) * SECOND_NS / u128::from(self.rate);
        self.start + Duration::from_nanos(u64::try_from(after).unwrap_or(u64::MAX))
    }

    /// How many messages are due by then.
    pub(crate) fn count(self, now: Instant) -> u64 {
        let Some(passed) = now.checked_duration_since(self.start) else { return 0 };
        let due = passed.as_nanos() * u128::from(self.rate) / SECOND_NS;
        u64::try_from(due).unwrap_or(u64::MAX).saturating_add(1)
    }

    /// Nanoseconds from when a message was due until then.
    pub(crate) fn late_ns(self, number: u64, now: Instant) -> u64 {
        nanoseconds(self.due(number), now)
    }
}

pub(crate) fn nanoseconds(from: Instant, until: Instant) -> u64 {
    u64::try_from(until.saturating_duration_since(from).as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_do_not_drift() {
        let pace = Pace::new(3);
        assert_eq!(pace.due(3), pace.start + Duration::from_secs(1));
        assert_eq!(pace.due(3_000_000), pace.start + Duration::from_secs(1_000_000));
        assert_eq!(pace.count(pace.start), 1);
        assert_eq!(pace.count(pace.due(10) + Duration::from_nanos(1)), 11);
        assert_eq!(pace.late_ns(1, pace.due(1) + Duration::from_nanos(7)), 7);
        assert_eq!(pace.late_ns(1, pace.start), 0);
    }
}
