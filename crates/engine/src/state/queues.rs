//! All queues of a shard, and the lists of those that have pending work.

use crate::conditions::NEVER;
use crate::name::QueueId;
use crate::queue::chunk::residency::PagingMode;
use crate::queue::fork::SharedChunks;
use crate::queue::usage::IndexUsage;
use crate::queue::{Need, Queue};
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

/// The queues, by number.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    /// A queue is large, so the table's free places and its growth would double their memory.
    pub(crate) all: HashMap<QueueId, Box<Queue>, FixedState>,
    pub(crate) lists: Lists,
    pub(crate) shared: SharedChunks,
    /// The memory of the listed dead letters.
    dead_letter_bytes: Arc<AtomicUsize>,
    /// The sum of the queues' last measurements.
    pub(crate) usage: IndexUsage,
    /// The number of installed pages.
    pub(crate) loads: u64,
    /// The number and memory of those since room was last made for more.
    pub(crate) recent_loads: (u32, u64),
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
    /// Those with dead letters.
    pub(crate) dead: VecDeque<QueueId>,
    /// Those with dead letters for which the mover had no room. They do not wake it.
    pub(crate) dead_without_room: Vec<QueueId>,
    /// Those whose memory has to be measured again.
    unmeasured: Vec<QueueId>,
    /// Those with entries that can leave memory.
    pub(crate) large: BTreeSet<QueueId>,
    /// Those that use ordering keys.
    pub(crate) keyed: BTreeSet<QueueId>,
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
        if is_new(Need::Memory) {
            queue.filed |= Need::Memory as u8;
            self.unmeasured.push(queue.id);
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
        self.all.get(&id).map(Box::as_ref)
    }

    /// Returns all queues, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Queue> + Clone {
        self.all.values().map(Box::as_ref)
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
        let source = self.all.get_mut(&from);
        let chunks = source.map_or_default(|queue| queue.fork(first, &mut self.shared));
        let has_any = !chunks.is_empty();
        self.lists.forks.insert(to);
        self.edit(to, |queue| queue.adopt(chunks));
        has_any
    }

    /// Adds a queue.
    pub(crate) fn insert(&mut self, mut queue: Queue) {
        queue.dead.share(&self.dead_letter_bytes);
        self.lists.file(&mut queue);
        self.all.insert(queue.id, Box::new(queue));
    }

    /// Takes a queue out.
    pub(crate) fn remove(&mut self, id: QueueId) -> Option<Queue> {
        let queue = self.all.remove(&id)?;
        self.lists.timers.remove(&(queue.timer, id));
        self.usage.replace(&queue.usage, &IndexUsage::default());
        self.lists.large.remove(&id);
        self.lists.keyed.remove(&id);
        self.lists.forks.remove(&id);
        Some(*queue)
    }

    /// Durable queues in the order of their numbers.
    pub(crate) fn durable(&self) -> Vec<&Queue> {
        let mut durable: Vec<_> = self.iter().filter(|q| q.id.is_durable()).collect();
        durable.sort_unstable_by_key(|queue| queue.id);
        durable
    }

    /// Measures the queues that have changed.
    pub(crate) fn measure(&mut self, mode: PagingMode) {
        let Lists { unmeasured, large, keyed, .. } = &mut self.lists;
        for id in unmeasured.drain(..) {
            let Some(queue) = self.all.get_mut(&id) else { continue };
            queue.filed &= !(Need::Memory as u8);
            let (usage, can_shrink) = queue.measure(mode);
            self.usage.replace(&queue.usage, &usage);
            queue.usage = usage;
            for (set, is_member) in [(&mut *large, can_shrink), (&mut *keyed, usage.keys > 0)] {
                if is_member {
                    set.insert(id)
                } else {
                    set.remove(&id)
                };
            }
        }
    }
}
