//! Subscriptions, claims and acks.

use super::Session;
use super::local::claim::Claimed;
use super::local::subscribe::Subscribed;
use crate::delivery::outlet::Tag;
use crate::limits::SHARD;
use courant_engine::{Handle, Lease, Refusal, Selector, Settling, SubscribeOptions, Verdict};
use courant_storage::Ticket;
use std::time::Duration;

impl Session {
    /// Claims one message from a queue without a subscription. Corrupt messages are skipped.
    pub async fn claim(
        &mut self,
        queue: &str,
        settling: Settling,
        visibility_ms: Option<u64>,
    ) -> Result<Claimed, Refusal> {
        self.router.claim(queue, settling, visibility_ms).await
    }

    /// Like [`Self::consume_alone`], for a subscription on any shard.
    pub async fn become_exclusive(&mut self, tag: Tag) -> Result<(), Refusal> {
        self.router.become_exclusive(tag).await
    }

    /// Declares that the prepared subscriptions process their messages in order and acknowledge
    /// them much later. A message then does not wait for the ack of one with its ordering key.
    #[inline]
    pub fn deliver_as_stream(&mut self) {
        self.router.deliver_as_stream();
    }

    /// Like [`Self::settle_with_reason`], but waits for the results on other shards.
    pub async fn settle_checked(
        &mut self,
        verdicts: &[(Selector, Verdict, &str)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        self.router.settle_checked(verdicts, results).await;
    }

    /// Acks, nacks or rejects deliveries in order, and appends one result per verdict to `results`.
    /// For a cluster with several shards, see [`Self::is_elsewhere`].
    #[inline]
    pub fn settle(
        &mut self,
        verdicts: &[(Selector, Verdict)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        self.router.settle(verdicts, results);
    }

    /// Like `settle`, with a reason for each verdict. The reason is truncated to 512 bytes and
    /// stays with a message that is requeued or dead-lettered.
    #[inline]
    pub fn settle_with_reason(
        &mut self,
        verdicts: &[(Selector, Verdict, &str)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        self.router.settle_with_reason(verdicts, results);
    }

    /// Makes every message that this session returns count toward the `max_attempts` of a classic
    /// or quorum queue, also if the session merely closes.
    #[inline]
    pub fn count_every_return(&mut self) {
        self.router.count_every_return();
    }

    /// Returns true if a delivery is still unacked, or is from another shard.
    #[inline]
    pub fn is_unacked(&self, handle: Handle) -> bool {
        self.router.is_unacked(handle)
    }

    /// Returns true for an unacked delivery whose queue has been deleted.
    #[inline]
    pub fn is_orphan(&self, handle: Handle) -> bool {
        self.router.is_orphan(handle)
    }

    /// Writes all pending acks, nacks and rejects, and returns the ticket whose commit makes them
    /// durable.
    #[inline]
    pub fn settles_synced(&mut self) -> Result<Ticket, Refusal> {
        self.router.settles_synced()
    }

    /// Like [`Self::settles_synced`], but waits for capacity in the WAL. On a full disk it also
    /// waits for a write that it can share, and fails if no space is reclaimed within five seconds.
    pub async fn settles_logged(&mut self) -> Result<Ticket, Refusal> {
        self.router.settles_logged().await
    }

    /// Returns true if the disk is full, so that a caller of [`Self::settles_synced`] has to call
    /// [`Self::pace_settles`] before the next one.
    pub fn must_pace_settles(&self) -> bool {
        self.local().shard.store.usage().is_full
    }

    /// Waits for the next turn to write synced acks to a full disk, for at most five seconds.
    /// Without the pause, they would use up the reserve before compaction can reclaim space.
    pub async fn pace_settles(&self) {
        self.local().pace_settles().await;
    }

    /// Waits until all acks, nacks and rejects so far are on disk.
    pub async fn sync_settles(&mut self) -> Result<(), Refusal> {
        self.router.sync_settles().await
    }

    /// Returns the selector for the delivery that a client identifies by message ID and optional
    /// lease. The first part of every ID is 0, so any other matches no delivery.
    pub fn selector(shard: u16, seq: u64, lease: Option<Lease>) -> Selector {
        match lease {
            _ if shard != SHARD => Selector::One(Handle { seq, lease: Lease::NONE }),
            Some(lease) => Selector::One(Handle { seq, lease }),
            None => Selector::Message(seq),
        }
    }

    /// Receives up to `max` messages from a queue, waiting at most `wait` for the first one.
    ///
    /// The result is empty if no message arrived in time or if the queue was deleted. A batch holds
    /// at most [`RECEIVE_BYTES_MAX`], unless a single message is larger. The call fails if the
    /// session loses the consume permission while it waits.
    ///
    /// Each message is hidden from other consumers until it is acknowledged or its `lease` expires.
    /// The default lease is the queue's `visibility` setting. Closing the session returns unacked
    /// messages to the queue at once, whereas [`Session::leave`] lets their leases run. The same
    /// applies to messages that were collected by a call whose future was dropped.
    pub async fn receive(
        &mut self,
        queue: &str,
        max: u32,
        wait: Duration,
        lease: Option<Duration>,
    ) -> Result<Vec<Claimed>, Refusal> {
        self.router.receive(queue, max, wait, lease).await
    }

    /// Replaces the delay of each [`Verdict::NackFor`] with the one from the retry settings of the
    /// message's queue, if that queue has a `retry_delay`.
    ///
    /// The verdict keeps an explicit delay, because a plain nack after unsubscribing only returns
    /// the message and does not count as a failed attempt.
    #[inline]
    pub fn prefer_retry_delay(&self, verdicts: &mut [(Selector, Verdict)]) {
        self.router.prefer_retry_delay(verdicts);
    }

    /// Starts a subscription, whose messages are passed to the outlet with `tag`. A topic is
    /// treated as the exchange of the same name.
    pub async fn subscribe(
        &mut self,
        to: Subscribed<'_>,
        tag: Tag,
        options: SubscribeOptions,
    ) -> Result<(), Refusal> {
        self.router.subscribe(to, tag, options).await
    }

    /// Like `subscribe`, but queues deliver nothing until [`Self::begin_deliveries`] is called.
    /// This lets the adapter confirm the subscription to its client first.
    pub async fn prepare_subscription(
        &mut self,
        to: Subscribed<'_>,
        tag: Tag,
        options: SubscribeOptions,
    ) -> Result<(), Refusal> {
        self.router.prepare_subscription(to, tag, options).await
    }

    /// Starts deliveries to new subscriptions. Call this after adding their replies to the outbox.
    #[inline]
    pub fn begin_deliveries(&mut self) {
        self.router.begin_deliveries();
    }

    /// Returns true if the session has a subscription, a claim or an exclusive queue.
    #[inline]
    pub fn is_consumer(&self) -> bool {
        self.router.is_consumer()
    }

    /// Cancels a subscription.
    #[inline]
    pub fn unsubscribe(&mut self, tag: Tag) -> Result<(), Refusal> {
        self.router.unsubscribe(tag)
    }

    /// Releases the tag of a subscription that the broker has canceled.
    #[inline]
    pub fn forget(&mut self, tag: Tag) {
        self.router.forget(tag);
    }

    /// Raises the prefetch limit of a subscription by `more` deliveries.
    #[inline]
    pub fn credit(&mut self, tag: Tag, more: u32) -> Result<(), Refusal> {
        self.router.credit(tag, more)
    }

    /// Sets the priority of a queue subscription, which is 0 by default. Subscriptions with a
    /// higher priority receive messages up to their prefetch limits, and the others receive the
    /// rest.
    #[inline]
    pub fn set_priority(&mut self, tag: Tag, priority: i32) -> Result<(), Refusal> {
        self.router.set_priority(tag, priority)
    }

    /// Declares that a prepared subscription runs its messages as independent jobs, and extends
    /// their leases while they run. A job that keeps crashing or blocking it is then delayed.
    #[inline]
    pub fn mark_worker(&mut self, tag: Tag) {
        self.router.mark_worker(tag);
    }

    /// Makes a subscription the exclusive consumer of its queue until it ends. Fails if the queue
    /// has other consumers. See also [`Self::become_exclusive`].
    #[inline]
    pub fn consume_alone(&mut self, tag: Tag) -> Result<(), Refusal> {
        self.router.consume_alone(tag)
    }

    /// Sets the prefetch limits that all subscriptions of the session share, in messages and bytes.
    ///
    /// `None` means no limit. A message that is larger than the byte limit is delivered on its own.
    /// With several shards, the limits apply to each of them.
    #[inline]
    pub fn set_credit(&mut self, messages: Option<u32>, bytes: Option<u64>) {
        self.router.set_credit(messages, bytes);
    }

    /// Like [`Self::set_credit`], with one limit for all shards. A slot is free only once the
    /// client has acked, nacked or rejected its message, even if the delivery has timed out.
    #[doc(hidden)]
    pub fn set_shared_prefetch(&mut self, messages: Option<u32>) {
        self.router.set_shared_prefetch(messages);
    }
}
