//! Tickets that cover several shards.
//!
//! A session that can open links gives its adapter only joint tickets, which have the top bit set.
//! They complete in order, so a higher one covers all lower ones, as with the tickets of one log.

use crate::stats::alarm::Alarm;
use courant_engine::partition::{SHARDS_MAX, ShardSet};
use courant_storage::Ticket;
use std::collections::VecDeque;

const JOINT: u64 = 1 << 63;

/// A request on a link that a joint ticket waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) shard: u16,
    /// A barrier can overtake a blocked publish, so each type has its own order.
    pub(crate) is_publish: bool,
    pub(crate) id: u64,
}

/// Something that has to complete before a ticket does.
#[derive(Debug, Clone, Copy)]
enum Step {
    Here(Ticket),
    There(Part),
}

/// The state of a client's outbox that concerns other shards.
#[derive(Debug, Default)]
pub(crate) struct Joint {
    /// The number of steps that have completed. A ticket is a number of steps.
    completed: u64,
    steps: VecDeque<Step>,
    /// The last completed barrier and publish of each link.
    ids: [[u64; 2]; SHARDS_MAX as usize],
    /// The shards that block the client's messages.
    pub(crate) blocking: ShardSet,
    /// The latest alarm among those shards.
    pub(crate) alarm: Option<Alarm>,
}

impl Joint {
    /// Returns a ticket that completes after a ticket of this shard, `parts` and all earlier ones.
    pub(crate) fn add(&mut self, here: Option<Ticket>, parts: &[Part]) -> Ticket {
        self.steps.extend(here.map(Step::Here));
        self.steps.extend(parts.iter().copied().map(Step::There));
        Ticket(JOINT | (self.completed + self.steps.len() as u64))
    }

    /// Notes that a request has completed.
    pub(crate) fn complete(&mut self, part: Part) {
        if let Some(ids) = self.ids.get_mut(usize::from(part.shard)) {
            ids[usize::from(part.is_publish)] = part.id;
        }
    }

    /// Completes the tickets that wait for nothing more. `committed` is this shard's last ticket.
    pub(crate) fn advance(&mut self, committed: Ticket) {
        let ids = &self.ids;
        let is_done = |step: &mut Step| match *step {
            Step::Here(ticket) => ticket <= committed,
            Step::There(Part { shard, is_publish, id }) => {
                ids.get(usize::from(shard)).is_some_and(|it| it[usize::from(is_publish)] >= id)
            }
        };
        while self.steps.pop_front_if(is_done).is_some() {
            self.completed += 1;
        }
    }

    /// Returns true for a joint ticket that has completed.
    pub(crate) fn has_completed(&self, ticket: Ticket) -> bool {
        (JOINT..=JOINT | self.completed).contains(&ticket.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_waits_for_all_its_parts_and_all_earlier_tickets() {
        let publish = |shard, id| Part { shard, is_publish: true, id };
        let mut joint = Joint::default();
        let first = joint.add(Some(Ticket(7)), &[publish(1, 4), publish(2, 1)]);
        let second = joint.add(None, &[publish(3, 1)]);
        for part in [publish(3, 1), publish(2, 1), Part { is_publish: false, ..publish(1, 5) }] {
            joint.complete(part);
            joint.advance(Ticket(7));
            assert!(!joint.has_completed(first) && !joint.has_completed(second));
        }
        joint.complete(publish(1, 4));
        joint.advance(Ticket(7));
        assert!(first < second && joint.has_completed(first) && joint.has_completed(second));
        assert!(!joint.has_completed(Ticket(1)), "the ticket of a log is not joint");
        let third = joint.add(Some(Ticket(8)), &[]);
        joint.advance(Ticket(7));
        assert!(!joint.has_completed(third));
    }
}
