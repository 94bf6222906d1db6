//! Reports the state of a running broker: counters, queues, alarms, metrics and spans.

use super::Broker;
use crate::admin::metrics::Metrics;
use crate::jobs::report::WorkerReport;
use crate::limits::SHARD;
use crate::log::snapshot;
use crate::shard::tracer::Tracer;
use crate::stats::StatsSnapshot;
use crate::stats::alarm::{Alarm, AlarmSet};
use crate::stats::components::Components;
use crate::stats::span::Span;
use courant_engine::internal::is_internal;
use courant_engine::{Name, QueueCounts};

impl Broker {
    /// Returns the broker's counters since startup.
    pub fn stats(&self) -> StatsSnapshot {
        self.inner.shard.stats.snapshot()
    }

    /// Returns the background operations in progress, such as the purge of a long queue.
    pub fn workers(&self) -> Vec<WorkerReport> {
        let purges = self.inner.shard.lock().engine.workers().into_iter().map(WorkerReport::from);
        purges.chain(self.inner.jobs.redrives.after(None)).collect()
    }

    /// Returns every queue except the internal ones, with its counts.
    pub fn queues(&self) -> Vec<(String, QueueCounts)> {
        let all = self.inner.shard.lock().engine.queues();
        let visible = all.into_iter().filter(|(name, ..)| !is_internal(name.as_str()));
        visible.map(|(name, _, counts)| (name.to_string(), counts)).collect()
    }

    /// Like [`Self::queues`], with the namespace of each queue.
    pub fn all_queues(&self) -> Vec<(Name, Name, QueueCounts)> {
        let mut all = self.inner.shard.lock().engine.all_queues();
        all.retain(|(_, name, _)| !is_internal(name.as_str()));
        all
    }

    /// Collects the metrics for monitoring. With many queues this is slow, so do not call it on a
    /// thread that serves connections.
    pub fn metrics(&self) -> Metrics {
        Metrics::gather(&self.inner.shard, &self.inner.jobs.samples.last())
    }

    /// Returns the background tasks that report to the metrics and to `explain`.
    pub fn components(&self) -> &Components {
        &self.inner.shard.components
    }

    /// Records when the certificate of the listeners expires, in seconds since 1970, for the
    /// metrics.
    pub fn set_certificate_expiry(&self, expires_s: Option<u64>) {
        self.inner
            .certificate_expiry_s
            .store(expires_s.unwrap_or(0), std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns the time that was passed to [`Self::set_certificate_expiry`].
    pub fn certificate_expiry(&self) -> Option<u64> {
        Some(self.inner.certificate_expiry_s.load(std::sync::atomic::Ordering::Relaxed))
            .filter(|it| *it > 0)
    }

    /// Returns the broker's current problems, each with a suggested fix. The list is empty while
    /// the broker accepts messages, and its store and its components make progress.
    pub fn problems(&self) -> Vec<&'static str> {
        self.inner.shard.problems()
    }

    /// Returns the active alarms.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.inner.shard.alarms.on().without(AlarmSet::default())
    }

    /// Returns true if new messages are rejected because the broker is shutting down.
    pub fn is_closing(&self) -> bool {
        self.inner.shard.lock().is_closing
    }

    /// Returns a hash of the durable state, for comparison with a replay of the WAL.
    ///
    /// This reads the parts of queues that are not in memory, so do not call it on a thread that
    /// serves connections.
    pub fn ledger_hash(&self) -> u64 {
        let shard = &self.inner.shard;
        snapshot::hash(&shard.lock().engine, &*shard.store, SHARD)
    }

    /// Starts recording [spans](crate::span) for messages with a sampled trace context.
    ///
    /// Each span is sent to the returned channel when it ends. If the channel is full, the span is
    /// dropped and counted in `spans_dropped`. A second call replaces the first channel.
    pub fn record_spans(&self) -> tokio::sync::mpsc::Receiver<Span> {
        let (ended, spans) = tokio::sync::mpsc::channel(crate::limits::SPANS_MAX);
        self.inner.shard.lock().tracer = Some(Tracer::new(ended));
        self.inner.shard.is_tracing.store(true, std::sync::atomic::Ordering::Relaxed);
        spans
    }

    /// Counts spans that were received from the channel but could not be exported.
    pub fn note_spans_dropped(&self, count: u64) {
        crate::stats::Stats::add(&self.inner.shard.stats.spans_dropped, count);
    }

    /// Returns the number of bytes buffered for slow clients. Other clients are not included.
    pub fn outboxes_bytes(&self) -> usize {
        self.inner.budget.held()
    }

    /// Returns true if messages for durable queues are rejected because the disk is full.
    pub fn is_full(&self) -> bool {
        self.inner.shard.store.usage().is_full
    }

    /// Returns true if the WAL has failed, after which no more messages are confirmed.
    pub fn is_poisoned(&self) -> bool {
        self.inner.shard.is_poisoned.load(std::sync::atomic::Ordering::Acquire)
    }
}
