//! Acks, nacks or rejects the messages of a queue by sequence number.
//!
//! Any session with the consume permission can do this, both to ready messages and to the unacked
//! deliveries of any consumer. A message can therefore be acknowledged on a different connection
//! than the one that received it, or after a restart. A lease that has ended never affects a later
//! delivery of its message, except that it can ack a claim that a leader change has deferred.

use crate::consume::claims::claim_end_ms;
use crate::consume::settle::check_verdict;
use crate::delivery::{Cause, Handle, Lease, Outcome, ReturnCause, Verdict, outcome};
use crate::effect::Effects;
use crate::engine::Engine;
use crate::id::{SessionId, SubscriptionId};
use crate::internal::is_internal;
use crate::limits::STEP_MESSAGES_MAX;
use crate::name::QueueId;
use crate::queue::Queue;
use crate::queue::chunks::{Absent, Entry, Next, Position};
use crate::queue::delays::due_ms;
use crate::refusal::Refusal;
use std::collections::{BTreeMap, BTreeSet};

impl Engine {
    /// Settles messages of a queue. Each is named by its number, and by a lease where one is known.
    /// A message that is unacked under a different lease fails with [`Refusal::NotOpen`].
    /// A ready or delayed message can be acked and rejected, and a nack changes nothing. After a
    /// leader change, an earlier lease can reject a delayed message only if it holds the claim.
    ///
    /// A result of `None` means that a page is missing. Install [`Effects::wanted`], and ask again.
    pub fn settle_in(
        &mut self,
        (session, queue): (SessionId, QueueId),
        messages: &[(u64, Option<Lease>)],
        (verdict, now_ms): ((Verdict, &str), u64),
        effects: &mut Effects,
    ) -> Result<Vec<Option<Result<(), Refusal>>>, Refusal> {
        check_verdict(verdict.0)?;
        self.volatile.now_ms = self.volatile.now_ms.max(now_ms);
        self.may_settle_in(session, queue)?;
        self.queues.edit(queue, |there| there.note_use(now_ms));
        let mut results = Vec::with_capacity(messages.len());
        // Those that somebody may hold, by number.
        let mut sought = BTreeMap::new();
        // Those that were named with a lease that has ended.
        let mut stale = Vec::new();
        for (index, (seq, lease)) in messages.iter().enumerate() {
            let open = lease.and_then(|lease| self.volatile.leases.get(lease, *seq));
            let canceled_in = open.and_then(|it| Some(self.volatile.canceled.get(&it.lease)?.0));
            if let Some(open) = open.filter(|open| canceled_in.unwrap_or(open.queue) == queue) {
                self.settle_held(queue, (open.subscription, open.lease), verdict, effects);
                results.push(Some(canceled_in.map_or(Ok(()), |_| Err(Refusal::NoSuchMessage))));
                continue;
            }
            results.push(match self.find_waiting(queue, *seq) {
                Next::Entry(entry) => {
                    let lease = lease.unwrap_or(Lease::NONE);
                    Some(self.settle_waiting((queue, entry, lease), verdict, effects))
                }
                Next::Cold(absent) => {
                    self.want_page(queue, &absent, effects);
                    None
                }
                Next::None if lease.is_some_and(|lease| lease != Lease::NONE) => {
                    stale.push((*seq, index));
                    Some(Err(Refusal::NoSuchMessage))
                }
                Next::None => {
                    sought.insert(*seq, index);
                    Some(Err(Refusal::NoSuchMessage))
                }
            });
        }
        if sought.is_empty() && stale.is_empty() {
            return Ok(results);
        }
        let held: Vec<_> = self.volatile.leases.of_queue(queue).collect();
        stale.sort_unstable();
        for (seq, id, lease) in held {
            let first = stale.partition_point(|(other, _)| *other < seq);
            for (_, index) in stale[first..].iter().take_while(|(other, _)| *other == seq) {
                results[*index] = Some(Err(Refusal::NotOpen));
            }
            if let Some(index) = sought.remove(&seq) {
                self.settle_held(queue, (id, lease), verdict, effects);
                results[index] = Some(Ok(()));
            }
        }
        Ok(results)
    }

