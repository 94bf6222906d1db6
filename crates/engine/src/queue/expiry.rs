//! Message expiry. A message that is not held leaves its queue at its deadline, whatever its
//! position.
//!
//! ```text
//!   timers of the shard    (when, queue)           one for each queue that has any dues
//!   dues of a queue        (when, chunk)           one for each chunk that has any
//!   a chunk                a deadline for each entry     looked through when it is due
//! ```
//!
//! A step takes the first due chunk of the first due queue and scans it. Expired messages that are
//! not held are removed in place with [`Cause::Expired`], and the chunk is rescheduled for its next
//! deadline. Chunks that are not in memory are requested a few at a time, and become due again once
//! they are loaded ([`Loads`]). A queue with dead letters scans no other chunk meanwhile, so that
//! they stay in order.
//!
//! An unacked message does not expire. If it is requeued after its deadline, its chunk is due
//! immediately. Dispatch also checks deadlines, so an expired message is not delivered even if the
//! steps fall behind.
//!
//! Invariants: a chunk is due no later than each live deadline in it, unless that message is held
//! or the chunk is being loaded. A chunk is listed in its queue's dues under its `due`, unless that
//! is [`NEVER`]. Dues of removed chunks are dropped when they fire, or when they make up half of
//! all.

use crate::conditions::NEVER;
use crate::delivery::Cause;
use crate::effect::Effects;
use crate::internal::role::QueueRole;
use crate::limits::CHUNK_ENTRIES;
use crate::name::QueueId;
use crate::queue::chunk::Rare;
use crate::queue::chunks::{Entry, Place, Position, split};
use crate::queue::ready::{Delayed, Rank, Ready};
use crate::queue::{DeadLetters, Need, Queue};
use std::collections::{BTreeSet, VecDeque};

/// Dues that are not worth looking through for chunks that are gone.
const STALE_MAX: usize = 64;
/// Looking through so many entries costs a step as much as expiring one.
const LOOKS: usize = 64;
/// How long an expired message may stay behind live ones in a queue that
/// [expires messages at its head](Queue::expires_at_head).
const BEHIND_HEAD_MS: u64 = 60_000;
/// How often a queue checks whether the chunk that it waits for still exists.
const AWAIT_MS: u64 = 1_000;

/// Chunks that are due and not in memory, by queue and first message.
#[derive(Debug, Default)]
pub(crate) struct Loads {
    /// Those whose page was asked for.
    pub(crate) asked: Vec<((QueueId, u64), u64)>,
    pub(crate) waiting: VecDeque<(QueueId, u64)>,
}

impl Loads {
    /// A page could not be had: it is asked for again.
    pub(crate) fn missed(&mut self, page: u64) {
        let asked = self.asked.extract_if(.., |(_, asked)| *asked == page);
        self.waiting.extend(asked.map(|(chunk, _)| chunk));
    }
}

/// When each chunk of a queue has to be looked at.
#[derive(Debug, Default)]
pub(crate) struct Dues {
    chunks: BTreeSet<(u64, u64)>,
    is_used: bool,
    is_exempt: bool,
    /// The chunk that has to be loaded before any other is scanned, and the time of the next check.
    awaited: Option<(u64, u64)>,
}

impl Dues {
    /// An MQTT session keeps its copy of a `QoS` 2 message until PUBREL, even if the message
    /// expires. Without the copy, it would accept a resent packet as new.
    pub(crate) fn of(queue: &str) -> Self {
        Self { is_exempt: QueueRole::of_name(queue) == QueueRole::MqttState, ..Self::default() }
    }

    /// Returns true if the queue never had a deadline.
    #[inline]
    pub(crate) fn is_unused(&self) -> bool {
        !self.is_used
    }

    /// When the first chunk has to be looked at.
    pub(crate) fn first(&self) -> u64 {
        let first_ms = self.chunks.first().map_or(NEVER, |(at_ms, _)| *at_ms);
        self.awaited.map_or(first_ms, |(_, check_ms)| first_ms.max(check_ms))
    }

