//! Counters, histograms, and the reports of dropped messages and denied requests.

pub(crate) mod histogram;
pub(crate) mod losses;
pub(crate) mod timeline;

use crate::clock;
use courant_engine::Cause;
use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! stats {
    ($($(#[doc = $doc:literal])* $name:ident,)*) => {
        /// The counters of a broker since startup.
        #[derive(Debug, Default)]
        pub struct Stats { $($(#[doc = $doc])* pub(crate) $name: AtomicU64,)* }

        /// The values of all counters at one moment.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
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
        }
    };
}

stats! {
    /// Messages admitted.
    published,
    /// Messages that were not published because one with their deduplication key was there already.
    deduplicated,
    /// Deduplication keys that were forgotten before their time, since there were too many.
    dedup_keys_forgotten,
    /// Messages handed over by queues.
    delivered,
    /// Frames handed to live subscribers.
    live_delivered,
    /// Messages dropped on their way to live subscribers that read too slowly.
    live_dropped_slow,
    /// The same where a subscriber held little, but all connections together too much.
    live_dropped_crowded,
    /// Messages for live subscribers whose connections were ending.
    live_dropped_closed,
    /// Verdicts on deliveries that were carried out.
    settled,
    /// Messages that left their queue because a consumer rejected them.
    rejected,
    /// Batches committed by the log.
    batches_committed,
    /// Messages that left their queue because they cannot be read any more.
    corrupt,
    /// Messages that left their queue because it was full.
    overflowed,
    /// Messages that left their queue because they were handed over as often as it allows.
    attempts_spent,
    /// Messages that left their queue because their time passed.
    expired,
    /// Messages that somebody moved into another queue.
    moved,
    /// Messages that became dead letters in another queue.
    dead_lettered,
    /// Dead letters that had nowhere to go.
    dead_letters_lost,
    /// Messages that were purged.
    purged,
    /// Messages that went with their queue.
    queue_deleted,
    /// Messages that were refused because the disk is full.
    disk_full,
    /// Messages that were refused because of an alarm.
    alarm_refused,
    /// Since when memory is short, in milliseconds since 1970; 0: it is not.
    memory_alarm_since,
    /// Since when the disk is short, in milliseconds since 1970; 0: it is not.
    disk_alarm_since,
    /// Processor time that this process used since its start, in microseconds.
    cpu_us,
    /// Bytes in memory when it was looked last.
    memory_bytes,
    /// Bytes free on the disk when it was looked last; 0 where nobody knows.
    disk_free_bytes,
    /// Connections that were closed because they were silent.
    silent_closed,
    /// Connections that were closed because they did not read.
    slow_closed,
    /// Connections that were closed because they held too much memory.
    memory_closed,
    /// Snapshots that were finished.
    snapshots,
    /// Segments of the log that are gone because nothing in them was needed.
    segments_removed,
    /// Segments of the log whose living frames were written again.
    segments_rewritten,
    /// Parts of queues that were read back.
    pages_loaded,
    /// Bytes that the parts of queues take that could be read back.
    chunk_bytes,
    /// Damaged places that were found in the log.
    damaged,
    /// Records for something that was gone already.
    noops,
    /// Spans of traces that found no room, or that the collector did not take.
    spans_dropped,
/// Requests and messages that were denied because the user lacks a permission.
denied,
/// Messages that were dropped without an ack, a dead letter or an error for the publisher.
dropped,
/// When a non-durable queue reached its share of memory, in milliseconds since 1970; 0 if none is
/// at it.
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

    /// Counts messages that left a queue otherwise than by being handled.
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
