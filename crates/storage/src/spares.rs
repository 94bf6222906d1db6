//! Buffers of old batches, kept for reuse. The pages of a new buffer have to be faulted in and
//! zeroed, which for large messages costs more than writing them to disk.

use crate::batch::{Batch, OpenBatch};

/// The most buffers that are kept, and their total capacity.
const SPARES_MAX: usize = 12;
const BYTES_MAX: usize = 32 << 20;
/// A larger buffer is only given to a batch that needs it.
const SMALL_BYTES_MAX: usize = 1 << 20;
/// A batch up to this size grows by itself, and ends in a buffer of its own size.
const COMPACT_BYTES_MAX: usize = 64 << 10;
/// A growing batch gets a buffer of at most this many times its size. The tail counts capacity, so
/// a larger one would push other batches out of it.
const SLACK_MAX: usize = 4;
/// The largest size that is expected of a batch just because earlier ones were large.
const EXPECTED_BYTES_MAX: usize = 4 << 20;

/// The spare buffers.
#[derive(Debug)]
pub(crate) struct Spares {
    bytes_max: usize,
    /// Empty batches, in ascending order of capacity.
    batches: Vec<OpenBatch>,
    /// The sizes of the last two batches, which predict the size of the next one.
    recent_bytes: [usize; 2],
}

impl Spares {
    /// Keeps no more than a log needs that has at most this many bytes in flight.
    pub(crate) fn new(in_flight_bytes_max: usize) -> Self {
        let bytes_max = in_flight_bytes_max.saturating_mul(2).min(BYTES_MAX);
        Self { bytes_max, batches: Vec::new(), recent_bytes: [0; 2] }
    }

    /// Returns an empty batch.
    pub(crate) fn take(&mut self) -> OpenBatch {
        // A batch that is likely to move to a large buffer should do so while it is still short.
        let max = if self.expected_bytes() > SMALL_BYTES_MAX {
            COMPACT_BYTES_MAX
        } else {
            SMALL_BYTES_MAX
        };
        let small = self.batches.iter().rposition(|spare| spare.buffer_bytes() <= max);
        small.map_or_default(|at| self.batches.remove(at))
    }

    fn expected_bytes(&self) -> usize {
        self.recent_bytes[0].max(self.recent_bytes[1]).min(EXPECTED_BYTES_MAX)
    }

    /// Returns true if `open` should be passed to [`Self::grow`] before `more` bytes are added.
    #[inline]
    pub(crate) fn should_grow(open: &OpenBatch, more: usize) -> bool {
        open.padded_bytes_with(more) > open.buffer_bytes().max(COMPACT_BYTES_MAX)
    }

    /// Moves `open` to a buffer that has capacity for `more` bytes.
    pub(crate) fn grow(&mut self, open: &mut OpenBatch, more: usize) {
        let needed = open.padded_bytes_with(more).max(self.expected_bytes());
        let fits = needed..=needed.saturating_mul(SLACK_MAX);
        let found = self.batches.iter().rposition(|spare| fits.contains(&spare.buffer_bytes()));
        let mut other = found.map_or_default(|at| self.batches.remove(at));
        if found.is_none() {
            // `more` is only an upper bound, so a huge one is left to the vector's own growth.
            let capacity = needed.min(BYTES_MAX).next_power_of_two();
            *other.bytes_mut() = Vec::with_capacity(capacity);
        }
        other.bytes_mut().clear();
        other.bytes_mut().extend_from_slice(open.bytes_mut());
        std::mem::swap(open.bytes_mut(), other.bytes_mut());
        self.keep(other);
    }

    /// Keeps the buffer of a batch that is no longer needed.
    pub(crate) fn recycle(&mut self, batch: Batch) {
        self.keep(OpenBatch::recycle(batch));
    }

    /// Moves a small batch out of a buffer that is much too large for it.
    pub(crate) fn compact(&mut self, mut batch: OpenBatch) -> OpenBatch {
        let len = batch.bytes_mut().len();
        self.recent_bytes = [len, self.recent_bytes[0]];
        if len > COMPACT_BYTES_MAX || batch.capacity_bytes() <= 2 * len {
            return batch;
        }
        let small = batch.compacted();
        self.keep(batch);
        small
    }

    /// Frees all but the smallest buffers.
    pub(crate) fn shrink(&mut self) {
        self.batches.retain(|spare| spare.buffer_bytes() <= COMPACT_BYTES_MAX);
    }

    /// Adds a buffer. If there are too many, the smallest goes, because it is cheapest to replace.
    fn keep(&mut self, mut batch: OpenBatch) {
        let kept: usize = self.batches.iter().map(OpenBatch::capacity_bytes).sum();
        if kept + batch.capacity_bytes() > self.bytes_max {
            return;
        }
        batch.clear();
        let at = self.batches.partition_point(|spare| spare.buffer_bytes() <= batch.buffer_bytes());
        self.batches.insert(at, batch);
        if self.batches.len() > SPARES_MAX {
            self.batches.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{FrameMeta, LaneId, Seq};
    use crate::kind;
    use crate::store::Ticket;

    const META: FrameMeta = FrameMeta {
        kind: kind::CALLERS_FIRST,
        version: 0,
        critical: false,
        lane: LaneId(0),
        seq: Seq(1),
        term: 1,
    };

    #[test]
    fn a_growing_batch_keeps_its_frames_and_reuses_a_large_buffer() {
        let (mut spares, mut buffers) = (Spares::new(BYTES_MAX), Vec::new());
        for _ in 0..2 {
            let mut open = spares.take();
            let at = open.push(META, &[b"head"], &[b"body"]);
            assert!(!Spares::should_grow(&open, 1000) && Spares::should_grow(&open, 3 << 20));
            spares.grow(&mut open, 3 << 20);
            assert!(!Spares::should_grow(&open, 3 << 20));
            assert!(spares.batches.iter().all(|spare| spare.buffer_bytes() <= SMALL_BYTES_MAX));
            buffers.push(open.bytes_mut().as_ptr());
            let batch = open.into_batch(Ticket(0));
            assert_eq!((batch.find(LaneId(0), Seq(1)), batch.body(at)), (Some(at), &b"body"[..]));
            spares.recycle(batch);
        }
        assert_eq!(buffers[0], buffers[1]);
    }

    #[test]
    fn after_a_large_batch_the_next_ones_move_only_once() {
        let grown = |spares: &mut Spares| {
            let mut open = spares.take();
            spares.grow(&mut open, 100 << 10);
            open.buffer_bytes()
        };
        let (mut spares, mut large) = (Spares::new(BYTES_MAX), OpenBatch::new());
        large.push(META, &[], &[&vec![0; 3 << 20]]);
        spares.compact(large);
        assert_eq!(grown(&mut spares), 4 << 20);
        for _ in 0..2 {
            spares.compact(OpenBatch::new());
        }
        assert_eq!(grown(&mut spares), 128 << 10);
    }

    #[test]
    fn large_buffers_are_limited_and_freed_when_the_log_is_idle() {
        let mut spares = Spares::new(BYTES_MAX);
        for bytes in [1000, 15 << 20, 15 << 20, 15 << 20] {
            let mut batch = OpenBatch::new();
            batch.bytes_mut().reserve_exact(bytes);
            spares.keep(batch);
        }
        assert_eq!(spares.batches.len(), 3);
        spares.shrink();
        assert_eq!(spares.batches.len(), 1);
    }
}
