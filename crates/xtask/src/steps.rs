//! Runs a list of named checks, times each one, and prints a summary.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;

use crate::process::Outcome;
use crate::workspace;

/// Selects the steps to run.
#[derive(Args)]
pub(crate) struct Selection {
    /// Run only these steps
    #[arg(value_name = "STEP")]
    steps: Vec<String>,
    /// Leave these steps out
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    skip: Vec<String>,
    /// Stop at the first step that fails
    #[arg(long)]
    fail_fast: bool,
    /// List the steps without running them
    #[arg(long)]
    list: bool,
}

pub(crate) struct Step {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) run: fn(&Path) -> Result<Outcome>,
}

struct Report {
    name: &'static str,
    took: Duration,
    /// None: left out.
    result: Option<Result<Outcome>>,
}

/// Runs the selected steps, and fails if any of them failed.
pub(crate) fn run(steps: &[Step], selection: &Selection) -> Result<()> {
    for name in selection.steps.iter().chain(&selection.skip) {
        if !steps.iter().any(|step| step.name == name) {
            let names: Vec<_> = steps.iter().map(|step| step.name).collect();
            bail!("there is no step `{name}`; the steps are {}", names.join(", "));
        }
    }
    if selection.list {
        for step in steps {
            eprintln!("{:<14}{}", step.name, step.about);
        }
        return Ok(());
    }
    let root = workspace::root()?;
    let mut reports = Vec::new();
    let mut stopped = false;
    for step in steps {
        let named = |names: &[String]| names.iter().any(|name| name == step.name);
        let wanted = selection.steps.is_empty() || named(&selection.steps);
        if !wanted || named(&selection.skip) || stopped {
            reports.push(Report { name: step.name, took: Duration::ZERO, result: None });
            continue;
        }
        let report = run_step(step, &root);
        stopped = selection.fail_fast && matches!(report.result, Some(Err(_)));
        reports.push(report);
    }
    summary(&reports)
}

fn run_step(step: &Step, root: &Path) -> Report {
    eprintln!("\n== {}: {}", step.name, step.about);
    let start = Instant::now();
    let result = (step.run)(root);
    let took = start.elapsed();
    match &result {
        Ok(_) => eprintln!("== {}: passed in {:.1} s", step.name, took.as_secs_f64()),
        Err(error) => {
            eprintln!("== {}: FAILED in {:.1} s: {error:#}", step.name, took.as_secs_f64());
        }
    }
    Report { name: step.name, took, result: Some(result) }
}

fn summary(reports: &[Report]) -> Result<()> {
    eprintln!("\n== summary");
    let mut failed = Vec::new();
    for report in reports {
        let seconds = report.took.as_secs_f64();
        let verdict = match &report.result {
            None => "left out".to_owned(),
            Some(Ok(Outcome::Passed)) => "passed".to_owned(),
            Some(Ok(Outcome::PassedWith(note))) => format!("passed, but: {note}"),
            Some(Err(error)) => {
                failed.push(report.name);
                format!("FAILED: {error:#}")
            }
        };
        eprintln!("{:<10}{seconds:>8.1} s  {verdict}", report.name);
    }
    if failed.is_empty() {
        return Ok(());
    }
    bail!("failed: {}", failed.join(", "))
}
