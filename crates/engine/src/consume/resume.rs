//! Sessions that continue at the next leader of a cluster, and keep their unacked deliveries.
//!
//! Deliveries are not logged. The client's node remembers them, and the next leader leases their
//! messages again before it dispatches anything.

use crate::collections::OrderBy as _;
use crate::delivery::{Handle, Lease};
use crate::effect::Effects;
use crate::engine::Engine;
use crate::id::{SessionId, SubscriptionId};
use crate::limits::CREDIT_MAX;
use crate::name::QueueId;
use crate::queue::chunks::Next;
use crate::queue::leases::Open;
use crate::queue::{Queue, QueueType, Taken};
use crate::setting::home::Home;
use crate::state::credit::Credit;
use crate::state::session::{Drain, QueueUse};
use crate::state::subscription::{Settling, Share};
use crate::state::volatile::VolatileState;
use std::collections::{BTreeMap, BTreeSet};

/// The result of [`Engine::restore_lease`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restored {
    /// The message is unacked under this lease.
    Leased(Lease),
    /// The message is gone, or has been requeued since.
    Stale,
    /// The pages in [`Effects::wanted`] have to be installed first.
    Cold,
}

fn is_logged_transient(queue: &Queue) -> bool {
    queue.id.is_durable() && !queue.policies.durable
}

impl Engine {
    /// Returns the homes that have joined, by ID.
    pub fn homes(&self) -> &BTreeMap<u64, Home> {
        &self.durable.homes
    }

    /// Returns true if a home has joined since the last snapshot, or is in that snapshot.
    pub fn has_home_format(&self) -> bool {
        self.durable.has_home_format
    }

    /// Exempts a new session from the drain of the whole broker.
    pub fn skip_drain(&mut self, session: SessionId) {
        if let Some(who) = self.volatile.sessions.get_mut(session.0) {
            (who.drain, who.skips_drain) = (Drain::Off, true);
        }
    }

    /// Puts the transient queues that a session creates into the log, for the next leader.
    pub fn log_transient_queues(&mut self, session: SessionId) {
        if let Some(who) = self.volatile.sessions.get_mut(session.0) {
            who.logs_transient_queues = true;
        }
    }

    /// Returns true after [`Self::log_transient_queues`].
    pub fn logs_transient_queues(&self, session: SessionId) -> bool {
        self.volatile.sessions.get(session.0).is_some_and(|it| it.logs_transient_queues)
    }

    /// Returns true if the connection of a session has declared or consumed from a queue that is
    /// only in memory, so that the next leader does not have it.
    pub fn uses_memory_queue(&self, session: SessionId) -> bool {
        let first = self.volatile.sessions.get(self.connection_of(session).0);
        first.is_some_and(|it| it.queue_use.memory)
    }

    /// Returns a connection's queue use if it has changed since the last call. The first call
    /// always returns it, because a resumed home may have an old report from an earlier leader.
    /// Returns `None` unless `first` is the connection's first session.
    pub fn take_queue_use_change(&mut self, first: SessionId) -> Option<QueueUse> {
        let first = self.volatile.sessions.get_mut(first.0).filter(|it| it.beside.is_none())?;
        let queue_use = QueueUse { exclusive: !first.owned.is_empty(), ..first.queue_use };
        Some(queue_use).filter(|it| first.reported_use.replace(*it) != Some(*it))
    }

    pub(crate) fn note_queue_use(&mut self, session: SessionId, queue: QueueId) {
        if let Some(first) = self.volatile.sessions.get_mut(self.connection_of(session).0) {
            let settings = self.queues.get(queue).map(|it| &it.policies);
            first.queue_use.memory |= !queue.is_durable();
            first.queue_use.transient |= settings.is_some_and(|it| !it.durable && !it.exclusive);
        }
    }

    /// Gives a new subscription its first turn.
    ///
    /// Only now does its queue count as consumed. A home asks for this once it has the
    /// subscription, so the next leader cannot delete the queue just before the home subscribes.
    pub fn begin_deliveries(&mut self, id: SubscriptionId) {
        self.offer_turn(id);
        let it = self.volatile.subscriptions.get(id.0).filter(|it| !it.is_passing);
        if let Some(queue) = it.map(|it| it.queue) {
            self.note_consumed(queue);
        }
    }

    /// Logs that a queue has had a consumer, if the next leader needs to know that.
    fn note_consumed(&mut self, id: QueueId) {
        let queue = self.queues.get(id).filter(|it| is_logged_transient(it));
        if queue.is_some_and(|it| it.policies.auto_delete) && !self.durable.consumed.contains(&id) {
            self.volatile.consumed.insert(id);
        }
    }

    /// Deletes the transient queues of earlier terms that have lost their owner or their consumers.
    /// If `keeps_transient` is false, it deletes all of them. Returns true if that needs records.
    pub fn end_abandoned_queues(&mut self, keeps_transient: bool) -> bool {
        let consumed = [&self.durable.consumed, &self.volatile.consumed];
        let is_abandoned = |queue: &&Queue| {
            !keeps_transient
                || queue.policies.exclusive && queue.owner.is_none()
                || consumed.iter().any(|it| it.contains(&queue.id)) && self.may_auto_delete(queue)
        };
        let all = self.queues.iter().filter(|queue| is_logged_transient(queue));
        let ended: BTreeSet<_> = all.filter(is_abandoned).map(|queue| queue.id).collect();
        for id in &ended {
            self.mark_deleted(*id);
        }
        !ended.is_empty()
    }