    /// Sees to it that a chunk is looked at no later than that. Returns true if that is news.
    fn look(&mut self, place: &mut Place, at_ms: u64) -> bool {
        let is_earlier = at_ms < place.chunk.due && !self.is_exempt;
        if is_earlier {
            self.chunks.remove(&(place.chunk.due, place.number));
            self.chunks.insert((at_ms, place.number));
            place.chunk.due = at_ms;
            self.is_used = true;
        }
        is_earlier
    }
}

impl Queue {
    /// Returns true if an expired message stays until it is the next one, as in `RabbitMQ`. Only
    /// counts and limits show this, because a queue that sets `dead_letter` expires them on time.
    pub(crate) fn expires_at_head(&self) -> bool {
        self.policies.follows_rabbitmq()
            && self.fair.is_none()
            && !matches!(self.policies.dead_letters(), DeadLetters::To(_))
    }

    /// Removes the expired messages that have become the next ones.
    #[inline]
    pub(crate) fn expire_head(&mut self, now_ms: u64, effects: &mut Effects) {
        if !self.dues.is_unused() && self.policies.follows_rabbitmq() && self.fair.is_none() {
            self.next(now_ms, effects);
        }
    }

    /// Notes the deadline of the last message.
    #[cold]
    pub(super) fn note_deadline(&mut self, at_ms: u64) {
        let places = &mut self.stored.chunks.places;
        if let Some(place) = places.back_mut()
            && self.dues.look(place, at_ms)
        {
            if self.dues.chunks.len() > 2 * places.len() + STALE_MAX {
                let chunks = &self.stored.chunks;
                self.dues.chunks.retain(|(_, number)| chunks.place(*number).is_some());
            }
            self.needs(Need::Timer);
        }
    }

    /// A message came back: its deadline may be over.
    pub(crate) fn look_again(&mut self, position: Position) {
        let (number, index) = split(position);
        if let Some(place) = self.stored.chunks.place_mut(number) {
            let at_ms = place.chunk.conditions(index).deadline_ms;
            if self.dues.look(place, at_ms) {
                self.needs(Need::Timer);
            }
        }
    }

    /// Notes what a chunk has of deadlines, delays and priorities that came into memory.
    pub(crate) fn note_chunk(&mut self, base: u64) {
        let Some(place) = self.stored.chunks.find(base) else { return };
        self.dues.awaited.take_if(|(number, _)| *number == place.number);
        let outline = place.chunk.outline;
        if outline.mask & !Rare::TIMES == 0 {
            return;
        }
        self.has_rare = true;
        for priority in outline.priorities.iter() {
            self.ready.note_priority(priority);
        }
        self.dues.look(place, outline.earliest);
        if outline.mask & Rare::NOT_BEFORES != 0 {
            let first = place.number * CHUNK_ENTRIES as u64;
            let mut next = place.chunk.next_free(0);
            while let Some(index) = next {
                let has = place.chunk.conditions(index);
                if has.not_before_ms > 0 {
                    let rank = Rank::new(has.priority, Position(first + index as u64));
                    let size = place.chunk.entry(index).map_or(0, |(_, size)| size);
                    self.ready.delayed.insert((has.not_before_ms, rank), size);
                }
                next = place.chunk.next_free(index + 1);
            }
        }
        self.needs(Need::Timer);
    }

    /// Forgets what a replay left behind: nothing is handed over yet.
    pub(crate) fn begin(&mut self) {
        self.arrivals.clear();
        // A replay also begins at every earlier start, and its records do not update this list.
        self.ready.delayed = Delayed::default();
        if self.has_rare {
            self.ready = Ready::default();
            self.note_chunks();
        }
        self.sort_again();
        self.note_retries();
    }

