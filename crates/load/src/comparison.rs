//! Compares several reports, as ratios relative to the first.
//!
//! If the ranges of two results overlap, the comparison claims no difference.

use std::fmt::Write as _;

use serde::Serialize;

use crate::figure::{Spread, precise, short};
use crate::report::{FORMAT, Measured, Report, Round};
use crate::table::{align, subject};

/// A report with a short name.
#[derive(Debug, Clone, PartialEq)]
pub struct Named {
    /// The name, such as the file name.
    pub name: String,
    /// What was measured.
    pub report: Report,
}

/// A metric to compare, and whether higher is better.
#[derive(Debug, Clone, Copy)]
struct Measure {
    name: &'static str,
    unit: &'static str,
    more_is_better: bool,
    of: fn(&Round) -> Option<f64>,
}

/// Not compared for fixed-rate workloads, where it is a parameter.
const RATE: &str = "messages/s";

const MEASURES: &[Measure] = &[
    Measure { name: RATE, unit: "1/s", more_is_better: true, of: |round| Some(round.per_second) },
    less("broker CPU", |round| round.broker_cpu_us),
    less("p50", |round| Some(round.latency_us?.p50)),
    less("p99", |round| Some(round.latency_us?.p99)),
];

const fn less(name: &'static str, of: fn(&Round) -> Option<f64>) -> Measure {
    Measure { name, unit: "µs", more_is_better: false, of }
}

/// A comparison of reports, in its JSON form.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Comparison {
    /// [`FORMAT`]
    pub format: u32,
    /// The names of the reports.
    pub reports: Vec<String>,
    /// The broker that each report describes.
    pub subjects: Vec<String>,
    /// The metrics of each workload that appears in several reports.
    pub figures: Vec<Compared>,
    /// Caveats for the reader.
    pub remarks: Vec<String>,
}

/// One metric of one workload.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Compared {
    /// Which load.
    pub load: String,
    /// Which figure.
    pub figure: &'static str,
    /// `1/s` or `µs`.
    pub unit: &'static str,
    /// The value in each report.
    pub of: Vec<Option<Side>>,
}

/// The value of a metric in one report.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Side {
    /// The lowest.
    pub low: f64,
    /// The median.
    pub median: f64,
    /// The highest.
    pub high: f64,
    /// The improvement factor over the first report. A value below 1 is worse.
    pub times_better: Option<f64>,
    /// Whether its range overlaps the first report's, which makes the result inconclusive.
    pub overlaps: Option<bool>,
}

/// Compares at least one report with the first.
#[must_use]
pub fn compare(reports: &[Named]) -> Comparison {
    let mut names: Vec<&str> = Vec::new();
    for load in reports.iter().flat_map(|one| &one.report.loads) {
        if !names.contains(&load.name.as_str()) {
            names.push(&load.name);
        }
    }
    Comparison {
        format: FORMAT,
        reports: reports.iter().map(|one| one.name.clone()).collect(),
        subjects: reports.iter().map(|one| subject(&one.report)).collect(),
        figures: names.iter().flat_map(|name| compare_load(name, reports)).collect(),
        remarks: remarks(reports),
    }
}

/// Compares the metrics of a workload that appears in several reports.
fn compare_load(name: &str, reports: &[Named]) -> Vec<Compared> {
    let loads: Vec<_> = reports.iter().map(|one| find(&one.report, name)).collect();
    let is_steady = loads.iter().flatten().any(|load| load.settings.rate.is_some());
    let mut figures = Vec::new();
    for measure in MEASURES.iter().filter(|measure| !is_steady || measure.name != RATE) {
        let spreads: Vec<Option<Spread>> =
            loads.iter().map(|load| load.and_then(|load| load.spread(measure.of))).collect();
        if spreads.iter().flatten().count() < 2 {
            continue;
        }
        let first = spreads.first().copied().flatten();
        let sides = spreads.iter().enumerate().map(|(at, spread)| {
            spread.map(|spread| side(spread, first.filter(|_| at > 0), *measure))
        });
        let Measure { name: figure, unit, .. } = *measure;
        figures.push(Compared { load: name.to_owned(), figure, unit, of: sides.collect() });
    }
    figures
}

fn find<'a>(report: &'a Report, name: &str) -> Option<&'a Measured> {
    report.loads.iter().find(|load| load.name == name)
}

