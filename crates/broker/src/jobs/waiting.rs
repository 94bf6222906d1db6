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
}

impl Waiting {
    pub(super) fn is_empty(&self) -> bool {
        self.paused.is_empty()
    }

    pub(super) fn is_full(&self, queue: QueueId) -> bool {
        self.paused.get(&queue).is_some_and(|paused| paused.len() >= GROUPS_MAX)
    }

    /// Moves a message, or adds it to the group that is returned.
    pub(super) fn offer(&mut self, mut leaving: Leaving, attempt: Attempt<'_>) -> Option<Group> {
        let group = match self.paused.get(&leaving.queue) {
            Some(paused) if paused.contains_key(&Group::Unread) => Group::Unread,
            paused => attempt(&mut leaving, paused.unwrap_or(&Paused::new())).err()?,
        };
        *self.bytes.entry(leaving.queue).or_default() += u64::from(leaving.size);
        self.paused.entry(leaving.queue).or_default().entry(group).or_default().push_back(leaving);
        Some(group)
    }

    /// Moves the messages of each group, up to the first that still has to wait.
    pub(super) fn retry(&mut self, attempt: Attempt<'_>) {
        for (queue, paused) in std::mem::take(&mut self.paused) {
            for (group, mut rest) in paused {
                while let Some(first) = rest.pop_front() {
                    self.bytes.entry(queue).and_modify(|it| *it -= u64::from(first.size));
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
        for leaving in others {
            self.bytes.entry(leaving.queue).or_default();
            let (count, bytes) = loads.entry(leaving.queue).or_default();
            *count += 1;
            *bytes += u64::from(leaving.size);
        }
        self.bytes.retain(|queue, _| loads.get(queue).is_some_and(|(count, _)| *count > 0));
        loads
    }
}
