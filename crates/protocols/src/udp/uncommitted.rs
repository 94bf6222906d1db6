//! Counts messages for durable queues as published only when they have been committed.

use super::counters::{Cause, Counters};
use courant::{Outbox, Ticket};
use std::collections::VecDeque;
use std::sync::Arc;

/// Beyond this many tickets, further messages are added to the last entry.
const TICKETS_MAX: usize = 1024;

/// The messages of one session that wait for a commit. Dropping it counts them as dropped.
pub(super) struct Uncommitted {
    outbox: Arc<Outbox>,
    counters: Arc<Counters>,
    /// The cause under which lost messages are counted, or `None` if another node counts them.
    cause: Option<Cause>,
    tickets: VecDeque<(Ticket, u64)>,
}

impl Uncommitted {
    pub(super) fn new(
        outbox: &Arc<Outbox>,
        counters: &Arc<Counters>,
        cause: Option<Cause>,
    ) -> Self {
        let (outbox, counters) = (Arc::clone(outbox), Arc::clone(counters));
        Self { outbox, counters, cause, tickets: VecDeque::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tickets.is_empty()
    }

    /// Adds a message.
    pub(super) fn push(&mut self, ticket: Ticket) {
        let is_full = self.tickets.len() >= TICKETS_MAX;
        // The tickets of different shards are not ordered, so only equal ones share an entry.
        match self.tickets.back_mut() {
            Some((last, count)) if is_full || *last == ticket => {
                (*last, *count) = (ticket.max(*last), *count + 1);
            }
            _ => self.tickets.push_back((ticket, 1)),
        }
    }

    /// Waits for the oldest commit, and returns false if it has failed. The future can be dropped
    /// without losing anything.
    pub(super) async fn next(&mut self) -> bool {
        let Some(&(ticket, count)) = self.tickets.front() else { return true };
        if self.outbox.committed(ticket).await.is_err() {
            return false;
        }
        self.tickets.pop_front();
        self.counters.published(count);
        true
    }
}

impl Drop for Uncommitted {
    fn drop(&mut self) {
        let count = self.tickets.iter().map(|(_, count)| count).sum();
        if let Some(cause) = self.cause.filter(|_| count > 0) {
            let detail = || "The commit of the last ones has an unknown outcome.".to_owned();
            self.counters.dropped(cause, count, detail);
        }
    }
}
