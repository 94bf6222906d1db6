//! Consumers: subscriptions, their prefetch limits, and claims without a subscription.

use crate::collections::OrderBy as _;
use crate::consume::dispatch::delivery;
use crate::delivery::{Cause, Lease};
use crate::effect::{Delivery, Effects};
use crate::engine::Engine;
use crate::id::{SessionId, SubscriptionId};
use crate::limits::{CREDIT_MAX, SUBSCRIPTIONS_MAX, VISIBILITY_MS_MAX, VISIBILITY_MS_MIN};
use crate::name::QueueId;
use crate::queue::{Need, QueueType};
use crate::refusal::Refusal;
use crate::state::session::Drain;
use crate::state::subscription::{Settling, Share, SubscribeOptions, Subscription};
use crate::state::volatile::VolatileState;

impl Engine {
    /// Begins a subscription on a queue.
    pub fn subscribe(
        &mut self,
        session: SessionId,
        queue: QueueId,
        options: SubscribeOptions,
    ) -> Result<SubscriptionId, Refusal> {
        if !options.is_valid() {
            return Err(Refusal::BadPolicy);
        }
        let who = self.volatile.sessions.get_mut(session.0).ok_or(Refusal::Closing)?;
        if who.subscriptions.len() >= SUBSCRIPTIONS_MAX {
            return Err(Refusal::TooManySubscriptions);
        }
        let there = self.queues.all.get_mut(&queue).ok_or(Refusal::NoSuchQueue)?;
        who.allow_consuming(session.0, there)?;
        if there.consumers.alone.is_some() {
            return Err(Refusal::QueueInUse);
        }
        let subscription = Subscription {
            share: if who.is_counted { Share::Counted } else { Share::Uncounted },
            runs_jobs: options.settling == Settling::Manual && there.owner.is_none(),
            ignores_drain: there.owner.is_some(),
            ..Subscription::new(session.0, there, options)
        };
        let id = SubscriptionId(self.volatile.subscriptions.insert(subscription));
        there.consumers.all.push(id);
        there.note_use(self.volatile.now_ms);
        who.subscriptions.push(id);
        self.note_queue_use(session, queue);
        self.offer_turn(id);
        Ok(id)
    }

    /// Begins a subscription that claims messages and goes: it is no consumer for a queue that is
    /// deleted with the last one.
    pub fn subscribe_in_passing(
        &mut self,
        session: SessionId,
        queue: QueueId,
        options: SubscribeOptions,
    ) -> Result<SubscriptionId, Refusal> {
        let id = self.subscribe(session, queue, options)?;
        if let Some(subscription) = self.volatile.subscriptions.get_mut(id.0) {
            subscription.is_passing = true;
        }
        if let Some(there) = self.queues.all.get_mut(&queue) {
            there.polled_ms = self.volatile.now_ms.max(1);
        }
        Ok(id)
    }

    /// Lets a subscription that was just begun wait until its turn is
    /// [offered](Self::offer_turn): its client has to hear of it first.
    pub fn hold_turn(&mut self, id: SubscriptionId) {
        let Some(subscription) = self.volatile.subscriptions.get_mut(id.0) else { return };
        if let Some(queue) = self.queues.all.get_mut(&subscription.queue)
            && queue.consumers.remove(id)
        {
            subscription.has_turn = false;
        }
    }

    /// Keeps others from subscribing to the queue of a subscription as long as that is there.
    pub fn consume_alone(&mut self, id: SubscriptionId) -> Result<(), Refusal> {
        let queue = self.volatile.subscriptions.get(id.0).map(|subscription| subscription.queue);
        let there = queue.and_then(|queue| self.queues.all.get_mut(&queue));
        let there = there.ok_or(Refusal::NoSuchQueue)?;
        let is_single_active = there.policies.single_active && there.policies.follows_rabbitmq();
        let consumers = &mut there.consumers;
        if is_single_active || consumers.all.iter().any(|other| *other != id) {
            return Err(Refusal::QueueInUse);
        }
        consumers.alone = Some(id);
        Ok(())
    }

    /// Gives a subscription another priority than 0: those with a higher one get messages as long
    /// as they have credit, and the others what is left.
    pub fn set_priority(&mut self, id: SubscriptionId, priority: i32) {
        let Some(subscription) = self.volatile.subscriptions.get_mut(id.0) else { return };
        subscription.priority = priority;
        self.hold_turn(id);
        self.offer_turn(id);
    }

    /// Declares that the subscriptions of a session process their messages in order and acknowledge
    /// them much later. A message then does not wait for the ack of an earlier one.
    pub fn deliver_as_stream(&mut self, session: SessionId) {
        let Some(who) = self.volatile.sessions.get(session.0) else { return };
        for id in &who.subscriptions {
            if let Some(subscription) = self.volatile.subscriptions.get_mut(id.0) {
                (subscription.is_stream, subscription.runs_jobs) = (true, false);
            }
        }
    }

