//! Publishing. Each batch of messages takes the shard's lock once and makes one WAL append.

use super::ShardSession;
use super::outcome_log::OutcomeLog;
use super::publish_mode::OnAlarm;
use super::transaction::Transaction;
use crate::clock;
use crate::delivery::outbox::Outbox;
use crate::message::confirm::ConfirmLevel;
use crate::stats::Stats;
use courant_engine::{MessageId, Properties, Refusal, Route};
use courant_storage::{Ticket, Urgency};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The delay before a temporarily rejected message is retried.
pub(crate) const REFUSED_PAUSE: Duration = Duration::from_millis(20);

/// Identifies a destination within one session. See [`Session::destination`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DestinationId(pub(crate) u32);

/// A message to publish.
#[derive(Debug, Clone, Copy)]
pub struct Outgoing<'a> {
    /// The destination.
    pub to: DestinationId,
    /// The message properties.
    pub properties: &'a Properties<'a>,
    /// The payload.
    pub payload: &'a [u8],
    /// The level that the message must reach before it is confirmed, if it enters a durable queue.
    pub level: ConfirmLevel,
    /// Whether the confirm waits for the disk. If false, the message is confirmed immediately as
    /// [`ConfirmLevel::Memory`], regardless of `level`. Durable queues still write it to the WAL.
    pub is_durable: bool,
}

/// The outcome of a message that the broker accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Published {
    /// The message ID, or `None` if none was requested and no queue needed one.
    pub id: Option<MessageId>,
    /// The level at which the message is confirmed, once `after` has reached it.
    pub level: ConfirmLevel,
    /// The number of queues that the message was routed to.
    pub queues: u32,
    /// Whether the message reached neither a queue nor a live subscriber.
    pub is_unroutable: bool,
    /// The ticket that must reach `level` before the confirm, or `None` if no wait is needed.
    pub after: Option<Ticket>,
    /// Whether the deduplication key had already been used. If so, nothing was published, and `id`
    /// is the ID of the original message.
    pub is_duplicate: bool,
}

/// A batch was interrupted because the WAL, a blocking queue or a lagging live subscriber has no
/// capacity.
///
/// Only the messages that have an entry in [`Session::outcomes`] were processed. Wait with
/// [`Session::room`], then publish the rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backpressure;

/// The results of the last batch, and buffers that are reused from batch to batch.
#[derive(Debug, Default)]
pub(crate) struct PublishBuffers {
    /// The outcome of each message of the batch.
    pub(crate) outcomes: Vec<Result<Published, Refusal>>,
    /// The indexes of the accepted messages that some queue has rejected, in ascending order.
    pub(crate) partial: Vec<usize>,
    /// The live subscriber that the batch waits for.
    pub(crate) lagging: Option<Arc<Outbox>>,
    /// When the batch may be offered again, if it has ended with an error.
    retry_at: Option<Instant>,
    /// The routes of the messages that are routed by their headers, in order.
    pub(crate) routes: Vec<Result<Route, Refusal>>,
    /// The envelope of a message with properties.
    pub(super) envelope: Vec<u8>,
    pub(crate) transaction: Transaction,
    /// Set while the batch is a request of a node's home.
    pub(crate) outcome_log: Option<Box<OutcomeLog>>,
    /// Whether any destination's messages also go to other shards.
    pub(crate) has_shares: bool,
    /// The IDs that messages of the batch already have on other shards, by their index.
    pub(crate) first_ids: Vec<(usize, MessageId)>,
    /// Whether the caller requests the sync later, so that it also covers further records.
    pub(crate) defers_sync: bool,
    /// Whether some shards have committed their parts of the last transaction, which then failed.
    pub(crate) is_partly_committed: bool,
}

impl PublishBuffers {
    pub(crate) fn urgency(&self) -> Urgency {
        if self.defers_sync { Urgency::Soon } else { Urgency::Now }
    }

    /// Gives every message of the batch the same error, which ends the batch.
    #[expect(clippy::unnecessary_wraps, reason = "callers return this as the batch's result")]
    pub(super) fn reject_all(
        &mut self,
        batch: &[Outgoing<'_>],
        refusal: Refusal,
    ) -> Result<(), Backpressure> {
        self.outcomes.extend(batch.iter().map(|_| Err(refusal)));
        Ok(())
    }
}

impl ShardSession {
    /// Publishes one message, waiting while the broker applies backpressure.
    pub(crate) async fn send(&mut self, message: Outgoing<'_>) -> Result<Published, Refusal> {
        while self.publish_online(&[message], true).is_err() {
            self.room_here().await;
        }
        self.outcomes().first().copied().unwrap_or(Err(Refusal::Closing))
    }