    fn settle_held(
        &mut self,
        queue: QueueId,
        (id, lease): (SubscriptionId, Lease),
        verdict: (Verdict, &str),
        effects: &mut Effects,
    ) {
        // The broker acks the messages of its internal queues itself, and loses no such ack.
        let is_repeated = verdict.0 == Verdict::Ack
            && self.volatile.acked_once.is_some()
            && self.queues.get(queue).is_some_and(|it| !is_internal(it.name.as_str()))
            && self.repeat_delivery((id, lease), effects).is_some();
        if !is_repeated {
            self.settle_seen(id, lease, verdict, self.volatile.now_ms, effects);
        }
    }

    /// Fails if a delivery has ended or the session may not consume from its queue. The delivery
    /// can belong to any session. One that a restart has ended is accepted while its message is in
    /// memory and has not been delivered again. In a cluster, a delayed message must be its claim.
    pub fn may_settle_open(
        &self,
        (session, queue): (SessionId, QueueId),
        handle: Handle,
    ) -> Result<(), Refusal> {
        self.may_settle_in(session, queue)?;
        let open = self.volatile.leases.get(handle.lease, handle.seq);
        let is_valid = open.is_some_and(|open| open.queue == queue)
            || !self.volatile.leases.is_of_this_run(handle.lease)
                && self.is_claim_holder(queue, handle) != Some(false)
                && matches!(self.find_waiting(queue, handle.seq), Next::Entry(_));
        if is_valid { Ok(()) } else { Err(Refusal::NotOpen) }
    }

    /// Returns for each message whether it is in the queue, either ready or unacked. Returns `None`
    /// if the pages in [`Effects::wanted`] have to be installed first.
    pub fn are_queued(
        &self,
        (session, queue): (SessionId, QueueId),
        messages: &[u64],
        effects: &mut Effects,
    ) -> Result<Option<Vec<bool>>, Refusal> {
        self.may_settle_in(session, queue)?;
        let held: BTreeSet<_> = self.volatile.leases.of_queue(queue).map(|(seq, ..)| seq).collect();
        let found = messages.iter().map(|seq| match self.find_waiting(queue, *seq) {
            Next::Entry(_) => Some(true),
            Next::None => Some(held.contains(seq)),
            Next::Cold(absent) => {
                self.want_page(queue, &absent, effects);
                None
            }
        });
        // All missing pages are requested before the first one ends the search.
        let found: Vec<_> = found.collect();
        Ok(found.into_iter().collect())
    }

    /// Returns true if a queue's entry for a message is in memory, or if it has none. Otherwise
    /// this requests the page.
    pub fn is_loaded(&self, queue: QueueId, seq: u64, effects: &mut Effects) -> bool {
        let Next::Cold(absent) = self.find_waiting(queue, seq) else { return true };
        self.want_page(queue, &absent, effects);
        false
    }

    /// Ends the delay of a retry, which keeps its attempts and its turn. Returns false if the
    /// message is not waiting for a retry.
    pub fn end_retry_delay(&mut self, queue: QueueId, seq: u64, effects: &mut Effects) -> bool {
        let Next::Entry(entry) = self.find_waiting(queue, seq) else { return false };
        // A delay of 0 would not be written to the WAL.
        let (waiting, snooze) = ((queue, entry, Lease::NONE), (Verdict::Snooze(1), ""));
        let end_of = |it: &Queue| due_ms(it.past_of(seq).not_before_ms, it.reserved_until_ms);
        self.queues.get(queue).map_or(0, end_of) > self.volatile.now_ms
            && self.reschedule(waiting, snooze, effects).is_ok()
    }

    fn may_settle_in(&self, session: SessionId, queue: QueueId) -> Result<(), Refusal> {
        let who = self.volatile.sessions.get(session.0).ok_or(Refusal::Closing)?;
        let there = self.queues.get(queue).ok_or(Refusal::NoSuchQueue)?;
        who.allow_consuming(session.0, there)
    }

    pub(super) fn want_page(&self, queue: QueueId, absent: &Absent, effects: &mut Effects) {
        if let Some(there) = self.queues.get(queue) {
            there.stored.chunks.want(absent, &mut effects.wanted);
        }
    }

    /// Looks for a message that nobody holds.
    pub(super) fn find_waiting(&self, queue: QueueId, seq: u64) -> Next {
        self.queues.get(queue).map_or(Next::None, |there| there.stored.chunks.find_free(seq))
    }

