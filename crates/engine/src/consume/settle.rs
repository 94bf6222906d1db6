//! Acks, nacks, rejects and lease timeouts, and the records that they produce.

use crate::delivery::{Cause, Handle, Lease, Outcome, ReturnCause, Selector, Verdict, outcome};
use crate::effect::{Effects, FailedDelivery};
use crate::engine::Engine;
use crate::id::{SessionId, SubscriptionId};
use crate::limits::{STEP_MESSAGES_MAX, TTL_MS_MAX, VISIBILITY_MS_MAX};
use crate::name::QueueId;
use crate::queue::failures::REASON_BYTES_MAX;
use crate::queue::leases::Open;
use crate::queue::{Need, Queue};
use crate::record::Record;
use crate::refusal::Refusal;
use crate::setting::definition::Definition;
use crate::state::volatile::VolatileState;

/// The most bytes of a consumer's reason, and of its details, that are kept with a message.
const TEXT_BYTES_MAX: usize = 512;
const DETAILS_BYTES_MAX: usize = 16 << 10;
/// The most failures of one step that keep their details.
const DETAILED_MAX: usize = 64;
/// The character between a reason and its details.
const SEPARATOR: char = '\u{1e}';

/// The most failed attempts of a message that are reported, so that a loop hides no other failure.
const REPORTED_ATTEMPTS_MAX: u16 = 25;

/// Returns the part of a consumer's text that is kept. Details are kept only as a whole.
pub fn excerpt(text: &str) -> &str {
    let (reason, details) = split_details(text);
    let fits = reason.len() <= TEXT_BYTES_MAX && details.len() <= DETAILS_BYTES_MAX;
    if fits { text } else { &reason[..reason.floor_char_boundary(TEXT_BYTES_MAX)] }
}

/// Splits a consumer's text into the reason and its details, which can be empty.
pub fn split_details(text: &str) -> (&str, &str) {
    text.split_once(SEPARATOR).filter(|(_, it)| it.starts_with('{')).unwrap_or((text, ""))
}

/// How a delivery is closed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Closing<'a> {
    outcome: Outcome,
    /// When the message comes back, if its consumer says so.
    delay_ms: Option<u64>,
    text: &'a str,
}

impl Closing<'_> {
    const ACKED: Self = Self { outcome: Outcome::Gone(Cause::Acked), delay_ms: None, text: "" };

    /// Returns a message after a delay, without failing its attempt.
    pub(super) fn deferred(delay_ms: u64) -> Self {
        Self { outcome: Outcome::Ready(ReturnCause::Released), delay_ms: Some(delay_ms), text: "" }
    }
}

impl From<Outcome> for Closing<'_> {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, delay_ms: None, text: "" }
    }
}

/// Returns true if a client may say that.
pub(crate) fn check_verdict(verdict: Verdict) -> Result<(), Refusal> {
    let (ms, max) = match verdict {
        Verdict::DEAD_LETTER => (0, 0),
        Verdict::Extend(ms) => (ms.unwrap_or(0), VISIBILITY_MS_MAX),
        Verdict::NackFor(ms) | Verdict::Snooze(ms) => (ms, TTL_MS_MAX),
        _ => return Ok(()),
    };
    if ms > max { Err(Refusal::BadPolicy) } else { Ok(()) }
}

impl Engine {
    /// Does what a client says of its open deliveries. Says how many it was about. Of all up to one
    /// it closes a step's worth, the oldest first: more is to be done while that one
    /// [is open](Self::is_open).
    pub fn settle(
        &mut self,
        session: SessionId,
        selector: Selector,
        verdict: Verdict,
        now_ms: u64,
        effects: &mut Effects,
    ) -> Result<u32, Refusal> {
        self.settle_with_reason(session, selector, (verdict, ""), now_ms, effects)
    }

