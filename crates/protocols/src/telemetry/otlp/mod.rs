//! OpenTelemetry: spans and metrics go to a collector, as OTLP over HTTP in protobuf.
//!
//! A collector that is slow or away never holds up a message. Reading order: `collector.rs` (one
//! request), `translate.rs` (what is in it), `worker.rs` (when it is sent).

mod collector;
mod translate;
mod worker;

pub use crate::telemetry::otlp::collector::{Collector, CollectorError};
pub use crate::telemetry::otlp::worker::Exporter;

use std::time::Duration;

/// What is sent.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct OtlpOptions {
    /// Whether spans are.
    pub has_traces: bool,
    /// How often metrics are; zero: never.
    pub metrics_every: Duration,
    /// Attributes of the resource. Of two with one name the later counts, and each counts before
    /// the broker's own `service.name` and `service.version`.
    pub attributes: Vec<(String, String)>,
}

impl Default for OtlpOptions {
    fn default() -> Self {
        Self { has_traces: true, metrics_every: Duration::from_secs(15), attributes: Vec::new() }
    }
}
