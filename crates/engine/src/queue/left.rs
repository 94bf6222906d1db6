//! Counts the messages that leave a queue, by cause, so that none is dropped silently.

use crate::delivery::Cause;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Message counts by cause, since the broker started. Acknowledged messages are not included.
#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Left([u64; Cause::COUNT]);

impl fmt::Debug for Left {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl FromIterator<(Cause, u64)> for Left {
    fn from_iter<T: IntoIterator<Item = (Cause, u64)>>(all: T) -> Self {
        let mut left = Self::default();
        all.into_iter().for_each(|(cause, count)| left.add(cause, count));
        left
    }
}

impl Left {
    pub(crate) fn add(&mut self, cause: Cause, count: u64) {
        self.0[cause as usize - 1] += count;
    }

    /// Returns the number of messages that left for this cause.
    pub fn of(&self, cause: Cause) -> u64 {
        self.0[cause as usize - 1]
    }

    /// Returns each cause that has a nonzero count, with that count.
    pub fn iter(&self) -> impl Iterator<Item = (Cause, u64)> + '_ {
        let with_cause = |(index, count): (usize, &u64)| {
            let cause = Cause::from_number(u8::try_from(index + 1).ok()?)?;
            (*count > 0).then_some((cause, *count))
        };
        self.0.iter().enumerate().filter_map(with_cause)
    }
}
