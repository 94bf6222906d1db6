//! The consumers of a queue, and the order in which they are served.
//!
//! Consumers with prefetch capacity wait in line, ordered by priority. A consumer receives messages
//! only while those with a higher priority cannot take more. With a single active consumer, no
//! other consumer joins the line until that one has left and all its unacked deliveries have ended.

use crate::id::SubscriptionId;
use std::collections::VecDeque;

/// A place in line: the consumer and its priority.
pub(crate) type Turn = (SubscriptionId, i32);

#[derive(Debug, Default)]
pub(crate) struct Consumers {
    /// All subscriptions, in the order in which they began.
    pub(crate) all: Vec<SubscriptionId>,
    /// Those with credit, in the order of their turns.
    line: VecDeque<Turn>,
    /// The one that gets everything, where there is one.
    pub(crate) active: Option<SubscriptionId>,
    /// The one that lets nobody else in.
    pub(crate) alone: Option<SubscriptionId>,
}

impl Consumers {
    /// Returns true if nobody stands in line.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.line.is_empty()
    }

    /// Returns the number of consumers that can take a message.
    pub(crate) fn waiting(&self) -> usize {
        self.line.len()
    }

    /// Who is next.
    pub(crate) fn first(&self) -> Option<SubscriptionId> {
        self.line.front().map(|(id, _)| *id)
    }

    /// Takes who is next out of the line.
    #[inline]
    pub(crate) fn pop(&mut self) -> Option<Turn> {
        self.line.pop_front()
    }

    /// Puts a consumer behind all that are as important.
    #[inline]
    pub(crate) fn push(&mut self, turn: Turn) {
        let is_below = |other: &Turn| other.1 < turn.1;
        if self.line.back().is_some_and(is_below) {
            let at = self.line.partition_point(|other| !is_below(other));
            self.line.insert(at, turn);
        } else {
            self.line.push_back(turn);
        }
    }

    /// Gives a consumer its place at the head back.
    #[inline]
    pub(crate) fn push_front(&mut self, turn: Turn) {
        self.line.push_front(turn);
    }

    /// Takes a consumer out.
    pub(crate) fn leave(&mut self, id: SubscriptionId) {
        self.remove(id);
        self.all.retain(|other| *other != id);
        self.alone.take_if(|alone| *alone == id);
    }

    /// Takes a consumer out of the line, and says whether it stood there.
    pub(crate) fn remove(&mut self, id: SubscriptionId) -> bool {
        let before = self.line.len();
        self.line.retain(|(other, _)| *other != id);
        self.line.len() < before
    }
}
