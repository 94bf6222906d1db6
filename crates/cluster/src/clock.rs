//! The only module of this crate that reads the monotonic clock.

use std::time::Duration;

pub(crate) use tokio::time::Instant;

pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns true if `then` is at most `age` in the past.
pub(crate) fn is_within(then: Option<Instant>, age: Duration) -> bool {
    then.is_some_and(|then| then.elapsed() <= age)
}

/// Converts a duration to milliseconds.
pub(crate) fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
