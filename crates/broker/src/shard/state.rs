//! The data behind the shard's lock: the engine, the outboxes, and the bodies held in memory.

use crate::clock::Stopwatch;
use crate::delivery::body::{Placed, Source, find};
use crate::delivery::fan_out::touch;
use crate::delivery::outbox::Outbox;
use crate::delivery::outlet::Tag;
use crate::log::codec::Scratch;
use crate::memory::account::Accounts;
use crate::memory::pool::SMALL_BYTES_MAX;
use crate::message::confirm::ConfirmLevel;
use crate::shard::ack_batch::{AckedBatch, Pace};
use crate::shard::receiver::Receiver;
use crate::shard::tracer::Tracer;
use crate::shard::transient::Transient;
use crate::shard::unread::{Unread, suspend};
use crate::shard::{Shard, Touched};
use crate::stats::Stats;
use crate::stats::histogram::Histogram;
use crate::stats::history::History;
use crate::stats::sent::SentEvents;
use crate::stats::timeline::Timeline;
use courant_engine::effect::CanceledJob;
use courant_engine::internal::is_internal;
use courant_engine::internal::role::QueueContents;
use courant_engine::{Cause, Dropped};
use courant_engine::{
    Delivery, Effects, Engine, Name, NamespaceId, Refusal, SessionId, SubscriptionId,
};
use courant_engine::{PartialRoute, QueueId, Route};
use courant_storage::{Batch, Seq, Ticket};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

/// The data that the shard's lock protects.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) engine: Engine,
    pub(crate) effects: Effects,
    pub(crate) transient: Transient,
    pub(crate) accounts: Accounts,
    /// Whether new messages are rejected because of a shutdown.
    pub(crate) is_closing: bool,
    /// Whether the shard has not left `Phase::Resuming` to serve yet.
    pub(crate) is_resuming: bool,
    /// The subscriptions that have been restored meanwhile, each with its order.
    pub(crate) restored_consumers: Vec<(u64, SubscriptionId)>,
    /// The order of the last subscription of a link.
    pub(crate) last_consumer_order: u64,
    /// The cluster nodes that are shutting down, whose new sessions get no job either.
    pub(crate) draining_nodes: BTreeSet<u64>,
    pub(crate) sent_events: SentEvents,
    /// The last ticket whose records have been applied.
    pub(crate) applied: Ticket,
    /// The sequence number of the last applied record.
    pub(crate) applied_seq: u64,
    /// The number of applied records that may have freed space.
    pub(crate) freeing: u64,
    pub(crate) settle_pace: Pace,
    pub(super) unread: Unread,
    /// Subscriptions whose deliveries go to a waiting call instead of the outbox.
    pub(crate) receivers: HashMap<SubscriptionId, Receiver>,
    /// The outboxes that wait for a commit, in ticket order.
    pub(crate) waiting: VecDeque<(Ticket, Arc<Outbox>)>,
    pub(crate) waiting_written: VecDeque<(Ticket, Arc<Outbox>)>,
    pub(super) outboxes: Vec<Option<Arc<Outbox>>>,
    tags: Vec<Tag>,
    /// The batch that the last body came from.
    pub(crate) recent: Option<Arc<Batch>>,
    placed: Vec<Placed>,
    pub(crate) scratch: Scratch,
    /// Schedules whose message has to wait, and why.
    pub(crate) late_schedules: BTreeMap<(NamespaceId, Name), Refusal>,
    /// The due time of each schedule's last appended run, which may not be committed yet.
    pub(crate) appended_runs: BTreeMap<(NamespaceId, Name), u64>,
    /// Schedules that were set or deleted since their job last looked.
    pub(crate) changed_schedules: Vec<(NamespaceId, Name)>,
    pub(crate) timeline: Timeline,
    pub(crate) history: History,
    pub(crate) time_in_queue: Histogram,
    pub(crate) confirm_latency: Histogram,
    /// Appends that are not committed yet, each with its start and its number of messages.
    pub(crate) unconfirmed: VecDeque<(Ticket, Stopwatch, u64)>,
    /// Acked messages that are about to share a record.
    pub(crate) acked: AckedBatch,
    pub(crate) tracer: Option<Tracer>,
    #[cfg(feature = "testing")]
    pub(crate) defect: Option<crate::options::testing::Defect>,
}

