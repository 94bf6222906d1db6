//! The two tasks that export: spans in batches as they end, metrics by the clock.

use crate::clock;
use crate::telemetry::metrics;
use crate::telemetry::otlp::collector::{Collector, Failure, pack};
use crate::telemetry::otlp::{OtlpOptions, translate};
use axum::body::Bytes;
use courant::Broker;
use courant::span::Span;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceResponse;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message as _;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

/// Spans in one request.
const BATCH_SPANS_MAX: usize = 2048;
/// How long a batch that is not full waits for more.
const BATCH_WAIT: Duration = Duration::from_millis(200);
/// Pauses before a batch is sent again; after the last try it is dropped.
const RETRY_SECONDS: [u64; 5] = [1, 2, 4, 8, 16];
/// The longest pause that a collector can ask for.
const PAUSE_MAX: Duration = Duration::from_mins(1);

/// Exports until it is stopped or dropped.
#[derive(Debug)]
pub struct Exporter {
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Exporter {
    /// Begins, on the runtime of the caller.
    pub fn start(broker: &Broker, collector: &Collector, options: &OtlpOptions) -> Self {
        let (stop, mut tasks) = (watch::Sender::new(false), JoinSet::new());
        let export = |signal| Export {
            signal,
            broker: broker.clone(),
            collector: collector.clone(),
            resource: translate::resource(&options.attributes),
            stop: stop.subscribe(),
            is_failing: false,
        };
        if options.has_traces {
            tasks.spawn(export("traces").spans(broker.record_spans()));
        }
        if !options.metrics_every.is_zero() {
            tasks.spawn(export("metrics").metrics(options.metrics_every));
        }
        Self { stop, tasks }
    }

    /// Sends the spans that have ended and the last metrics, for at most so long.
    pub async fn stop(self, within: Duration) {
        self.stop.send_replace(true);
        if timeout(within, self.tasks.join_all()).await.is_err() {
            tracing::warn!("the collector did not take the last spans or metrics in time");
        }
    }
}

/// The export of one signal.
struct Export {
    signal: &'static str,
    broker: Broker,
    collector: Collector,
    resource: Resource,
    stop: watch::Receiver<bool>,
    is_failing: bool,
}

impl Export {
    /// Waits so long, unless it is stopped. Returns true if it is.
    async fn pause(&mut self, time: Duration) -> bool {
        timeout(time, self.stop.wait_for(|is_stopped| *is_stopped)).await.is_ok()
    }

    /// Logs when requests begin to fail, and when they work again.
    fn note(&mut self, error: Option<&str>) {
        let (signal, endpoint) = (self.signal, &self.collector.endpoint);
        match (error, std::mem::replace(&mut self.is_failing, error.is_some())) {
            (Some(error), false) => tracing::warn!(
                signal,
                endpoint,
                error,
                "the collector does not take what is exported; it has to speak OTLP over HTTP"
            ),
            (None, true) => tracing::info!(signal, endpoint, "the collector takes exports again"),
            _ => {}
        }
    }

    async fn spans(mut self, mut ended: mpsc::Receiver<Span>) {
        loop {
            let is_stopped = ended.len() < BATCH_SPANS_MAX && self.pause(BATCH_WAIT).await;
            let spans = std::iter::from_fn(|| ended.try_recv().ok()).take(BATCH_SPANS_MAX);
            let spans: Vec<_> = spans.collect();
            if !spans.is_empty() {
                let (count, resource) = (spans.len() as u64, self.resource.clone());
                let body = spawn_blocking(|| pack(&translate::spans(resource, spans))).await;
                let Ok(body) = body else { return };
                let dropped = self.send_spans(body).await.unwrap_or(count);
                self.broker.note_spans_dropped(dropped.min(count));
            } else if is_stopped {
                return;
            }
        }
    }

    /// Returns how many of them the collector rejected; `None` if it took none.
    async fn send_spans(&mut self, body: Bytes) -> Option<u64> {
        let mut pauses = RETRY_SECONDS.into_iter().map(Duration::from_secs);
        let answer = loop {
            match self.collector.post(self.signal, body.clone()).await {
                Ok(answer) => break answer,
                Err(Failure { why, retry_after }) => {
                    self.note(Some(&why));
                    self.pause(retry_after?.clamp(pauses.next()?, PAUSE_MAX)).await;
                }
            }
        };
        let part = ExportTraceServiceResponse::decode(answer).unwrap_or_default().partial_success;
        let part = part.filter(|part| part.rejected_spans > 0);
        self.note(part.as_ref().map(|part| part.error_message.as_str()));
        Some(part.map_or(0, |part| part.rejected_spans.unsigned_abs()))
    }

    /// None is sent twice: the next request has all that one which failed had.
    async fn metrics(mut self, every: Duration) {
        let (start_ms, mut is_stopped) = (clock::wall_ms(), false);
        while !is_stopped {
            is_stopped = self.pause(every).await;
            let (broker, resource) = (self.broker.clone(), self.resource.clone());
            let body = spawn_blocking(move || {
                let all = metrics::gather(&broker, |_| true);
                pack(&translate::metrics(resource, all, (start_ms, clock::wall_ms())))
            });
            let Ok(body) = body.await else { return };
            let error = match self.collector.post(self.signal, body).await {
                Ok(answer) => {
                    let answer = ExportMetricsServiceResponse::decode(answer).unwrap_or_default();
                    let part = answer.partial_success.filter(|part| part.rejected_data_points > 0);
                    part.map(|part| part.error_message)
                }
                Err(failure) => Some(failure.why),
            };
            self.note(error.as_deref());
        }
    }
}
