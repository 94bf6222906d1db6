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
    caller.session()?.stats().map_err(|refusal| Problem::about(refusal, "metrics"))?;
    let write =
        move || page(gather(&caller.connection.gate.broker, |it| caller.may_inspect_all(it)));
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
        let Metric { name, help, scale, samples, histogram } = metric;
        let kind = if histogram.is_some() { "histogram" } else { kind };
        let _ = write!(page, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
        if let Some(histogram) = histogram {
            write_histogram(&mut page, &name, &histogram);
        }
        for (labels, value) in samples {
            page.push_str(&name);
            for (index, (label, text)) in labels.iter().enumerate() {
                let _ = write!(page, "{}{label}=\"", if index == 0 { '{' } else { ',' });
                escape(&mut page, text);
                page.push_str(if index + 1 == labels.len() { "\"}" } else { "\"" });
            }
            let _ = match scale.ilog10() as usize {
                0 => writeln!(page, " {value}"),
                digits => writeln!(page, " {}.{:0digits$}", value / scale, value % scale),
            };
        }
    }
    page
}

fn write_histogram(page: &mut String, name: &str, histogram: &courant::Histogram) {
    let seconds = |us| std::time::Duration::from_micros(us).as_secs_f64().to_string();
    let mut count = 0;
    for (bound_us, in_bucket) in histogram.buckets() {
        count += in_bucket;
        let bound = bound_us.map_or_else(|| "+Inf".to_owned(), seconds);
        let _ = writeln!(page, "{name}_bucket{{le=\"{bound}\"}} {count}");
    }
    let _ = writeln!(page, "{name}_sum {}\n{name}_count {count}", seconds(histogram.sum_us()));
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