    /// Returns the transient queues that are in the log, except those of MQTT clients.
    pub fn logged_transient_queues(&self) -> impl Iterator<Item = QueueId> {
        let all = self.queues.iter().filter(|it| is_logged_transient(it));
        all.filter(|it| !crate::internal::is_internal(it.name.as_str())).map(|it| it.id)
    }

    /// Returns the queue of a subscription.
    pub fn queue_of_subscription(&self, id: SubscriptionId) -> Option<QueueId> {
        self.volatile.subscriptions.get(id.0).map(|it| it.queue)
    }

    /// Makes the messages of a new auto-ack subscription stay until the client's node has received
    /// and acked them. They still count toward no prefetch limit of the client.
    pub fn await_node_acks(&mut self, id: SubscriptionId) {
        let Some(it) = self.volatile.subscriptions.get_mut(id.0) else { return };
        it.credit = Credit::new(Some(it.credit.messages_max.min(1) * CREDIT_MAX), None);
        (it.settling, it.share) = (Settling::Manual, Share::Uncounted);
        (it.is_stream, it.is_acked_by_node) = (true, true);
    }

    /// Leases a message again that an earlier leader has delivered with this attempt number.
    /// Without a timeout, the lease has that of its queue.
    pub fn restore_lease(
        &mut self,
        holder: (SubscriptionId, Option<u64>),
        (queue, seq, attempt): (QueueId, u64, u16),
        now_ms: u64,
        effects: &mut Effects,
    ) -> Restored {
        let entry = match self.find_waiting(queue, seq) {
            Next::Entry(entry) if !self.volatile.leases.is_full() => entry,
            Next::Entry(_) | Next::None => return Restored::Stale,
            Next::Cold(absent) => {
                self.want_page(queue, &absent, effects);
                return Restored::Cold;
            }
        };
        let Some(it) = self.volatile.subscriptions.get(holder.0.0) else { return Restored::Stale };
        let taken = self.queues.edit(queue, |there| {
            let taken = there.take_again(entry, attempt)?;
            if it.is_stream {
                there.free_key(&taken);
            }
            Some(taken)
        });
        let lease = taken.flatten().and_then(|it| self.lease_again(holder, (queue, it), now_ms));
        lease.map_or(Restored::Stale, Restored::Leased)
    }

    /// Passes a restored delivery to the holder of a later attempt. `earlier` has the lease of an
    /// earlier leader. The message keeps its place, and its ordering key unless one of the two
    /// holders is a stream.
    pub fn pass_restored_lease(
        &mut self,
        holder: (SubscriptionId, Option<u64>),
        earlier: Handle,
        attempt: u16,
        now_ms: u64,
    ) -> Option<Lease> {
        let VolatileState { restored_leases, leases, subscriptions, .. } = &mut self.volatile;
        let is_stream = subscriptions.get(holder.0.0)?.is_stream;
        let Open { subscription, lease, queue, mut taken, .. } =
            *leases.get(restored_leases.remove(&earlier.lease)?, earlier.seq)?;
        let frees_key = is_stream && !subscriptions.get(subscription.0)?.is_stream;
        self.close_with((subscription, lease), |engine, _| {
            let ended = engine.queues.edit(queue, |there| {
                there.count_lease_end(taken.size);
                if frees_key {
                    there.free_key(&taken);
                }
            });
            ended.is_some()
        });
        taken.attempts.deliveries = attempt.saturating_sub(1);
        self.lease_again(holder, (queue, taken), now_ms)
    }

    /// Opens the lease of a message that has been taken for a restored subscription.
    pub(super) fn lease_again(
        &mut self,
        (id, visibility_ms): (SubscriptionId, Option<u64>),
        (queue, taken): (QueueId, Taken),
        now_ms: u64,
    ) -> Option<Lease> {
        let volatile = &mut self.volatile;
        let holder = volatile.subscriptions.get_mut(id.0)?;
        let lease = self.queues.edit(queue, |there| {
            there.leased += 1;
            there.leased_bytes += u64::from(taken.size);
            // An ended subscription stays active while it has deliveries, unlike in RabbitMQ. If
            // another consumer has some too, that one has already taken over.
            let stays_active =
                holder.is_ended && there.leased == 1 && !there.policies.follows_rabbitmq();
            if there.policies.single_active && (stays_active || there.consumers.all.contains(&id)) {
                there.consumers.active = Some(id);
            }
            let visibility_ms = visibility_ms.unwrap_or(there.policies.visibility_ms);
            let deadline_ms = now_ms.saturating_add(visibility_ms);
            holder.set_alarm(id, deadline_ms, &mut volatile.alarms);
            volatile.leases.open(&mut holder.open, taken, (queue, id, deadline_ms))
        })?;
        holder.credit.open(1, taken.size.into());
        if let Some(who) = volatile.sessions.get_mut(holder.session).filter(|_| holder.is_counted())
        {
            who.credit.open(1, taken.size.into());
        }
        self.offer_turn(id);
        Some(lease)
    }

