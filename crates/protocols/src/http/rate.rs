//! Limits the requests per second from one source address.

use courant::access::Source;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

/// Counts the requests of the current second. Clones share their counts.
#[derive(Debug, Clone)]
pub(crate) struct Rate {
    /// 0 means no limit, and disables counting.
    max: u64,
    begun: Instant,
    /// The number of the current second, and the requests of each source in it.
    counts: Arc<Mutex<(u64, HashMap<Source, u64>)>>,
}

impl Rate {
    pub(crate) fn new(max: u64) -> Self {
        Self { max, begun: Instant::now(), counts: Arc::default() }
    }

    /// Counts a request. Returns false if it exceeds the limit.
    pub(crate) fn allows(&self, source: IpAddr) -> bool {
        self.max == 0 || self.count(source, self.begun.elapsed().as_secs()) <= self.max
    }

    fn count(&self, source: IpAddr, second: u64) -> u64 {
        let mut counts = self.counts.lock();
        if counts.0 != second {
            counts.0 = second;
            counts.1.clear();
        }
        let count = counts.1.entry(source.into()).or_default();
        *count += 1;
        *count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_counted_per_source_and_second() {
        let (rate, one, other) = (Rate::new(2), [10, 0, 0, 1].into(), [10, 0, 0, 2].into());
        let counts = [(one, 0), (one, 0), (other, 0), (one, 1), (one, 1)];
        assert_eq!(counts.map(|(source, second)| rate.count(source, second)), [1, 2, 1, 1, 2]);
    }
}
