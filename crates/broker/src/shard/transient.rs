//! The bodies of transient messages. Each batch stays in memory while a queue needs any of its
//! messages.

use crate::memory::account::Account;
use courant_engine::{QueueCounts, QueueId};
use courant_storage::{Batch, LaneId, OpenBatch};
use std::collections::VecDeque;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of empty slots above which the list may be compacted.
const UNNEEDED_MAX: usize = 256;

/// The memory that a queue needs for one entry.
const COPY_BYTES: usize = 16;

/// An estimate of the memory that a message takes in addition to its own bytes, without its part
/// of the batch's overhead.
const MESSAGE_OVERHEAD_BYTES: u64 = 64;

/// The most overhead of batches that is charged to one message. Any more is the spare capacity of
/// large messages, which must not count against other queues.
const BATCH_OVERHEAD_BYTES_MAX: u64 = 512;

/// A queue below this size accepts messages even when the others have used up all memory.
const QUEUE_BYTES_MIN: usize = 256 << 10;

fn cost(copies: u64) -> usize {
    usize::try_from(copies).unwrap_or(usize::MAX).saturating_mul(COPY_BYTES)
}

/// Returns the memory that a batch takes in addition to its frames.
fn overhead_bytes(batch: &Batch) -> usize {
    size_of::<Kept>() + size_of::<Batch>() + batch.capacity_bytes() - batch.len_bytes()
}

#[derive(Debug)]
struct Kept {
    first: u64,
    last: u64,
    /// `None` once no queue needs the batch.
    batch: Option<Arc<Batch>>,
    /// The number of queue entries that still refer to the batch's messages.
    copies: u64,
    /// The account that the batch is charged to, and the charged amount.
    account: Arc<Account>,
    counted: usize,
}

/// All batches of one shard, in the order of their numbers.
#[derive(Debug, Default)]
pub(crate) struct Transient {
    kept: VecDeque<Kept>,
    /// The number of slots in `kept` whose batch has been freed.
    unneeded: usize,
    /// The size of the batches and of the queue entries that refer to them.
    bytes: usize,
    /// The number of those entries, and the part of `bytes` that is neither a frame nor an entry.
    copies: u64,
    overhead_bytes: usize,
    pub(crate) bytes_max: usize,
    /// The queues whose publishers have been rejected or blocked, until they have capacity again.
    pub(crate) full: BTreeSet<QueueId>,
    /// The transient queues in a cluster's log are on disk, but have a limit of their own, which is
    /// that of a standalone broker. This is whether they had reached it at the last check.
    is_log_used_up: bool,
    /// Those that had reached their share, each with the limit and the size of all others.
    pub(crate) full_logged: BTreeMap<QueueId, (usize, usize)>,
}

impl Transient {
    /// Keeps a batch until `copies` references have been released.
    pub(crate) fn keep(
        &mut self,
        shard: u16,
        bodies: OpenBatch,
        (copies, account): (u64, &Arc<Account>),
    ) {
        // A copy pays off only if the batch is likely to stay.
        let batch = if self.is_backlogged() { bodies.shrunk() } else { bodies }.seal();
        let Some((first, last)) = batch.span(LaneId(shard)) else { return };
        if copies > 0 {
            let overhead = overhead_bytes(&batch);
            let counted = batch.len_bytes() + overhead + cost(copies);
            self.copies += copies;
            self.overhead_bytes += overhead;
            self.bytes += counted;
            account.add(counted);
            let (first, last, batch) = (first.0, last.0, Some(batch));
            let account = Arc::clone(account);
            self.kept.push_back(Kept { first, last, batch, copies, account, counted });
        }
    }

    fn is_backlogged(&self) -> bool {
        self.bytes > self.bytes_max / 16
    }