    /// Like [`Self::publish_here`], but leaves out offline sessions if the mode says so.
    #[inline]
    pub(crate) fn publish_online(
        &mut self,
        batch: &[Outgoing<'_>],
        wants_ids: bool,
    ) -> Result<(), Backpressure> {
        if self.mode.skips_offline_sessions && batch.iter().all(|message| !message.is_durable) {
            let all = batch.iter().map(|message| message.to);
            let replaced = self.leave_out_all_offline(&all);
            let published = self.publish_here(batch, wants_ids);
            self.restore_routes(&all, replaced);
            return published;
        }
        self.publish_here(batch, wants_ids)
    }

    /// Publishes a batch on this shard.
    pub(super) fn publish_here(
        &mut self,
        batch: &[Outgoing<'_>],
        wants_ids: bool,
    ) -> Result<(), Backpressure> {
        let mut buffers = std::mem::take(&mut self.buffers);
        buffers.outcomes.clear();
        buffers.routes.clear();
        buffers.partial.clear();
        (buffers.lagging, buffers.retry_at) = (None, None);
        if !self.is_publisher {
            self.is_publisher = true;
            self.outbox.begin_publishing();
        }
        let traced_ns = self.shard.is_tracing.load(Ordering::Relaxed).then(clock::wall_ns);
        // A transaction that only acks helps to end a memory alarm.
        let alarm = self.shard.alarms.refusal().filter(|_| !batch.is_empty());
        let done = if let Some(done) = alarm.and_then(|it| self.meet_alarm(it, batch, &mut buffers))
        {
            done
        } else if !wants_ids && !buffers.transaction.is_pending() && self.is_all_live(batch) {
            self.admit_live(batch, &mut buffers)
        } else {
            self.admit_batch(batch, &mut buffers)
        };
        let lacks_memory = buffers.outcomes.last() == Some(&Err(Refusal::MemoryFull));
        self.tell_alarms(lacks_memory && self.mode.on_alarm == OnAlarm::Wait);
        let admitted = buffers.outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        if admitted < buffers.outcomes.len() {
            self.report_denials(batch, &buffers.outcomes);
            self.report_rejections(batch, &buffers.outcomes);
            buffers
                .outcomes
                .iter()
                .filter_map(|it| it.err())
                .for_each(|it| self.note_rejection(it));
            buffers.retry_at = Some(Instant::now() + REFUSED_PAUSE);
        }
        if admitted > 0 {
            let mut counted = admitted as u64;
            if buffers.has_shares {
                counted -= self.counted_elsewhere(batch, &buffers.outcomes) as u64;
            }
            Stats::add(&self.shard.stats.published, counted);
            self.outbox.note_done(counted, 0);
            self.send_live(&batch[..buffers.outcomes.len()], &mut buffers);
        }
        if let Some(start_ns) = traced_ns {
            self.trace_publishes(start_ns, batch, &buffers.outcomes);
        }
        self.buffers = buffers;
        self.flush_touched();
        done
    }

    /// Notifies the client of alarm changes ahead of the replies to its batch. The thread that
    /// changed the alarms may not have reached this client yet.
    fn tell_alarms(&mut self, waits_for_memory: bool) {
        if waits_for_memory || !self.shard.alarms.on().is_empty() || self.outbox.is_blocked() {
            self.outbox.set_waiting_for_memory(waits_for_memory);
            if self.outbox.tell_alarms() {
                crate::delivery::fan_out::touch(&mut self.touched, &self.outbox);
            }
        }
    }

    /// Returns the outcome of each message of the last batch.
    pub(crate) fn outcomes(&self) -> &[Result<Published, Refusal>] {
        &self.buffers.outcomes
    }

    /// Returns true if a message of the last batch was accepted, but rejected by some queue.
    pub(crate) fn is_partial(&self, index: usize) -> bool {
        self.buffers.partial.binary_search(&index).is_ok()
    }

    /// Returns true if the last batch waits for a full queue or for memory, so that few of its
    /// messages may fit next time.
    pub(crate) fn expects_little_room(&self) -> bool {
        let is_rejected = || self.buffers.outcomes.last().is_some_and(Result::is_err);
        self.hold.as_ref().map_or_else(is_rejected, |hold| !hold.is_over(self.now_ms()))
    }

    pub(crate) async fn room_here(&self) {
        if let Some(lagging) = &self.buffers.lagging {
            return lagging.caught_up(self.shard.live_wait()).await;
        }
        match (&self.hold, self.waits_for) {
            (Some(hold), _) => hold.wait(&self.shard).await,
            // If the commit fails, the next publish reports the error.
            (None, Some(ticket)) => drop(self.outbox.committed(ticket).await),
            // An alarm rejected the message, and it may clear soon.
            (None, None) if self.buffers.outcomes.last().is_some_and(Result::is_err) => {
                let retry_at = self.buffers.retry_at;
                tokio::time::sleep_until(retry_at.unwrap_or(Instant::now() + REFUSED_PAUSE)).await;
            }
            (None, None) => self.log_room().await,
        }
    }

    /// Repeats `append` for as long as it fails because the WAL has no capacity.
    pub(crate) async fn retry_append<T>(
        &mut self,
        mut append: impl FnMut(&mut Self) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        loop {
            match append(self) {
                Err(Refusal::TooManyInFlight) => self.log_room().await,
                appended => return appended,
            }
        }
    }

    /// Waits until the WAL may have capacity again.
    pub(crate) async fn log_room(&self) {
        let room = self.shard.room.notified();
        let is_busy = self.shard.store.in_flight_bytes() > self.in_flight_bytes_max / 2;
        if is_busy || self.shard.is_waiting_for_index() {
            // The timeout covers a notification that was sent before this wait began.
            let _ = tokio::time::timeout(std::time::Duration::from_millis(20), room).await;
        } else {
            // A nearly full disk can reject an append even if little is in flight. The caller's
            // retries must not block other tasks.
            tokio::task::yield_now().await;
        }
    }

    pub(crate) fn flush_touched(&mut self) {
        crate::shard::flush(&self.touched);
        self.touched.clear();
    }

    /// Returns the outbox, which buffers the data for this session's client.
    pub(crate) fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }
}

impl Published {
    pub(crate) fn new(level: ConfirmLevel) -> Self {
        let (is_unroutable, is_duplicate) = (false, false);
        Self { id: None, level, queues: 0, is_unroutable, after: None, is_duplicate }
    }
}

impl Outgoing<'_> {
    /// Returns a message without content, for looking up its route.
    pub(crate) fn empty(to: DestinationId) -> Self {
        let level = ConfirmLevel::Committed;
        Self { to, properties: &Properties::NONE, payload: b"", level, is_durable: true }
    }
}
