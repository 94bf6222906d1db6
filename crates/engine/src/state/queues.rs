//! All queues of a shard, and the lists of those that have pending work.

use crate::conditions::NEVER;
use crate::effect::Effects;
use crate::name::QueueId;
use crate::queue::expiry::Loads;
use crate::queue::{Need, Queue};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::collections::{BTreeSet, VecDeque};

/// Chunks that are loaded at a time because they are due.
const LOADS_MAX: usize = 8;

/// The queues, by number.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    pub(crate) all: HashMap<QueueId, Queue, FixedState>,
    pub(crate) lists: Lists,
}

/// Queues that need something.
#[derive(Debug, Default)]
pub(crate) struct Lists {
    /// Those that may have something to hand over, and somebody to take it.
    pub(crate) dirty: VecDeque<QueueId>,
    /// Those that have to be swept after the dispatch round.
    pub(crate) over: Vec<QueueId>,
    /// Those with something to write into the log.
    pub(crate) unwritten: Vec<QueueId>,
    /// When each has to be looked at: messages may be over, or the queue disused.
    pub(crate) timers: BTreeSet<(u64, QueueId)>,
    /// Chunks that are due and not in memory.
    pub(crate) loads: Loads,
    /// Those with dead letters.
    pub(crate) dead: VecDeque<QueueId>,
    /// Those that may have chunks whose entries can leave memory.
    pub(crate) large: BTreeSet<QueueId>,
    /// Those that were forked from others: the pages of their chunks may name these.
    pub(crate) forks: BTreeSet<QueueId>,
}

impl Lists {
    /// Puts a queue where it is needed.
    #[inline]
    pub(crate) fn file(&mut self, queue: &mut Queue) {
        let needs = std::mem::take(&mut queue.needs);
        if needs & !queue.filed != 0 {
            self.file_new(queue, needs & !queue.filed);
        }
    }

    #[inline(never)]
    fn file_new(&mut self, queue: &mut Queue, new: u8) {
        let is_new = |need: Need| new & need as u8 != 0;
        if is_new(Need::Turn) && !queue.consumers.is_idle() && !queue.policies.paused {
            queue.filed |= Need::Turn as u8;
            self.dirty.push_back(queue.id);
        }
        if is_new(Need::Record) {
            queue.filed |= Need::Record as u8;
            self.unwritten.push(queue.id);
        }
        if is_new(Need::Room) && queue.needs_sweep() {
            queue.filed |= Need::Room as u8;
            self.over.push(queue.id);
        }
        if is_new(Need::Mover) {
            queue.filed |= Need::Mover as u8;
            self.dead.push_back(queue.id);
        }
        if is_new(Need::Timer) {
            self.set_timer(queue);
        }
        if is_new(Need::Memory) && queue.id.is_durable() {
            self.large.insert(queue.id);
        }
    }

    /// Brings the timer of a queue in line.
    fn set_timer(&mut self, queue: &mut Queue) {
        let next = queue.next_timer();
        if next != queue.timer {
            if queue.timer != NEVER {
                self.timers.remove(&(queue.timer, queue.id));
            }
            if next != NEVER {
                self.timers.insert((next, queue.id));
            }
            queue.timer = next;
        }
    }
}

impl Queues {
    #[inline]
    pub(crate) fn get(&self, id: QueueId) -> Option<&Queue> {
        self.all.get(&id)
    }

    /// Changes a queue, if it is there, and sees to what it needs then.
    #[expect(clippy::inline_always, reason = "on the way of every message")]
    #[inline(always)]
    pub(crate) fn edit<T>(&mut self, id: QueueId, edit: impl FnOnce(&mut Queue) -> T) -> Option<T> {
        let queue = self.all.get_mut(&id)?;
        let result = edit(queue);
        self.lists.file(queue);
        Some(result)
    }

    /// Changes every queue.
    pub(crate) fn edit_all(&mut self, mut edit: impl FnMut(&mut Queue)) {
        for queue in self.all.values_mut() {
            edit(queue);
            self.lists.file(queue);
        }
    }

    /// Lets a new queue begin with the messages of another one, from a number on. Returns true if
    /// there are any.
    pub(crate) fn fork(&mut self, (from, to): (QueueId, QueueId), first: u64) -> bool {
        let is_new = |queue: &Queue| queue.stored.chunks.newest().is_none();
        if self.lists.forks.contains(&to) || !self.get(to).is_some_and(is_new) {
            return false;
        }
        let chunks = self.edit(from, |queue| queue.fork(first)).unwrap_or_default();
        let has_any = !chunks.is_empty();
        self.lists.forks.insert(to);
        self.edit(to, |queue| queue.adopt(chunks));
        has_any
    }

    /// Adds a queue.
    pub(crate) fn insert(&mut self, mut queue: Queue) {
        self.lists.file(&mut queue);
        self.all.insert(queue.id, queue);
    }

    /// Takes a queue out.
    pub(crate) fn remove(&mut self, id: QueueId) -> Option<Queue> {
        let queue = self.all.remove(&id)?;
        self.lists.timers.remove(&(queue.timer, id));
        self.lists.large.remove(&id);
        self.lists.forks.remove(&id);
        Some(queue)
    }

    /// Durable queues in the order of their numbers.
    pub(crate) fn durable(&self) -> Vec<&Queue> {
        let mut durable: Vec<_> = self.all.values().filter(|q| q.id.is_durable()).collect();
        durable.sort_unstable_by_key(|queue| queue.id);
        durable
    }

    /// Asks for the next chunks that are due and not in memory.
    pub(crate) fn load_due(&mut self, effects: &mut Effects) {
        let loads = &mut self.lists.loads;
        if loads.asked.is_empty() && loads.waiting.is_empty() {
            return;
        }
        let mut page_of = |(id, base): (QueueId, u64)| {
            let place = self.all.get_mut(&id)?.stored.chunks.find(base)?;
            place.chunk.is_cold().then_some(place.chunk.page)
        };
        loads.asked.retain(|(chunk, page)| page_of(*chunk) == Some(*page));
        while loads.asked.len() < LOADS_MAX
            && let Some(chunk) = loads.waiting.pop_front()
        {
            if let Some(page) = page_of(chunk) {
                loads.asked.push((chunk, page));
                effects.wanted.push(page);
            }
        }
    }
}
