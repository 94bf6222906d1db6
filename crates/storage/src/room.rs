//! Admission control for appends, based on the disk space that is guaranteed to be available.
//!
//! The writer reports three amounts: the rest of the current segment, the prepared next segment,
//! and the reserve. An append is normally just compared with two limits derived from them.
//!
//! Invariants:
//! - Every admitted append can be written. Two batches may be pending (the open one and the one
//!   being written), and a batch is never split. All pending data must therefore fit into *one* of
//!   the three amounts.
//! - Messages may use half of the reserve, and only while it is complete and the disk is not known
//!   to be full. The rest is for compaction, which frees space.
//! - The WAL never uses the last sixteenth of the reserve, because the manifest must be replaced
//!   before space can be reclaimed.
//! - The current segment always has space for the few records that a restart writes, so recovery
//!   succeeds on a completely full disk.
//!
//! The disk is *nearly full* while the current segment is the last one that fits. Appends are still
//! admitted then, so the caller can keep that segment for the messages that help to free space.
//! Shortly before, only a little data may be pending, because it can end up in that segment.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::disk::{Disk, Space};
use crate::limits::{FRAME_ROOM_BYTES_MAX, OPENING_BYTES, RESTART_BYTES, UPKEEP_BYTES_MAX};
use crate::store::Purpose;

/// Why there is no room for an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoRoom {
    /// There will be once what waits is written.
    ForNow,
    /// The disk is full.
    OfDisk,
}

/// What the writing side has.
#[derive(Debug, Clone, Copy, Default)]
struct Figures {
    /// The segment in use, and how much of it is left.
    segment: u64,
    rest: u64,
    /// What the segment prepared behind it takes.
    next: u64,
    /// What the reserve holds, and what it should.
    reserve: u64,
    reserve_whole: u64,
    /// The next segment could not be made.
    is_tight: bool,
}

/// The room for appends.
#[derive(smart_default::SmartDefault)]
pub(crate) struct Room {
    /// To be asked for the exceptional message that fits into nothing prepared; without it there is
    /// always room.
    disk: Option<Arc<dyn Disk>>,
    segment_bytes: u64,
    /// Largest append for upkeep.
    upkeep_bytes_max: u64,
    figures: Mutex<Figures>,
    #[default(AtomicU64::new(u64::MAX))]
    messages_bytes: AtomicU64,
    #[default(AtomicU64::new(u64::MAX))]
    upkeep_bytes: AtomicU64,
    #[default(AtomicU64::new(u64::MAX))]
    restart_bytes: AtomicU64,
    is_full: AtomicBool,
    /// The free space of the volume when it was last measured.
    #[default(AtomicU64::new(u64::MAX))]
    free_bytes: AtomicU64,
    has_next_segment: AtomicBool,
}

impl Room {
    /// Room without end.
    pub(crate) fn endless() -> Room {
        Room::default()
    }

    /// Room on a disk that ends; none until the first figures.
    pub(crate) fn on(disk: Arc<dyn Disk>, segment_bytes: u64, reserve_bytes: u64) -> Room {
        let figures = Figures { reserve_whole: reserve_bytes, ..Figures::default() };
        let room = Room {
            disk: Some(disk),
            segment_bytes,
            upkeep_bytes_max: figures.upkeep_bytes_max(),
            figures: Mutex::new(figures),
            ..Room::endless()
        };
        room.state(|_| ());
        room
    }