fn side(spread: Spread, first: Option<Spread>, measure: Measure) -> Side {
    let Spread { low, median, high } = spread;
    let times_better = first.map(|first| {
        if measure.more_is_better { median / first.median } else { first.median / median }
    });
    let times_better = times_better.filter(|times| times.is_finite());
    Side { low, median, high, times_better, overlaps: first.map(|first| first.overlaps(&spread)) }
}

/// Lists the differences that make a comparison unfair.
fn remarks(reports: &[Named]) -> Vec<String> {
    let Some((first, others)) = reports.split_first() else { return Vec::new() };
    let mut remarks = Vec::new();
    for other in others {
        let (ours, theirs) = (&first.report.machine, &other.report.machine);
        if (&ours.processor, ours.cores, &ours.system)
            != (&theirs.processor, theirs.cores, &theirs.system)
        {
            remarks.push(format!("{} and {} ran on different machines", first.name, other.name));
        }
        for load in &first.report.loads {
            let theirs = find(&other.report, &load.name);
            if theirs.is_some_and(|theirs| theirs.settings != load.settings) {
                remarks.push(format!("{}: {} ran with different settings", load.name, other.name));
            }
        }
    }
    remarks
}

impl Side {
    /// Describes the difference. The text is empty for the first report.
    #[must_use]
    pub fn verdict(&self) -> String {
        match (self.times_better, self.overlaps) {
            (Some(_), Some(true)) => "≈".to_owned(),
            (Some(times), _) if times >= 1.0 => format!("{}× better", precise(times)),
            (Some(times), _) => format!("{}× worse", precise(1.0 / times)),
            _ => String::new(),
        }
    }
}

impl Comparison {
    /// Formats the comparison as plain text.
    #[must_use]
    pub fn table(&self) -> String {
        let mut text = String::new();
        for (name, subject) in self.reports.iter().zip(&self.subjects) {
            let _ = writeln!(text, "{name}: {subject}");
        }
        text.push('\n');
        let mut titles = vec!["load".to_owned(), "figure".to_owned()];
        for (at, name) in self.reports.iter().enumerate() {
            titles.push(name.clone());
            titles.extend((at > 0).then(String::new));
        }
        let mut rows = vec![titles];
        for compared in &self.figures {
            let mut row = vec![compared.load.clone(), compared.figure.to_owned()];
            for (at, side) in compared.of.iter().enumerate() {
                row.push(side.map_or_else(|| "–".to_owned(), |side| compared.shown(side.median)));
                row.extend((at > 0).then(|| side.map_or_default(|side| side.verdict())));
            }
            rows.push(row);
        }
        align(&mut text, &rows, 2);
        text.push_str(
            "\n≈: the ranges overlap, so the result is inconclusive. Try more --rounds.\n",
        );
        for remark in &self.remarks {
            let _ = writeln!(text, "{remark}");
        }
        text
    }
}

impl Compared {
    fn shown(&self, value: f64) -> String {
        if self.unit == "µs" { format!("{} µs", precise(value)) } else { short(value) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::tests::fixed;

    fn named(name: &str, report: Report) -> Named {
        Named { name: name.to_owned(), report }
    }

    #[test]
    fn a_difference_is_one_that_ranges_show() {
        let reports = [1.0, 1.01, 2.0, 0.5].map(|better| named(&better.to_string(), fixed(better)));
        let compared = compare(&reports);
        let rate = &compared.figures[0];
        assert_eq!((rate.load.as_str(), rate.figure), ("live 1→1", "messages/s"));
        let verdicts: Vec<String> = rate.of.iter().flatten().map(Side::verdict).collect();
        assert_eq!(verdicts, ["", "≈", "2.00× better", "2.00× worse"]);
        // A lower cost is better.
        let cost = &compared.figures[1];
        assert_eq!(cost.figure, "broker CPU");
        assert_eq!(cost.of[2].unwrap().verdict(), "2.00× better");
        let table = compare(&reports[..3]).table();
        assert!(table.lines().all(|line| line.chars().count() <= 100), "{table}");
    }

    #[test]
    fn what_is_unfair_is_said() {
        let mut other = fixed(1.0);
        other.machine.cores = 64;
        other.loads[0].settings.size_bytes = 1024;
        let compared = compare(&[named("a", fixed(1.0)), named("b", other)]);
        let remarks =
            ["a and b ran on different machines", "live 1→1: b ran with different settings"];
        assert_eq!(compared.remarks, remarks);
    }
}
