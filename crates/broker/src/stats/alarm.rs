//! Memory and disk alarms. They block publishers but not consumers, which free resources.
//!
//! A background thread checks once per second. The memory alarm is raised when the memory held by
//! the broker or used by the process exceeds the limit, and is cleared below 90% of it. Storing
//! transient messages raises it immediately if the broker then holds too much. The disk alarm is
//! raised when free space on the volume falls below the limit or the store is nearly full. It is
//! cleared when free space is 10% above the limit and the store has capacity.
//!
//! During a memory alarm, every publish is rejected. During a disk alarm, messages that need the
//! WAL are rejected. That starts as soon as the store is nearly full, without waiting for a check.
//!
//! The acks that would end an alarm can wait for the output of their jobs. That output is therefore
//! admitted within a *margin*: until the alarm has worsened by a quarter of its threshold, and
//! never beyond a factor of four.
//!
//! Publishing sessions are notified once when an alarm is raised and once when all are cleared.
//! Each outbox reads the alarms under its own lock, and the thread that changes them notifies all
//! outboxes afterward, so no client keeps a stale state. A session that publishes in between
//! notifies its own outbox.

use courant_engine::Refusal;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use strum::IntoStaticStr;

/// A resource that is running low.
#[derive(Debug, Clone, Copy, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Alarm {
    /// The memory limit is exceeded.
    Memory,
    /// Free disk space is low.
    Disk,
}

impl Alarm {
    /// All alarms.
    pub const ALL: [Self; 2] = [Self::Memory, Self::Disk];

    fn bit(self) -> u8 {
        1 << self as u8
    }

    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// A set of alarms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct AlarmSet(u8);

impl AlarmSet {
    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn has(self, alarm: Alarm) -> bool {
        self.0 & alarm.bit() != 0
    }

    pub(crate) fn set(&mut self, alarm: Alarm, is_on: bool) {
        self.0 = self.0 & !alarm.bit() | if is_on { alarm.bit() } else { 0 };
    }

    /// Returns the union of both sets.
    pub(crate) fn and(self, more: Self) -> Self {
        Self(self.0 | more.0)
    }

    /// Returns the alarms that are in this set but not in `less`.
    pub(crate) fn without(self, less: Self) -> impl Iterator<Item = Alarm> {
        Alarm::ALL.into_iter().filter(move |alarm| self.has(*alarm) && !less.has(*alarm))
    }
}

/// The alarms of a broker and their thresholds.
#[derive(Debug, Default)]
pub(crate) struct Alarms {
    on: AtomicU8,
    /// Whether free disk space is below its threshold. This is stored after `on` and counts only
    /// while `on` has the disk alarm, so that rejections end exactly when the alarm does.
    is_below_disk_threshold: AtomicBool,
    memory_max_bytes: AtomicU64,
    disk_free_min_bytes: AtomicU64,
    /// The memory usage at which the margin ends, or 0 without a memory alarm.
    memory_margin_bytes: AtomicU64,
    has_margin: AtomicBool,
}

impl Alarms {
    /// Sets the thresholds, which take effect at the next check.
    pub(crate) fn set_marks(&self, memory_max_bytes: u64, disk_free_min_bytes: u64) {
        self.memory_max_bytes.store(memory_max_bytes, Ordering::Relaxed);
        self.disk_free_min_bytes.store(disk_free_min_bytes, Ordering::Relaxed);
    }

    /// Returns the memory usage above which publishers are blocked.
    pub(crate) fn memory_max_bytes(&self) -> u64 {
        self.memory_max_bytes.load(Ordering::Relaxed)
    }

    /// Durable messages are rejected while less than this is free.
    pub(crate) fn disk_free_min_bytes(&self) -> u64 {
        self.disk_free_min_bytes.load(Ordering::Relaxed)
    }

    /// Stores the result of a check.
    pub(crate) fn store(&self, on: AlarmSet, is_below_disk_threshold: bool) {
        self.on.store(on.0, Ordering::SeqCst);
        self.is_below_disk_threshold.store(is_below_disk_threshold, Ordering::SeqCst);
    }

    /// Raises the memory alarm if the broker holds too much.
    pub(crate) fn note_held(&self, held_bytes: u64) {
        if held_bytes > self.memory_max_bytes.load(Ordering::Relaxed) {
            self.on.fetch_or(Alarm::Memory.bit(), Ordering::SeqCst);
            if held_bytes > self.memory_margin_bytes.load(Ordering::Relaxed) {
                self.has_margin.store(false, Ordering::Relaxed);
            }
        }
    }

    /// Stores the end of the memory's margin, and whether all alarms are within their margins.
    pub(crate) fn set_margin(&self, memory_margin_bytes: u64, has_margin: bool) {
        self.memory_margin_bytes.store(memory_margin_bytes, Ordering::Relaxed);
        self.has_margin.store(has_margin, Ordering::Relaxed);
    }

    /// Returns true if the output of jobs is admitted in spite of the alarms.
    pub(crate) fn has_margin(&self) -> bool {
        self.has_margin.load(Ordering::Relaxed)
    }

    pub(crate) fn on(&self) -> AlarmSet {
        AlarmSet(self.on.load(Ordering::SeqCst))
    }

    /// Returns the error for publishers if an alarm blocks all publishing.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        self.on().has(Alarm::Memory).then_some(Refusal::MemoryAlarm)
    }

    /// Returns true if the disk alarm is on because of the configured threshold.
    pub(crate) fn is_below_disk_threshold(&self) -> bool {
        self.is_below_disk_threshold.load(Ordering::SeqCst) && self.on().has(Alarm::Disk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_hold_what_was_put_in() {
        let mut some = AlarmSet::default();
        some.set(Alarm::Disk, true);
        assert!(some.has(Alarm::Disk) && !some.has(Alarm::Memory) && !some.is_empty());
        let mut all = some;
        all.set(Alarm::Memory, true);
        assert_eq!(all.without(some).collect::<Vec<_>>(), [Alarm::Memory]);
        assert_eq!(some.and(all), all);
        some.set(Alarm::Disk, false);
        assert!(some.is_empty());
    }
}
