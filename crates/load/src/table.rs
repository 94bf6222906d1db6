//! Formats results as plain text that fits in 100 columns and can be pasted elsewhere.

use std::fmt::Write as _;

use crate::figure::{Spread, float, precise, short, size};
use crate::report::{Kind, Latency, Measured, Report, Round};

const SPEED_TITLES: [&str; 8] =
    ["load", "size", "messages/s", "lowest – highest", "MB/s", "broker µs", "load µs", "memory"];
const LATENCY_TITLES: [&str; 8] =
    ["latency in µs", "start → end", "p50", "p90", "p99", "p99.9", "max", "broker µs"];

/// A report as text.
#[must_use]
pub fn table(report: &Report) -> String {
    let mut text = format!("{}\n{}\n", subject(report), circumstances(report).join("\n"));
    let fast = report.loads.iter().filter(|load| load.kind != Kind::Latency);
    section(&mut text, SPEED_TITLES, fast.map(|load| speed(load, report)));
    section(&mut text, LATENCY_TITLES, report.loads.iter().flat_map(|load| latency(load, report)));
    for (at, note) in report.remarks.iter().enumerate() {
        let _ = writeln!(text, "{}{note}", if at == 0 { "\n" } else { "" });
    }
    text
}

/// Describes the broker in one line.
pub(crate) fn subject(report: &Report) -> String {
    let broker = &report.broker;
    let place = match &broker.data {
        _ if !broker.is_own => format!("the broker at {}", broker.address),
        Some(data) => format!("temporary broker, data on {data}"),
        None => "temporary broker".to_owned(),
    };
    let tls = if broker.is_tls { " over TLS" } else { "" };
    format!("courant bench {}: {place}, {} protocol{tls}", report.version, broker.protocol)
}

/// Describes the machine, the method and the units, in one line each.
pub(crate) fn circumstances(report: &Report) -> [String; 3] {
    let machine = &report.machine;
    let [before, after] = machine.load_average;
    let rounds = report.loads.iter().map(|load| load.rounds.len()).max().unwrap_or_default();
    let seconds = report.loads.first().map_or(0.0, |load| load.settings.seconds);
    let method = match rounds {
        0 => "Nothing was measured".to_owned(),
        1 => format!("One round of {seconds} s"),
        _ => format!("Medians of {rounds} rounds of {seconds} s"),
    };
    let early = if report.is_interrupted { "; ended early" } else { "" };
    let cores = if machine.cores == 1 { "core" } else { "cores" };
    [
        format!("{}, {} {cores}, {}", machine.processor, machine.cores, machine.system),
        format!("{method}{early}; load average {before:.1} before, {after:.1} after"),
        "Broker µs and load µs are CPU time per message".to_owned(),
    ]
}

/// Appends an empty line and a table, unless there are no rows.
fn section(text: &mut String, titles: [&str; 8], rows: impl Iterator<Item = Vec<String>>) {
    let rows: Vec<_> = std::iter::once(titles.map(str::to_owned).to_vec()).chain(rows).collect();
    if rows.len() > 1 {
        text.push('\n');
        align(text, &rows, 2);
    }
}

fn speed(load: &Measured, report: &Report) -> Vec<String> {
    let size = size(load.settings.size_bytes as u64);
    let Some(rate) = load.spread(|round| Some(round.per_second)) else {
        return vec![load.name.clone(), size, missing(load, report)];
    };
    let bytes = float(load.settings.size_bytes as u64);
    let range = format!("{} – {}", short(rate.low), short(rate.high));
    vec![
        load.name.clone(),
        size,
        precise(rate.median),
        if load.rounds.len() > 1 { range } else { String::new() },
        precise(rate.median * bytes / 1e6),
        shown(load.spread(|round| round.broker_cpu_us)),
        shown(load.spread(|round| Some(round.load_cpu_us))),
        load.spread(|round| round.broker_memory_bytes.map(float))
            .map_or_default(|bytes| format!("{} MiB", precise(bytes.median / 1_048_576.0))),
    ]
}

/// Explains why a workload has no results.
fn missing(load: &Measured, report: &Report) -> String {
    let has_failed = report.faults.iter().any(|fault| fault.contains(&load.name));
    if has_failed { "failed".to_owned() } else { "not run".to_owned() }
}

fn shown(spread: Option<Spread>) -> String {
    spread.map_or_else(|| "–".to_owned(), |spread| precise(spread.median))
}

