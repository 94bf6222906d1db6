//! Assigns the delivery tags of a channel and maps them to the broker's delivery handles.
//!
//! A tag is assigned when its delivery is written, so that tags increase on the wire. A
//! `basic.get-ok` waits among the other replies, and gets its tag when they are written.

use courant::OrderBy as _;
use courant::{Handle, Lease};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;

#[derive(Debug, Default)]
struct Tags {
    last: u64,
    /// The unacked deliveries, in order. One that was acked before earlier ones stays in the list
    /// without a lease.
    open: VecDeque<(u64, Handle)>,
    /// The number of entries that have a lease.
    count: usize,
    /// The `basic.get` deliveries that are not written yet. `None` is one that needs no ack.
    fetched: VecDeque<Option<Handle>>,
    /// The tags that `basic.get` has given. Some of them may have been acknowledged since.
    gets: Vec<u64>,
    /// The last tag that was given before the queue of a consumer was deleted.
    before_deletion: u64,
}

impl Tags {
    fn give(&mut self, handle: Option<Handle>) -> u64 {
        self.last += 1;
        if let Some(handle) = handle {
            self.open.push_back((self.last, handle));
            self.count += 1;
        }
        self.last
    }

    /// Returns the index in `open` of an unacked delivery.
    fn position(&self, tag: u64) -> Option<usize> {
        let at = self.open.binary_search_by_key(&tag, |(tag, _)| *tag).ok()?;
        (self.open[at].1.lease != Lease::NONE).then_some(at)
    }

    /// Removes acked entries from the front, and from everywhere once they are the majority.
    fn tidy(&mut self) {
        while self.open.front().is_some_and(|(_, handle)| handle.lease == Lease::NONE) {
            self.open.pop_front();
        }
        if self.open.len() > 64 && self.count < self.open.len() / 2 {
            self.open.retain(|(_, handle)| handle.lease != Lease::NONE);
        }
    }
}

/// The unacked deliveries of a channel.
#[derive(Debug, Default)]
pub(super) struct Unsettled {
    tags: Mutex<Tags>,
    /// Whether the client is deleting a queue. Its consumers are then canceled after the reply.
    pub(super) is_deleting: AtomicBool,
}

impl Unsettled {
    /// Assigns the tag of a delivery that is being written.
    #[inline]
    pub(super) fn give(&self, handle: Handle) -> u64 {
        self.tags.lock().give((handle.lease != Lease::NONE).then_some(handle))
    }

    /// Records a `basic.get` delivery before its reply is queued.
    pub(super) fn fetch(&self, handle: Option<Handle>) {
        self.tags.lock().fetched.push_back(handle);
    }

    /// Returns true if a queued reply still needs its tag.
    pub(super) fn has_fetched(&self) -> bool {
        !self.tags.lock().fetched.is_empty()
    }

    /// Assigns the tag of the `basic.get-ok` that is being written.
    pub(super) fn give_fetched(&self) -> u64 {
        let mut tags = self.tags.lock();
        let handle = tags.fetched.pop_front().flatten();
        if tags.gets.len() > 2 * tags.count + 64 {
            tags.gets =
                tags.gets.iter().copied().filter(|tag| tags.position(*tag).is_some()).collect();
        }
        let tag = tags.give(handle);
        tags.gets.push(tag);
        tag
    }

    /// Returns the unacked tags that `basic.get` has given.
    pub(super) fn open_gets(&self) -> Vec<u64> {
        let tags = self.tags.lock();
        tags.gets.iter().copied().filter(|tag| tags.position(*tag).is_some()).collect()
    }

    pub(super) fn note_deleted_queue(&self) {
        let mut tags = self.tags.lock();
        tags.before_deletion = tags.last;
    }

    /// Returns true if a delivery may have ended with the deletion of its queue.
    pub(super) fn precedes_deletion(&self, tag: u64) -> bool {
        tag <= self.tags.lock().before_deletion
    }

    /// Makes deliveries unacked again after a rollback.
    pub(super) fn restore(&self, deliveries: impl Iterator<Item = (u64, Handle)>) {
        let mut tags = self.tags.lock();
        tags.open.retain(|(_, handle)| handle.lease != Lease::NONE);
        tags.open.extend(deliveries);
        tags.open.make_contiguous().order_by_key(|(tag, _)| *tag);
        tags.count = tags.open.len();
    }

    /// Returns true if a tag belongs to an unacked delivery.
    pub(super) fn is_open(&self, tag: u64) -> bool {
        self.tags.lock().position(tag).is_some()
    }

    /// Returns true if the tag is known, and `test` accepts all that [`Self::take`] would remove.
    pub(super) fn all(&self, tag: u64, is_multiple: bool, test: impl Fn(Handle) -> bool) -> bool {
        let tags = self.tags.lock();
        let range = match tags.position(tag) {
            Some(at) if is_multiple => 0..at + 1,
            Some(at) => at..at + 1,
            None if tag == 0 && is_multiple => 0..tags.open.len(),
            None => return false,
        };
        tags.open.range(range).all(|(_, handle)| handle.lease == Lease::NONE || test(*handle))
    }

    /// Removes the delivery with this tag. With `is_multiple`, it also removes all earlier ones,
    /// and tag 0 means all. Returns false if the tag is unknown.
    pub(super) fn take(
        &self,
        tag: u64,
        is_multiple: bool,
        mut take: impl FnMut(u64, Handle),
    ) -> bool {
        let tags = &mut *self.tags.lock();
        let end = match tags.position(tag) {
            Some(at) => at + 1,
            None if tag == 0 && is_multiple => tags.open.len(),
            None => return false,
        };
        if is_multiple {
            for (tag, handle) in tags.open.drain(..end).filter(|(_, it)| it.lease != Lease::NONE) {
                take(tag, handle);
                tags.count -= 1;
            }
        } else if let Some((_, handle)) = tags.open.get_mut(end - 1) {
            take(tag, *handle);
            handle.lease = Lease::NONE;
            tags.count -= 1;
        }
        tags.tidy();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(unsettled: &Unsettled, tag: u64, is_multiple: bool) -> Option<Vec<u64>> {
        let mut taken = Vec::new();
        unsettled.take(tag, is_multiple, |_, handle| taken.push(handle.seq)).then_some(taken)
    }

    #[test]
    fn tags_are_taken_alone_or_together_and_once() {
        let unsettled = Unsettled::default();
        for seq in 1..=6 {
            assert_eq!(unsettled.give(Handle { seq, lease: Lease(7) }), seq);
        }
        assert_eq!(unsettled.give(Handle { seq: 7, lease: Lease::NONE }), 7, "it needs no ack");
        assert_eq!(taken(&unsettled, 2, false), Some(vec![2]));
        assert_eq!(taken(&unsettled, 2, false), None);
        assert_eq!(taken(&unsettled, 7, false), None);
        assert_eq!(taken(&unsettled, 4, true), Some(vec![1, 3, 4]));
        assert_eq!(taken(&unsettled, 0, true), Some(vec![5, 6]));
        assert_eq!(taken(&unsettled, 0, true), Some(vec![]));
        unsettled.fetch(Some(Handle { seq: 9, lease: Lease(1) }));
        assert!(unsettled.has_fetched());
        assert_eq!((unsettled.give_fetched(), unsettled.has_fetched()), (8, false));
        assert_eq!(taken(&unsettled, 8, false), Some(vec![9]));
    }
}
