//! The two export tasks. One sends batches of finished spans, and the other sends metrics
//! periodically.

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
use parking_lot::Mutex;
use prost::Message;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until, timeout};

/// Spans in one request.
const BATCH_SPANS_MAX: usize = 2048;
/// How long a batch that is not full waits for more.
const BATCH_WAIT: Duration = Duration::from_millis(200);
/// Pauses before a batch is sent again; after the last try it is dropped.
const RETRY_SECONDS: [u64; 5] = [1, 2, 4, 8, 16];
/// The longest pause that a collector can ask for.
const PAUSE_MAX: Duration = Duration::from_hours(1);
/// While exports keep failing, a new reason is logged at most this often.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// The exporter that reports the metrics of the process. Each shard that a node leads has an
/// exporter, and another one takes over when this one stops.
static REPORTER_OF_PROCESS: Mutex<Weak<()>> = Mutex::new(Weak::new());

/// Returns true if the exporter that holds `token` reports the metrics of the process.
fn reports_process(token: &Arc<()>) -> bool {
    let mut reporter = REPORTER_OF_PROCESS.lock();
    if reporter.strong_count() == 0 {
        *reporter = Arc::downgrade(token);
    }
    reporter.ptr_eq(&Arc::downgrade(token))
}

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
            logged_error: None,
            not_before: clock::now(),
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
            tracing::warn!("timed out while exporting the last spans and metrics to the collector");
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
    /// The last error that was logged and its time, until a request succeeds.
    logged_error: Option<(String, Instant)>,
    /// The end of the pause that the collector requested.
    not_before: Instant,
}

impl Export {
    /// Waits so long, unless it is stopped. Returns true if it is.
    async fn pause(&mut self, time: Duration) -> bool {
        timeout(time, self.stop.wait_for(|is_stopped| *is_stopped)).await.is_ok()
    }

    /// Logs when requests start to fail, when the reason changes, and when they succeed again.
    fn note(&mut self, error: Option<&str>) {
        let (signal, endpoint) = (self.signal, &self.collector.endpoint);
        let Some(error) = error else {
            if self.logged_error.take().is_some() {
                tracing::info!(signal, endpoint, "exports to the collector have resumed");
            }
            return;
        };
        let is_news =
            |(logged, at): &(String, Instant)| logged != error && clock::since(*at) >= LOG_EVERY;
        if self.logged_error.as_ref().is_none_or(is_news) {
            tracing::warn!(signal, endpoint, error, "cannot export to the OTLP/HTTP collector");
            self.logged_error = Some((error.to_owned(), clock::now()));
        }
    }

    /// Sends a request, and retries it as the OTLP specification requires. Returns `None` if the
    /// collector did not accept it.
    async fn send<R: Message + Default>(&mut self, body: Bytes) -> Option<R> {
        let mut backoffs = RETRY_SECONDS.into_iter().map(Duration::from_secs);
        loop {
            // `Retry-After` also applies to the next batch, and during shutdown.
            sleep_until(self.not_before).await;
            match self.collector.post(self.signal, body.clone()).await {
                Ok(response) => return Some(response),
                Err(Failure { why, retry_after }) => {
                    self.note(Some(&why));
                    self.not_before = clock::ahead(retry_after?.min(PAUSE_MAX));
                    let backoff = backoffs.next().filter(|_| !*self.stop.borrow())?;
                    self.pause(with_jitter(backoff)).await;
                }
            }
        }
    }

    /// Logs whether the collector rejected part of an accepted request.
    fn note_rejected(&mut self, count: i64, message: &str) {
        let error =
            || format!("it rejected {count} of the items: {}", self.collector.excerpt(message));
        let error = (count > 0).then(error);
        self.note(error.as_deref());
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
        let response: ExportTraceServiceResponse = self.send(body).await?;
        let part = response.partial_success.unwrap_or_default();
        self.note_rejected(part.rejected_spans, &part.error_message);
        Some(u64::try_from(part.rejected_spans).unwrap_or(0))
    }

    /// Metrics are cumulative, so the next request makes up for one that is dropped.
    async fn metrics(mut self, every: Duration) {
        let (start_ms, mut is_stopped) = (clock::wall_ms(), false);
        let token = Arc::new(());
        while !is_stopped {
            is_stopped = self.pause(every).await;
            let with_process = self.broker.partition().is_none() || reports_process(&token);
            let (broker, resource) = (self.broker.clone(), self.resource.clone());
            let body = spawn_blocking(move || {
                let mut all = metrics::gather(&[broker], |_| true);
                all.retain(|metric| with_process || !metric.is_of_process());
                pack(&translate::metrics(resource, all, (start_ms, clock::wall_ms())))
            });
            let Ok(body) = body.await else { return };
            if let Some(response) = self.send::<ExportMetricsServiceResponse>(body).await {
                let part = response.partial_success.unwrap_or_default();
                self.note_rejected(part.rejected_data_points, &part.error_message);
            }
        }
    }
}

/// Returns between 50% and 150% of `backoff`, so that brokers do not all retry at once.
fn with_jitter(backoff: Duration) -> Duration {
    let random = getrandom::u32().unwrap_or(u32::MAX / 2);
    backoff.mul_f64(0.5 + f64::from(random) / f64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_vary_around_the_backoff() {
        let pauses: Vec<_> = (0..100).map(|_| with_jitter(Duration::from_secs(2))).collect();
        assert!(pauses.iter().all(|pause| (1000..=3000).contains(&pause.as_millis())));
        assert!(pauses.iter().any(|pause| *pause != pauses[0]));
    }
}
