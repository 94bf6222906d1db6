//! Cancels messages, including unacked ones.
//!
//! A canceled message leaves its queue at once, but its delivery stays open until the consumer
//! responds. Meanwhile it keeps its prefetch slot and its ordering key, so that the key's next
//! message does not run beside it. Such a delivery belongs to [`QueueId::CANCELED`], and every
//! response to it fails like one for a deleted queue.

use crate::delivery::{Cause, Handle, Lease, Outcome};
use crate::effect::{CanceledJob, Effects};
use crate::engine::Engine;
use crate::id::SubscriptionId;
use crate::name::QueueId;
use crate::queue::chunks::Next;
use crate::queue::leases::Open;
use crate::state::subscription::Settling;

/// How long a canceled delivery outlasts its last extension. Workers extend every 5 seconds.
const GRACE_MS: u64 = 10_000;

impl Engine {
    /// Deletes a message, even if a consumer holds it. Returns whether it was in the queue, or
    /// `None` if the pages in [`Effects::wanted`] have to be installed first.
    pub fn cancel_message(
        &mut self,
        (id, seq): (QueueId, u64),
        now_ms: u64,
        effects: &mut Effects,
    ) -> Option<bool> {
        match self.find_waiting(id, seq) {
            Next::Entry(entry) => Some(
                self.queues.edit(id, |it| it.take_out(entry, Cause::Purged, effects)).is_some(),
            ),
            Next::Cold(absent) => {
                self.want_page(id, &absent, effects);
                None
            }
            Next::None => {
                let leases = &self.volatile.leases;
                let held = leases.of_queue(id).find(|(held, ..)| *held == seq);
                let open = held.and_then(|(.., lease)| leases.at(lease)).copied();
                Some(open.is_some_and(|open| self.cancel_delivery(&open, now_ms, effects)))
            }
        }
    }

    /// Returns true if a canceled delivery of a queue holds an ordering key.
    pub fn has_canceled_key_holder(&self, queue: QueueId) -> bool {
        self.volatile.canceled.values().any(|(id, key)| *id == queue && *key != 0)
    }

    fn cancel_delivery(&mut self, open: &Open, now_ms: u64, effects: &mut Effects) -> bool {
        let Open { subscription, lease, queue, taken, .. } = *open;
        let Some(holder) = self.volatile.subscriptions.get(subscription.0) else { return false };
        if open.is_unread || holder.is_stream || holder.settling != Settling::Manual {
            return self.close(
                (subscription, lease),
                &Outcome::Gone(Cause::Purged).into(),
                effects,
            );
        }
        let (session, is_worker) = (holder.session, holder.is_worker);
        let Some(key) = self.queues.edit(queue, |it| it.cancel(taken, effects)) else {
            return false;
        };
        self.volatile.leases.at_mut(lease).into_iter().for_each(|it| it.queue = QueueId::CANCELED);
        self.volatile.canceled.insert(lease, (queue, key));
        if is_worker {
            effects.canceled_jobs.push(CanceledJob { session, subscription, seq: taken.seq });
            self.start_grace((subscription, lease), now_ms);
        }
        true
    }

    fn start_grace(&mut self, (id, lease): (SubscriptionId, Lease), now_ms: u64) {
        let (volatile, deadline_ms) = (&mut self.volatile, now_ms.saturating_add(GRACE_MS));
        volatile.leases.extend(lease, deadline_ms);
        if let Some(holder) = volatile.subscriptions.get_mut(id.0) {
            holder.set_alarm(id, deadline_ms, &mut volatile.alarms);
        }
    }

    /// Notes that a transaction with the ack of a delivery has failed. If it was canceled, its
    /// consumer need not respond again, so it ends soon.
    pub fn note_failed_ack(&mut self, handle: Handle, now_ms: u64) {
        let open = self.volatile.leases.get(handle.lease, handle.seq);
        if let Some(open) = open.filter(|it| it.queue == QueueId::CANCELED) {
            self.start_grace((open.subscription, open.lease), now_ms);
        }
    }

    /// Handles a failed extension. A consumer need not respond after that, so a canceled delivery
    /// stays open only for the sake of its key, and only briefly.
    #[cold]
    pub(super) fn extend_canceled(
        &mut self,
        delivery: (SubscriptionId, Lease),
        now_ms: u64,
        effects: &mut Effects,
    ) {
        match self.volatile.canceled.get(&delivery.1) {
            Some((_, 0)) => _ = self.close(delivery, &Outcome::Gone(Cause::Purged).into(), effects),
            Some(_) => self.start_grace(delivery, now_ms),
            None => {}
        }
    }

    /// Releases the key of a delivery that has ended, if it was canceled.
    #[cold]
    pub(super) fn end_canceled(&mut self, lease: Lease) {
        if let Some((queue, key @ 1..)) = self.volatile.canceled.remove(&lease) {
            self.queues.edit(queue, |it| it.release_canceled(key));
        }
    }
}
