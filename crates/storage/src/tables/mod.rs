//! The write-ahead log (WAL) in a database: [`TableStore`] on any implementation of [`Tables`].
//!
//! - [`contract`] defines what a database has to provide.
//! - Formats: `block` (frames in rows), `index` (the position of frames in a segment) and `state`
//!   (the list of segments, the origins, the clock and the flags).
//! - Ownership: `claim` (waiting for the lease) and `link` (renewal, retries and fencing).
//! - Work: `catalog` (the segments), `writer`, `reader` and `reclaim`.
//!
//! The format is specified in `docs/internals/storage-format.md`.

mod block;
mod catalog;
mod claim;
pub mod contract;
#[cfg(any(test, feature = "testing"))]
pub mod double;
mod index;
mod link;
mod reader;
mod reclaim;
mod state;
mod store;
#[cfg(any(test, feature = "testing"))]
pub mod suite;
mod writer;

use std::time::Duration;

use crate::limits;

pub use claim::Waiting;
pub use contract::{BLOB_BYTES_MAX, NO_TABLES, NUMBER_MAX, Owner, Row, Tables, TablesError};
pub use store::TableStore;

/// The default of [`TableOptions::outage_max`].
pub const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// The default of [`TableOptions::lease`].
const LEASE: Duration = Duration::from_secs(10);

/// The options of a [`TableStore`].
#[derive(Debug, Clone, smart_default::SmartDefault)]
pub struct TableOptions {
    /// Whether missing tables are created.
    #[default(true)]
    pub migrate: bool,
    /// Whether to wait for a running owner to stop, instead of failing.
    pub standby: bool,
    /// How long a failed call is retried before the store stops.
    #[default(OUTAGE_MAX)]
    pub outage_max: Duration,
    /// The time without a renewal after which an owner is replaced. The owner renews ten times in
    /// this period. All users of a database must agree on it, so only tests change it.
    #[default(LEASE)]
    pub lease: Duration,
    /// The size of a segment in a large store. A small store uses an eighth of it.
    #[default(limits::SEGMENT_BYTES)]
    pub segment_bytes: u64,
    /// The limit on uncommitted bytes, above which appends are rejected.
    #[default(limits::IN_FLIGHT_BYTES_MAX)]
    pub in_flight_bytes_max: usize,
    /// The memory for the most recent batches. Rows that were read take up to half as much again.
    #[default(limits::CACHE_BYTES_MAX)]
    pub cache_bytes_max: usize,
}

impl TableOptions {
    /// Returns the interval between renewals of the lease.
    fn renewal(&self) -> Duration {
        self.lease / 10
    }
}

/// Converts a length that the limits of this crate keep far below 4 GiB.
fn count(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}
