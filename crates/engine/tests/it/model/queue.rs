//! The naive queue: every message there is, with its state.
//!
//! What a consumer gets next is, of all that may go, one with the highest priority, and of these
//! the lowest number.

use courant_engine::{
    Attempts, Cause, Conditions, ExchangeId, NEVER, NamespaceId, QueueCounts, QueueId,
    QueueOptions, QueuePolicies, SessionId,
};
use std::cmp::Reverse;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Ready,
    Open,
    /// It was handled and is kept.
    Retained,
    /// On its way into another queue; nobody gets it.
    Leaving(Cause),
    /// Settled; the record is not applied, and perhaps not written.
    Settling {
        cause: Cause,
        is_written: bool,
    },
}

#[derive(Debug, Clone)]
pub(crate) struct Message {
    pub(crate) size: u32,
    pub(crate) durable: bool,
    pub(crate) has: Conditions,
    /// Before that it does not come back.
    pub(crate) not_before_ms: u64,
    /// The same, as an applied record states it.
    pub(crate) noted_not_before_ms: u64,
    /// It was handed over in this opening and has its ordering key since then.
    pub(crate) holds_key: bool,
    /// The crashes that it shared with other messages. At two, it is delivered alone.
    pub(crate) crashes: u8,
    /// Attempts made: the next taker learns of how many deliveries.
    pub(crate) attempts: Attempts,
    /// Attempts that an applied record states.
    pub(crate) noted: Attempts,
    /// Whether it was never handed over in this opening.
    pub(crate) is_fresh: bool,
    pub(crate) state: State,
}

impl Message {
    /// As if it had just come.
    pub(crate) fn renew(&mut self) {
        (self.attempts, self.noted) = Default::default();
        (self.not_before_ms, self.noted_not_before_ms) = (0, 0);
        (self.holds_key, self.is_fresh, self.state) = (false, true, State::Ready);
        self.crashes = 0;
    }

    /// Returns true if nobody gets it any more although nobody has it.
    pub(crate) fn is_overdue(&self, now_ms: u64) -> bool {
        self.state == State::Ready && self.has.deadline_ms <= now_ms
    }
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about a queue")]
pub(crate) struct Queue {
    pub(crate) id: QueueId,
    pub(crate) namespace: NamespaceId,
    pub(crate) name: String,
    pub(crate) policies: QueuePolicies,
    pub(crate) owner: Option<SessionId>,
    /// The exchange through which a session gets what is published.
    pub(crate) source: Option<ExchangeId>,
    /// It is about to be deleted: nobody finds it.
    pub(crate) is_going: bool,
    /// When it was last declared, claimed from or subscribed to, as far as this opening knows.
    pub(crate) used_ms: Option<u64>,
    /// Whether something came since the oldest last left.
    pub(crate) has_arrivals: bool,
    pub(crate) messages: BTreeMap<u64, Message>,
    /// Whether a message ever had a deadline.
    pub(crate) has_deadlines: bool,
    /// How many messages left otherwise than by being handled.
    pub(crate) left: BTreeMap<Cause, u64>,
    /// Durable messages with lower numbers may have been handled before.
    pub(crate) suspect_below: u64,
    /// Whether pages do not come, so that a delayed message may be found late.
    pub(crate) lacks_pages: bool,
}

impl Queue {
    pub(crate) fn set_policies(&mut self, policies: &QueuePolicies) {
        if self.policies.expires_ms != policies.expires_ms {
            // Its time counts anew.
            self.used_ms = None;
        }
        self.policies = policies.clone();
        self.has_arrivals = true;
    }

    /// Messages that were handled and kept are there again. Returns true if there are any.
    pub(crate) fn rewind(&mut self, first: u64, below: u64) -> bool {
        let kept = |message: &&mut Message| message.state == State::Retained;
        let range = if first < below { first..below } else { 0..0 };
        let mut has_any = false;
        for message in self.messages.range_mut(range).map(|(_, m)| m).filter(kept) {
            message.renew();
            has_any = true;
        }
        self.suspect_below = self.suspect_below.max(below);
        self.has_arrivals |= has_any;
        has_any
    }

    pub(crate) fn new(
        id: QueueId,
        namespace: NamespaceId,
        name: &str,
        policies: QueuePolicies,
    ) -> Self {
        Self {
            id,
            namespace,
            name: name.to_owned(),
            policies,
            owner: None,
            source: None,
            is_going: false,
            used_ms: None,
            has_arrivals: false,
            messages: BTreeMap::new(),
            has_deadlines: false,
            left: BTreeMap::new(),
            suspect_below: 0,
            lacks_pages: false,
        }
    }

    pub(crate) fn push(&mut self, seq: u64, size: u32, conditions: Conditions) {
        let priority = conditions.priority.min(self.policies.max_priority);
        let state = State::Ready;
        let of_queue = self.policies.message_ttl_ms;
        let of_queue =
            of_queue.map(|ttl| conditions.admitted_ms.max(conditions.not_before_ms) + ttl);
        let deadline_ms = conditions.deadline_ms.min(of_queue.unwrap_or(NEVER));
        self.has_deadlines |= deadline_ms != NEVER;
        let message = Message {
            size,
            durable: self.id.is_durable(),
            has: Conditions { deadline_ms, priority, ..conditions },
            not_before_ms: 0,
            noted_not_before_ms: 0,
            holds_key: false,
            crashes: 0,
            attempts: Attempts::default(),
            noted: Attempts::default(),
            is_fresh: true,
            state,
        };
        assert!(self.messages.insert(seq, message).is_none(), "the number {seq} came twice");
    }

