//! The metrics that are not simple counters, such as gauges and histograms.

use std::collections::BTreeMap;

use courant_engine::{Name, QueueCounts, QueueRole, Round};

use crate::jobs::sample::diagnosis::Trouble;
use crate::jobs::sample::{Row, Sample};
use crate::shard::Shard;
use crate::stats::histogram::Histogram;
use crate::stats::losses::Loss;

/// The state of one queue.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct QueueMetrics {
    /// The queue's namespace.
    pub namespace: Name,
    /// The queue's name.
    pub name: Name,
    /// The queue's role.
    #[doc(hidden)]
    pub role: QueueRole,
    /// The queue's current counts.
    pub counts: QueueCounts,
    /// The messages that entered it since the broker started.
    pub published: u64,
    /// The deliveries since the broker started, including redeliveries.
    pub delivered: u64,
    /// The acks since the broker started.
    pub acked: u64,
    /// Its subscriptions, or 1 if it has none but was polled within the last minute.
    pub consumers: u64,
    /// The age of its oldest ready message in milliseconds, or 0 if it has none.
    pub oldest_age_ms: u64,
    /// The failed attempts since the broker started, including rejects.
    pub failed: u64,
    /// The reasons why the queue was stuck at the latest sample, such as `no-consumers`.
    pub stuck: Vec<&'static str>,
}

/// The state of the broker for monitoring, in addition to its [counters](crate::StatsSnapshot).
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Metrics {
    /// All queues except the internal ones.
    pub queues: Vec<QueueMetrics>,
    /// The number of client connections by protocol.
    pub connections: BTreeMap<&'static str, u64>,
    /// The number of denials by protocol and permission.
    pub denials: BTreeMap<(&'static str, &'static str), u64>,
    /// The number of dropped messages by reason.
    pub drops: BTreeMap<&'static str, u64>,
    /// The estimated bytes of each part of the broker's memory, such as `queue_index`.
    pub memory: BTreeMap<&'static str, u64>,
    /// The time from accepting a durable message until it is on disk.
    pub confirm_latency: Histogram,
    /// The time from accepting a message until a queue delivers it.
    pub time_in_queue: Histogram,
}

impl Metrics {
    /// Gathers the metrics. The lock is released after every thousand queues.
    pub(crate) fn gather(shard: &Shard, sample: &Sample) -> Self {
        let mut metrics = Self::default();
        let (mut round, mut has_more) = (Round::default(), true);
        while has_more {
            let (state, now_ms) = (shard.lock(), shard.clock.now_ms());
            has_more = state.engine.sample(&mut round, &mut |queue, _| {
                let namespace = state.engine.namespace_name(queue.namespace);
                let Some(namespace) = namespace.filter(|_| !queue.role.is_internal()) else {
                    return;
                };
                // The sampler has read the times of messages from before the start.
                let row = sample.find(queue.namespace, queue.name.as_str());
                let known =
                    row.filter(|row| row.queue.oldest == queue.oldest).and_then(|row| row.since);
                let since_ms =
                    queue.oldest.map(|seq| known.map_or(state.timeline.time_of(seq), |it| it.0));
                metrics.queues.push(QueueMetrics {
                    namespace,
                    name: queue.name,
                    role: queue.role,
                    counts: queue.counts,
                    published: queue.totals.published,
                    delivered: queue.totals.delivered,
                    acked: queue.totals.acked,
                    failed: queue.failures.attempts,
                    stuck: row.into_iter().flat_map(Row::troubles).map(Trouble::as_str).collect(),
                    consumers: u64::from(queue.counts.subscriptions.max(queue.is_polled.into())),
                    oldest_age_ms: since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms)),
                });
            });
        }
        for (loss, count) in shard.losses.totals() {
            match loss {
                Loss::Denied { protocol, permission } => {
                    metrics.denials.insert((protocol, permission), count)
                }
                Loss::Dropped { reason } => metrics.drops.insert(reason, count),
            };
        }
        metrics
            .memory
            .extend(shard.memory.parts.lock().iter().map(|(part, bytes)| (part.as_str(), bytes)));
        let state = shard.lock();
        for outbox in state.engine.all_connections().filter_map(|id| state.outbox_of(id)) {
            *metrics.connections.entry(outbox.client.door).or_default() += 1;
        }
        metrics.confirm_latency = state.confirm_latency.clone();
        metrics.time_in_queue = state.time_in_queue.clone();
        metrics
    }
}
