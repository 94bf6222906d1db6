//! Publishing and transactions.

use super::Session;
use super::local::output::Confirms;
use super::local::publish::{Backpressure, DestinationId, Outgoing, Published};
use super::local::publish_mode::{OnAlarm, OnBlockingQueue, PartialDelivery, PublishMode};
use super::local::transaction::{Targets, TransactionError};
use super::router::split_commit::Split;
use crate::delivery::outbox::Outbox;
use crate::error::Refused;
use crate::message::confirm::ConfirmLevel;
use crate::message::destination::Destination;
use crate::stats::losses::Reporter;
use courant_engine::partition::ShardSet;
use courant_engine::{Handle, MessageId, Properties, Refusal, Selector, Verdict};
use courant_storage::Ticket;
use std::sync::Arc;

impl Session {
    /// Splits a destination into the recipients on this shard that can take `bytes` at once, and
    /// the queues that are full. Returns `None` unless there are both. Offline sessions get
    /// only a durable message.
    #[inline]
    pub fn split_blocked(
        &mut self,
        to: DestinationId,
        bytes: usize,
        is_durable: bool,
    ) -> Option<(DestinationId, DestinationId)> {
        self.local_mut().split_blocked(to, bytes, is_durable)
    }

    /// Returns true if this session consumes from one of a destination's queues on this shard.
    /// Queues that depend on a message's headers do not count.
    #[doc(hidden)]
    pub fn consumes_from(&self, to: DestinationId) -> bool {
        self.local().consumes_from(to)
    }

    /// Returns the ID of the message that has already been published with the deduplication key of
    /// this one, and the number of queues on its route. That message may not be on disk yet.
    #[inline]
    pub fn original_of(&mut self, message: &Outgoing<'_>) -> Option<(MessageId, u32)> {
        self.local_mut().original_of(message)
    }

    /// Makes a transaction on another shard skip the acks of deliveries whose queue has been
    /// deleted. For this shard, the adapter can check that with [`Self::is_orphan`].
    #[inline]
    pub fn commit_ignores_orphans(&mut self) {
        self.router.commit_ignores_orphans();
    }

    /// Returns true if the backpressure only means that other shards have not answered yet. The
    /// messages without an outcome may have been sent, so they must be offered again.
    #[inline]
    pub fn waits_for_shards(&self) -> bool {
        self.router.waits_for_shards()
    }

    /// Returns true if the backpressure may end without any change in the queues, for example
    /// because a shard is electing a leader.
    #[doc(hidden)]
    #[inline]
    pub fn waits_for_leader(&self) -> bool {
        self.router.waits_for_leader()
    }

    /// Returns the ID by which a batch refers to a destination. IDs stay valid until
    /// [`Session::forget_destinations`] evicts some.
    #[inline]
    pub fn destination(&mut self, to: Destination<'_>) -> DestinationId {
        self.local_mut().destination(to)
    }

    /// Like `destination`, for messages with several routing keys. They reach each queue only once.
    ///
    /// If `exchange` is empty, the keys are queue names. The result is not cached, so each call
    /// returns a new ID.
    #[inline]
    pub fn destination_with_keys(&mut self, exchange: &str, keys: &[&[u8]]) -> DestinationId {
        self.local_mut().destination_with_keys(exchange, keys)
    }

    /// Like `destination`, for messages that also enter `queue` as part of the same WAL record.
    #[inline]
    pub fn destination_and_queue(&mut self, exchange: (&str, &[u8]), queue: &str) -> DestinationId {
        self.local_mut().destination_and_queue(exchange, queue)
    }

    /// Returns the name of a destination's queue, topic or exchange.
    #[inline]
    pub fn name_of(&self, to: DestinationId) -> &str {
        self.local().name_of(to)
    }

    /// Returns the routing key of a destination. For a queue, this is its name.
    #[doc(hidden)]
    pub fn key_of(&self, to: DestinationId) -> &[u8] {
        self.local().known.get(to.0 as usize).map_or(&[], |known| known.text.key())
    }

    /// Checks that the session is permitted to publish to a destination, even one without
    /// recipients.
    #[inline]
    pub fn may_publish(&self, to: Destination<'_>) -> Result<(), Refusal> {
        self.local().may_publish(to)
    }

    /// Evicts some cached destinations if there are too many. Call this between batches.
    ///
    /// Returns true if any were evicted, which invalidates all destination IDs of this session.
    #[inline]
    pub fn forget_destinations(&mut self) -> bool {
        self.local_mut().forget_destinations()
    }