    /// The same, with a text that says why. It is kept with a message that comes back or becomes a
    /// dead letter; see [`excerpt`].
    pub fn settle_with_reason(
        &mut self,
        session: SessionId,
        selector: Selector,
        verdict: (Verdict, &str),
        now_ms: u64,
        effects: &mut Effects,
    ) -> Result<u32, Refusal> {
        check_verdict(verdict.0)?;
        self.volatile.now_ms = self.volatile.now_ms.max(now_ms);
        if !self.volatile.unresponsive.is_empty() {
            self.note_response(session);
        }
        match selector {
            Selector::One(handle) => {
                let id = self.holder(session, handle).inspect_err(|_| {
                    if matches!(verdict.0, Verdict::Extend(_)) {
                        self.note_survivor(session, handle.seq);
                    }
                })?;
                let is_there = self.settle_one(id, handle.lease, verdict, now_ms, effects);
                if is_there { Ok(1) } else { Err(Refusal::NotOpen) }
            }
            Selector::Message(seq) => {
                let handle = self.only_open(session, seq)?;
                let id = self.holder(session, handle)?;
                let is_there = self.settle_one(id, handle.lease, verdict, now_ms, effects);
                if is_there { Ok(1) } else { Err(Refusal::NotOpen) }
            }
            Selector::UpTo(handle) => {
                let id = self.holder(session, handle)?;
                let list = self.volatile.subscriptions.get(id.0).map_or_default(|s| s.open);
                if self.is_orphan(handle) {
                    return Err(Refusal::NotOpen);
                }
                let is_step = !matches!(verdict.0, Verdict::Extend(_));
                let mut leases = Vec::new();
                for open in self.volatile.leases.iter(list) {
                    leases.push(open.lease);
                    if open.lease == handle.lease || is_step && leases.len() == STEP_MESSAGES_MAX {
                        break;
                    }
                }
                let mut settled = 0;
                for lease in leases {
                    settled += u32::from(self.settle_one(id, lease, verdict, now_ms, effects));
                }
                Ok(settled)
            }
        }
    }

    /// Refused if a session may not settle what a selector is about.
    pub fn may_settle(&self, session: SessionId, selector: Selector) -> Result<(), Refusal> {
        match selector {
            Selector::One(handle) | Selector::UpTo(handle) => {
                self.holder(session, handle)?;
                let open = self.volatile.leases.get(handle.lease, handle.seq);
                let is_there = open.is_some_and(|open| self.queues.all.contains_key(&open.queue));
                if is_there { Ok(()) } else { Err(Refusal::NotOpen) }
            }
            Selector::Message(seq) => {
                self.may_settle(session, Selector::One(self.only_open(session, seq)?))
            }
        }
    }

    /// Makes every message that a session returns count toward the delivery limit of a classic or
    /// quorum queue, also if the session merely closes.
    pub fn count_every_return(&mut self, session: SessionId) {
        if let Some(who) = self.volatile.sessions.get_mut(session.0) {
            who.counts_returns = true;
        }
    }

    /// Returns true for an unacked delivery whose queue has been deleted.
    pub fn is_orphan(&self, handle: Handle) -> bool {
        let open = self.volatile.leases.get(handle.lease, handle.seq);
        open.is_some_and(|open| self.has_lost_queue(open))
    }

    fn has_lost_queue(&self, open: &Open) -> bool {
        !self.queues.all.contains_key(&open.queue) && open.queue != QueueId::CANCELED
    }

    /// Returns true if a session has a subscription to a queue, or has claimed from it.
    pub fn consumes_from(&self, session: SessionId, queue: QueueId) -> bool {
        let mut own =
            self.volatile.sessions.get(session.0).into_iter().flat_map(|it| &it.subscriptions);
        own.any(|id| self.volatile.subscriptions.get(id.0).is_some_and(|it| it.queue == queue))
    }

    /// Returns true if a delivery is open.
    pub fn is_open(&self, handle: Handle) -> bool {
        self.volatile.leases.get(handle.lease, handle.seq).is_some()
    }

    /// The subscription of this session that holds the delivery open.
    #[inline]
    fn holder(&self, session: SessionId, handle: Handle) -> Result<SubscriptionId, Refusal> {
        let open = self.volatile.leases.get(handle.lease, handle.seq).ok_or(Refusal::NotOpen)?;
        let holder = self.volatile.subscriptions.get(open.subscription.0);
        let is_own = holder.is_some_and(|it| it.session == session.0);
        if is_own { Ok(open.subscription) } else { Err(Refusal::NotOpen) }
    }

