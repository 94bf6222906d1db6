//! Metrics, and their export to OpenTelemetry together with spans.

pub(crate) mod metrics;
pub mod otlp;
