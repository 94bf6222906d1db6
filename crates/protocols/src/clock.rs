//! The only module of this crate that reads the clocks.

use rustls::pki_types::UnixTime;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

pub(crate) fn now() -> Instant {
    Instant::now()
}

/// The moment that is so far ahead.
pub(crate) fn ahead(by: Duration) -> Instant {
    Instant::now() + by
}

/// For how long it has been so.
pub(crate) fn since(start: Instant) -> Duration {
    start.elapsed()
}

/// The time of day, by which certificates are valid.
pub(crate) fn unix_now() -> UnixTime {
    UnixTime::now()
}

/// The same in milliseconds since 1970: what is left until a message expires is told by it.
pub(crate) fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
