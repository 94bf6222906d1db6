//! Holds deliveries at the home while the client has no room for them. This serves a prefetch limit
//! that spans shards (`session/router/prefetch.rs`).

use super::frame::barrier;
use super::{Link, State};
use crate::delivery::body::{Placed, Source};
use crate::delivery::outlet::Tag;
use courant_engine::{Handle, Lease};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The deliveries of a link that have not reached its client.
pub(super) struct Held {
    waiting: VecDeque<(Instant, Tag, Source, Placed)>,
    /// Those that have to return to their queues.
    unwanted: Vec<Handle>,
    /// The barrier of the last return. A delivery that precedes it must not overtake the returned
    /// messages, so it returns too.
    barrier: u64,
    /// Notified when the result of [`Link::usage`] may have changed.
    pub(super) news: Arc<Notify>,
}

/// A link's use of the prefetch limit.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    /// The deliveries that the client has received and not acked.
    pub(crate) at_client: usize,
    pub(crate) held: usize,
    pub(crate) held_since: Option<Instant>,
}

fn handle_of(placed: &Placed) -> Handle {
    Handle { seq: placed.delivery.seq, lease: placed.delivery.lease }
}

impl State {
    /// Holds deliveries, and returns true, if the link does that and the client has to ack them.
    pub(super) fn hold(&mut self, tag: Tag, source: &Source, run: &[Placed]) -> bool {
        let needs_acks = run.iter().any(|it| it.delivery.lease != Lease::NONE);
        let (Some(held), Some(journal), true) = (&mut self.held, &self.journal, needs_acks) else {
            return false;
        };
        if journal.has_request(held.barrier) {
            held.unwanted.extend(run.iter().map(handle_of));
        } else {
            let now = Instant::now();
            held.waiting.extend(run.iter().map(|placed| (now, tag, source.clone(), *placed)));
        }
        true
    }

    pub(super) fn note_usage(&self) {
        self.held.as_ref().inspect(|it| it.news.notify_one());
    }
}

impl Link {
    /// Holds all further deliveries of a home's link until [`Self::pass_on`] releases them.
    pub(crate) fn hold_deliveries(&self, news: &Arc<Notify>) {
        self.0.state.lock().held.get_or_insert_with(|| {
            let (waiting, unwanted, news) = (VecDeque::new(), Vec::new(), Arc::clone(news));
            Box::new(Held { waiting, unwanted, barrier: 0, news })
        });
    }

    pub(crate) fn usage(&self) -> Usage {
        let State { held: Some(held), journal: Some(journal), .. } = &*self.0.state.lock() else {
            return Usage::default();
        };
        let (count, held_since) = (held.waiting.len(), held.waiting.front().map(|it| it.0));
        let at_client = journal.open_deliveries().saturating_sub(count + held.unwanted.len());
        Usage { at_client, held: count, held_since }
    }

    /// Gives the client up to `max` deliveries, and returns their number.
    pub(crate) fn pass_on(&self, max: usize) -> usize {
        let (mut state, mut count) = (self.0.state.lock(), 0);
        let State { held: Some(held), journal: Some(journal), .. } = &mut *state else { return 0 };
        let Some(outbox) = &self.0.outbox else { return 0 };
        while let Some((_, tag, source, placed)) = held.waiting.pop_front_if(|_| count < max) {
            if journal.is_subscribed(tag) {
                outbox.deliver(tag, source, &[placed]);
                count += 1;
            } else {
                held.unwanted.push(handle_of(&placed));
            }
        }
        drop(state);
        outbox.flush_news();
        count
    }

    /// Passes the deliveries that cannot reach the client to `requeue`. With `all`, that is every
    /// held one.
    pub(crate) fn give_back(&self, all: bool, requeue: impl FnOnce(Vec<Handle>)) {
        let handles = {
            let state = &mut *self.0.state.lock();
            if let Some(mut held) = state.held.take_if(|it| all && !it.waiting.is_empty()) {
                held.unwanted.extend(held.waiting.drain(..).map(|it| handle_of(&it.3)));
                held.barrier = self.0.barrier(state, barrier::HANDLED);
                state.held = Some(held);
            }
            state.held.as_mut().map(|it| std::mem::take(&mut it.unwanted))
        };
        if let Some(handles) = handles.filter(|it| !it.is_empty()) {
            requeue(handles);
        }
    }
}
