//! Remembers the outcomes that the broker may not have stored, so that a message that is
//! redelivered after a lost connection is not handled twice.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use courant_wire::{Handle, MessageId};
use tokio::time::Instant;

use super::handler::Failure;
use crate::message::Message;

/// The most outcomes that are remembered for one connection, and for all lost ones.
const OUTCOMES_MAX: usize = 65_536;

pub(super) type Outcome = Result<(), Failure>;

/// Identifies a message of a queue across connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Identity {
    queue_hash: u64,
    id: Option<MessageId>,
}

impl Identity {
    pub(super) fn of(message: &Message) -> Self {
        let queue_hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(message.queue());
        Self { queue_hash, id: message.id() }
    }
}

#[derive(Debug, Default)]
pub(super) struct Outcomes {
    /// The outcomes that were sent on the current connection, oldest first.
    sent: VecDeque<(Instant, Identity, Outcome, Option<Handle>)>,
    /// The outcomes that wait for a redelivery, with the time at which that wait began.
    lost: HashMap<Identity, (Instant, Outcome, Option<Handle>)>,
}

impl Outcomes {
    /// Notes an outcome that was sent. A redelivery after a nack or a snooze is intended.
    pub(super) fn note_sent(&mut self, job: &Message, outcome: &Outcome) {
        if matches!(outcome, Err(Failure::Retry(_) | Failure::Trouble(_) | Failure::Snooze(_))) {
            return;
        }
        if self.sent.len() == OUTCOMES_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back((Instant::now(), Identity::of(job), outcome.clone(), job.handle()));
    }

    /// Notes the outcome of a delivery whose connection has ended.
    pub(super) fn note_lost(&mut self, identity: Identity, outcome: Outcome, old: Option<Handle>) {
        if self.lost.len() < OUTCOMES_MAX {
            self.lost.insert(identity, (Instant::now(), outcome, old));
        }
    }

    pub(super) fn note_disconnect(&mut self) {
        for (_, identity, outcome, handle) in std::mem::take(&mut self.sent) {
            self.note_lost(identity, outcome, handle);
        }
    }

    /// Starts the wait for redeliveries, however long the broker was unavailable.
    pub(super) fn note_reconnect(&mut self) {
        let now = Instant::now();
        self.lost.values_mut().for_each(|(since, ..)| *since = now);
    }

    pub(super) fn lost_handles(&self) -> impl Iterator<Item = Option<Handle>> {
        self.lost.values().map(|(.., handle)| *handle)
    }

    /// Returns a message whose outcome may not be stored yet.
    pub(super) fn last_sent(&self) -> Option<MessageId> {
        self.sent.back()?.1.id
    }

    /// Forgets the outcomes that were sent before this time.
    pub(super) fn note_stored(&mut self, before: Instant) {
        self.sent.drain(..self.sent.partition_point(|(at, ..)| *at < before));
    }

    /// Forgets the outcomes whose messages have not been redelivered within this time.
    pub(super) fn expire(&mut self, wait: Duration) {
        self.lost.retain(|_, (since, ..)| since.elapsed() < wait);
    }

    pub(super) fn take(&mut self, identity: Identity) -> Option<Outcome> {
        self.lost.remove(&identity).map(|(_, outcome, _)| outcome)
    }
}
