//! What an embedding program or the server may choose.

pub(crate) mod quota;
#[cfg(feature = "testing")]
pub(crate) mod testing;

use crate::limits::{CHUNK_BYTES_MAX, OUTBOXES_BYTES_MAX, TRANSIENT_BYTES_MAX};
use crate::memory::default_or_part;
use courant_storage::limits::{CACHE_BYTES_MAX, IN_FLIGHT_BYTES_MAX, SEGMENT_BYTES};
use quota::Limits;

/// Options of a broker. All have safe defaults.
#[derive(Debug, Clone)]
pub struct Options {
    /// Bytes of the log's tail that are kept in memory to serve bodies from.
    pub cache_bytes_max: usize,
    /// Bytes that may wait for their commit before publishers wait.
    pub in_flight_bytes_max: usize,
    /// Bytes that may wait for all clients together before each may have only a little.
    pub outboxes_bytes_max: usize,
    /// Bytes of transient messages before more are refused.
    pub transient_bytes_max: usize,
    /// Bytes that long queues take in memory; the rest of them stays on disk.
    pub chunk_bytes_max: u64,
    /// Size of a segment of the log.
    pub segment_bytes: u64,
    /// Caps and quotas, which [`Broker::set_limits`](crate::Broker::set_limits) changes.
    pub limits: Limits,
    /// Switches for tests.
    #[cfg(feature = "testing")]
    pub testing: crate::options::testing::Testing,
}

impl Default for Options {
    fn default() -> Self {
        // Together they are less than all that a broker may take.
        let size = |default: usize, part| {
            usize::try_from(default_or_part(default as u64, part)).unwrap_or(default)
        };
        Self {
            cache_bytes_max: size(CACHE_BYTES_MAX, 8),
            in_flight_bytes_max: size(IN_FLIGHT_BYTES_MAX, 16),
            outboxes_bytes_max: size(OUTBOXES_BYTES_MAX, 8),
            transient_bytes_max: size(TRANSIENT_BYTES_MAX, 2),
            chunk_bytes_max: default_or_part(CHUNK_BYTES_MAX, 8),
            segment_bytes: SEGMENT_BYTES,
            limits: Limits::default(),
            #[cfg(feature = "testing")]
            testing: crate::options::testing::Testing::default(),
        }
    }
}