/// Returns one row for message latency and one for the generator's lag.
fn latency(load: &Measured, report: &Report) -> Vec<Vec<String>> {
    if load.kind == Kind::Latency && load.rounds.is_empty() {
        return vec![vec![load.name.clone(), missing(load, report)]];
    }
    let line = |name: &str, of: &str, cpu: String, latency: fn(&Round) -> Option<Latency>| {
        load.spread(|round| latency(round).map(|latency| latency.p50))?;
        let at = |pick: fn(&Latency) -> f64| {
            shown(load.spread(|round| latency(round).as_ref().map(pick)))
        };
        let figures = [
            at(|latency| latency.p50),
            at(|latency| latency.p90),
            at(|latency| latency.p99),
            at(|latency| latency.p99_9),
            at(|latency| latency.max),
            cpu,
        ];
        let names = [name.to_owned(), of.to_owned()];
        Some(names.into_iter().chain(figures).collect::<Vec<_>>())
    };
    let cpu = if load.kind == Kind::Latency {
        shown(load.spread(|round| round.broker_cpu_us))
    } else {
        String::new()
    };
    let took = line(&load.name, load.latency_of(), cpu, |round| round.latency_us);
    let late = line("", "due → sent (generator lag)", String::new(), |round| round.late_us);
    took.into_iter().chain(late).collect()
}

/// Appends rows with their columns below each other; the first ones are text, the others numbers.
pub(crate) fn align(text: &mut String, rows: &[Vec<String>], words: usize) {
    let width = |cell: &String| cell.chars().count();
    let columns = rows.iter().map(Vec::len).max().unwrap_or_default();
    let widths: Vec<usize> = (0..columns)
        .map(|at| rows.iter().filter_map(|row| row.get(at)).map(width).max().unwrap_or_default())
        .collect();
    for row in rows {
        let mut line = String::new();
        for (at, (cell, most)) in row.iter().zip(&widths).enumerate() {
            let pad = " ".repeat(most - width(cell));
            let gap = if at == 0 { "" } else { "  " };
            let _ = if at < words {
                write!(line, "{gap}{cell}{pad}")
            } else {
                write!(line, "{gap}{pad}{cell}")
            };
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::report::{Broker, FORMAT, Machine, Settings};

    /// A round with these figures.
    fn round(per_second: f64, p50: Option<f64>) -> Round {
        let latency = |p50: f64| Latency {
            min: p50 / 2.0,
            mean: p50 * 1.1,
            p50,
            p75: p50 * 1.2,
            p90: p50 * 1.5,
            p95: p50 * 2.0,
            p99: p50 * 4.0,
            p99_9: p50 * 10.0,
            p99_99: p50 * 20.0,
            p99_999: p50 * 30.0,
            max: p50 * 40.0,
            count: 5000,
        };
        Round {
            messages: 1000,
            seconds: 1.0,
            per_second,
            confirmed_per_second: None,
            broker_cpu_us: Some(1e6 / per_second),
            load_cpu_us: 5e5 / per_second,
            broker_memory_bytes: Some(41 << 20),
            latency_us: p50.map(latency),
            late_us: p50.map(|p50| latency(p50 / 2.0)),
        }
    }

    /// Returns a fixed report whose results are improved by the factor `better`.
    pub(crate) fn fixed(better: f64) -> Report {
        let load = |name: &str, kind, rate, rounds| {
            let settings = Settings {
                publishers: 1,
                subscribers: 1,
                size_bytes: 16,
                window: None,
                rate,
                seconds: 1.0,
            };
            Measured { name: name.to_owned(), kind, settings, rounds }
        };
        let rates = [33.1e6, 35_102_331.0, 36.2e6].map(|rate| round(rate * better, None));
        let steady = [50.0, 55.1, 60.0].map(|p50| round(5000.0, Some(p50 / better)));
        Report {
            format: FORMAT,
            version: "0.1.0".to_owned(),
            made_ms: 1_766_000_000_000,
            command: "courant bench --seconds 1 --rounds 3".to_owned(),
            machine: Machine {
                processor: "A <fast> one".to_owned(),
                cores: 2,
                memory_bytes: 23 << 30,
                system: "Linux 6.18.44".to_owned(),
                load_average: [0.84, 2.1],
            },
            broker: Broker {
                address: "127.0.0.1:4000".to_owned(),
                is_own: true,
                data: Some("ext4".to_owned()),
                protocol: "binary".to_owned(),
                is_tls: false,
            },
            loads: vec![
                load("live 1→1", Kind::Live, None, rates.to_vec()),
                load("queue", Kind::Queue, None, Vec::new()),
                load("latency 5,000/s", Kind::Latency, Some(5000), steady.to_vec()),
            ],
            remarks: vec!["A remark".to_owned()],
            faults: vec!["queue: it broke".to_owned()],
            is_interrupted: false,
        }
    }

    #[test]
    fn a_table_fits_and_says_what_failed() {
        let shown = table(&fixed(1.0));
        assert_eq!(shown, include_str!("table.txt"));
        assert!(shown.lines().all(|line| line.chars().count() <= 100), "{shown}");
    }

    #[test]
    fn json_comes_back_as_it_was() {
        let report = fixed(1.0);
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["loads"][2]["rounds"][0]["latency_us"]["p99.9"], 500.0);
        assert_eq!(json["loads"][0]["kind"], "live");
        assert_eq!(serde_json::from_value::<Report>(json).unwrap(), report);
    }
}