impl State {
    pub(crate) fn new(engine: Engine, history: History, applied_seq: u64) -> Self {
        Self { engine, applied_seq, history, ..Self::default() }
    }

    /// Registers the outbox of a session.
    pub(crate) fn join(&mut self, session: SessionId, outbox: Arc<Outbox>) {
        let index = session.0.index as usize;
        if self.outboxes.len() <= index {
            self.outboxes.resize(index + 1, None);
        }
        self.outboxes[index] = Some(outbox);
    }

    /// Stops deliveries to sessions that are closing.
    pub(crate) fn stall(&mut self, outboxes: &[Arc<Outbox>]) {
        for session in outboxes.iter().filter_map(|outbox| outbox.session()) {
            self.engine.set_stalled(session, true);
        }
    }

    /// Returns all outboxes.
    pub(crate) fn outboxes(&self) -> Vec<Arc<Outbox>> {
        self.outboxes.iter().flatten().cloned().collect()
    }

    /// Returns the outbox of a session.
    pub(crate) fn outbox_of(&self, session: SessionId) -> Option<Arc<Outbox>> {
        let outbox = self.outboxes.get(session.0.index as usize)?.as_ref()?;
        (outbox.session() == Some(session)).then(|| Arc::clone(outbox))
    }

    pub(crate) fn leave(&mut self, session: SessionId) {
        self.unread.remove(&session);
        if let Some(outbox) = self.outboxes.get_mut(session.0.index as usize) {
            *outbox = None;
        }
    }

    /// Registers an adapter's tag for a subscription.
    pub(crate) fn tag(&mut self, subscription: SubscriptionId, tag: Tag) {
        let index = subscription.0.index as usize;
        if self.tags.len() <= index {
            self.tags.resize(index + 1, 0);
        }
        self.tags[index] = tag;
    }

    /// Returns the adapter's tag for a subscription.
    pub(crate) fn tag_of(&self, subscription: SubscriptionId) -> Tag {
        self.tags.get(subscription.0.index as usize).copied().unwrap_or_default()
    }

    /// Notes that an outbox waits for a ticket, which may be committed already.
    pub(crate) fn wait(&mut self, ticket: Ticket, outbox: &Arc<Outbox>) {
        if ticket <= self.applied {
            outbox.note(ticket, ConfirmLevel::Committed);
            return;
        }
        if !self
            .waiting
            .back()
            .is_some_and(|(last, who)| *last == ticket && Arc::ptr_eq(who, outbox))
        {
            self.waiting.push_back((ticket, Arc::clone(outbox)));
        }
    }

