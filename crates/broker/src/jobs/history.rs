//! A compact time series of the last minutes or hours, with two bytes per value.
//!
//! Each value is stored as its 11 most significant bits and its bit length. Values up to 2,047 are
//! exact, and larger ones are off by less than 0.1%, which is invisible in a chart.

use derive_more::AddAssign;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Digits of a number that are kept behind its first one.
const DIGITS: u32 = 10;

/// One point of a time series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, AddAssign)]
pub struct Point {
    /// The number of messages published since the previous point.
    pub published: u64,
    /// The number of messages delivered since the previous point.
    pub delivered: u64,
    /// The number of messages acked, nacked or rejected since the previous point.
    pub settled: u64,
    /// The number of ready messages.
    pub waiting: u64,
    /// The total size of all messages, in bytes.
    pub bytes: u64,
}

/// The last points, the newest at the end.
#[derive(Debug, Default)]
pub(crate) struct History(VecDeque<[u16; 5]>);

impl History {
    /// Adds a point; of more than `max` the oldest goes.
    pub(crate) fn push(&mut self, point: Point, max: usize) {
        while self.0.len() >= max {
            self.0.pop_front();
        }
        let Point { published, delivered, settled, waiting, bytes } = point;
        self.0.push_back([published, delivered, settled, waiting, bytes].map(pack));
    }

    /// All points, the oldest first.
    pub(crate) fn points(&self) -> Vec<Point> {
        let point = |packed: &[u16; 5]| {
            let [published, delivered, settled, waiting, bytes] = packed.map(unpack);
            Point { published, delivered, settled, waiting, bytes }
        };
        self.0.iter().map(point).collect()
    }
}

fn pack(number: u64) -> u16 {
    let dropped = number.bit_width().saturating_sub(DIGITS + 1);
    // The result is below 2¹¹ × 54, so it fits. The leading bit carries into the exponent.
    u16::try_from((u64::from(dropped) << DIGITS) + (number >> dropped)).unwrap_or(u16::MAX)
}

fn unpack(packed: u16) -> u64 {
    let packed = u64::from(packed);
    let dropped = (packed >> DIGITS).saturating_sub(1);
    (packed - (dropped << DIGITS)) << dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_back_as_they_were_or_nearly() {
        for number in 0..=2047 {
            assert_eq!(unpack(pack(number)), number);
        }
        for bits in 11..64 {
            for number in
                [1_u64 << bits, (1 << bits) + (1 << (bits - 2)) + 1, u64::MAX >> (63 - bits)]
            {
                let back = unpack(pack(number));
                assert!(back <= number && number - back <= number / 1000, "{number} {back}");
            }
        }
    }

    #[test]
    fn the_oldest_goes() {
        let mut history = History::default();
        for published in 0..5 {
            history.push(Point { published, ..Point::default() }, 3);
        }
        let left: Vec<_> = history.points().iter().map(|point| point.published).collect();
        assert_eq!(left, [2, 3, 4]);
    }
}
