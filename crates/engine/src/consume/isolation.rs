//! Finds the message that crashes a consumer, so that no other message is dead-lettered or delayed.
//!
//! A consumer can work on all of its unacked messages at once, so a crash proves nothing about any
//! one of them. They become *suspects* instead of failing an attempt. After a second crash, a
//! session first finishes its other jobs, then gets one suspect, and gets nothing else
//! meanwhile. A crash then counts as a failed attempt.
//!
//! This applies to queues with `max_attempts`, and to the subscriptions of workers.
//!
//! Auto-ack subscriptions and exclusive queues are exempt, because they carry the replies that a
//! job may be waiting for.

use crate::collections::slab::Slab;
use crate::delivery::{Outcome, ReturnCause};
use crate::effect::Effects;
use crate::engine::Engine;
use crate::id::{SessionId, SubscriptionId};
use crate::internal::is_internal;
use crate::name::QueueId;
use crate::queue::Queue;
use crate::queue::leases::Open;
use crate::state::session::{Isolation, Session};
use crate::state::subscription::Subscription;

/// How long a suspect waits for the other jobs of a session. A job that has run for this long is
/// unlikely to cause the next crash, and may itself be waiting for the suspect's queue.
pub(super) const WAIT_MS_MAX: u64 = 30_000;

/// Returns the number of unacked deliveries that can share a crash.
pub(super) fn unacked(session: &Session, subscriptions: &Slab<Subscription>) -> u64 {
    let own = session.subscriptions.iter().filter_map(|id| subscriptions.get(id.0));
    own.filter(|it| it.runs_jobs).map(|it| u64::from(it.credit.messages)).sum()
}

/// Returns true if the next message of a queue has to be delivered alone.
fn is_next_isolated(queue: &mut Queue, now_ms: u64, effects: &mut Effects) -> bool {
    queue.has_isolated() && queue.next(now_ms, effects).is_some_and(|it| queue.is_isolated(it.seq))
}

impl Engine {
    /// Declares that a subscription runs its messages as independent jobs, and extends their
    /// leases while it is able to. A job that keeps crashing or blocking it is then delayed, so
    /// that the others can pass.
    pub fn mark_worker(&mut self, id: SubscriptionId) {
        if let Some(subscription) = self.volatile.subscriptions.get_mut(id.0) {
            subscription.is_worker = subscription.runs_jobs;
        }
    }

    /// Notes that a session has responded. If it was blocked, it sees its unacked messages only
    /// now, so their leases start again.
    #[cold]
    pub(super) fn note_response(&mut self, session: SessionId) {
        let volatile = &mut self.volatile;
        let was_blocked = volatile.unresponsive.remove(&session.0);
        let Some(who) = volatile.sessions.get(session.0).filter(|_| was_blocked) else { return };
        let own = who.subscriptions.iter().filter_map(|id| volatile.subscriptions.get(id.0));
        for worker in own.filter(|it| it.is_worker) {
            let deadline_ms = volatile.now_ms.saturating_add(worker.visibility_ms);
            let open = volatile.leases.iter(worker.open).filter(|it| it.deadline_ms < deadline_ms);
            for lease in open.map(|it| it.lease).collect::<Vec<_>>() {
                volatile.leases.extend(lease, deadline_ms);
            }
        }
    }

    /// Notes that a worker has tried to extend a delivery that has ended. It still has the job, so
    /// only its connection was lost, and the message is no longer a suspect. If the job is
    /// reserved, the next dispatch returns it.
    #[cold]
    pub(super) fn note_survivor(&mut self, session: SessionId, seq: u64) {
        let volatile = &mut self.volatile;
        let Some(who) = volatile.sessions.get_mut(session.0) else { return };
        let own = who
            .subscriptions
            .iter()
            .filter_map(|id| Some((*id, volatile.subscriptions.get(id.0)?)));
        for (id, worker) in own.filter(|(_, it)| it.is_worker) {
            volatile.reported_jobs.insert((id, seq));
            self.queues
                .edit(worker.queue, |queue| queue.suspects.as_mut().map(|it| it.acquit(seq)));
            if let Some(Isolation::Running(lease)) = who.isolation
                && volatile.leases.get(lease, seq).is_some()
            {
                who.isolation = None;
            }
        }
    }

