//! Writes acks, nacks and rejects to the WAL. A consumer of thousands of queues may ack just one
//! message in each. Such acks share a record, because a frame's overhead exceeds their size.

use crate::shard::Shard;
use crate::shard::state::State;
use courant_engine::record::Acked;
use courant_engine::{Cause, QueueId, Record, Refusal};
use courant_storage::limits::SECTOR_BYTES;
use courant_storage::{OpenBatch, Purpose, Ticket, Urgency};
use std::time::Duration;

/// The most messages in one record, which is applied in a single step.
const TOGETHER_MAX: usize = 64;

/// How long acks are batched on a full disk.
const FULL_DISK_PAUSE_MS: u64 = 250;

/// Decides when to write acks that nobody waits for. That is immediately, unless the disk is full.
/// They are then batched, so that adjacent ones merge into ranges. A record per ack would use up
/// the WAL's reserve before a snapshot fits, and no space is reclaimed without a snapshot.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    pub(crate) is_disk_full: bool,
    next_ms: u64,
    /// When the next synced ack may be written while the disk is full, in microseconds.
    next_synced_us: u64,
    /// Whether so little space is left that acks have to wait for a snapshot, a purge or a delete.
    pub(crate) is_exhausted: bool,
}

/// The space on a full disk that acks leave to snapshots, purges and deletes.
pub(crate) const KEPT_BYTES: u64 = 32 << 10;

impl Pace {
    /// Returns true if acks should be written now, and if so starts the next pause.
    pub(crate) fn is_due(&mut self, now_ms: u64) -> bool {
        let is_due = !self.is_disk_full || now_ms >= self.next_ms && !self.is_exhausted;
        if is_due {
            self.next_ms = now_ms.saturating_add(FULL_DISK_PAUSE_MS);
        }
        is_due
    }

    /// Returns how long a synced ack has to wait on a full disk, or `None` if it may be written
    /// now.
    ///
    /// Each write takes at least one sector. The pause limits the writes of one second to an eighth
    /// of the space that is left, so that compaction can reclaim it in time. All acks that arrive
    /// during a pause share the next write.
    pub(crate) fn wait_for_sync(&mut self, now_ms: u64, left_bytes: u64) -> Option<Duration> {
        let now_us = now_ms.saturating_mul(1000);
        if left_bytes < KEPT_BYTES {
            return Some(Duration::from_millis(FULL_DISK_PAUSE_MS));
        }
        if self.next_synced_us > now_us + 1000 {
            return Some(Duration::from_micros(self.next_synced_us - now_us));
        }
        let pause_us =
            (8 * SECTOR_BYTES as u64 * 1_000_000 / left_bytes).min(FULL_DISK_PAUSE_MS * 1000);
        self.next_synced_us = self.next_synced_us.max(now_us) + pause_us;
        None
    }
}

/// Acked messages, one per queue, that are collected into one record.
#[derive(Debug, Default)]
pub(crate) struct AckedBatch {
    /// The entries in their encoded form.
    bytes: Vec<u8>,
    /// The first entry, and the sequence number of its record.
    first: Option<(QueueId, u64, u64)>,
}

impl AckedBatch {
    /// Adds a record if it acks exactly one message.
    fn take(&mut self, number: u64, record: &Record<'_>) -> bool {
        let Record::Settled { queue, cause: Cause::Acked, ranges: &[(seq, last)] } = *record else {
            return false;
        };
        if seq == last {
            self.first.get_or_insert((queue, seq, number));
            Acked::put(&mut self.bytes, queue, seq);
        }
        seq == last
    }

    fn is_full(&self) -> bool {
        self.bytes.len() >= TOGETHER_MAX * Acked::EACH_BYTES
    }

    /// Writes the batch. A single ack is written as an ordinary record.
    fn write(&mut self, write: &mut impl FnMut(u64, &Record<'_>)) {
        let Some((queue, seq, number)) = self.first.take() else { return };
        let ranges = [(seq, seq)];
        let record = match Acked::new(&self.bytes) {
            Some(each) if each.iter().len() > 1 => Record::Acked { each },
            _ => Record::Settled { queue, cause: Cause::Acked, ranges: &ranges },
        };
        write(number, &record);
        self.bytes.clear();
    }
}

impl Shard {
    /// Writes pending acks regardless of the [`Pace`]. If the WAL rejects them, they stay in the
    /// engine and are written with the next ones.
    pub(crate) fn flush_settles(&self, state: &mut State) {
        if state.engine.has_settles() {
            let _ = self.log_settles(state, Urgency::Soon);
        }
    }

    /// Writes the records for pending acks. If the WAL has no capacity, they stay in the engine and
    /// are written with the next ones.
    pub(crate) fn log_settles(
        &self,
        state: &mut State,
        urgency: Urgency,
    ) -> Result<Ticket, Refusal> {
        self.append(urgency, Purpose::Upkeep, &mut |open| self.put_settles(state, open))
    }

    /// Writes pending acks into an open batch.
    pub(crate) fn put_settles(&self, state: &mut State, open: &mut OpenBatch) {
        #[cfg(feature = "testing")]
        let forgets = state.defect == Some(crate::options::testing::Defect::AttemptLost);
        let State { engine, acked, .. } = state;
        let mut write = |number, record: &Record<'_>| {
            self.put(open, number, record);
        };
        engine.write_settles(|number, record| {
            #[cfg(feature = "testing")]
            if forgets && matches!(record, Record::Returned { .. }) {
                return;
            }
            if acked.take(number, record) {
                if acked.is_full() {
                    acked.write(&mut write);
                }
            } else {
                // Write the batch first, because sequence numbers must increase.
                acked.write(&mut write);
                write(number, record);
            }
        });
        acked.write(&mut write);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::codec;

    /// What becomes of these settles: number, kind, and how many messages.
    fn written(settles: &[(u32, Cause, u64, u64)]) -> Vec<(u64, &'static str, usize)> {
        let (mut acked, mut written) = (AckedBatch::default(), Vec::new());
        let mut write = |number, record: &Record<'_>| {
            let count = match record {
                Record::Acked { each } => each.iter().len(),
                Record::Settled { ranges, .. } => ranges.len(),
                _ => 0,
            };
            written.push((number, codec::name(codec::kind(record)).unwrap(), count));
        };
        for (number, &(queue, cause, first, last)) in (1..).zip(settles) {
            let ranges = [(first, last)];
            let record = Record::Settled { queue: QueueId(queue), cause, ranges: &ranges };
            if !acked.take(number, &record) {
                acked.write(&mut write);
                write(number, &record);
            }
        }
        acked.write(&mut write);
        written
    }

    #[test]
    fn one_message_of_each_queue_goes_together() {
        let (acked, rejected) = (Cause::Acked, Cause::Rejected);
        let settles = [
            (1, acked, 10, 10),
            (2, acked, 11, 11),
            (3, acked, 12, 13),
            (4, acked, 14, 14),
            (5, rejected, 15, 15),
            (6, acked, 16, 16),
            (7, acked, 17, 17),
            (8, acked, 18, 18),
        ];
        let expected = [
            (1, "acked", 2),
            (3, "settled", 1),
            (4, "settled", 1),
            (5, "settled", 1),
            (6, "acked", 3),
        ];
        assert_eq!(written(&settles), expected);
        assert_eq!(written(&[]), []);
    }
}
