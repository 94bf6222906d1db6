//! A histogram of durations with fixed buckets.

/// The upper bounds of the buckets, in microseconds.
const BOUNDS_US: [u64; 20] = [
    100,
    250,
    500,
    1_000,
    2_500,
    5_000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    10_000_000,
    60_000_000,
    300_000_000,
    1_800_000_000,
    3_600_000_000,
    86_400_000_000,
];

/// The distribution of a duration since the broker started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram {
    /// One count for each bound, and one for everything above the last.
    counts: [u64; BOUNDS_US.len() + 1],
    sum_us: u64,
}

impl Histogram {
    /// Adds `count` observations of the same duration.
    #[inline]
    pub(crate) fn observe(&mut self, duration_us: u64, count: u64) {
        let bucket = BOUNDS_US.iter().take_while(|bound| **bound < duration_us).count();
        self.counts[bucket] += count;
        self.sum_us = self.sum_us.saturating_add(duration_us.saturating_mul(count));
    }

    /// Returns each bucket's upper bound in microseconds, which is `None` for the last bucket, and
    /// the number of observations between the previous bound and this one.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<u64>, u64)> {
        BOUNDS_US.into_iter().map(Some).chain([None]).zip(self.counts)
    }

    /// Returns the number of observations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the sum of all observations, in microseconds.
    pub fn sum_us(&self) -> u64 {
        self.sum_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_belongs_to_its_bucket() {
        let mut histogram = Histogram::default();
        histogram.observe(250, 2);
        histogram.observe(251, 1);
        histogram.observe(100_000_000_000, 1);
        let filled: Vec<_> = histogram.buckets().filter(|(_, count)| *count > 0).collect();
        assert_eq!(filled, [(Some(250), 2), (Some(500), 1), (None, 1)]);
        assert_eq!((histogram.count(), histogram.sum_us()), (4, 100_000_000_751));
    }
}