    /// Acknowledges every message of a queue up to a number, from a place in the queue on: those
    /// that wait, and those that are open, whoever holds them. Does a step's worth, and says where
    /// to go on; `None` if that was all. If it is the same place again, what is in
    /// [`Effects::wanted`] has to be installed first.
    pub fn acknowledge_up_to(
        &mut self,
        (session, queue): (SessionId, QueueId),
        (last, from): (u64, Position),
        effects: &mut Effects,
    ) -> Result<Option<Position>, Refusal> {
        self.may_settle_in(session, queue)?;
        if from == Position::default() {
            let held: Vec<_> = self.volatile.leases.of_queue(queue).collect();
            for (_, id, lease) in held.into_iter().filter(|(seq, ..)| *seq <= last) {
                self.close((id, lease), &Outcome::Gone(Cause::Acked).into(), effects);
            }
        }
        let acknowledged = self.queues.edit(queue, |there| {
            let mut from = from;
            for _ in 0..STEP_MESSAGES_MAX {
                match there.stored.chunks.next_free(from) {
                    Next::Entry(entry) if entry.seq <= last => {
                        from = Position(entry.position.0 + 1);
                        there.take_out(entry, Cause::Acked, effects);
                    }
                    Next::Cold(absent) if absent.seq_min <= last => {
                        there.stored.chunks.want(&absent, &mut effects.wanted);
                        return Some(from);
                    }
                    _ => return None,
                }
            }
            Some(from)
        });
        acknowledged.ok_or(Refusal::NoSuchQueue)
    }

    /// Returns whether a message's delay is the claim of this handle, from [`Self::defer_claims`].
    /// Returns `None` unless the message is delayed and the handle is from an earlier run. A
    /// standalone broker also returns `None` for another handle, which can therefore reject it.
    fn is_claim_holder(&self, queue: QueueId, Handle { seq, lease }: Handle) -> Option<bool> {
        let is_old = lease != Lease::NONE && !self.volatile.leases.is_of_this_run(lease);
        let end_ms = self.queues.get(queue)?.past_of(seq).not_before_ms;
        let is_holder = end_ms == claim_end_ms(end_ms, lease);
        let is_known = is_holder || self.has_home_format();
        (is_old && end_ms > self.volatile.now_ms && is_known).then_some(is_holder)
    }

    /// Extends or ends the delay of a deferred claim or a retry. Only a nack fails an attempt.
    fn reschedule(
        &mut self,
        (queue, entry, lease): (QueueId, Entry, Lease),
        (verdict, text): (Verdict, &str),
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let now_ms = self.volatile.now_ms;
        let rounded = |ms: u64| claim_end_ms(now_ms + ms, lease) - now_ms;
        let done = self.queues.edit(queue, |there| {
            let past = there.past_of(entry.seq);
            let visibility_ms = there.policies.visibility_ms;
            let (why, delay_ms) = match verdict {
                Verdict::Extend(ms) => {
                    (ReturnCause::Snoozed, Some(rounded(ms.unwrap_or(visibility_ms))))
                }
                Verdict::Snooze(ms) => (ReturnCause::Snoozed, Some(ms)),
                Verdict::NackFor(ms) => (ReturnCause::Nacked, Some(ms)),
                Verdict::Nack => (ReturnCause::Nacked, None),
                _ => return None,
            };
            let mut taken = there.take_again(entry, past.attempts.deliveries.saturating_add(1))?;
            // The claim was counted as a delivery when it was deferred.
            taken.attempts.deliveries =
                taken.attempts.deliveries.saturating_sub(why.is_failure().into());
            there.come_back(taken, (why, delay_ms, text), now_ms, effects);
            Some(())
        });
        done.flatten().ok_or(Refusal::NotOpen)
    }

    fn settle_waiting(
        &mut self,
        waiting @ (queue, entry, lease): (QueueId, Entry, Lease),
        (verdict, text): (Verdict, &str),
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let is_holder = self.is_claim_holder(queue, Handle { seq: entry.seq, lease });
        let cause = match (outcome(verdict), is_holder) {
            // The job is done, whoever did it.
            (Outcome::Gone(Cause::Acked), _) => Cause::Acked,
            (Outcome::Gone(cause), None | Some(true)) => cause,
            (_, Some(true)) => return self.reschedule(waiting, (verdict, text), effects),
            (Outcome::Ready(_), _) => return Ok(()),
            _ => return Err(Refusal::NotOpen),
        };
        self.queues.edit(queue, |there| {
            let attempts = there.past_of(entry.seq).attempts;
            if verdict == Verdict::DEAD_LETTER {
                there.require_dead_letter(entry.seq);
            }
            there.take_out(entry, cause, effects);
            there.note_death(&entry, (cause, attempts), (ReturnCause::Nacked, text));
        });
        Ok(())
    }
}
