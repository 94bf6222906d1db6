//! The times at which the chunks of a queue have to be scanned, for delays or for deadlines.
//!
//! ```text
//!   timers of the shard    (when, queue)    one for each queue that has any
//!   timers of a queue      (when, chunk)    one for each chunk that has any
//!   a chunk                a time for each entry, which is read by the scan
//! ```
//!
//! A *round* scans all chunks that are due at its start, in the order of the queue and for that
//! time. If a scan needs entries that are not in memory, the round waits for that page. A message
//! therefore never follows a newer one that is due no earlier, and a queue loads one such page at a
//! time. The more chunks a round has, the later the next one starts, so that each scan finds
//! several messages.

use super::chunk::{Chunk, Timer};
use super::chunks::{Chunks, Place};
use crate::conditions::NEVER;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The number of timers of removed chunks that are not worth a search.
const STALE_MAX: usize = 64;
/// The interval at which a queue checks the page that it waits for.
const AWAIT_MS: u64 = 1_000;
/// The pause between rounds grows by a millisecond for this many chunks.
const CHUNKS_PER_MS: u64 = 16;
/// The longest pause between rounds.
const INTERVAL_MS_MAX: u64 = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    Delay,
    Expiry,
}

impl Event {
    fn timer(self, chunk: &Chunk) -> Timer {
        if self == Self::Delay { chunk.delay } else { chunk.expiry }
    }

    fn timer_mut(self, chunk: &mut Chunk) -> &mut Timer {
        if self == Self::Delay { &mut chunk.delay } else { &mut chunk.expiry }
    }
}

/// The chunks of a queue, ordered by the time of their next scan for one event.
#[derive(Debug)]
pub(crate) struct Timers {
    event: Event,
    /// An item is stale unless its chunk's timer has the same time.
    chunks: BTreeSet<(u64, u64)>,
    /// The items that the current round has left, the next one last, and its time.
    round: Vec<(u64, u64)>,
    round_ms: u64,
    /// The earliest start of the next round.
    next_round_ms: u64,
    /// The chunk that has to be loaded, and the time of the next check.
    awaited: Option<(u64, u64)>,
    is_used: bool,
}

impl Timers {
    pub(crate) fn new(event: Event) -> Self {
        let (chunks, round) = (BTreeSet::new(), Vec::new());
        Self { event, chunks, round, round_ms: 0, next_round_ms: 0, awaited: None, is_used: false }
    }

    /// Returns true if there has never been a timer.
    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        !self.is_used
    }

    pub(crate) fn first_ms(&self) -> u64 {
        let first_ms = self.chunks.first().map_or(NEVER, |(at_ms, _)| *at_ms);
        let earliest_ms = if self.round.is_empty() { self.next_round_ms } else { 0 };
        first_ms.max(self.awaited.map_or(earliest_ms, |(_, check_ms)| check_ms))
    }

    /// Adds the timer that a chunk has.
    pub(crate) fn adopt(&mut self, place: &Place) {
        let at_ms = self.event.timer(&place.chunk).at_ms;
        if at_ms != NEVER {
            self.chunks.insert((at_ms, place.number));
            self.is_used = true;
        }
    }

    /// Schedules a scan of a chunk no later than a time. Returns true if that is earlier than
    /// before.
    pub(crate) fn advance(&mut self, chunks: &mut Chunks, number: u64, at_ms: u64) -> bool {
        let is_later = |place: &&mut Place| at_ms < self.event.timer(&place.chunk).at_ms;
        let Some(place) = chunks.place_mut(number).filter(is_later) else { return false };
        self.set(place, at_ms);
        if self.chunks.len() > 2 * chunks.places.len() + STALE_MAX {
            self.chunks.retain(|(_, number)| chunks.place(*number).is_some());
        }
        true
    }

    /// Schedules the next scan of a chunk.
    pub(crate) fn set(&mut self, place: &mut Place, at_ms: u64) {
        let before = std::mem::replace(&mut self.event.timer_mut(&mut place.chunk).at_ms, at_ms);
        self.chunks.remove(&(before, place.number));
        self.adopt(place);
    }

    /// Returns the next chunk to scan, and the time to scan it for. If the scan needs entries that
    /// are not in memory, this requests the page instead. It needs none until `grace_ms` after its
    /// time.
    pub(crate) fn due<'a>(
        &mut self,
        chunks: &'a mut Chunks,
        (now_ms, grace_ms): (u64, u64),
        wanted: &mut Vec<u64>,
    ) -> Option<(&'a mut Place, u64)> {
        while self.first_ms() <= now_ms {
            self.awaited = None;
            let Some((at_ms, number)) = self.round.last().copied() else {
                self.start_round(now_ms);
                continue;
            };
            let place = chunks.place(number).map(|it| (it, self.event.timer(&it.chunk)));
            if place.is_none_or(|(_, timer)| timer.at_ms != at_ms) {
                self.chunks.remove(&(at_ms, number));
            }
            let Some((place, timer)) = place.filter(|(_, it)| it.at_ms <= self.round_ms) else {
                self.round.pop();
                continue;
            };
            if !place.chunk.is_cold() || timer.missing_ms > self.round_ms.saturating_sub(grace_ms) {
                return Some((chunks.place_mut(number)?, self.round_ms));
            }
            place.want(wanted);
            self.awaited = Some((number, now_ms.saturating_add(AWAIT_MS)));
        }
        None
    }

    fn start_round(&mut self, now_ms: u64) {
        self.round = self.chunks.range(..=(now_ms, u64::MAX)).copied().collect();
        self.round.sort_unstable_by_key(|(_, number)| Reverse(*number));
        let interval_ms = INTERVAL_MS_MAX.min(self.round.len() as u64 / CHUNKS_PER_MS);
        (self.round_ms, self.next_round_ms) = (now_ms, now_ms.saturating_add(interval_ms));
    }

    /// Returns the chunk whose page the round waits for.
    pub(crate) fn awaited(&self) -> Option<u64> {
        self.awaited.map(|(number, _)| number)
    }

    /// Continues after the page of a chunk has arrived, or has to be requested again.
    pub(crate) fn stop_waiting(&mut self, number: u64) {
        self.awaited.take_if(|(awaited, _)| *awaited == number);
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.chunks.len() * 24 + self.round.capacity() * 16
    }
}
