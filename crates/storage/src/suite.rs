//! The conformance tests that every store must pass. Cases return an error instead of panicking, so
//! that a test can assert that they detect an injected defect.
//!
//! A new implementation needs only a [`Harness`], not new tests. [`power`], [`rot`] and [`decay`]
//! test a [`Wal`](crate::Wal) on a simulated disk.

mod cases;
pub mod decay;
mod history;
pub mod power;
pub mod rot;
mod watch;
mod work;

use std::sync::Arc;

use crate::store::Store;

pub use watch::Watch;

/// A case that did not hold.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{case}: {what}")]
pub struct Failure {
    /// The case, with its seed if it has one.
    pub case: String,
    /// What was seen.
    pub what: String,
}

/// A place for one store, which can be opened again and again on the same contents.
pub trait Harness {
    /// Opens the store; the one from before was closed.
    fn open(&mut self) -> Result<Arc<dyn Store>, String>;

    /// Bytes in flight at which the store refuses.
    fn in_flight_bytes_max(&self) -> usize;
}

/// The seed to be used instead of all others, from `COURANT_SEED`.
#[must_use]
pub fn seed_from_environment() -> Option<u64> {
    std::env::var("COURANT_SEED").ok()?.parse().ok()
}

/// Returns `SOAK_SEED`. When it is set, tests run at full size and derive their seeds from it.
#[must_use]
pub fn soak_seed() -> Option<u64> {
    let text = std::env::var("SOAK_SEED").ok()?;
    Some(text.parse().expect("SOAK_SEED must be an unsigned 64-bit integer"))
}

/// Returns the seeds of a campaign: `short` fixed seeds, or `full` seeds derived from `SOAK_SEED`.
/// `COURANT_RUNS` runs that many times `full` seeds, and `COURANT_SEED` selects a single seed.
#[must_use]
pub fn seeds(short: u64, full: u64) -> std::ops::Range<u64> {
    if let Some(seed) = seed_from_environment() {
        return seed..seed + 1;
    }
    let runs = std::env::var("COURANT_RUNS").ok().and_then(|runs| runs.parse::<u64>().ok());
    let count = runs.or(soak_seed().map(|_| 1)).map_or(short, |runs| runs * full);
    // Halving the seed keeps the end of the range from overflowing.
    let first = soak_seed().unwrap_or(0) / 2;
    first..first + count
}

/// Runs every case, each on a fresh harness; stops at the first that does not hold.
pub fn run_all(fresh: &dyn Fn() -> Box<dyn Harness>) -> Result<(), Failure> {
    for (case, run) in cases::CASES {
        run(&mut *fresh()).map_err(|what| Failure { case: (*case).to_owned(), what })?;
    }
    Ok(())
}

/// Ends a case unless a condition holds.
macro_rules! ensure {
    ($condition:expr, $($what:tt)+) => {
        if !$condition {
            return Err(format!($($what)+));
        }
    };
}
pub(crate) use ensure;