    /// The handle of the only open delivery of a message in a session.
    pub(super) fn only_open(&self, session: SessionId, seq: u64) -> Result<Handle, Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let mut found = None;
        for id in &who.subscriptions {
            let Some(subscription) = self.volatile.subscriptions.get(id.0) else { continue };
            for open in self.volatile.leases.iter(subscription.open) {
                if open.taken.seq == seq && !self.has_lost_queue(open) {
                    if found.is_some() {
                        return Err(Refusal::Ambiguous);
                    }
                    found = Some(Handle { seq, lease: open.lease });
                }
            }
        }
        found.ok_or(Refusal::NotOpen)
    }

    /// Closes or extends one delivery. Returns true if its queue was still there: what a session
    /// claimed, or holds of an ended subscription, may outlive that.
    #[expect(clippy::inline_always, reason = "on the way of every message")]
    #[inline(always)]
    pub(crate) fn settle_one(
        &mut self,
        id: SubscriptionId,
        lease: Lease,
        (verdict, text): (Verdict, &str),
        now_ms: u64,
        effects: &mut Effects,
    ) -> bool {
        if verdict == Verdict::Ack {
            if self.volatile.acked_once.is_some()
                && let Some(is_there) = self.repeat_delivery((id, lease), effects)
            {
                return is_there;
            }
            return self.close((id, lease), &Closing::ACKED, effects);
        }
        if verdict == Verdict::Nack && self.is_ended(id) {
            // So clients give back what was in their buffer when they unsubscribed.
            let outcome = Outcome::Ready(ReturnCause::Released);
            return self.close((id, lease), &Closing { outcome, delay_ms: None, text }, effects);
        }
        self.settle_seen(id, lease, (verdict, text), now_ms, effects)
    }

    /// Restarts a lease, by default with its queue's duration. Returns that queue if it exists.
    pub(super) fn extend_lease(
        &mut self,
        (id, lease): (SubscriptionId, Lease),
        ms: Option<u64>,
        now_ms: u64,
    ) -> Option<QueueId> {
        let volatile = &mut self.volatile;
        let subscription = volatile.subscriptions.get_mut(id.0)?;
        let queue = self.queues.get(volatile.leases.at(lease)?.queue)?;
        let deadline_ms = now_ms.saturating_add(ms.unwrap_or(queue.policies.visibility_ms));
        volatile.leases.extend(lease, deadline_ms);
        subscription.set_alarm(id, deadline_ms, &mut volatile.alarms);
        Some(queue.id)
    }

    /// Like [`Self::settle_one`], for a message that a consumer has seen, so a nack is a failure.
    pub(crate) fn settle_seen(
        &mut self,
        id: SubscriptionId,
        lease: Lease,
        (verdict, text): (Verdict, &str),
        now_ms: u64,
        effects: &mut Effects,
    ) -> bool {
        if let Verdict::Extend(ms) = verdict {
            let queue = self.extend_lease((id, lease), ms, now_ms);
            if queue.is_none() {
                self.extend_canceled((id, lease), now_ms, effects);
            }
            return queue
                .and_then(|it| self.queues.edit(it, |it| it.extended_ms = now_ms))
                .is_some();
        }
        if verdict == Verdict::DEAD_LETTER
            && let Some(open) = self.volatile.leases.at(lease)
        {
            self.queues.edit(open.queue, |queue| queue.require_dead_letter(open.taken.seq));
        }
        let outcome = outcome(verdict);
        let delay_ms = match verdict {
            Verdict::NackFor(ms) | Verdict::Snooze(ms) => Some(ms),
            _ => None,
        };
        self.close((id, lease), &Closing { outcome, delay_ms, text }, effects)
    }

    fn is_ended(&self, id: SubscriptionId) -> bool {
        self.volatile.subscriptions.get(id.0).is_some_and(|subscription| subscription.is_ended)
    }

    /// Closes a delivery. Returns true if its queue was still there.
    #[inline]
    pub(crate) fn close(
        &mut self,
        delivery: (SubscriptionId, Lease),
        closing: &Closing<'_>,
        effects: &mut Effects,
    ) -> bool {
        self.close_with(delivery, |engine, open| engine.finish(open, closing, effects))
    }

    /// Frees the lease and the prefetch slot of a delivery. `finish` takes care of its message.
    #[inline]
    pub(super) fn close_with(
        &mut self,
        (id, lease): (SubscriptionId, Lease),
        finish: impl FnOnce(&mut Self, &Open) -> bool,
    ) -> bool {
        let volatile = &mut self.volatile;
        let Some(subscription) = volatile.subscriptions.get_mut(id.0) else { return false };
        let Some(open) = volatile.leases.close(&mut subscription.open, lease) else { return false };
        subscription.credit.close(1, u64::from(open.taken.size));
        subscription.settled += 1;
        let is_done = subscription.is_ended && subscription.credit.messages == 0;
        let wants_turn = !subscription.has_turn;
        let session = SessionId(subscription.session);
        let is_counted = subscription.is_counted();
        if is_counted && let Some(who) = volatile.sessions.get_mut(session.0) {
            who.credit.close(1, u64::from(open.taken.size));
        }
        let is_there = finish(self, &open);
        if is_done {
            self.forget_subscription(session, id);
        } else if wants_turn {
            self.offer_turn(id);
        }
        if is_counted {
            self.feed(session.0);
        }
        is_there
    }

    /// Does to the message of a closed delivery what its outcome says; nothing, and `false`, if
    /// its queue is gone.
    #[inline]
    fn finish(&mut self, open: &Open, closing: &Closing<'_>, effects: &mut Effects) -> bool {
        if open.is_watched {
            self.volatile.note_closed(open.lease, closing.outcome, split_details(closing.text).0);
        }
        if closing.outcome != Outcome::Gone(Cause::Acked) || open.queue == QueueId::CANCELED {
            return self.finish_unhandled(open, closing, effects);
        }
        let done = self.queues.edit(open.queue, |queue| {
            queue.count_lease_end(open.taken.size);
            queue.settle(open.taken, Cause::Acked, effects);
        });
        done.is_some()
    }

    #[inline(never)]
    fn finish_unhandled(
        &mut self,
        open: &Open,
        &Closing { outcome, delay_ms, text }: &Closing<'_>,
        effects: &mut Effects,
    ) -> bool {
        if open.queue == QueueId::CANCELED {
            self.end_canceled(open.lease);
            return false;
        }
        let VolatileState { now_ms, is_closing, ref subscriptions, ref sessions, .. } =
            self.volatile;
        let holder = subscriptions.get(open.subscription.0);
        let session = holder.and_then(|it| sessions.get(it.session));
        let counts_returns = !is_closing && session.is_some_and(|it| it.counts_returns);
        let is_worker = holder.is_some_and(|it| it.is_worker);
        let is_outage = is_closing || session.is_some_and(|it| it.is_excused);
        let is_reserved = is_outage && is_worker && !open.is_unread && delay_ms.is_none();
        let done = self.queues.edit(open.queue, |queue| {
            queue.count_lease_end(open.taken.size);
            // One nack can cover thousands of messages, each of which keeps a copy of the text.
            let is_bulk =
                effects.failures.len() >= DETAILED_MAX || queue.has_many_unwritten_reasons();
            let text = if is_bulk { split_details(text).0 } else { text };
            if !open.is_unread && outcome != Outcome::Gone(Cause::Purged) {
                let (seq, session) = (open.taken.seq, holder.map(|it| SessionId(it.session)));
                let (reason, details) = split_details(text);
                queue.note_unhandled(seq, outcome, reason, now_ms);
                let is_failure = !matches!(outcome, Outcome::Ready(why) if !why.is_failure());
                if is_failure && open.taken.attempts.failed < REPORTED_ATTEMPTS_MAX {
                    let reason = reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned();
                    let (queue, details) = (queue.id, details.to_owned());
                    let failed = FailedDelivery { seq, queue, outcome, session, reason, details };
                    effects.failures.push(failed);
                }
            }
            match outcome {
                Outcome::Gone(cause) => {
                    queue.reject(open.taken, cause, (ReturnCause::Nacked, text), effects);
                }
                Outcome::Ready(ReturnCause::Released)
                    if is_reserved && !queue.policies.single_active =>
                {
                    queue.reserve(open.taken, now_ms, effects);
                }
                Outcome::Ready(mut why) => {
                    let settings = &queue.policies;
                    let has_limit = settings.follows_rabbitmq() && settings.max_attempts.is_some();
                    if open.is_unread {
                        why = ReturnCause::Snoozed;
                    } else if why == ReturnCause::Released && counts_returns && has_limit {
                        why = ReturnCause::ConsumerLost;
                    }
                    let is_fatal = matches!(why, ReturnCause::ConsumerLost | ReturnCause::TimedOut);
                    let delay_ms = if is_fatal && is_worker {
                        queue.crash_delay_ms(open.taken.seq)
                    } else {
                        delay_ms
                    };
                    queue.come_back(open.taken, (why, delay_ms, text), now_ms, effects);
                }
                Outcome::Leased => {}
            }
        });
        done.is_some()
    }

    /// Releases everything a session holds and ends it, in steps. Returns true if there is more.
    pub fn detach(&mut self, session: SessionId, effects: &mut Effects) -> bool {
        let Some(who) = self.volatile.sessions.get_mut(session.0) else { return false };
        who.is_stalled = true;
        self.volatile.unresponsive.remove(&session.0);
        let subscriptions = who.subscriptions.clone();
        let mut left = STEP_MESSAGES_MAX;
        for id in subscriptions {
            left = self.give_back(id, left, effects);
            if left == 0 {
                return true;
            }
            let _ = self.unsubscribe(session, id);
            self.forget_subscription(session, id);
        }
        let owned = match self.volatile.take_session(session) {
            Some(who) => who.owned,
            None => return false,
        };
        for queue in owned {
            self.delete_owned(queue, effects);
        }
        false
    }

    /// Releases up to `max` open deliveries of a subscription; says how many of `max` are left.
    pub(crate) fn give_back(
        &mut self,
        id: SubscriptionId,
        max: usize,
        effects: &mut Effects,
    ) -> usize {
        let mut left = max;
        while left > 0 {
            let Some(subscription) = self.volatile.subscriptions.get_mut(id.0) else { break };
            let Some(first) = self.volatile.leases.first(subscription.open) else { break };
            let lease = first.lease;
            let Some(open) = self.volatile.leases.close(&mut subscription.open, lease) else {
                break;
            };
            subscription.credit.close(1, u64::from(open.taken.size));
            self.finish(&open, &Outcome::Ready(ReturnCause::Released).into(), effects);
            left -= 1;
        }
        left
    }

    /// Returns deliveries whose deadline passed, and takes out messages whose own did, at most a
    /// step's worth. Returns true if there may be more that is due.
    pub fn expire(&mut self, now_ms: u64, effects: &mut Effects) -> bool {
        self.volatile.now_ms = self.volatile.now_ms.max(now_ms);
        let mut left = STEP_MESSAGES_MAX;
        while let Some(&(alarm, id)) = self.volatile.alarms.first()
            && alarm <= now_ms
        {
            if left == 0 {
                return true;
            }
            self.volatile.alarms.pop_first();
            let Some(subscription) = self.volatile.subscriptions.get_mut(id.0) else { continue };
            subscription.alarm_ms = None;
            let list = subscription.open;
            let sessions = &self.volatile.sessions;
            let session = sessions.get(subscription.session);
            let has_session = session.is_some();
            let connection = session.and_then(|it| sessions.get(it.beside?)).or(session);
            let keeps_leases = connection.is_some_and(|it| now_ms < it.keeps_leases_until_ms);
            let renewed_ms = now_ms.saturating_add(subscription.visibility_ms.max(1));
            let mut next = u64::MAX;
            let mut due = Vec::new();
            for open in self.volatile.leases.iter(list) {
                if open.deadline_ms > now_ms {
                    next = next.min(open.deadline_ms);
                } else if open.is_unread && has_session {
                    next = next.min(renewed_ms);
                } else if due.len() < left {
                    due.push(open.lease);
                } else {
                    next = now_ms;
                    break;
                }
            }
            left -= due.len();
            for lease in due {
                if keeps_leases {
                    self.volatile.leases.extend(lease, renewed_ms);
                    next = next.min(renewed_ms);
                } else {
                    self.time_out(id, lease, effects);
                }
            }
            if next < u64::MAX
                && let Some(subscription) = self.volatile.subscriptions.get_mut(id.0)
                && subscription.alarm_ms.is_none()
            {
                subscription.set_alarm(id, next, &mut self.volatile.alarms);
            }
        }
        self.expire_messages(now_ms, &mut left, effects)
    }

    /// Requeues an overdue delivery. The consumer was working on its oldest one, so the others that
    /// it holds fail no attempt. A worker fails none until it has responded again.
    fn time_out(&mut self, id: SubscriptionId, lease: Lease, effects: &mut Effects) {
        let Some(open) = self.volatile.leases.at(lease).copied() else { return };
        let worker = self.volatile.subscriptions.get(id.0).filter(|it| it.is_worker);
        let unresponsive = &mut self.volatile.unresponsive;
        let is_excused = open.queue == QueueId::CANCELED
            || worker.is_some_and(|it| !unresponsive.insert(it.session));
        if open.is_buffered || is_excused {
            self.close((id, lease), &Outcome::Ready(ReturnCause::Released).into(), effects);
            return;
        }
        let is_isolated = self.isolate_overdue(&open);
        let cause = if is_isolated { ReturnCause::Released } else { ReturnCause::TimedOut };
        self.close((id, lease), &Outcome::Ready(cause).into(), effects);
        if let Some(subscription) = self.volatile.subscriptions.get(id.0) {
            self.volatile.leases.presume_buffered(subscription.open);
        }
    }

    /// Lets messages expire, for what is left of a step. Says whether there may be more that is
    /// due.
    fn expire_messages(&mut self, now_ms: u64, left: &mut usize, effects: &mut Effects) -> bool {
        while let Some(&(due, id)) = self.queues.lists.timers.first()
            && due <= now_ms
        {
            if *left == 0 {
                return true;
            }
            let Some(queue) = self.queues.all.get_mut(&id) else {
                self.queues.lists.timers.pop_first();
                continue;
            };
            let mut is_disused = queue.is_disused(now_ms);
            if is_disused && now_ms < self.volatile.keeps_unused_until_ms {
                queue.keep(now_ms);
                is_disused = false;
            }
            if is_disused {
                queue.needs(Need::Timer);
                *left -= 1;
            } else {
                queue.expire((now_ms, left), effects);
            }
            self.queues.lists.file(queue);
            if is_disused && !self.keep_for_push(id, now_ms) {
                effects.expired_queues.extend(self.queues.get(id).and_then(Queue::lost_by_expiry));
                self.mark_deleted(id);
            }
        }
        false
    }

    /// Restarts the `expires` period of every queue whose period ends before this time.
    pub fn keep_unused_queues_until(&mut self, until_ms: u64) {
        self.volatile.keeps_unused_until_ms = until_ms;
    }

    /// When [`Self::expire`] has something to do next.
    pub fn next_alarm_ms(&self) -> Option<u64> {
        let lease = self.volatile.alarms.first().map(|(alarm, _)| *alarm);
        lease.into_iter().chain(self.next_timer_ms()).min()
    }

    /// Returns true if [`Self::write_settles`] has something to write.
    pub fn has_settles(&self) -> bool {
        !self.queues.lists.unwritten.is_empty()
            || !self.volatile.ended.is_empty()
            || self.volatile.marked.iter().any(|id| id.is_durable())
            || !self.volatile.consumed.is_empty()
            || !self.volatile.revoked.is_empty()
            || !self.volatile.unused_exchanges.is_empty()
    }

    /// Gives the records for everything that was settled or came back since the last call, and for
    /// what nobody uses any more, each with its number.
    pub fn write_settles(&mut self, mut write: impl FnMut(u64, &Record<'_>)) {
        let Self { queues, volatile, .. } = self;
        let mut number = || {
            let number = volatile.next_seq;
            volatile.next_seq = number.saturating_add(1);
            number
        };
        let mut unwritten = std::mem::take(&mut queues.lists.unwritten);
        for id in unwritten.drain(..) {
            queues.edit(id, |queue| {
                queue.filed &= !(Need::Record as u8);
                queue.write(volatile.now_ms, |record| write(number(), record));
            });
        }
        queues.lists.unwritten = unwritten;
        for id in volatile.ended.drain(..) {
            // That of a queue that is gone meanwhile ended with it.
            if volatile.workers.contains_key(&id) {
                write(number(), &Record::WorkerEnded { id });
            }
        }
        for id in std::mem::take(&mut volatile.consumed) {
            if queues.all.contains_key(&id) && !volatile.pending.gone_queues.contains(&id) {
                write(number(), &Record::Defined(Definition::Consumed(id).into()));
            }
        }
        for (exchange, key, queue) in volatile.revoked.drain(..) {
            write(number(), &Record::Unbound { exchange, queue, key: &key });
        }
        for id in volatile.marked.extract_if(.., |id| id.is_durable()) {
            write(number(), &Record::QueueDeleted { id });
        }
        while let Some(id) = self.take_unused_exchange() {
            let seq = self.number();
            write(seq, &Record::ExchangeDeleted { id });
        }
    }
}
