//! Converts spans and metrics to OTLP types.
//!
//! Metrics have the same names as in `/metrics`. Spans use OpenTelemetry's messaging attributes,
//! and otherwise the names that the log and the metric labels use.

use crate::telemetry::metrics::{Labels, Metric};
use courant::Histogram;
use courant::span::{Span, Step};
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::metrics::v1::{self as metrics, metric, number_data_point};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{self as trace, span::SpanKind, status::StatusCode};
use std::collections::BTreeMap;

const NAME: &str = "courant";
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Sampled, and the parent is known to be in another process.
const SPAN_FLAGS: u32 = 0x301;

fn attribute(key: &str, value: Value) -> KeyValue {
    let value = Some(AnyValue { value: Some(value) });
    KeyValue { key: key.to_owned(), value, ..Default::default() }
}

fn text((key, value): (&str, &str)) -> KeyValue {
    attribute(key, Value::StringValue(value.to_owned()))
}

fn scope() -> InstrumentationScope {
    InstrumentationScope { name: NAME.into(), version: VERSION.into(), ..Default::default() }
}

pub(super) fn resource(more: &[(String, String)]) -> Resource {
    let mut all = BTreeMap::from([("service.name", NAME), ("service.version", VERSION)]);
    all.extend(more.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    Resource { attributes: all.into_iter().map(text).collect(), ..Default::default() }
}

pub(super) fn spans(resource: Resource, spans: Vec<Span>) -> ExportTraceServiceRequest {
    let spans = spans.into_iter().map(span).collect();
    let scope_spans = vec![trace::ScopeSpans { scope: Some(scope()), spans, ..Default::default() }];
    let all = trace::ResourceSpans { resource: Some(resource), scope_spans, ..Default::default() };
    ExportTraceServiceRequest { resource_spans: vec![all] }
}

fn span(span: Span) -> trace::Span {
    let is_delivery = span.step == Step::Deliver;
    let id = span.message.map(courant::convert::id::to_wire);
    // A generated name would give every span a name of its own.
    let is_temporary =
        ["$q.", "$session.", "$mqtt/"].iter().any(|it| span.destination.starts_with(it));
    let texts = [
        ("messaging.system", NAME),
        ("messaging.operation.type", if is_delivery { "send" } else { "receive" }),
        ("messaging.operation.name", span.step.as_str()),
        ("messaging.destination.name", &span.destination),
        ("messaging.message.id", &id.map_or_default(|id| id.to_string())),
        ("error.type", if span.is_failure { span.outcome } else { "" }),
        ("namespace", &span.namespace),
        ("queue", if is_delivery { &span.destination } else { "" }),
        ("door", span.door),
        ("client_id", &span.client_id),
        ("source", &span.source.map_or_default(|source| source.to_string())),
        ("outcome", span.outcome),
        ("reason", &span.reason),
    ];
    let numbers = [
        ("messaging.message.body.size", i64::try_from(span.payload_bytes).ok()),
        ("attempt", span.attempt.map(i64::from)),
    ];
    let numbers = numbers.map(|(key, number)| Some(attribute(key, Value::IntValue(number?))));
    let texts = texts.into_iter().filter(|(_, value)| !value.is_empty()).map(text);
    let flags = ["messaging.destination.temporary", "messaging.destination.anonymous"];
    let flags = flags
        .into_iter()
        .filter(|_| is_temporary)
        .map(|key| attribute(key, Value::BoolValue(true)));
    let attributes = texts.chain(numbers.into_iter().flatten()).chain(flags).collect();
    let target = if is_temporary { "" } else { &span.destination };
    let failure = trace::Status { message: span.reason, code: StatusCode::Error.into() };
    trace::Span {
        trace_id: span.parent.trace_id.to_be_bytes().into(),
        span_id: span.id.to_be_bytes().into(),
        parent_span_id: span.parent.span_id.to_be_bytes().into(),
        trace_state: span.parent.state,
        flags: SPAN_FLAGS,
        name: format!("{} {}", span.step.as_str(), target).trim_end().to_owned(),
        kind: if is_delivery { SpanKind::Producer } else { SpanKind::Consumer }.into(),
        start_time_unix_nano: span.start_ns,
        end_time_unix_nano: span.end_ns,
        attributes,
        status: span.is_failure.then_some(failure),
        ..Default::default()
    }
}

/// `period_ms`: when counting began, and now.
pub(super) fn metrics(
    resource: Resource,
    all: Vec<Metric>,
    period_ms: (u64, u64),
) -> ExportMetricsServiceRequest {
    let all = all.into_iter().filter(|one| !one.samples.is_empty() || !one.histograms.is_empty());
    let metrics = all.map(|one| metric(one, period_ms)).collect();
    let scoped = metrics::ScopeMetrics { scope: Some(scope()), metrics, ..Default::default() };
    let (resource, scope_metrics) = (Some(resource), vec![scoped]);
    let all = metrics::ResourceMetrics { resource, scope_metrics, ..Default::default() };
    ExportMetricsServiceRequest { resource_metrics: vec![all] }
}

#[expect(clippy::cast_precision_loss, reason = "times are far below 2^53 microseconds")]
fn metric(metric: Metric, (start_ms, now_ms): (u64, u64)) -> metrics::Metric {
    let points = metric.samples.iter().map(|(labels, value)| metrics::NumberDataPoint {
        attributes: labels.iter().map(|(key, value)| text((key, value))).collect(),
        start_time_unix_nano: start_ms.saturating_mul(1_000_000),
        time_unix_nano: now_ms.saturating_mul(1_000_000),
        value: Some(match metric.scale {
            1 => number_data_point::Value::AsInt(i64::try_from(*value).unwrap_or(i64::MAX)),
            scale => number_data_point::Value::AsDouble(*value as f64 / scale as f64),
        }),
        ..Default::default()
    });
    let data_points = points.collect();
    let aggregation_temporality = metrics::AggregationTemporality::Cumulative.into();
    let data = Some(if !metric.histograms.is_empty() {
        let point = |(labels, histogram): &(Labels, Histogram)| metrics::HistogramDataPoint {
            attributes: labels.iter().map(|(key, value)| text((key, value))).collect(),
            start_time_unix_nano: start_ms.saturating_mul(1_000_000),
            time_unix_nano: now_ms.saturating_mul(1_000_000),
            count: histogram.count(),
            sum: Some(histogram.sum_us() as f64 / 1e6),
            bucket_counts: histogram.buckets().map(|(_, count)| count).collect(),
            explicit_bounds: histogram
                .buckets()
                .filter_map(|(us, _)| Some(us? as f64 / 1e6))
                .collect(),
            ..Default::default()
        };
        metric::Data::Histogram(metrics::Histogram {
            data_points: metric.histograms.iter().map(point).collect(),
            aggregation_temporality,
        })
    } else if metric.is_counter() {
        metric::Data::Sum(metrics::Sum { data_points, aggregation_temporality, is_monotonic: true })
    } else {
        metric::Data::Gauge(metrics::Gauge { data_points })
    });
    let name = metric.name.trim_end_matches("_total");
    // The units are those of UCUM. A count has none.
    let unit = if name.ends_with("_seconds") {
        "s"
    } else if name.ends_with("_bytes") {
        "By"
    } else {
        ""
    };
    metrics::Metric {
        unit: unit.to_owned(),
        name: metric.name,
        description: metric.help,
        data,
        ..Default::default()
    }
}
