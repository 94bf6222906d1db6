//! Exports spans and metrics to an OpenTelemetry collector, as OTLP over HTTP with protobuf.
//!
//! A slow or unreachable collector never delays a message. `collector.rs` sends a request,
//! `translate.rs` builds its contents, and `worker.rs` decides when to send it.

mod collector;
mod translate;
mod worker;

pub use crate::telemetry::otlp::collector::{Collector, CollectorError};
pub use crate::telemetry::otlp::worker::Exporter;

use std::time::Duration;

/// What is sent.
#[derive(Debug, Clone, smart_default::SmartDefault)]
#[non_exhaustive]
pub struct OtlpOptions {
    /// Whether spans are.
    #[default(true)]
    pub has_traces: bool,
    /// How often metrics are; zero: never.
    #[default(Duration::from_secs(15))]
    pub metrics_every: Duration,
    /// Attributes of the resource. Of two with one name the later counts, and each counts before
    /// the broker's own `service.name` and `service.version`.
    pub attributes: Vec<(String, String)>,
}