    /// Returns the number of the message that a consumer gets next, in two cases. A message that
    /// waits for its retry may keep its ordering key, even if it was delivered before the last
    /// restart. The first case assumes that it does not, and the second that it does. With
    /// `only_delayed`, the other messages that had a delay are late.
    fn candidates(&self, now_ms: u64, only_delayed: Option<u64>) -> [Option<u64>; 2] {
        // The tests spend most of their time here, so there is only one pass over the messages.
        let (mut holders, mut due) = (Vec::new(), Vec::new());
        for (&seq, message) in &self.messages {
            let has = &message.has;
            let is_ready = matches!(message.state, State::Ready) && has.deadline_ms > now_ms;
            if has.key != 0 {
                let holds = matches!(message.state, State::Open) || is_ready && message.holds_key;
                if holds || is_ready && message.noted_not_before_ms > 0 {
                    holders.push((has.key, seq, holds));
                }
            }
            let due_ms = has.not_before_ms.max(message.not_before_ms);
            let is_late = due_ms > 0 && only_delayed.is_some_and(|only| only != seq);
            if is_ready && due_ms <= now_ms && !is_late {
                due.push((seq, has));
            }
        }
        // The sort is stable, so older messages stay in front.
        due.sort_by_key(|(_, has)| Reverse(has.priority));
        [false, true].map(|keeps_key| {
            let is_taken = |key: u64, seq: u64| {
                holders.iter().any(|it| it.0 == key && it.1 != seq && (it.2 || keeps_key))
            };
            due.iter().find(|(seq, has)| !is_taken(has.key, *seq)).map(|(seq, _)| *seq)
        })
    }

    /// The message that a consumer gets next, as far as that is certain.
    pub(crate) fn next(&self, now_ms: u64) -> Option<u64> {
        let [one, other] = self.candidates(now_ms, None);
        one.filter(|_| one == other)
    }

    /// Returns true if a consumer may get a message now.
    pub(crate) fn may_be_next(&self, now_ms: u64, seq: u64) -> bool {
        self.candidates(now_ms, None).contains(&Some(seq))
            || self.lacks_pages && self.candidates(now_ms, Some(seq)).contains(&Some(seq))
    }

    /// The first message that nobody holds and whose time is not over.
    pub(crate) fn oldest(&self, now_ms: u64) -> Option<u64> {
        let is_free = |m: &Message| m.state == State::Ready && m.has.deadline_ms > now_ms;
        self.messages.iter().find(|(_, m)| is_free(m)).map(|(seq, _)| *seq)
    }

    /// Why a message that records speak of is a dead letter, if it is one.
    pub(crate) fn cause_of_death(&self, message: &Message) -> Option<Cause> {
        let failed = message.noted.failed;
        match self.policies.max_attempts {
            _ if failed == u16::MAX => Some(Cause::Rejected),
            Some(most) if failed >= most => Some(Cause::MaxAttempts),
            _ => None,
        }
    }

    /// Returns true if what leaves for that reason becomes a dead letter.
    pub(crate) fn is_dead_letter(&self, cause: Cause) -> bool {
        let causes = [Cause::Rejected, Cause::Expired, Cause::Overflow, Cause::MaxAttempts];
        let policies = &self.policies;
        let has_place = match policies.dead_letter.as_deref() {
            Some(place) => place != "none",
            None => policies.max_attempts.is_some() && policies.durable && !policies.auto_delete,
        };
        causes.contains(&cause) && has_place
    }

    /// Durable messages whose time is over and of which no record says so yet.
    pub(crate) fn overdue(&self, now_ms: u64) -> u64 {
        self.messages.values().filter(|m| m.is_overdue(now_ms)).count() as u64
    }

    /// Messages and bytes that count for its limits: what is settled does not, nor what is overdue.
    pub(crate) fn load(&self, now_ms: u64) -> (u64, u64) {
        let is_kept = |m: &&Message| {
            m.state == State::Open || m.state == State::Ready && !m.is_overdue(now_ms)
        };
        let kept = self.messages.values().filter(is_kept).map(|m| u64::from(m.size));
        kept.fold((0, 0), |(count, bytes), size| (count + 1, bytes + size))
    }

    /// Returns true if more is in it than it may hold.
    pub(crate) fn has_too_many(&self, now_ms: u64) -> bool {
        let (count, bytes) = self.load(now_ms);
        self.policies.max_length.is_some_and(|most| count > most)
            || self.policies.max_bytes.is_some_and(|most| bytes > most)
    }

    pub(crate) fn is_limited(&self) -> bool {
        let QueueOptions { max_length, max_bytes, max_message_bytes, .. } = self.policies.options;
        max_length.is_some() || max_bytes.is_some() || max_message_bytes.is_some()
    }

    pub(crate) fn counts(&self, subscriptions: u32) -> QueueCounts {
        let count = |state| self.messages.values().filter(|m| m.state == state).count() as u64;
        let bytes_of = |m: &Message| u64::from(m.size);
        let (kept, there): (Vec<_>, Vec<_>) =
            self.messages.values().partition(|m| m.state == State::Retained);
        let bytes = there.into_iter().map(bytes_of).sum();
        let (ready, leased) = (count(State::Ready), count(State::Open));
        QueueCounts {
            ready,
            delayed: 0,
            leased,
            bytes,
            retained: kept.len() as u64,
            retained_bytes: kept.into_iter().map(bytes_of).sum(),
            subscriptions,
            left: self.left.iter().map(|(cause, count)| (*cause, *count)).collect(),
        }
    }
}
