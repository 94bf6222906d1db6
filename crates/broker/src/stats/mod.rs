//! Counters, histograms, spans, and the reports of dropped messages and denied requests.

pub(crate) mod alarm;
pub mod audit;
pub(crate) mod components;
pub(crate) mod histogram;
pub(crate) mod history;
pub(crate) mod losses;
pub(crate) mod sent;
pub mod span;
pub(crate) mod timeline;

use crate::clock;
use courant_engine::Cause;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! stats {
    ($($(#[doc = $doc:literal])* $name:ident,)*) => {
        /// The counters of a broker since startup.
        #[derive(Debug, Default)]
        pub struct Stats { $($(#[doc = $doc])* pub(crate) $name: AtomicU64,)* }

        /// The values of all counters at one moment.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
        #[serde(default)]
        pub struct StatsSnapshot { $($(#[doc = $doc])* pub $name: u64,)* }

        impl Stats {
            /// Reads all counters.
            pub fn snapshot(&self) -> StatsSnapshot {
                Self::set(&self.cpu_us, clock::cpu_us());
                StatsSnapshot { $($name: self.$name.load(Ordering::Relaxed),)* }
            }
        }

        impl StatsSnapshot {
            /// Returns the name and value of each counter.
            pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
                self.explained().map(|(name, value, _)| (name, value))
            }

            /// Returns the name, value and description of each counter.
            pub fn explained(&self) -> impl Iterator<Item = (&'static str, u64, &'static str)> {
                [$((stringify!($name), self.$name, concat!($($doc),*)),)*].into_iter()
            }

            /// Adds the counters of another shard.
            pub(crate) fn add(&mut self, more: &Self) {
                $(self.$name = combine(stringify!($name), self.$name, more.$name);)*
            }
        }
    };
}

/// Returns the sum of two values of a counter. For the start of an alarm and for the free disk
/// space, it returns the lower one that is known.
fn combine(name: &str, left: u64, right: u64) -> u64 {
    let is_lowest = name.ends_with("_since") || name == "disk_free_bytes";
    if is_lowest && left > 0 && right > 0 { left.min(right) } else { left.saturating_add(right) }
}

stats! {
    /// Messages accepted from publishers.
    published,
    /// Messages that were not published because their deduplication key was already in use.
    deduplicated,
    /// Deduplication keys evicted before their window ended because there were too many.
    dedup_keys_forgotten,
    /// Messages delivered from queues.
    delivered,
    /// Messages delivered to live subscribers.
    live_delivered,
    /// Messages dropped because a live subscriber read too slowly.
    live_dropped_slow,
    /// Messages for live subscribers dropped because the shared buffer limit was reached.
    live_dropped_crowded,
    /// Messages dropped because a live subscriber's connection was closing.
    live_dropped_closed,
    /// Deliveries that were acked, nacked or rejected.
    settled,
    /// Messages removed from a queue because a consumer rejected them.
    rejected,
    /// Batches committed to the write-ahead log.
    batches_committed,
    /// Messages removed from a queue because they were corrupt.
    corrupt,
    /// Messages removed from a queue because it was full.
    overflowed,
    /// Messages removed from a queue because they reached its limit on attempts.
    attempts_spent,
    /// Messages removed from a queue because they expired.
    expired,
    /// Messages moved to another queue on request.
    moved,
    /// Messages dead-lettered to another queue.
    dead_lettered,
    /// Dead letters discarded because they could not be routed to any queue.
    dead_letters_lost,
    /// Messages removed by a purge.
    purged,
    /// Messages deleted together with their queue.
    queue_deleted,
    /// Messages rejected because the disk was full.
    disk_full,
    /// Messages rejected because of a memory or disk alarm.
    alarm_refused,
    /// Unix time at which the memory alarm was raised (0 if it is off), in milliseconds.
    memory_alarm_since,
    /// Unix time at which the disk alarm was raised (0 if it is off), in milliseconds.
    disk_alarm_since,
    /// CPU time used by the process, in microseconds.
    cpu_us,
    /// Memory usage at the last check, in bytes.
    memory_bytes,
    /// Free disk space at the last check (0 if unknown), in bytes.
    disk_free_bytes,
    /// Connections closed because the client sent nothing for too long.
    silent_closed,
    /// Connections closed because the client stopped reading.
    slow_closed,
    /// Connections closed because they used too much memory.
    memory_closed,
    /// Snapshots completed.
    snapshots,
    /// Segments of the write-ahead log deleted because they held no live data.
    segments_removed,
    /// Segments of the write-ahead log rewritten to reclaim space.
    segments_rewritten,
    /// Queue pages loaded from disk.
    pages_loaded,
    /// Memory used by queue pages that can be reloaded from disk, in bytes.
    chunk_bytes,
    /// Corrupt locations found in the write-ahead log.
    damaged,
    /// Records that had no effect because their target no longer existed.
    noops,
    /// Trace spans dropped because the buffer was full or the export failed.
    spans_dropped,
    /// Requests and messages denied because the user lacked a permission.
    denied,
    /// Messages dropped without an ack, a dead letter or an error for the publisher.
    dropped,
    /// Unix time at which a transient queue reached its share of memory (0 if none is at
    /// its limit), in milliseconds.
    transient_alarm_since,
}

impl Stats {
    /// Counts messages dropped on their way to live subscribers, by cause.
    pub(crate) fn note_dropped(&self, dropped: &[u64; 3]) {
        let each = [&self.live_dropped_slow, &self.live_dropped_crowded, &self.live_dropped_closed];
        for (counter, count) in each.into_iter().zip(dropped).filter(|(_, count)| **count > 0) {
            Self::add(counter, *count);
        }
    }

    /// Counts messages that left a queue without an ack.
    pub(crate) fn note_left(&self, cause: Cause, count: u64) {
        match cause {
            Cause::Overflow => Self::add(&self.overflowed, count),
            Cause::MaxAttempts => Self::add(&self.attempts_spent, count),
            Cause::Purged => Self::add(&self.purged, count),
            Cause::Expired => Self::add(&self.expired, count),
            Cause::Corrupt => Self::add(&self.corrupt, count),
            Cause::QueueDeleted | Cause::Unused | Cause::SessionEnded => {
                Self::add(&self.queue_deleted, count);
            }
            // These are counted where they are decided. Retained messages were counted when acked.
            Cause::Acked
            | Cause::Rejected
            | Cause::NotAllowed
            | Cause::Retained
            | Cause::Forgotten => {}
            Cause::Moved => Self::add(&self.moved, count),
        }
    }

    pub(crate) fn get(counter: &AtomicU64) -> u64 {
        counter.load(Ordering::Relaxed)
    }

    pub(crate) fn set(gauge: &AtomicU64, to: u64) {
        gauge.store(to, Ordering::Relaxed);
    }

    pub(crate) fn add(counter: &AtomicU64, by: u64) {
        counter.fetch_add(by, Ordering::Relaxed);
    }
}