    /// Returns true if an append fits beside the `pending` bytes that wait to be written.
    /// `is_opening`: it is one of the first few of this opening.
    pub(crate) fn check(
        &self,
        purpose: Purpose,
        pending: usize,
        is_opening: bool,
    ) -> Result<(), NoRoom> {
        let (bytes, limit) = match purpose {
            Purpose::Messages { bytes } if self.could_fill_last_segment(pending, bytes) => {
                return Err(NoRoom::ForNow);
            }
            Purpose::Messages { bytes } => (bytes as u64, &self.messages_bytes),
            Purpose::Upkeep if is_opening => (OPENING_BYTES, &self.restart_bytes),
            Purpose::Upkeep => (self.upkeep_bytes_max, &self.upkeep_bytes),
        };
        let limit = limit.load(Ordering::Acquire);
        let alone = bytes.saturating_add(FRAME_ROOM_BYTES_MAX);
        let needed = alone.saturating_add(pending as u64);
        if needed <= limit {
            return Ok(());
        }
        let is_full = self.is_full();
        if !is_full && self.disk_has(needed) {
            return Ok(());
        }
        Err(if !is_full && alone <= limit { NoRoom::ForNow } else { NoRoom::OfDisk })
    }

    /// Returns true if the next segment may be the last, and more `bytes` would make the pending
    /// ones a large part of it. It is false if nothing is pending.
    fn could_fill_last_segment(&self, pending: usize, bytes: usize) -> bool {
        let total = pending.saturating_add(bytes) as u64;
        self.lacks_segments(2) && pending > 0 && total > self.segment_bytes / 8
    }

    fn lacks_segments(&self, count: u64) -> bool {
        self.free_bytes.load(Ordering::Acquire) < count * self.segment_bytes
    }

    /// Returns true if segments of their own can be made for so many bytes: a system call, for the
    /// few messages that are larger than what is prepared.
    fn disk_has(&self, bytes: u64) -> bool {
        let space = self.disk.as_ref().and_then(|disk| disk.space().ok().flatten());
        // A segment may be in the making at the same time.
        space.is_some_and(|space| space.available >= bytes.saturating_add(2 * self.segment_bytes))
    }

    /// Returns true if the disk has an end that is known.
    pub(crate) fn is_bounded(&self) -> bool {
        self.disk.is_some()
    }

    /// Messages are refused until there is room on the disk.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    /// Returns true if the disk is full, or has no segment to follow the current one.
    pub(crate) fn is_nearly_full(&self) -> bool {
        // Stopping before a prepared segment would keep the current one from being reclaimed.
        self.is_full() || self.lacks_segments(1) && !self.has_next_segment.load(Ordering::Acquire)
    }

    /// Notes a measurement of the volume.
    pub(crate) fn note_space(&self, space: Option<Space>) {
        self.free_bytes.store(space.map_or(u64::MAX, |it| it.available), Ordering::Release);
    }

    /// What upkeep may still take of a full disk; `None` while it is not full.
    pub(crate) fn left_bytes(&self) -> Option<u64> {
        self.is_full().then(|| self.figures.lock().left_bytes())
    }

    /// The segment in use has so many bytes left.
    pub(crate) fn state_rest(&self, segment: u64, rest: u64) {
        self.state(|figures| {
            if figures.segment != segment {
                *figures = Figures { segment, next: 0, ..*figures };
            }
            figures.rest = rest;
        });
    }

    /// A segment of so many bytes is prepared.
    pub(crate) fn state_next(&self, segment: u64, room: u64) {
        self.state(|figures| {
            if segment > figures.segment {
                figures.next = room;
            }
        });
    }

    /// The next segment could not be made, or could again.
    pub(crate) fn state_tight(&self, is_tight: bool) {
        self.state(|figures| figures.is_tight = is_tight);
    }

    /// The reserve holds so many bytes.
    pub(crate) fn state_reserve(&self, held: u64) {
        self.state(|figures| figures.reserve = held);
    }

    fn state(&self, change: impl FnOnce(&mut Figures)) {
        if self.disk.is_none() {
            return;
        }
        let mut figures = self.figures.lock();
        change(&mut figures);
        self.messages_bytes.store(figures.for_messages(), Ordering::Release);
        self.upkeep_bytes.store(figures.for_upkeep(), Ordering::Release);
        self.restart_bytes.store(figures.for_restart(), Ordering::Release);
        self.is_full.store(figures.is_full(), Ordering::Release);
        self.has_next_segment.store(figures.next > 0, Ordering::Release);
    }
}