    /// Moves the engine's deliveries into outboxes, together with the bodies that are in memory.
    pub(crate) fn move_effects(&mut self, shard: &Shard, touched: &mut Touched) {
        let Self { effects, outboxes, tags, transient, recent, placed, .. } = self;
        for run in &effects.runs {
            let Some(Some(outbox)) = outboxes.get(run.session.index as usize) else { continue };
            let tag = tags.get(run.subscription.0.index as usize).copied().unwrap_or_default();
            let mut left = &effects.deliveries[run.start as usize..run.end as usize];
            Stats::add(&shard.stats.delivered, left.len() as u64);
            if let Some(middle) = left.get(left.len() / 2) {
                self.time_in_queue
                    .observe(self.timeline.age_ms(middle.seq) * 1000, left.len() as u64);
            }
            // A large message ends its run. A receiver reserves memory when it reads the body.
            let bytes = left.last().map_or(0, |last| last.size as usize);
            let waits = bytes > SMALL_BYTES_MAX
                && (self.receivers.contains_key(&run.subscription) || !outbox.add_gate(bytes));
            let (waits, session) = (waits || outbox.would_wait(0), SessionId(run.session));
            while let Some(first) = left.first() {
                let is_behind = first.durable && (waits || self.unread.contains_key(&session));
                let batch = if is_behind {
                    None
                } else if first.durable {
                    cached(shard, recent, first.seq)
                } else {
                    transient.find(first.seq).cloned()
                };
                placed.clear();
                let source = if let Some(batch) = batch {
                    while let Some((delivery, rest)) = left.split_first()
                        && delivery.durable == first.durable
                        && let Some(at) = find(&batch, shard.number, delivery.seq)
                    {
                        placed.push(Placed { delivery: *delivery, at: Some(at) });
                        left = rest;
                    }
                    if let Some(tracer) = &mut self.tracer {
                        let to = (&outbox.client, Some(run.queue));
                        let each = placed.iter().map(|placed| &placed.delivery);
                        tracer.delivered((shard, &mut self.engine), to, &batch, each);
                    }
                    Source::Memory(batch)
                } else {
                    while let Some((delivery, rest)) = left.split_first()
                        && (is_behind || placed.is_empty() || is_cold(shard, delivery))
                    {
                        placed.push(Placed { delivery: *delivery, at: None });
                        left = rest;
                    }
                    Source::Disk
                };
                if let Some(receiver) = self.receivers.get_mut(&run.subscription) {
                    receiver.push(&source, placed);
                } else {
                    if matches!(source, Source::Disk) {
                        let waiting = self.unread.entry(SessionId(run.session)).or_default();
                        suspend(&mut self.engine, waiting, placed);
                    }
                    outbox.deliver(tag, source, placed);
                }
            }
            if outbox.is_congested() || outbox.is_closed() || outbox.is_gone() {
                shard.enforce_memory_limit(outbox, 0);
                self.engine.set_stalled(SessionId(run.session), true);
                outbox.stall();
            }
            touch(touched, outbox);
        }
        self.move_cancellations(touched);
        self.finish_effects(shard);
    }

    /// Tells clients which of their subscriptions and jobs the engine has ended.
    #[inline]
    fn move_cancellations(&mut self, touched: &mut Touched) {
        for cancelled in &self.effects.cancelled {
            if let Some(receiver) = self.receivers.get(&cancelled.subscription) {
                receiver.ready.notify_one();
            } else if let Some(Some(outbox)) = self.outboxes.get(cancelled.session.index as usize) {
                outbox.cancel(self.tag_of(cancelled.subscription), cancelled.cause);
                touch(touched, outbox);
            }
        }
        if !self.effects.canceled_jobs.is_empty() || !self.effects.missing_jobs.is_empty() {
            self.tell_workers(touched);
        }
    }

    #[cold]
    fn tell_workers(&self, touched: &mut Touched) {
        let was_canceled = |job: &&CanceledJob| {
            let queue = self.engine.queue_of_subscription(job.subscription);
            self.history.events(job.seq).any(|(id, it)| Some(id) == queue && it.event == "canceled")
        };
        let missed = self.effects.missing_jobs.iter().filter(was_canceled);
        for job in self.effects.canceled_jobs.iter().chain(missed) {
            if let Some(Some(outbox)) = self.outboxes.get(job.session.index as usize) {
                outbox.cancel_job(self.tag_of(job.subscription), job.seq);
                touch(touched, outbox);
            }
        }
    }

    /// Applies the engine's effects other than deliveries, and clears them all.
    #[inline]
    fn finish_effects(&mut self, shard: &Shard) {
        if !self.effects.dropped.is_empty() || !self.effects.expired_queues.is_empty() {
            self.report_drops(shard);
        }
        if !self.effects.departures.is_empty() || !self.effects.failures.is_empty() {
            self.remember_events(shard.clock.now_ms());
        }
        let Self { effects, transient, .. } = self;
        for seq in effects.freed.drain(..) {
            transient.free(seq);
        }
        for page in effects.wanted.drain(..) {
            shard.reader.want_page(page);
        }
        for (cause, count) in effects.left.drain(..) {
            shard.stats.note_left(cause, count);
        }
        if effects.noops > 0 {
            Stats::add(&shard.stats.noops, effects.noops);
        }
        effects.clear();
    }

