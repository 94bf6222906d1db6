//! Serves `/metrics` in the Prometheus text format.

use super::caller::Caller;
use super::problem::Problem;
use crate::telemetry::metrics::{Metric, gather};
use axum::Router;
use axum::http::header::{CONTENT_TYPE, HeaderName};
use axum::response::IntoResponse;
use axum::routing::get;
use courant::Refusal;
use std::fmt::Write as _;

pub(crate) fn routes() -> Router {
    Router::new().route("/metrics", get(metrics))
}

async fn metrics(caller: Caller) -> Result<impl IntoResponse, Problem> {
    // Metrics require the same permission as the broker's statistics.
    caller.session().await?.stats().map_err(|refusal| Problem::about(refusal, "metrics"))?;
    // This is slow if there are many queues.
    let write = move || {
        let brokers = std::slice::from_ref(&caller.connection.gate.broker);
        page(gather(brokers, |namespace| caller.may_inspect_all(namespace)))
    };
    let page = tokio::task::spawn_blocking(write).await;
    Ok((TEXT_FORMAT, page.map_err(|_| Problem::from(Refusal::Closing))?))
}

/// The header of a page in the text format.
pub(super) const TEXT_FORMAT: [(HeaderName, &str); 1] =
    [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];

/// Writes metrics in the text format.
pub(super) fn page(metrics: Vec<Metric>) -> String {
    let mut page = String::new();
    for metric in metrics {
        let kind = if metric.is_counter() { "counter" } else { "gauge" };
        let Metric { name, help, scale, samples, histograms } = metric;
        let kind = if histograms.is_empty() { kind } else { "histogram" };
        let _ = write!(page, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
        for (labels, histogram) in &histograms {
            write_histogram(&mut page, &name, labels, histogram);
        }
        for (labels, value) in samples {
            page.push_str(&name);
            write_labels(&mut page, &labels);
            let _ = match scale.ilog10() as usize {
                0 => writeln!(page, " {value}"),
                digits => writeln!(page, " {}.{:0digits$}", value / scale, value % scale),
            };
        }
    }
    page
}

fn write_labels(page: &mut String, labels: &[(&str, String)]) {
    for (index, (label, text)) in labels.iter().enumerate() {
        let _ = write!(page, "{}{label}=\"", if index == 0 { '{' } else { ',' });
        escape(page, text);
        page.push_str(if index + 1 == labels.len() { "\"}" } else { "\"" });
    }
}

fn write_histogram(
    page: &mut String,
    name: &str,
    labels: &[(&str, String)],
    histogram: &courant::Histogram,
) {
    let seconds = |us| std::time::Duration::from_micros(us).as_secs_f64().to_string();
    let mut sample = |suffix: &str, labels: &[(&str, String)], value: String| {
        let _ = write!(page, "{name}_{suffix}");
        write_labels(page, labels);
        let _ = writeln!(page, " {value}");
    };
    let mut count = 0;
    for (bound_us, in_bucket) in histogram.buckets() {
        count += in_bucket;
        let bound = bound_us.map_or_else(|| "+Inf".to_owned(), seconds);
        sample("bucket", &[labels, &[("le", bound)]].concat(), count.to_string());
    }
    sample("sum", labels, seconds(histogram.sum_us()));
    sample("count", labels, count.to_string());
}

/// Escapes a label value, which users choose.
fn escape(out: &mut String, name: &str) {
    for sign in name.chars() {
        match sign {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            _ => out.push(sign),
        }
    }
}