/// What the log takes from a reserve of `whole` bytes for one segment, if not more is needed.
pub(crate) fn piece_bytes(whole: u64) -> u64 {
    whole / 8
}

/// What the log leaves in it.
pub(crate) fn floor_bytes(whole: u64) -> u64 {
    whole / 16
}

/// What the file system may need beside the bytes of a new file.
pub(crate) fn margin_bytes(whole: u64) -> u64 {
    (whole / 16).min(64 << 10)
}

impl Figures {
    fn is_full(&self) -> bool {
        self.is_tight || self.reserve < self.reserve_whole
    }

    fn upkeep_bytes_max(&self) -> u64 {
        UPKEEP_BYTES_MAX.min(self.reserve_whole / 4)
    }

    /// In the segment in use, without what a restart needs.
    fn rest(&self) -> u64 {
        self.rest.saturating_sub(RESTART_BYTES.min(self.reserve_whole / 16))
    }

    /// What the reserve certainly gives to two batches that need a segment each.
    fn reserve_share(&self) -> u64 {
        let whole = self.reserve_whole;
        let kept = floor_bytes(whole) + piece_bytes(whole) + 2 * margin_bytes(whole);
        self.reserve.saturating_sub(kept)
    }

    fn for_messages(&self) -> u64 {
        if self.reserve < self.reserve_whole {
            return 0;
        }
        let whole = if self.is_tight { 0 } else { self.reserve_whole };
        let share = self.reserve_share().saturating_sub(self.upkeep_bytes_max()).min(whole / 2);
        self.rest().max(self.next).max(share)
    }

    fn for_upkeep(&self) -> u64 {
        self.rest().max(self.next).max(self.reserve_share())
    }

    /// What can be appended so that upkeep is still admitted afterwards, which takes room for its
    /// largest append in one place. A batch that does not fit wastes the end of its segment, and
    /// the last bytes may take a whole piece of the reserve.
    fn left_bytes(&self) -> u64 {
        let largest = self.upkeep_bytes_max() + FRAME_ROOM_BYTES_MAX;
        let last_piece = piece_bytes(self.reserve_whole) + 2 * margin_bytes(self.reserve_whole);
        let places = [self.rest(), self.next, self.reserve_share().saturating_sub(last_piece)];
        let spread: u64 = places.iter().map(|bytes| bytes.saturating_sub(largest)).sum();
        // While the reserve has room for the largest, a segment can be used to its end.
        let in_one = if self.reserve_share() >= largest { self.rest.max(self.next) } else { 0 };
        spread.max(in_one)
    }

