//! The options that an embedding application or the server passes to the broker.

pub(crate) mod quota;
#[cfg(feature = "testing")]
pub(crate) mod testing;

use crate::clock::Clocks;
use crate::limits::{CHUNK_BYTES_MAX, OUTBOXES_BYTES_MAX, TRANSIENT_BYTES_MAX};
use crate::memory::default_or_part;
use courant_storage::WalOptions;
use courant_storage::limits::{CACHE_BYTES_MAX, IN_FLIGHT_BYTES_MAX, SEGMENT_BYTES};
use quota::Limits;

/// The options of a broker. All have safe defaults.
#[derive(Debug, Clone)]
pub struct Options {
    /// The bytes at the end of the write-ahead log (WAL) that are cached to serve message bodies.
    pub cache_bytes_max: usize,
    /// The limit on uncommitted bytes, above which publishers wait.
    pub in_flight_bytes_max: usize,
    /// The limit on the bytes buffered for all clients. Above it, each gets only a small buffer.
    pub outboxes_bytes_max: usize,
    /// The limit on the bytes of transient messages, above which more are rejected.
    pub transient_bytes_max: usize,
    /// The limit on the memory used by the entries of long queues. The rest stay on disk.
    pub chunk_bytes_max: u64,
    /// The size of a WAL segment, in bytes.
    pub segment_bytes: u64,
    /// Limits and quotas, which [`Broker::set_limits`](crate::Broker::set_limits) can change later.
    pub limits: Limits,
    /// Options for tests.
    #[cfg(feature = "testing")]
    pub testing: crate::options::testing::Testing,
}

impl Options {
    /// Returns the options of the write-ahead log.
    pub(crate) fn wal(&self) -> WalOptions {
        let wal = WalOptions {
            segment_bytes: self.segment_bytes,
            in_flight_bytes_max: self.in_flight_bytes_max,
            cache_bytes_max: self.cache_bytes_max,
            ..WalOptions::default()
        };
        #[cfg(feature = "testing")]
        let wal = self.testing.choose(wal);
        wal
    }

    /// Returns the system clocks, or those of a test.
    #[cfg_attr(not(feature = "testing"), expect(clippy::unused_self, reason = "tests set them"))]
    pub(crate) fn clocks(&self) -> Clocks {
        #[cfg(feature = "testing")]
        if let Some(clocks) = self.testing.clocks {
            return clocks;
        }
        Clocks::of_machine()
    }
}

impl Default for Options {
    fn default() -> Self {
        // The sum of these sizes is less than the broker's share of memory.
        let size = |default: usize, part| {
            usize::try_from(default_or_part(default as u64, part)).unwrap_or(default)
        };
        Self {
            cache_bytes_max: size(CACHE_BYTES_MAX, 32),
            in_flight_bytes_max: size(IN_FLIGHT_BYTES_MAX, 64),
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
