//! Sums up the clusters of a campaign.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Error, Result, anyhow, ensure};

use super::faults::{CORRUPTED, Fault};
use super::history::{Kind, Outcome, Violation};
use super::publisher::Protocol;
use super::testbed::Testbed;
use crate::figures::Figures;

/// The limit on the 99th percentile of the time from killing the leader to the next confirm, for
/// each second of the election timeout.
const FAILOVER_MAX: Duration = Duration::from_secs(5);
/// The limit on any publisher's pause during a rolling restart.
const PAUSE_MAX: Duration = Duration::from_secs(1);
const VIOLATIONS_SHOWN: usize = 10;

/// What happened in one cluster.
#[derive(Debug, Default)]
pub(super) struct Report {
    size: usize,
    /// The number of schedule runs.
    pub(super) runs: u64,
    faults: BTreeMap<&'static str, u64>,
    operations: BTreeMap<String, u64>,
    failovers: Vec<Duration>,
    pauses: Vec<Duration>,
    violations: Vec<Violation>,
    /// Crashes, stalls and anything else that is not visible in the history.
    failures: Vec<Error>,
}

impl Report {
    pub(super) fn new(size: usize) -> Self {
        Self { size, ..Self::default() }
    }

    pub(super) fn count(&mut self, fault: Fault) {
        *self.faults.entry(fault.group()).or_default() += 1;
    }

    pub(super) fn fail(&mut self, error: Option<Error>) {
        self.failures.extend(error);
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Takes the results from a testbed whose history has been checked.
    pub(super) fn collect(&mut self, bed: &Testbed) {
        let history = bed.load.history();
        for name in Protocol::ALL.map(Protocol::name) {
            let confirmed = history.count(Some(name), Outcome::Confirmed);
            self.fail((confirmed == 0).then(|| anyhow!("{name}: nothing was confirmed")));
            self.operations.insert(format!("confirmed, {name}"), confirmed);
        }
        self.operations.insert("rejected".into(), history.count(None, Outcome::Rejected));
        if bed.is_sharded() {
            let partial = history.count(None, Outcome::Partial);
            self.operations.insert("rejected by some shards".into(), partial);
        }
        self.operations.insert("unknown outcome".into(), history.count(None, Outcome::Unknown));
        self.violations = history.violations().to_vec();
        self.failovers.clone_from(&bed.failovers);
        self.pauses.clone_from(&bed.pauses);
        for node in &bed.nodes {
            let log = node.log();
            // A node must not find corruption unless it has had some. Repairs would hide that bug.
            let mut intact = log.lines().take_while(|line| !line.contains(CORRUPTED));
            // No fault reverts a disk, so a node that takes a new ID has misjudged its own.
            let is_alarm = |line: &str| line.contains("corrupt") || line.contains("with a new ID");
            let alarm = intact.find(|line| line.contains("ERROR") && is_alarm(line));
            let panic = log.lines().find(|line| line.contains("panicked at"));
            self.fail(panic.or(alarm).map(|line| anyhow!("{}: {line}", node.log_path().display())));
        }
    }

    /// Returns the name and count of each type of violation.
    pub(super) fn violation_counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Kind::ALL.into_iter().map(|(kind, name)| {
            (name, self.violations.iter().filter(|it| it.kind == kind).count() as u64)
        })
    }

    /// Returns the failures and the first violations.
    pub(super) fn explain(&self) -> String {
        let counts = self.violation_counts().filter(|(_, count)| *count > 0);
        let shown = self.violations.iter().take(VIOLATIONS_SHOWN);
        let lines = std::iter::once(format!("{} nodes, after {:?}", self.size, self.faults))
            .chain(self.failures.iter().map(|error| format!("{error:#}")))
            .chain(counts.map(|(name, count)| format!("{name}: {count}")))
            .chain(shown.map(|it| format!("{:?}: {}", it.kind, it.detail)));
        lines.collect::<Vec<_>>().join("\n")
    }
}

/// Returns the totals, or an error if any cluster failed or broke a guarantee. The time limits
/// apply only if the election timeout is given.
pub(super) fn figures(reports: &[Report], election_timeout: Option<u32>) -> Result<Figures> {
    let bad = reports.iter().filter(|it| it.has_failed() || !it.violations.is_empty());
    let explanations: Vec<_> = bad.map(Report::explain).collect();
    ensure!(explanations.is_empty(), "{}", explanations.join("\n\n"));
    let (mut faults, mut operations) = (BTreeMap::new(), BTreeMap::new());
    for report in reports {
        for (name, count) in &report.faults {
            *faults.entry((*name).to_owned()).or_insert(0) += count;
        }
        for (name, count) in &report.operations {
            *operations.entry(name.clone()).or_insert(0) += count;
        }
    }
    let mut figures = Figures::default();
    for (name, count) in faults.into_iter().chain(operations) {
        figures.count(name, count, None);
    }
    figures.count("schedule runs", reports.iter().map(|it| it.runs).sum(), None);
    for (_, name) in Kind::ALL {
        figures.count(name, 0, Some(0));
    }
    let mut failovers: Vec<_> = reports.iter().flat_map(|it| it.failovers.clone()).collect();
    failovers.sort_unstable();
    if !failovers.is_empty() {
        figures.count("failovers timed", failovers.len() as u64, None);
        for (name, percent) in [("p50", 50), ("p99", 99), ("max", 100)] {
            let time = failovers[(failovers.len() * percent).div_ceil(100) - 1];
            let limit = election_timeout.filter(|_| percent == 99).map(|it| it * FAILOVER_MAX);
            figures.time(format!("leader killed to next confirm, {name}"), time, limit);
        }
    }
    if let Some(pause) = reports.iter().flat_map(|it| &it.pauses).max() {
        let limit = election_timeout.map(|_| PAUSE_MAX);
        figures.time("longest pause in a rolling restart", *pause, limit);
    }
    Ok(figures)
}