    /// Gives a subscription its turn, if it has credit and its session keeps up.
    pub fn offer_turn(&mut self, id: SubscriptionId) {
        let VolatileState { subscriptions, sessions, .. } = &mut self.volatile;
        let Some(subscription) = subscriptions.get_mut(id.0) else { return };
        if subscription.has_turn || !subscription.has_credit() {
            return;
        }
        let Some(session) = sessions.get_mut(subscription.session) else { return };
        if session.is_stalled {
            return;
        }
        if subscription.is_without_room(session) {
            session.starve(id, subscription);
            return;
        }
        let given = self.queues.edit(subscription.queue, |queue| {
            if !queue.may_serve(id) {
                return false;
            }
            queue.consumers.push((id, subscription.priority));
            queue.needs(Need::Turn);
            true
        });
        subscription.has_turn = given == Some(true);
    }

    /// Activates the next consumer of a queue whose single active consumer has left.
    fn succeed(&mut self, gone: SubscriptionId, queue: QueueId) {
        let Some(there) = self.queues.all.get_mut(&queue) else { return };
        // A closing engine activates nobody, because the consumer may continue at the next leader.
        if there.consumers.active != Some(gone) || self.volatile.is_closing {
            return;
        }
        there.consumers.active = None;
        let priority = |id: &SubscriptionId| {
            self.volatile
                .subscriptions
                .get(id.0)
                .map_or(i32::MIN, |subscription| subscription.priority)
        };
        let mut others = there.consumers.all.clone();
        if there.policies.queue_type != QueueType::Classic {
            others.order_by_key(|id| std::cmp::Reverse(priority(id)));
        }
        for id in others {
            self.offer_turn(id);
        }
    }

    /// Ends a subscription. Its open deliveries stay the session's until they are settled, their
    /// deadline passes or the session ends.
    pub fn unsubscribe(&mut self, session: SessionId, id: SubscriptionId) -> Result<(), Refusal> {
        let subscription = self.owned(session, id)?;
        subscription.is_ended = true;
        let is_done = subscription.credit.messages == 0;
        let is_passing = subscription.is_passing;
        let queue = subscription.queue;
        if let Some(there) = self.queues.all.get_mut(&queue) {
            let before = there.consumers.all.len();
            there.consumers.leave(id);
            // What holds a session's claims is none of the queue's subscriptions.
            if there.consumers.all.len() < before {
                there.note_use(self.volatile.now_ms);
                if !is_passing {
                    self.end_unused(session, queue);
                }
            }
        }
        if let Some(subscription) = self.volatile.subscriptions.get_mut(id.0) {
            subscription.has_turn = false;
        }
        if is_done {
            self.forget_subscription(session, id);
        } else if self.queues.get(queue).is_some_and(|it| it.policies.follows_rabbitmq()) {
            self.succeed(id, queue);
        }
        Ok(())
    }

    pub(crate) fn forget_subscription(&mut self, session: SessionId, id: SubscriptionId) {
        let gone = self.volatile.subscriptions.remove(id.0);
        if let Some(alarm) = gone.as_ref().and_then(|gone| gone.alarm_ms) {
            self.volatile.alarms.remove(&(alarm, id));
        }
        if let Some(who) = self.volatile.sessions.get_mut(session.0) {
            who.subscriptions.retain(|other| *other != id);
            who.starved.retain(|other| *other != id);
            if who.claims == Some(id) {
                who.claims = None;
            }
        }
        if let Some(gone) = gone {
            self.succeed(id, gone.queue);
        }
    }

    fn owned(
        &mut self,
        session: SessionId,
        id: SubscriptionId,
    ) -> Result<&mut Subscription, Refusal> {
        self.volatile
            .subscriptions
            .get_mut(id.0)
            .filter(|subscription| subscription.session == session.0 && !subscription.is_ended)
            .ok_or(Refusal::NoSuchSubscription)
    }

    /// Lets that many more deliveries of a subscription be open at a time, up to [`CREDIT_MAX`].
    pub fn add_credit(
        &mut self,
        session: SessionId,
        id: SubscriptionId,
        more: u32,
    ) -> Result<(), Refusal> {
        let subscription = self.owned(session, id)?;
        let messages_max = &mut subscription.credit.messages_max;
        *messages_max = messages_max.saturating_add(more).min(CREDIT_MAX);
        self.offer_turn(id);
        Ok(())
    }