    fn for_restart(&self) -> u64 {
        self.rest.max(self.next).max(self.reserve)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::SimDisk;

    const WHOLE: u64 = 8 << 20;

    fn room() -> Room {
        let room = Room::on(SimDisk::new().mount(), 4 << 20, WHOLE);
        room.state_reserve(WHOLE);
        room.state_rest(1, 100 << 10);
        room
    }

    fn messages(bytes: usize) -> Purpose {
        Purpose::Messages { bytes }
    }

    #[test]
    fn what_waits_has_to_fit_into_one_place_as_a_whole() {
        let room = room();
        assert_eq!(room.check(messages(3 << 20), 0, false), Ok(()));
        assert_eq!(room.check(messages(3 << 20), 1 << 20, false), Err(NoRoom::ForNow));
        assert_eq!(room.check(messages(5 << 20), 0, false), Err(NoRoom::OfDisk));
        room.state_next(2, 6 << 20);
        assert_eq!(room.check(messages(5 << 20), 0, false), Ok(()));
        assert!(!room.is_full());
    }

    #[test]
    fn a_disk_is_nearly_full_only_in_its_last_segment() {
        let room = room();
        room.note_space(Some(Space { total: 64 << 20, used: 63 << 20, available: 1 << 20 }));
        room.state_next(2, 4 << 20);
        assert!(!room.is_nearly_full());
        room.state_rest(2, 4 << 20);
        assert!(room.is_nearly_full() && !room.is_full());
        room.note_space(Some(Space { total: 64 << 20, used: 59 << 20, available: 5 << 20 }));
        assert!(!room.is_nearly_full());
    }

    #[test]
    fn a_burst_of_messages_does_not_fill_the_last_segment() {
        let room = room();
        let note_free = |available| room.note_space(Some(Space { total: 0, used: 0, available }));
        note_free(8 << 20);
        assert_eq!(room.check(messages(100), 2 << 20, false), Ok(()));
        note_free(7 << 20);
        assert_eq!(room.check(messages(100), 2 << 20, false), Err(NoRoom::ForNow));
        assert_eq!(room.check(messages(100), 500 << 10, false), Ok(()));
        assert_eq!(room.check(messages(1 << 20), 100, false), Err(NoRoom::ForNow));
        assert_eq!(room.check(messages(1 << 20), 0, false), Ok(()));
        assert_eq!(room.check(Purpose::Upkeep, 2 << 20, false), Ok(()));
    }

    #[test]
    fn without_a_next_segment_messages_take_what_is_left_and_upkeep_the_reserve() {
        let room = room();
        room.state_tight(true);
        assert!(room.is_full());
        assert_eq!(room.check(messages(20 << 10), 0, false), Ok(()));
        assert_eq!(room.check(messages(40 << 10), 0, false), Err(NoRoom::OfDisk));
        assert_eq!(room.check(Purpose::Upkeep, 1 << 20, false), Ok(()));
    }

    #[test]
    fn a_reserve_that_is_not_whole_is_for_upkeep_alone_and_at_last_for_a_restart() {
        let room = room();
        room.state_reserve(WHOLE - 1);
        assert_eq!(room.check(messages(1), 0, false), Err(NoRoom::OfDisk));
        assert_eq!(room.check(Purpose::Upkeep, 0, false), Ok(()));
        room.state_reserve(WHOLE / 4);
        assert_eq!(room.check(Purpose::Upkeep, 0, false), Err(NoRoom::OfDisk));
        assert_eq!(room.check(Purpose::Upkeep, 0, true), Ok(()));
        room.state_reserve(0);
        assert_eq!(room.check(Purpose::Upkeep, 0, true), Ok(()));
        room.state_reserve(WHOLE);
        assert_eq!(room.check(messages(1), 0, false), Ok(()));
    }

    #[test]
    fn upkeep_is_still_admitted_after_it_took_what_was_left() {
        let (rest, piece, margin) = (500 << 10, piece_bytes(WHOLE), margin_bytes(WHOLE));
        for held in (0..WHOLE).step_by(64 << 10) {
            let room = room();
            room.state_reserve(held);
            room.state_rest(1, rest);
            let left = room.left_bytes().expect("it is full");
            assert_eq!(room.check(Purpose::Upkeep, 0, false).is_ok(), left > 0, "{held}");
            if left > rest {
                // A segment of its own for nearly all of it, and a piece for the last bytes.
                room.state_reserve(held - (left + margin) - (piece + margin));
                room.state_rest(3, piece);
                assert_eq!(room.check(Purpose::Upkeep, 0, false), Ok(()), "{held}");
            }
        }
    }

    #[test]
    fn a_prepared_segment_counts_until_it_is_in_use() {
        let room = room();
        room.state_next(2, 6 << 20);
        room.state_rest(2, 6 << 20);
        room.state_next(2, 6 << 20);
        room.state_rest(2, 1 << 10);
        assert_eq!(room.check(messages(5 << 20), 0, false), Err(NoRoom::OfDisk));
    }

    #[test]
    fn a_room_without_end_has_always_room() {
        let room = Room::endless();
        room.state_tight(true);
        assert_eq!(room.check(messages(usize::MAX / 2), usize::MAX / 2, false), Ok(()));
        assert_eq!(room.check(Purpose::Upkeep, 1, false), Ok(()));
    }
}
