//! Finds the approximate arrival time of a message from its sequence number.
//!
//! Queues do not keep a time for each message. Instead, this list records how far the sequence
//! numbers had advanced at certain times. Older entries are thinned out, so that an age is too low
//! by at most a sixteenth. A message from before the start counts as having arrived at the start.

/// The number of entries at which the list is thinned out.
const MARKS_MAX: usize = 1024;

/// Every message below `next_seq` had arrived by `time_ms`.
#[derive(Debug, Clone, Copy)]
struct Mark {
    next_seq: u64,
    time_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Timeline {
    marks: Vec<Mark>,
    now_ms: u64,
}

impl Timeline {
    /// Records the current time and the next sequence number.
    #[inline]
    pub(crate) fn advance(&mut self, next_seq: u64, time_ms: u64) {
        self.now_ms = time_ms;
        match self.marks.last_mut() {
            Some(last) if last.time_ms == time_ms || last.next_seq == next_seq => {
                last.next_seq = next_seq;
            }
            _ => self.push(Mark { next_seq, time_ms }),
        }
    }

    fn push(&mut self, mark: Mark) {
        if self.marks.len() >= MARKS_MAX {
            let mut kept: Vec<Mark> = Vec::with_capacity(MARKS_MAX);
            // The messages of a dropped entry get the time of the next newer one. They arrived
            // after the entry before it, which limits the error.
            for (index, older) in self.marks.iter().enumerate().rev() {
                let earliest_ms =
                    index.checked_sub(1).map_or(0, |before| self.marks[before].time_ms);
                let error_max_ms = mark.time_ms.saturating_sub(older.time_ms) / 16;
                if kept
                    .last()
                    .is_none_or(|newer| newer.time_ms.saturating_sub(earliest_ms) > error_max_ms)
                {
                    kept.push(*older);
                }
            }
            kept.reverse();
            self.marks = kept;
        }
        self.marks.push(mark);
    }

    /// Returns when a message arrived, in milliseconds since 1970.
    #[inline]
    pub(crate) fn time_of(&self, seq: u64) -> u64 {
        let index = match self.marks[..] {
            [.., before, last] if before.next_seq <= seq && seq < last.next_seq => {
                return last.time_ms;
            }
            _ => self.marks.partition_point(|mark| mark.next_seq <= seq),
        };
        self.marks.get(index).map_or(self.now_ms, |mark| mark.time_ms)
    }

    /// Returns a number below which every message arrived before this time.
    pub(crate) fn seq_at(&self, time_ms: u64) -> u64 {
        self.marks.iter().rfind(|mark| mark.time_ms < time_ms).map_or(0, |mark| mark.next_seq)
    }

    /// Returns the age of a message in milliseconds.
    #[inline]
    pub(crate) fn age_ms(&self, seq: u64) -> u64 {
        self.now_ms.saturating_sub(self.time_of(seq))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_never_too_high_and_at_most_a_tenth_too_low() {
        let mut timeline = Timeline::default();
        for step in 0..200_000 {
            timeline.advance(step + 1, step * 7);
        }
        assert!(timeline.marks.len() <= MARKS_MAX);
        for seq in (0..200_000).step_by(97) {
            let (age_ms, real_ms) = (timeline.age_ms(seq), (199_999 - seq) * 7);
            assert!((real_ms - real_ms / 10..=real_ms).contains(&age_ms), "{age_ms} for {real_ms}");
        }
    }
}