    /// Stops or goes on handing over to a session whose reader is too slow.
    pub fn set_stalled(&mut self, session: SessionId, is_stalled: bool) {
        let Some(who) = self.volatile.sessions.get_mut(session.0) else { return };
        if who.is_stalled == is_stalled {
            return;
        }
        who.is_stalled = is_stalled;
        if !is_stalled {
            for id in who.subscriptions.clone() {
                self.offer_turn(id);
            }
        }
    }

    /// Hands over one ready message without a subscription. `None` if it has to be loaded first:
    /// ask again once what is in [`Effects::wanted`] was installed.
    pub fn claim(
        &mut self,
        session: SessionId,
        queue: QueueId,
        (settling, visibility_ms): (Settling, Option<u64>),
        now_ms: u64,
        effects: &mut Effects,
    ) -> Result<Option<Delivery>, Refusal> {
        let in_range = VISIBILITY_MS_MIN..=VISIBILITY_MS_MAX;
        if visibility_ms.is_some_and(|ms| !in_range.contains(&ms)) {
            return Err(Refusal::BadPolicy);
        }
        let id = self.holder_of(session, queue, false)?;
        self.note_queue_use(session, queue);
        let is_purging = self.is_purging(queue);
        let volatile = &mut self.volatile;
        if volatile.leases.is_full() {
            return Err(Refusal::TooManyDeliveries);
        }
        let held = volatile.subscriptions.get_mut(id.0).ok_or(Refusal::NoSuchSubscription)?;
        let of_queue = self.queues.get(queue).map_or(0, |it| it.leased);
        let has_no_memory = volatile.leases.allowance(held.credit.messages, of_queue) == 0;
        if held.credit.messages >= CREDIT_MAX || has_no_memory {
            return Err(Refusal::TooManyDeliveries);
        }
        let who = volatile.sessions.get(session.0);
        let of_all = if who.is_some_and(|it| it.skips_drain) { Drain::Off } else { volatile.drain };
        let is_draining = of_all == Drain::Paused || who.is_some_and(|it| it.drain != Drain::Off);
        let leases = &mut volatile.leases;
        let claimed = self.queues.edit(queue, |there| {
            there.note_use(now_ms);
            there.polled_ms = now_ms;
            let is_busy = of_all != Drain::Off && there.leased > 0;
            if there.policies.paused || is_purging || is_draining || is_busy {
                return Err(Refusal::NothingWaiting);
            }
            let Some(taken) = there.next(now_ms, effects) else {
                return if there.is_loading() { Ok(None) } else { Err(Refusal::NothingWaiting) };
            };
            there.take(&taken, now_ms, &mut effects.wanted);
            there.totals.delivered += 1;
            let mut lease = Lease::NONE;
            if settling == Settling::Manual {
                let visibility_ms = visibility_ms.unwrap_or(there.policies.visibility_ms);
                let deadline_ms = now_ms.saturating_add(visibility_ms);
                lease = leases.open(&mut held.open, taken, (queue, id, deadline_ms));
                held.credit.open(1, u64::from(taken.size));
                there.leased += 1;
                there.leased_bytes += u64::from(taken.size);
                held.set_alarm(id, deadline_ms, &mut volatile.alarms);
            } else {
                there.settle(taken, Cause::Acked, effects);
            }
            there.expire_head(now_ms, effects);
            let suspect_below = self.durable.suspect_below.max(there.stored.suspect_below);
            Ok(Some(delivery(&taken, (queue, lease), suspect_below)))
        });
        claimed.unwrap_or(Err(Refusal::NoSuchQueue))
    }

    /// Returns true if the next message of a queue is being read from disk.
    pub fn is_loading(&mut self, queue: QueueId) -> bool {
        self.queues.all.get_mut(&queue).is_some_and(|it| !it.policies.paused && it.is_loading())
    }

    /// Returns a subscription that only holds deliveries: the one for the session's claims, or a
    /// new one that stands for an ended subscription.
    pub fn holder_of(
        &mut self,
        session: SessionId,
        queue: QueueId,
        is_ended: bool,
    ) -> Result<SubscriptionId, Refusal> {
        let who = self.volatile.sessions.get_mut(session.0).ok_or(Refusal::Closing)?;
        let there = self.queues.get(queue).ok_or(Refusal::NoSuchQueue)?;
        who.allow_consuming(session.0, there)?;
        if let Some(id) = who.claims.filter(|_| !is_ended) {
            return Ok(id);
        }
        let share = if is_ended && who.is_counted { Share::Counted } else { Share::Uncounted };
        let options = SubscribeOptions { credit: 0, ..SubscribeOptions::default() };
        let holder =
            Subscription { share, is_ended, ..Subscription::new(session.0, there, options) };
        let id = SubscriptionId(self.volatile.subscriptions.insert(holder));
        who.claims = who.claims.or((!is_ended).then_some(id));
        who.subscriptions.push(id);
        Ok(id)
    }
}