    /// Waits until a ticket of this session is committed.
    pub async fn committed(&self, ticket: Ticket) -> Result<ConfirmLevel, Refusal> {
        self.local().committed(ticket).await
    }

    /// Waits until all messages that this session published are committed and visible to consumers.
    pub async fn published(&self) -> Result<(), Refusal> {
        self.router.published().await
    }

    /// Waits until a ticket of this session has reached a confirm level.
    pub async fn reached(&self, ticket: Ticket, level: ConfirmLevel) -> Result<(), Refusal> {
        self.local().outbox.reached(ticket, level).await
    }

    /// Treats the following publishes as the output of the connection's unacked deliveries.
    #[doc(hidden)]
    #[inline]
    pub fn set_confirms(&mut self, confirms: Confirms) {
        self.local_mut().set_confirms(confirms);
    }

    /// Treats the following publishes as the output of a job from this queue.
    #[doc(hidden)]
    #[inline]
    pub fn add_job_queue(&mut self, name: &[u8]) {
        self.local_mut().add_job_queue(name);
    }

    /// Ends the effect of [`Self::add_job_queue`].
    #[doc(hidden)]
    #[inline]
    pub fn clear_job_queues(&mut self) {
        self.local_mut().job_queues.clear();
    }

    /// Returns true if [`Self::add_job_queue`] is in effect.
    #[doc(hidden)]
    #[inline]
    pub fn has_job_queue(&self) -> bool {
        self.local().has_job_queue()
    }

    /// Returns true if the ack of a delivery may depend on the current publish.
    #[doc(hidden)]
    #[inline]
    pub fn holds_job(&self) -> bool {
        self.router.holds_job()
    }

    /// Keeps the connection's leases from expiring while its output waits. Call it at least once a
    /// second. Returns true if the publish should be offered again, in case its stake has changed.
    #[doc(hidden)]
    #[inline]
    pub fn keep_jobs(&self) -> bool {
        self.router.keep_jobs()
    }

    /// Publishes one message, waiting while the broker applies backpressure.
    ///
    /// This returns once the message is accepted, which is before it is on disk. To wait for that,
    /// pass [`Published::after`] to [`Session::committed`].
    pub async fn send(&mut self, message: Outgoing<'_>) -> Result<Published, Refusal> {
        self.router.send(message).await
    }