    fn remember_events(&mut self, now_ms: u64) {
        self.effects.departures.iter().for_each(|it| self.history.note_departures(it, now_ms));
        for failed in std::mem::take(&mut self.effects.failures) {
            let outbox = failed.session.and_then(|it| self.outbox_of(it));
            let name = outbox.map(|it| format!("{} ({})", it.client.id, it.client.door));
            self.history.note_failure(failed, name.unwrap_or_default().trim(), now_ms);
        }
    }

    #[cold]
    fn report_drops(&self, shard: &Shard) {
        for Dropped { namespace, queue, count, .. } in &self.effects.expired_queues {
            if let Some(namespace) = self.engine.namespace_name(*namespace) {
                let now_ms = shard.clock.now_ms();
                shard.losses.note_expired_queue(namespace.as_str(), queue.as_str(), *count, now_ms);
            }
        }
        for Dropped { namespace, queue, cause, count } in &self.effects.dropped {
            let is_loss = match self.engine.role_in(*namespace, queue.as_str()).contents() {
                QueueContents::Work | QueueContents::DeadLetters => true,
                QueueContents::Results => *cause != Cause::Expired,
                QueueContents::Records => false,
            };
            if is_loss && let Some(namespace) = self.engine.namespace_name(*namespace) {
                shard.losses.dropped_by_queue(
                    cause.as_str(),
                    namespace.as_str(),
                    queue.as_str(),
                    *count,
                );
            }
        }
    }
}

/// Returns true if a body is only in the WAL's files.
fn is_cold(shard: &Shard, delivery: &Delivery) -> bool {
    delivery.durable && shard.store.cached(shard.lane(), Seq(delivery.seq)).is_none()
}

/// The batch in memory that holds a durable message.
fn cached(shard: &Shard, recent: &mut Option<Arc<Batch>>, seq: u64) -> Option<Arc<Batch>> {
    if let Some(batch) = recent
        && find(batch, shard.number, seq).is_some()
    {
        return Some(Arc::clone(batch));
    }
    let (batch, _) = shard.store.cached(shard.lane(), Seq(seq))?;
    *recent = Some(Arc::clone(&batch));
    Some(batch)
}

impl State {
    /// Returns whether a transient queue has reached its share of memory, and if so, whether it
    /// belongs to an MQTT client.
    fn over_share(&self, id: QueueId) -> Option<bool> {
        let is_mqtt_client = is_internal(self.engine.policies_of(id)?.0.as_str());
        self.transient
            .is_over_share(id, &self.engine.counts(id)?, is_mqtt_client)
            .then_some(is_mqtt_client)
    }

    /// Fails if a transient queue on the route has reached its share of memory. MQTT clients do not
    /// count, because a subscriber must not be able to block a topic.
    #[cold]
    pub(crate) fn check_shares(&mut self, route: &Route) -> Result<(), Refusal> {
        let may_be_full =
            |id: &QueueId| !id.is_durable() || self.transient.full_logged.contains_key(id);
        let full =
            route.queues().filter(may_be_full).find(|id| self.over_share(*id) == Some(false));
        self.transient.full.extend(full);
        if full.is_some() { Err(Refusal::MemoryFull) } else { Ok(()) }
    }

    /// Reports one dropped message for each queue that a message had to skip.
    pub(crate) fn report_full(&self, shard: &Shard, partial: &PartialRoute) {
        for (id, refusal) in &partial.full {
            self.report_drop(shard, *id, refusal.name());
        }
    }

    /// Counts and logs one message that a queue has dropped.
    pub(crate) fn report_drop(&self, shard: &Shard, id: QueueId, reason: &'static str) {
        if let Some((namespace, queue)) = self.engine.queue_name(id) {
            shard.losses.dropped_by_queue(reason, namespace.as_str(), queue.as_str(), 1);
        }
    }

    /// Returns the transient queues of a route without the MQTT clients that have reached their
    /// share of memory, and reports one dropped message for each of those.
    #[cold]
    pub(crate) fn skip_full_clients(&self, shard: &Shard, route: &Route) -> Vec<QueueId> {
        let mut targets = route.transient.to_vec();
        for id in targets.extract_if(.., |id| self.over_share(*id) == Some(true)) {
            self.report_drop(shard, id, "slow-subscriber");
        }
        targets
    }
}
