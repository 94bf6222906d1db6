//! Lists the messages of a queue without consuming them.

use crate::conditions::Conditions;
use crate::delivery::Attempts;
use crate::effect::Effects;
use crate::engine::Engine;
use crate::id::SessionId;
use crate::name::{Name, QueueId};
use crate::queue::Queue;
use crate::queue::chunk::states::StateSet;
use crate::queue::chunks::{Entry, Next, Position};
use crate::queue::delays::due_ms;
use crate::refusal::Refusal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The state of a message in a queue. Future releases may add states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MessageState {
    /// It is waiting for a consumer.
    Ready,
    /// It is delayed until this time, in Unix milliseconds, because it was published with a delay
    /// or is waiting for a retry.
    Delayed(u64),
    /// It is waiting for an earlier message with the same ordering key.
    Blocked,
    /// It was delivered to a consumer of this session and is unacked.
    Delivered(SessionId),
    /// It is about to leave the queue, because it was acknowledged or is being dead-lettered.
    Leaving,
    /// It was acknowledged, and the queue retains it.
    Retained,
}

impl MessageState {
    /// Returns the keyword that the protocols use.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Delayed(_) => "delayed",
            Self::Blocked => "blocked",
            Self::Delivered(_) => "delivered",
            Self::Leaving => "leaving",
            Self::Retained => "retained",
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

/// A message as it lies in its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// Its number.
    pub seq: u64,
    /// Bytes of its properties and body.
    pub size: u32,
    /// What it waits for.
    pub state: MessageState,
    /// When it may be handed over.
    pub conditions: Conditions,
    /// How often it was handed over.
    pub attempts: Attempts,
    /// The last record with what a consumer said of it; 0 if there is none.
    pub note: u64,
}

impl Engine {
    /// Shows messages behind a number, at most `count`, and says whether there may be more. If it
    /// shows none and there may be more, ask again once what is in [`Effects::wanted`] was
    /// installed. Those that were handled and are kept are shown only `with_retained`.
    pub fn browse(
        &self,
        (session, queue): (SessionId, QueueId),
        (after, count): (u64, usize),
        with_retained: bool,
        effects: &mut Effects,
    ) -> Result<(Vec<Seen>, bool), Refusal> {
        let there = self.queues.get(queue).ok_or(Refusal::NoSuchQueue)?;
        self.allow_reading(session, there)?;
        let chunks = &there.stored.chunks;
        let behind = |position| {
            chunks.next_in(
                if with_retained { &StateSet::ALIVE } else { &StateSet::UNHANDLED },
                position,
            )
        };
        let mut found = Vec::new();
        let mut next = match chunks.at_or_after(after.saturating_add(1)) {
            Next::Entry(entry) => behind(entry.position),
            Next::Cold(absent) => behind(absent.position),
            Next::None => Next::None,
        };
        while let Next::Entry(entry) = next {
            if found.len() == count {
                break;
            }
            found.push(there.see(&entry, self.volatile.now_ms));
            next = behind(Position(entry.position.0 + 1));
        }
        if found.iter().any(|seen| seen.state == MessageState::Leaving) {
            self.find_holders(queue, &mut found);
        }
        if let Next::Cold(absent) = next {
            chunks.want(&absent, &mut effects.wanted);
        }
        Ok((found, !matches!(next, Next::None)))
    }

    /// Returns the readable queues that may contain one of these messages.
    pub fn queues_with(&self, session: SessionId, seqs: RangeInclusive<u64>) -> Vec<Name> {
        let has_any = |it: &&Queue| match it.stored.chunks.at_or_after(*seqs.start()) {
            Next::Entry(entry) => entry.seq <= *seqs.end(),
            Next::Cold(absent) => absent.seq_min <= *seqs.end(),
            Next::None => false,
        };
        let all = self.queues.iter().filter(has_any);
        all.filter_map(|it| self.readable_queue(session, it.id).cloned()).collect()
    }

    /// What is held is with a consumer, or leaves.
    fn find_holders(&self, queue: QueueId, found: &mut [Seen]) {
        let held = self.volatile.leases.of_queue(queue).map(|(seq, id, _)| (seq, id));
        let is_found = |(seq, _): &(u64, _)| found.binary_search_by_key(seq, |it| it.seq).is_ok();
        let held: BTreeMap<_, _> = held.filter(is_found).collect();
        for seen in found.iter_mut().filter(|seen| seen.state == MessageState::Leaving) {
            let holder = held.get(&seen.seq).and_then(|id| self.volatile.subscriptions.get(id.0));
            if let Some(holder) = holder {
                seen.state = MessageState::Delivered(SessionId(holder.session));
            }
        }
    }
}

impl Queue {
    fn see(&self, entry: &Entry, now_ms: u64) -> Seen {
        let Entry { seq, size, position } = *entry;
        let (conditions, past) = (self.conditions_of(position), self.past_of(seq));
        let until_ms =
            conditions.not_before_ms.max(due_ms(past.not_before_ms, self.reserved_until_ms));
        let is_free = matches!(
            self.stored.chunks.free_at(position),
            Next::Entry(free) if free.seq == seq
        );
        let is_blocked = || {
            if let Some(fair) = &self.fair {
                return fair.is_held_up(conditions.key);
            }
            let holder = self.keys.holder(conditions.key);
            conditions.key != 0 && holder.is_some_and(|holder| holder != position)
        };
        let state = match is_free {
            false if StateSet::RETAINED.contains(self.stored.chunks.state(position)) => {
                MessageState::Retained
            }
            false => MessageState::Leaving,
            true if until_ms > now_ms => MessageState::Delayed(until_ms),
            true if is_blocked() => MessageState::Blocked,
            true => MessageState::Ready,
        };
        Seen { seq, size, state, conditions, attempts: past.attempts.known(), note: past.notes[0] }
    }
}