    /// Returns the total memory in use.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn index(&self, seq: u64) -> Option<usize> {
        let at = self.kept.partition_point(|kept| kept.last < seq);
        (self.kept.get(at)?.first <= seq).then_some(at)
    }

    /// The batch that holds a message.
    pub(crate) fn find(&self, seq: u64) -> Option<&Arc<Batch>> {
        self.kept.get(self.index(seq)?)?.batch.as_ref()
    }

    /// Releases one queue's reference to a message.
    pub(crate) fn free(&mut self, seq: u64) {
        let Some(at) = self.index(seq) else { return };
        let Some(kept) = self.kept.get_mut(at) else { return };
        let copies = kept.copies.min(1);
        kept.copies -= copies;
        self.copies -= copies;
        self.bytes -= cost(copies);
        if kept.copies == 0
            && let Some(batch) = kept.batch.take()
        {
            let overhead = overhead_bytes(&batch);
            self.bytes -= batch.len_bytes() + overhead;
            self.overhead_bytes -= overhead;
            kept.account.remove(kept.counted);
            self.unneeded += 1;
        }
        while self.kept.pop_front_if(|kept| kept.batch.is_none()).is_some() {
            self.unneeded -= 1;
        }
        // An unconsumed batch must not pin the empty slots of all later ones.
        if self.unneeded > UNNEEDED_MAX && self.unneeded > self.kept.len() / 2 {
            self.kept.retain(|kept| kept.batch.is_some());
            self.unneeded = 0;
        }
    }

    /// Returns true if no memory is left.
    pub(crate) fn is_used_up(&self) -> bool {
        self.bytes >= self.bytes_max || self.is_log_used_up
    }

    /// Returns true if some queue might have reached its share.
    #[inline]
    pub(crate) fn is_scarce(&self) -> bool {
        self.bytes > self.bytes_max / 4
    }

    /// Notes the current size of each transient queue in the log of one of these many shards.
    pub(crate) fn note_logged(&mut self, all: &[(QueueId, QueueCounts)], shards: u16) {
        // The node has divided its memory among the shards.
        let max = self.bytes_max.saturating_mul(shards.into());
        let used: usize = all.iter().map(|(_, counts)| self.charge(counts)).sum();
        let sizes = all.iter().map(|(id, counts)| (*id, self.charge(counts)));
        let full = sizes.filter(|(_, own)| exceeds_share(*own, (used, max), false));
        self.full_logged = full.map(|(id, own)| (id, (max, used - own))).collect();
        self.is_log_used_up = used >= max;
    }

    /// Returns true if a queue has reached its share of the memory.
    ///
    /// The share depends on the memory that is still free, so large queues always leave room for
    /// small ones. Alone, a queue gets two thirds of the memory, and an MQTT client's queue one
    /// third.
    pub(crate) fn is_over_share(
        &self,
        id: QueueId,
        counts: &QueueCounts,
        is_mqtt_client: bool,
    ) -> bool {
        let own = self.charge(counts);
        let usage = match self.full_logged.get(&id) {
            Some((max, others)) => (others + own, *max),
            None if id.is_durable() => return false,
            None => (self.bytes, self.bytes_max),
        };
        exceeds_share(own, usage, is_mqtt_client)
    }

    /// Estimates the memory that the messages of a queue take.
    fn charge(&self, counts: &QueueCounts) -> usize {
        let messages = counts.ready + counts.delayed + counts.leased;
        let batch_overhead = self.overhead_bytes as u64 / self.copies.max(1);
        let overhead = MESSAGE_OVERHEAD_BYTES + batch_overhead.min(BATCH_OVERHEAD_BYTES_MAX);
        usize::try_from(counts.bytes + messages * overhead).unwrap_or(usize::MAX / 2)
    }
}

/// Returns true if a queue with `own` of the `used` bytes has more than its share of `max`.
fn exceeds_share(own: usize, (used, max): (usize, usize), is_mqtt_client: bool) -> bool {
    let free = max.saturating_sub(used);
    let share = if is_mqtt_client { free / 2 } else { free.saturating_mul(2) };
    used > max / 4 && own > share.max(QUEUE_BYTES_MIN.min(max / 64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use courant_storage::{FrameMeta, Seq};

    #[test]
    fn a_backlog_is_counted_at_its_allocated_size_and_has_little_spare_capacity() {
        let mut transient = Transient { bytes_max: 1 << 20, ..Transient::default() };
        let account = Arc::new(Account::default());
        for first in (0..6_500).step_by(65) {
            let mut open = OpenBatch::new();
            for seq in (first..first + 65).map(Seq) {
                let (kind, version, lane) = (0x10, 1, LaneId(0));
                let meta = FrameMeta { kind, version, critical: true, lane, seq, term: 1 };
                open.push(meta, &[], &[b"body"]);
            }
            transient.keep(0, open, (65, &account));
        }
        let batches = || transient.kept.iter().filter_map(|it| it.batch.as_deref());
        let allocated: usize = batches().map(Batch::capacity_bytes).sum();
        let needed: usize = batches().map(|it| it.len_bytes() + 65 * 16).sum();
        assert!(allocated <= transient.bytes(), "{allocated} of {}", transient.bytes());
        assert!(allocated < needed + needed / 5, "{allocated} for {needed}");
    }

    #[test]
    fn one_that_stays_does_not_keep_the_places_of_others() {
        let mut transient = Transient::default();
        let account = Arc::new(Account::default());
        for seq in 0..10_000 {
            let (kind, version, lane) = (0x10, 1, LaneId(0));
            let mut open = OpenBatch::new();
            let meta = FrameMeta { kind, version, critical: true, lane, seq: Seq(seq), term: 1 };
            open.push(meta, &[], &[b"body"]);
            transient.keep(0, open, (1, &account));
            if seq % 1_000 > 0 {
                transient.free(seq);
            }
            assert!(transient.kept.len() < 3 * UNNEEDED_MAX, "{} places", transient.kept.len());
        }
        for seq in 0..10_000 {
            assert_eq!(transient.find(seq).is_some(), seq % 1_000 == 0);
            transient.free(seq);
        }
        assert_eq!((transient.kept.len(), transient.bytes, transient.unneeded), (0, 0, 0));
        assert_eq!(account.held(), 0);
    }
}