    /// Counts the failed attempts of a restored delivery that the log lacks. `failed` has a bit for
    /// each earlier attempt that has failed, starting with the latest. It replaces earlier values.
    pub fn restore_failures(&mut self, earlier: Lease, failed: u32) {
        let lease = self.volatile.restored_leases.get(&earlier);
        let Some(open) = lease.and_then(|it| self.volatile.leases.at_mut(*it)) else { return };
        let Some(queue) = self.queues.get(open.queue) else { return };
        let attempts = &mut open.taken.attempts;
        let logged = queue.past_of(open.taken.seq).attempts;
        let unlogged = 0..attempts.deliveries.saturating_sub(logged.deliveries).min(32);
        let lost = unlogged.map(|bit| u16::from((failed >> bit) & 1 == 1)).sum();
        attempts.failed = logged.failed.saturating_add(lost);
    }

    /// Notes the lease that [`Self::restore_lease`] has returned for one of an earlier leader.
    pub fn note_restored_lease(&mut self, earlier: Lease, lease: Lease) {
        self.volatile.restored_leases.insert(earlier, lease);
    }

    /// Translates a lease that a client may have from an earlier leader.
    pub fn current_lease(&self, lease: Lease) -> Lease {
        self.volatile.restored_leases.get(&lease).copied().unwrap_or(lease)
    }

    /// Completes the messages of a queue that are named without a lease, if they are unacked.
    pub fn open_handles(
        &self,
        queue: QueueId,
        messages: impl Iterator<Item = (u64, Option<Lease>)>,
    ) -> Vec<Handle> {
        let (mut handles, mut bare) = (Vec::new(), BTreeSet::new());
        for (seq, lease) in messages {
            match lease.filter(|it| *it != Lease::NONE) {
                Some(lease) => handles.push(Handle { seq, lease }),
                None => _ = bare.insert(seq),
            }
        }
        if !bare.is_empty() {
            let open = self.volatile.leases.of_queue(queue).filter(|it| bare.contains(&it.0));
            handles.extend(open.map(|(seq, _, lease)| Handle { seq, lease }));
        }
        handles
    }

    /// Returns the session that holds a delivery.
    pub fn session_holding(&self, handle: Handle) -> Option<SessionId> {
        let open = self.volatile.leases.get(handle.lease, handle.seq)?;
        Some(SessionId(self.volatile.subscriptions.get(open.subscription.0)?.session))
    }

    /// Returns true if a session has an unacked delivery from a queue that still exists.
    pub fn holds_deliveries(&self, session: SessionId) -> bool {
        let VolatileState { sessions, subscriptions, leases, .. } = &self.volatile;
        let own = sessions.get(session.0).into_iter().flat_map(|who| &who.subscriptions);
        let mut open =
            own.filter_map(|id| subscriptions.get(id.0)).flat_map(|it| leases.iter(it.open));
        open.any(|it| self.queues.get(it.queue).is_some())
    }

    /// Gives restored subscriptions the order in which they began at earlier leaders, so that a
    /// single active consumer keeps its role, and the others their places.
    pub fn restore_consumer_order(&mut self, all: &[SubscriptionId]) {
        let mut by_queue = BTreeMap::<_, Vec<_>>::new();
        for (id, it) in
            all.iter().filter_map(|id| Some((*id, self.volatile.subscriptions.get(id.0)?)))
        {
            by_queue.entry(it.queue).or_default().push((id, it.priority));
        }
        for (queue, mut order) in by_queue {
            let single = self.queues.all.get_mut(&queue).filter(|it| it.policies.single_active);
            let Some(queue) = single else { continue };
            order.retain(|(id, _)| queue.consumers.all.contains(id));
            queue.consumers.all.order_by_key(|id| order.iter().position(|it| it.0 == *id));
            if queue.policies.queue_type != QueueType::Classic {
                order.order_by_key(|(_, priority)| std::cmp::Reverse(*priority));
            }
            // A consumer that has deliveries is active already.
            let first = order.first().map(|it| it.0).filter(|_| queue.leased == 0);
            if let Some((first, active)) = first.zip(queue.consumers.active) {
                queue.consumers.active = Some(first);
                self.hold_turn(active);
                self.offer_turn(first);
            }
        }
    }

    /// Forgets the unacked deliveries of a session, because the next leader restores them. Their
    /// messages are neither requeued nor delivered again, so the engine must be about to close.
    pub fn abandon_leases(&mut self, session: SessionId) {
        let volatile = &mut self.volatile;
        let Some(who) = volatile.sessions.get_mut(session.0) else { return };
        who.is_stalled = true;
        for id in &who.subscriptions {
            let Some(holder) = volatile.subscriptions.get_mut(id.0) else { continue };
            while let Some(lease) = volatile.leases.first(holder.open).map(|it| it.lease) {
                volatile.leases.close(&mut holder.open, lease);
            }
        }
    }
}