    /// Counts the retries in memory as delayed, before any consumer has reached them. Those that
    /// also wait for a key or a turn are left to dispatch, which decides that first.
    fn note_retries(&mut self) {
        if self.fair.is_some() {
            return;
        }
        for (seq, past) in self.stored.past.iter().filter(|(_, past)| past.not_before_ms > 0) {
            let Some(entry) = self.stored.chunks.get(*seq) else { continue };
            let has = self.conditions_of(entry.position);
            if has.key == 0 {
                let rank = Rank::new(has.priority, entry.position);
                self.ready.delayed.insert((past.not_before_ms, rank), entry.size);
            }
        }
        if !self.ready.delayed.is_empty() {
            self.needs(Need::Timer);
        }
    }

    /// Drops the lists that only dispatch shortens. [`Self::begin`] rebuilds them.
    pub(crate) fn forget_waiting(&mut self) {
        self.arrivals.clear();
        self.ready = Ready::default();
    }

    /// The same for all chunks.
    pub(crate) fn note_chunks(&mut self) {
        let places = self.stored.chunks.places.iter();
        let has_rare = |place: &&Place| place.chunk.outline.mask & !Rare::TIMES != 0;
        let bases: Vec<u64> = places.filter(has_rare).map(|place| place.base).collect();
        for base in bases {
            self.note_chunk(base);
        }
    }

    /// Looks through the first chunk that is due. One that is not in memory is left to the loads.
    pub(crate) fn expire(
        &mut self,
        (now_ms, left): (u64, &mut usize),
        loads: &mut Loads,
        effects: &mut Effects,
    ) {
        *left -= 1;
        self.needs(Need::Timer);
        if self.ready.end_delays(now_ms, left) {
            self.needs(Need::Turn);
            if self.policies.follows_rabbitmq() || self.is_holding() {
                self.needs(Need::Room);
            }
        }
        self.forget((now_ms, left), effects);
        self.end_limits(now_ms);
        if self.dues.first() > now_ms || *left == 0 {
            return;
        }
        let is_cold =
            |number| self.stored.chunks.place(number).is_some_and(|it| it.chunk.is_cold());
        if let Some((number, _)) = self.dues.awaited.take().filter(|it| is_cold(it.0)) {
            self.dues.awaited = Some((number, now_ms.saturating_add(AWAIT_MS)));
            return;
        }
        let has_live_head = self.expires_at_head() && self.next(now_ms, effects).is_some();
        let grace_ms = if has_live_head { BEHIND_HEAD_MS } else { 0 };
        let Some((due_ms, number)) = self.dues.chunks.pop_first() else { return };
        let Some(place) = self.stored.chunks.place_mut(number) else { return };
        place.chunk.due = NEVER;
        if place.chunk.is_cold() {
            loads.waiting.push_back((self.id, place.base));
            let keeps_order = self.policies.dead_letters() != DeadLetters::None;
            self.dues.awaited = keeps_order.then_some((number, now_ms.saturating_add(AWAIT_MS)));
            return;
        }
        let mut free = Vec::new();
        let (looked, mut next_ms) = place.each_due((now_ms, grace_ms), &mut |due| free.push(due));
        free.retain(|entry| !self.arrivals.contains_key(&entry.seq));
        *left = left.saturating_sub(looked / LOOKS);
        if free.len() > *left {
            // The rest follows in the next step, before any later chunk.
            free.truncate(*left);
            next_ms = due_ms;
        }
        self.dues.look(place, next_ms);
        *left -= free.len();
        for entry in free {
            self.take_out(entry, Cause::Expired, effects);
        }
    }
}

impl Place {
    /// Shows messages whose deadline is over and that nobody holds. Says how many living ones there
    /// are, and the first deadline that is to come.
    fn each_due(&self, (now_ms, grace_ms): (u64, u64), see: &mut dyn FnMut(Entry)) -> (usize, u64) {
        let (mut looked, mut next_ms) = (0, NEVER);
        for (index, entry) in self.entries() {
            looked += 1;
            let at_ms = self.chunk.conditions(index).deadline_ms;
            if at_ms > now_ms {
                next_ms = next_ms.min(at_ms);
            } else if at_ms.saturating_add(grace_ms) > now_ms {
                next_ms = next_ms.min(at_ms + grace_ms);
            } else if self.chunk.is_free(index) {
                see(entry);
            }
        }
        (looked, next_ms)
    }
}
