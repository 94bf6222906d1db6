//! Receives a batch of messages in one call, for consumers that poll.
//!
//! The call holds a short-lived subscription, so it takes its turn with the queue's other
//! consumers.

use super::ShardSession;
use super::claim::Claimed;
use crate::limits::RECEIVE_BYTES_MAX;
use crate::shard::Shard;
use crate::shard::receiver::{Received, Receiver};
use courant_engine::{Operation, Refusal, SessionId, Settling, SubscribeOptions, SubscriptionId};
use std::sync::Arc;
use std::time::Duration;

/// How often, and for how long, a call checks whether a part of the queue has been read.
const LOAD_PAUSE: Duration = Duration::from_millis(2);
const LOAD_WAIT: Duration = Duration::from_secs(10);

impl ShardSession {
    /// Receives up to `max` messages from a queue, waiting at most `wait` for the first one.
    pub(crate) async fn receive(
        &mut self,
        queue: &str,
        max: u32,
        wait: Duration,
        lease: Option<Duration>,
    ) -> Result<Vec<Claimed>, Refusal> {
        let options = SubscribeOptions {
            settling: Settling::Manual,
            credit: max,
            credit_bytes: Some(RECEIVE_BYTES_MAX),
            visibility_ms: lease.map(|lease| u64::try_from(lease.as_millis()).unwrap_or(u64::MAX)),
        };
        let (name, receiver) = (queue, Receiver::default());
        let ready = Arc::clone(&receiver.ready);
        let (queue, subscription) = self.shard.update_with(&mut self.touched, |state| {
            let queue = state.engine.queue_of(self.id, Operation::Consume, name)?;
            if state.engine.is_at_claim_limit(queue) {
                return Err(Refusal::TooManyDeliveries);
            }
            let subscription = state.engine.subscribe_in_passing(self.id, queue, options)?;
            state.tag(subscription, 0);
            state.receivers.insert(subscription, receiver);
            Ok::<_, Refusal>((queue, subscription))
        })??;
        let mut call = Call {
            shard: &self.shard,
            session: self.id,
            subscription: Some(subscription),
            received: Vec::new(),
        };
        let waited = async {
            tokio::time::sleep(wait).await;
            // A queue whose next messages are being read from disk is not empty.
            let loaded = async {
                while self.shard.lock().engine.is_loading(queue) {
                    tokio::time::sleep(LOAD_PAUSE).await;
                }
            };
            let _ = tokio::time::timeout(LOAD_WAIT, loaded).await;
        };
        let is_woken = tokio::select! {
            biased;
            () = ready.notified() => true,
            () = self.outbox.closed() => false,
            () = waited => false,
        };
        call.unsubscribe();
        let mut refusal = self.outbox.refusal();
        if refusal.is_none() && is_woken && call.received.is_empty() {
            // The broker canceled the subscription.
            let allowed = self.shard.lock().engine.queue_of(self.id, Operation::Consume, name);
            refusal = allowed.err().filter(|refusal| *refusal == Refusal::NotAllowed);
        }
        match refusal {
            Some(refusal) if call.received.is_empty() => Err(refusal),
            _ => self.with_bodies(queue, &call.received, None).await,
        }
    }
}

/// Cleans up after a call, also if its future is dropped.
struct Call<'a> {
    shard: &'a Shard,
    session: SessionId,
    subscription: Option<SubscriptionId>,
    received: Vec<Received>,
}

impl Call<'_> {
    /// Ends the subscription and takes what it has collected.
    fn unsubscribe(&mut self) {
        let Some(subscription) = self.subscription.take() else { return };
        let receiver = self.shard.update(|state| {
            // The subscription has already ended if its queue was deleted.
            let _ = state.engine.unsubscribe(self.session, subscription);
            state.receivers.remove(&subscription)
        });
        self.received = receiver.ok().flatten().map_or_default(|it| it.received);
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.unsubscribe();
    }
}
