//! Runs many seeds on several cores, and sums up what they have reached.

pub(crate) mod child;
pub(crate) mod shrink;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use anyhow::Result;
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use serde::Serialize;

use crate::plan::{Feature, Plan};
use crate::trace::Outcome;
use crate::world::faults::FaultKind;

pub(crate) struct Campaign<'a> {
    pub(crate) seeds: Range<u64>,
    /// The plan that runs with the timing of each seed, or `None` to draw one from each seed.
    pub(crate) plan: Option<&'a Plan>,
    pub(crate) bug: Option<&'a str>,
    pub(crate) jobs: usize,
    /// Whether each seed runs in two processes, whose hashes must be equal.
    pub(crate) runs_twice: bool,
    /// The number of failures after which no more seeds start.
    pub(crate) failures_max: usize,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Summary {
    pub(crate) seeds: u64,
    /// The violation of each seed that has failed.
    pub(crate) failures: BTreeMap<u64, String>,
    /// The number of seeds by their number of shards, which is 0 for a standalone broker.
    pub(crate) shards: BTreeMap<u16, u64>,
    /// The number of seeds that have used each exception.
    pub(crate) exceptions: BTreeMap<String, u64>,
    /// The number of pairs of features and faults, and the pairs that no seed has reached.
    pub(crate) pairs: usize,
    pub(crate) missing_pairs: BTreeSet<(String, String)>,
    /// The virtual and the real time of the runs of clusters with faults.
    pub(crate) virtual_seconds: f64,
    pub(crate) real_seconds: f64,
}

pub(crate) fn progress_bar(length: u64, title: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len}, {eta} left");
    ProgressBar::new(length).with_style(style.expect("a valid template")).with_message(title)
}

impl Summary {
    fn new() -> Self {
        let faults =
            FaultKind::OF_SERVERS.iter().chain(&FaultKind::OF_CLUSTERS).map(|it| format!("{it:?}"));
        let all: BTreeSet<_> =
            Feature::ALL.iter().map(|it| format!("{it:?}")).chain(faults).collect();
        let pairs =
            all.iter().flat_map(|one| all.iter().map(move |other| (one.clone(), other.clone())));
        let missing_pairs: BTreeSet<_> = pairs.filter(|(one, other)| one < other).collect();
        Self { pairs: missing_pairs.len(), missing_pairs, ..Self::default() }
    }

    fn add(&mut self, plan: &Plan, outcome: Outcome, real_seconds: f64) {
        self.seeds += 1;
        *self.shards.entry(plan.shards).or_default() += 1;
        self.failures
            .extend(outcome.violation.map(|(rule, text)| (plan.seed, format!("{rule:?}: {text}"))));
        for exception in outcome.exceptions {
            *self.exceptions.entry(exception).or_default() += 1;
        }
        self.missing_pairs.retain(|(one, other)| {
            !outcome.reached.contains(one) || !outcome.reached.contains(other)
        });
        if plan.shards > 0 && !plan.faults.is_empty() {
            self.virtual_seconds +=
                std::time::Duration::from_millis(outcome.virtual_ms).as_secs_f64();
            self.real_seconds += real_seconds;
        }
    }
}

impl Campaign<'_> {
    pub(crate) fn run(&self) -> Result<Summary> {
        let (next, summary) = (AtomicU64::new(self.seeds.start), Mutex::new(Summary::new()));
        let progress = progress_bar(self.seeds.end - self.seeds.start, "Seeds");
        let work = || -> Result<()> {
            loop {
                let seed = next.fetch_add(1, Relaxed);
                if seed >= self.seeds.end || summary.lock().failures.len() >= self.failures_max {
                    return Ok(());
                }
                let plan = self.plan.map_or_else(|| Plan::draw(seed), |it| it.retimed(seed));
                let start = Instant::now();
                let outcome = child::run(&plan, self.bug, false)?.outcome;
                let (hash, real_seconds) = (outcome.hash, start.elapsed().as_secs_f64());
                summary.lock().add(&plan, outcome, real_seconds);
                if self.bug.is_some()
                    && summary.lock().failures.contains_key(&seed)
                    && child::run(&plan, None, false)?.outcome.violation.is_some()
                {
                    let failures = &mut summary.lock().failures;
                    failures.entry(seed).or_default().push_str(" (it also fails without --bug)");
                }
                if self.runs_twice && child::run(&plan, self.bug, false)?.outcome.hash != hash {
                    summary
                        .lock()
                        .failures
                        .insert(seed, "a second run has another trace".to_owned());
                }
                progress.inc(1);
            }
        };
        std::thread::scope(|scope| {
            let workers: Vec<_> = (0..self.jobs).map(|_| scope.spawn(work)).collect();
            workers.into_iter().try_for_each(|it| it.join().expect("a worker does not panic"))
        })?;
        progress.finish_and_clear();
        Ok(summary.into_inner())
    }
}

impl std::fmt::Display for Summary {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (seed, violation) in &self.failures {
            writeln!(out, "Seed {seed}: {violation}")?;
        }
        let (seeds, failed) = (self.seeds, self.failures.len());
        writeln!(out, "{failed} of {seeds} seeds have failed.")?;
        writeln!(out, "Seeds by shards (0 is standalone): {:?}", self.shards)?;
        writeln!(out, "Seeds that have used an exception: {:?}", self.exceptions)?;
        writeln!(
            out,
            "Pairs of features and faults reached: {} of {}",
            self.pairs - self.missing_pairs.len(),
            self.pairs
        )?;
        let speed = self.virtual_seconds / self.real_seconds.max(f64::EPSILON);
        write!(out, "One core simulates {speed:.0} seconds of a cluster with faults per second.")
    }
}
