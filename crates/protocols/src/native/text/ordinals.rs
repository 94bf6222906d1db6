//! Numbers the commands of a connection in the order in which they were sent. Without `verbose`, an
//! error names its command by this number.

use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct Ordinals {
    /// The highest number so far.
    last: u64,
    /// The numbers of the PUBs that wait behind a blocked one, while acks and pings overtake them.
    postponed: VecDeque<u64>,
}

impl Ordinals {
    /// Returns the number that [`Self::assign`] will return.
    #[inline]
    pub(super) fn peek(&self) -> u64 {
        self.last + 1
    }

    /// Returns the number of a command that was not postponed.
    #[inline]
    pub(super) fn assign(&mut self) -> u64 {
        self.skip(1);
        self.last
    }

    /// Returns the number of a PUB, which may have been postponed.
    #[inline]
    pub(super) fn assign_to_publish(&mut self) -> u64 {
        let Some(ordinal) = self.postponed.pop_front() else { return self.assign() };
        if self.postponed.is_empty() {
            self.postponed.shrink_to_fit();
        }
        ordinal
    }

    /// Counts commands that need no number.
    #[inline]
    pub(crate) fn skip(&mut self, count: u64) {
        self.last += count;
    }

    /// Reserves the next number for a PUB that runs later.
    pub(super) fn postpone(&mut self) {
        let ordinal = self.assign();
        self.postponed.push_back(ordinal);
    }
}
