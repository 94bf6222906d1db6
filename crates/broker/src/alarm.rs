//! Alarms: memory or disk is short, so publishers have to wait; consumers, who make room, do not.
//!
//! A small thread looks once a second. The alarm of the memory comes on when what the broker holds,
//! or what the process takes, is above its mark, and goes off when it is below nine tenths of it.
//! Whoever keeps transient messages raises it at once if the broker holds too much then.
//! That of the disk comes on when less is free on the volume than its mark, or when the log found
//! it full; it goes off when a tenth more is free, and the log has room.
//!
//! While the alarm of the memory is on, every publish is refused. While less is free on the disk
//! than its mark, messages for the log are. Where the log itself found the disk full it says so
//! message by message, as without any alarm.
//!
//! Sessions that publish are told once when an alarm comes on, and when all are off. Each outbox
//! looks at the alarms with its own lock held, and whoever changes them tells all outboxes
//! afterwards: so nobody is left with old news. A session that publishes in between tells its own.

use courant_engine::Refusal;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

/// What is short.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alarm {
    /// Memory.
    Memory,
    /// Room on the disk.
    Disk,
}

impl Alarm {
    /// All alarms.
    pub const ALL: [Self; 2] = [Self::Memory, Self::Disk];

    /// One word for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// Some of the alarms.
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

    /// These and those.
    pub(crate) fn and(self, more: Self) -> Self {
        Self(self.0 | more.0)
    }

    /// These without those.
    pub(crate) fn without(self, less: Self) -> impl Iterator<Item = Alarm> {
        Alarm::ALL.into_iter().filter(move |alarm| self.has(*alarm) && !less.has(*alarm))
    }
}

/// The alarms of a broker, and the marks that they hang on.
#[derive(Debug, Default)]
pub(crate) struct Alarms {
    on: AtomicU8,
    /// Less is free on the disk than its mark. It is stored after `on` and counts only while that
    /// has the disk's alarm, so that refusals end at the moment at which the alarm does.
    is_disk_short: AtomicBool,
    memory_max_bytes: AtomicU64,
    disk_free_min_bytes: AtomicU64,
}

impl Alarms {
    /// From the next look on.
    pub(crate) fn set_marks(&self, memory_max_bytes: u64, disk_free_min_bytes: u64) {
        self.memory_max_bytes.store(memory_max_bytes, Ordering::Relaxed);
        self.disk_free_min_bytes.store(disk_free_min_bytes, Ordering::Relaxed);
    }

    /// Above that publishers have to wait.
    pub(crate) fn memory_max_bytes(&self) -> u64 {
        self.memory_max_bytes.load(Ordering::Relaxed)
    }

    /// Durable messages are rejected while less than this is free.
    pub(crate) fn disk_free_min_bytes(&self) -> u64 {
        self.disk_free_min_bytes.load(Ordering::Relaxed)
    }

    /// Stores the result of a check.
    pub(crate) fn store(&self, on: AlarmSet, is_disk_short: bool) {
        self.on.store(on.0, Ordering::SeqCst);
        self.is_disk_short.store(is_disk_short, Ordering::SeqCst);
    }

    /// Raises the alarm of the memory if the broker holds too much.
    pub(crate) fn note_held(&self, held_bytes: u64) {
        if held_bytes > self.memory_max_bytes.load(Ordering::Relaxed) {
            self.on.fetch_or(Alarm::Memory.bit(), Ordering::SeqCst);
        }
    }

    pub(crate) fn on(&self) -> AlarmSet {
        AlarmSet(self.on.load(Ordering::SeqCst))
    }

    /// Why nothing may be published now.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        self.on().has(Alarm::Memory).then_some(Refusal::MemoryAlarm)
    }

    /// Returns true if nothing may be published now that has to be on the disk.
    pub(crate) fn is_disk_short(&self) -> bool {
        self.is_disk_short.load(Ordering::SeqCst) && self.on().has(Alarm::Disk)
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