    /// Publishes a batch in order. [`Session::outcomes`] then has one outcome per message. If
    /// `wants_ids` is true, every accepted message gets an ID.
    #[inline]
    pub fn publish(&mut self, batch: &[Outgoing<'_>], wants_ids: bool) -> Result<(), Backpressure> {
        self.router.publish(batch, wants_ids)
    }

    /// Returns the outcome of each message of the last batch.
    #[inline]
    pub fn outcomes(&self) -> &[Result<Published, Refusal>] {
        self.local().outcomes()
    }

    /// Returns true if a message of the last batch was accepted, but rejected by some queue.
    #[inline]
    pub fn is_partial(&self, index: usize) -> bool {
        self.local().is_partial(index)
    }

    /// Returns true if the backpressure comes from a lagging live subscriber, which is usually
    /// brief.
    pub fn waits_for_subscriber(&self) -> bool {
        self.local().buffers.lagging.is_some()
    }

    /// Returns true if the last batch waits for a full queue or for memory, so that few of its
    /// messages may fit next time. It is false if they have to be offered together: other shards
    /// expect that, and messages that have waited too long are rejected together.
    #[doc(hidden)]
    #[inline]
    pub fn expects_little_room(&self) -> bool {
        self.router.expects_little_room()
    }

    /// Waits until the subscriber, queue or WAL that caused backpressure may have capacity again.
    /// With several shards, this also waits for their outcomes. Calling it again does not prolong
    /// the wait.
    pub async fn room(&self) {
        self.router.room().await;
    }

    /// Returns the outbox, which buffers the data for this session's client.
    #[inline]
    pub fn outbox(&self) -> &Arc<Outbox> {
        self.local().outbox()
    }

    /// Returns the rules for this session's batches.
    #[doc(hidden)]
    #[inline]
    pub fn publish_mode(&self) -> &PublishMode {
        &self.local().mode
    }

    /// Lets an adapter change the rules for the following batches.
    #[doc(hidden)]
    #[inline]
    pub fn publish_mode_mut(&mut self) -> &mut PublishMode {
        &mut self.local_mut().mode
    }

    /// Makes a batch end at the first message that lacks memory or disk space, so that no later
    /// message overtakes it. This is for adapters that retry such a message instead of reporting an
    /// error. The client is told that it is blocked.
    pub fn block_when_full(&mut self) {
        self.local_mut().mode.on_alarm = OnAlarm::Wait;
    }

    /// Makes a full queue reject this session's messages instead of blocking it. This suits a
    /// session that publishes for many clients.
    pub fn reject_when_queue_is_full(&mut self) {
        self.local_mut().mode.on_blocking_queue = OnBlockingQueue::Reject;
    }

    /// Enables partial delivery: a message that some of its queues reject still goes to the other
    /// queues and to live subscribers.
    ///
    /// Each queue that it misses counts a dropped message. If no recipient remains, the message is
    /// rejected. Transactions are always all or nothing.
    pub fn accept_partial_delivery(&mut self) {
        self.local_mut().mode.partial_delivery = PartialDelivery::IfTooLargeOrFull;
    }

    /// Returns the object that counts and logs this session's denials and drops.
    pub fn reporter(&self) -> &Reporter {
        &self.local().reporter
    }

    /// Returns the error text for a published message that was rejected.
    #[inline]
    pub fn rejection(&self, to: DestinationId, refusal: Refusal) -> Refused {
        self.local().rejection(to, refusal)
    }

    /// Returns the error text for a message that was published to a topic or an exchange and
    /// exceeded a limit of a bound queue, or `None` for any other error.
    #[inline]
    pub fn bound_queue_rejection(&self, to: DestinationId, refusal: Refusal) -> Option<Refused> {
        self.local().bound_queue_rejection(to, refusal)
    }

    /// Returns the error text for a transaction with these messages. It names no object for an ack.
    #[inline]
    pub fn commit_rejection(&self, messages: &[Outgoing<'_>], error: TransactionError) -> Refused {
        self.local().commit_rejection(messages, error)
    }

    /// Counts and logs a rejected message whose publisher cannot be told, because the protocol has
    /// no reply for it. Denied messages have been counted already.
    #[inline]
    pub fn drop_rejected(&self, to: DestinationId, refusal: Refusal) {
        self.local().drop_rejected(to, refusal);
    }

    /// Returns the queues that a message would enter now. An adapter can use this to route a
    /// message when it is added to a transaction, instead of at the commit. It fails with
    /// [`Refusal::CrossShard`] if other shards have a say.
    #[inline]
    pub fn find_targets(
        &self,
        to: DestinationId,
        properties: &Properties<'_>,
    ) -> Result<Targets, Refusal> {
        self.router.find_targets(to, properties)
    }

    /// Returns a destination that is like `to`, but whose messages enter those of `targets` that
    /// still exist. Permissions are checked again.
    pub fn destination_with_targets(
        &mut self,
        to: DestinationId,
        targets: &Targets,
    ) -> DestinationId {
        self.local_mut().known.pinned(to, Arc::clone(&targets.0))
    }

    /// Atomically publishes messages and acks, nacks or rejects deliveries.
    ///
    /// On success, all operations are on disk. A failure or crash never leaves only some of them
    /// applied, so a consumer can acknowledge a message together with publishing its result.
    /// [`Session::outcomes`] has the outcome of each message. A transaction that would span two
    /// shards fails with [`Refusal::CrossShard`].
    pub async fn commit(
        &mut self,
        batch: &[Outgoing<'_>],
        verdicts: &[(Selector, Verdict)],
    ) -> Result<(), TransactionError> {
        self.router.commit(batch, verdicts).await
    }

    /// Like `commit`, but may return before the sync. All later replies wait for it instead, so
    /// the transactions of a connection can share one.
    #[doc(hidden)]
    pub async fn start_commit(
        &mut self,
        batch: &[Outgoing<'_>],
        verdicts: &[(Selector, Verdict)],
    ) -> Result<(), TransactionError> {
        self.router.start_commit(batch, verdicts, Split::Native).await
    }

    /// Like `commit`, for the unacked deliveries of a queue, whichever session holds them. Requires
    /// the consume permission. See [`Session::settle_in`].
    pub async fn commit_in(
        &mut self,
        batch: &[Outgoing<'_>],
        queue: &str,
        verdicts: &[(Handle, Verdict)],
    ) -> Result<(), TransactionError> {
        self.router.commit_in(batch, queue, verdicts).await
    }

    /// Returns the shards that a message can go to, whatever its properties are.
    pub async fn shards_for(&mut self, to: DestinationId) -> Result<ShardSet, Refusal> {
        self.router.shards_for(to).await
    }

    /// While this is set, messages and transactions go to this shard only. On a node's home,
    /// messages go to shard 0.
    #[inline]
    pub fn publish_locally(&mut self, is_local: bool) {
        self.router.publish_locally(is_local);
    }
}