    /// Handles a connection that was lost without a clean close. Call it before [`Self::detach`].
    ///
    /// A subscription whose messages do not become suspects fails its oldest one. For a worker,
    /// even a single message becomes a suspect first.
    pub fn lose(&mut self, session: SessionId, effects: &mut Effects) {
        let connection = self.volatile.sessions.get(self.connection_of(session).0);
        let was_blocked =
            connection.is_some_and(|it| self.volatile.now_ms < it.keeps_leases_until_ms);
        let Some(who) = self.volatile.sessions.get_mut(session.0) else { return };
        who.is_stalled = true;
        if was_blocked {
            // The client gave up while the broker made its output wait.
            who.counts_returns = false;
            return;
        }
        if self.volatile.unresponsive.contains(&session.0) {
            // The timeout has already cost an attempt.
            return;
        }
        let holds_several = unacked(who, &self.volatile.subscriptions) > 1;
        let suspect = match who.isolation {
            Some(Isolation::Running(lease)) => self.volatile.leases.at(lease),
            _ => None,
        };
        let lost = Outcome::Ready(ReturnCause::ConsumerLost).into();
        if let Some(open) = suspect {
            self.close((open.subscription, open.lease), &lost, effects);
            return;
        }
        for id in who.subscriptions.clone() {
            let Some(subscription) = self.volatile.subscriptions.get(id.0) else { continue };
            let list = subscription.open;
            let oldest = self.volatile.leases.iter(list).find(|it| it.queue != QueueId::CANCELED);
            let Some(oldest) = oldest.copied() else { continue };
            // A worker may still come back and report that only its connection was lost.
            let may_have_survived = subscription.is_worker
                && self.queues.get(oldest.queue).is_some_and(|it| !it.is_suspect(oldest.taken.seq));
            if (holds_several || may_have_survived) && self.can_become_suspect(&oldest) {
                self.queues.edit(oldest.queue, |queue| {
                    let suspects = queue.suspects.get_or_insert_default();
                    self.volatile
                        .leases
                        .iter(list)
                        .filter(|it| !it.is_unread && it.queue == oldest.queue)
                        .for_each(|it| suspects.note_crash(it.taken.seq));
                });
            } else if !oldest.is_buffered {
                self.close((id, oldest.lease), &lost, effects);
            }
        }
    }

    /// Isolates the deliveries that time out together, if `oldest` would otherwise lose its last
    /// attempt. This is how the crash of a consumer that polls appears. Returns true if it did.
    pub(super) fn isolate_overdue(&mut self, oldest: &Open) -> bool {
        let attempts_max = self.queues.get(oldest.queue).and_then(|it| it.policies.max_attempts);
        let failed = oldest.taken.attempts.failed.saturating_add(1);
        if attempts_max.is_none_or(|max| failed < max) || !self.can_become_suspect(oldest) {
            return false;
        }
        let volatile = &self.volatile;
        let Some(holder) = volatile.subscriptions.get(oldest.subscription.0) else { return false };
        let overdue = volatile.leases.iter(holder.open);
        let overdue: Vec<_> = overdue.filter(|it| it.deadline_ms <= volatile.now_ms).collect();
        if overdue.len() < 2 {
            return false;
        }
        self.queues.edit(oldest.queue, |queue| {
            for open in overdue {
                queue.suspects.get_or_insert_default().isolate(open.taken.seq);
            }
        });
        true
    }

    /// MQTT and AMQP define their own redeliveries. Without `max_attempts`, a failure has no
    /// consequence unless the consumer is a worker.
    fn can_become_suspect(&self, open: &Open) -> bool {
        let holder = self.volatile.subscriptions.get(open.subscription.0);
        let Some((holder, queue)) = holder.zip(self.queues.get(open.queue)) else { return false };
        let session = self.volatile.sessions.get(holder.session);
        let counts_every_return =
            queue.policies.follows_rabbitmq() && session.is_some_and(|it| it.counts_returns);
        holder.runs_jobs
            && (holder.is_worker || queue.policies.max_attempts.is_some())
            && !counts_every_return
            && !is_internal(queue.name.as_str())
            && !queue.is_isolated(open.taken.seq)
    }

    /// Resumes the sessions whose suspect has ended, can be delivered, or went to another consumer.
    #[cold]
    pub(super) fn end_isolations(&mut self, now_ms: u64, effects: &mut Effects) {
        for key in std::mem::take(&mut self.volatile.isolating) {
            let Some(who) = self.volatile.sessions.get_mut(key) else { continue };
            let mut resumed = Vec::new();
            let continues = match who.isolation {
                Some(Isolation::Running(lease)) => self.volatile.leases.at(lease).is_some(),
                Some(Isolation::Waiting { subscription, until_ms }) => {
                    // The suspect goes first, so that a busy queue cannot delay it again.
                    resumed.push(subscription);
                    let is_busy = unacked(who, &self.volatile.subscriptions) > 0;
                    let waiting = self.volatile.subscriptions.get_mut(subscription.0);
                    waiting.filter(|it| is_busy && !it.is_ended).is_some_and(|it| {
                        let check = |queue: &mut Queue| is_next_isolated(queue, now_ms, effects);
                        let is_next = self.queues.edit(it.queue, check) == Some(true);
                        it.has_waited = is_next && now_ms >= until_ms;
                        is_next && !it.has_waited
                    })
                }
                None => false,
            };
            if continues {
                self.volatile.isolating.push(key);
                continue;
            }
            who.isolation = None;
            resumed.extend(&who.subscriptions);
            for id in resumed {
                self.offer_turn(id);
            }
        }
    }
}
