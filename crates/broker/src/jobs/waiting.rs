//! The messages that cannot be moved yet, in the order in which they left their queues.
//!
//! A full destination pauses only a *group*: the messages with the same source queue, exchange and
//! routing key. A failed read pauses the whole source queue, because the group is in the body.

use courant_engine::{Leaving, QueueId};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

/// The delay before retrying a move whose destination had no capacity.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// A queue keeps its further dead letters while this many of its groups are paused.
const GROUPS_MAX: usize = 4096;
/// It also keeps them while this many are on their way to other shards.
const CROSSING_MAX: usize = 4096;
/// About the additional memory of each of those.
const CROSSING_BYTES: u64 = 200;
/// The waiting messages can take this part of the memory limit, and at least [`MEMORY_BYTES_MIN`].
const MEMORY_SHARES: u64 = 32;
const MEMORY_BYTES_MIN: u64 = 4 << 20;
/// Beyond that, a queue can have this many, so that a full destination stops no other queue.
const OWN_MESSAGES: usize = 16;

/// The messages that must stay in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Group {
    /// The hash of an exchange and a routing key.
    Route(u64),
    /// A message that could not be read, and all later ones.
    Unread,
}

/// The paused groups of one source queue.
pub(super) type Paused = BTreeMap<Group, VecDeque<Leaving>>;

/// Moves a message unless its group is paused. The error is the group in which it has to wait.
pub(super) type Attempt<'a> = &'a mut dyn FnMut(&mut Leaving, &Paused) -> Result<(), Group>;

#[derive(Debug, Default)]
pub(super) struct Waiting {
    paused: HashMap<QueueId, Paused>,
    /// The size of each queue's waiting messages.
    bytes: HashMap<QueueId, u64>,
    /// The memory of all lists.
    memory_bytes: u64,
    /// The memory of the messages for other shards, at the last call of [`Self::loads`].
    crossing_bytes: u64,
}

impl Waiting {
    pub(super) fn is_empty(&self) -> bool {
        self.paused.is_empty()
    }

    /// Returns how many more messages of a queue can be offered, while `crossing` ones are on
    /// their way to other shards. The queue keeps the others.
    pub(super) fn room(&self, queue: QueueId, crossing: usize, memory_limit: u64) -> usize {
        let paused = self.paused.get(&queue);
        if crossing >= CROSSING_MAX || paused.is_some_and(|paused| paused.len() >= GROUPS_MAX) {
            return 0;
        }
        let bytes_max = MEMORY_BYTES_MIN.max(memory_limit / MEMORY_SHARES);
        if self.memory_bytes + self.crossing_bytes < bytes_max {
            return usize::MAX;
        }
        let lists = paused.into_iter().flat_map(Paused::values).take(OWN_MESSAGES);
        OWN_MESSAGES.saturating_sub(crossing + lists.map(VecDeque::len).sum::<usize>())
    }

    /// Moves a message, or adds it to the group that is returned.
    pub(super) fn offer(&mut self, mut leaving: Leaving, attempt: Attempt<'_>) -> Option<Group> {
        let group = match self.paused.get(&leaving.queue) {
            Some(paused) if paused.contains_key(&Group::Unread) => Group::Unread,
            paused => attempt(&mut leaving, paused.unwrap_or(&Paused::new())).err()?,
        };
        *self.bytes.entry(leaving.queue).or_default() += u64::from(leaving.size);
        self.memory_bytes += leaving.memory_bytes() as u64;
        self.paused.entry(leaving.queue).or_default().entry(group).or_default().push_back(leaving);
        Some(group)
    }

    /// Moves the messages of each group, up to the first that still has to wait.
    pub(super) fn retry(&mut self, attempt: Attempt<'_>) {
        for (queue, paused) in std::mem::take(&mut self.paused) {
            for (group, mut rest) in paused {
                while let Some(first) = rest.pop_front() {
                    self.bytes.entry(queue).and_modify(|it| *it -= u64::from(first.size));
                    self.memory_bytes -= first.memory_bytes() as u64;
                    if self.offer(first, attempt) == Some(group) {
                        // The rest can be long, so it is not copied.
                        let list = self.paused.entry(queue).or_default().entry(group).or_default();
                        let earlier = std::mem::replace(list, rest);
                        earlier.into_iter().rev().for_each(|it| list.push_front(it));
                        break;
                    }
                }
            }
        }
    }

    /// Returns the number and the size of each queue's waiting messages, including `others`. A
    /// queue whose wait has ended is listed once more.
    pub(super) fn loads<'a>(
        &mut self,
        others: impl Iterator<Item = &'a Leaving>,
    ) -> HashMap<QueueId, (u64, u64)> {
        let mut loads: HashMap<QueueId, (u64, u64)> = HashMap::new();
        for (queue, bytes) in &self.bytes {
            let groups = self.paused.get(queue).into_iter().flat_map(Paused::values);
            loads.insert(*queue, (groups.map(|it| it.len() as u64).sum(), *bytes));
        }
        self.crossing_bytes = 0;
        for leaving in others {
            self.crossing_bytes += CROSSING_BYTES + leaving.memory_bytes() as u64;
            self.bytes.entry(leaving.queue).or_default();
            let (count, bytes) = loads.entry(leaving.queue).or_default();
            *count += 1;
            *bytes += u64::from(leaving.size);
        }
        self.bytes.retain(|queue, _| loads.get(queue).is_some_and(|(count, _)| *count > 0));
        loads
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use courant_engine::{Attempts, Cause};

    #[test]
    fn a_full_destination_takes_limited_memory_and_leaves_room_for_other_queues() {
        let (blocked, other, mut waiting) = (QueueId(1), QueueId(2), Waiting::default());
        let letter = Leaving {
            queue: blocked,
            seq: 1,
            size: 1,
            cause: Cause::Rejected,
            attempts: Attempts::default(),
            text: Some("x".repeat(1 << 10).into()),
            note: 0,
            is_unroutable: false,
        };
        for _ in 0..4 << 10 {
            waiting.offer(letter.clone(), &mut |_, _| Err(Group::Route(0)));
        }
        assert_eq!((waiting.room(blocked, 0, 0), waiting.room(other, 0, 0)), (0, OWN_MESSAGES));
        assert_eq!(waiting.room(blocked, 0, 1 << 30), usize::MAX);
        waiting.retry(&mut |_, _| Ok(()));
        assert_eq!((waiting.memory_bytes, waiting.room(blocked, 0, 0)), (0, usize::MAX));
        waiting.loads(std::iter::repeat_n(&letter, 4 << 10));
        assert_eq!(waiting.room(other, 1, 0), OWN_MESSAGES - 1, "those for other shards count");
    }
}
