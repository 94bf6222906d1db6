//! The only module of this crate that reads the clocks.

use rustls::pki_types::UnixTime;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) use courant::wall_ms;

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
