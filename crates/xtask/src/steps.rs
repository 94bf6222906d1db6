//! Runs a list of named checks, times each one, and prints a summary.

use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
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

impl Selection {
    fn has(&self, step: &str) -> bool {
        let is_named = |names: &[String]| names.iter().any(|name| name == step);
        (self.steps.is_empty() || is_named(&self.steps)) && !is_named(&self.skip)
    }
}

pub(crate) struct Step {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) run: fn(&Path) -> Result<Outcome>,
}

/// Steps that run in order on their own thread. Each waits for all earlier steps that have no lane.
pub(crate) struct Lane {
    pub(crate) steps: &'static [&'static str],
    /// The priority, as for `nice`.
    pub(crate) niceness: i32,
}

struct Report {
    name: &'static str,
    took: Duration,
    /// None: left out.
    result: Option<Result<Outcome>>,
}

/// Runs the selected steps, and fails if any of them failed.
pub(crate) fn run(steps: &[Step], selection: &Selection) -> Result<()> {
    run_in_phases(&[steps], &[], selection)
}

/// Like [`run`], but continues while the steps of the lanes run. A phase starts when all steps of
/// the previous one have ended.
pub(crate) fn run_in_phases(
    phases: &[&[Step]],
    lanes: &[Lane],
    selection: &Selection,
) -> Result<()> {
    let steps = || phases.iter().copied().flatten();
    let given = selection.steps.iter().chain(&selection.skip).map(String::as_str);
    for name in given.chain(lanes.iter().flat_map(|lane| lane.steps).copied()) {
        if !steps().any(|step| step.name == name) {
            let names: Vec<_> = steps().map(|step| step.name).collect();
            bail!("there is no step `{name}`; the steps are {}", names.join(", "));
        }
    }
    if selection.list {
        for step in steps() {
            eprintln!("{:<16}{}", step.name, step.about);
        }
        return Ok(());
    }
    summary(&run_selected(phases, lanes, selection, &workspace::root()?)?)
}

/// Returns a report for each step, in their order.
fn run_selected(
    phases: &[&[Step]],
    lanes: &[Lane],
    selection: &Selection,
    root: &Path,
) -> Result<Vec<Report>> {
    // A queued step could neither stop the others nor be stopped.
    let lanes = if selection.fail_fast { &[] } else { lanes };
    let mut done = Vec::new();
    for phase in phases {
        run_phase(phase, lanes, selection, root, &mut done)?;
    }
    let report = |&Step { name, .. }| match done.iter().position(|it| it.name == name) {
        Some(index) => done.remove(index),
        None => Report { name, took: Duration::ZERO, result: None },
    };
    Ok(phases.iter().copied().flatten().map(report).collect())
}

/// Adds the reports of the selected steps to `done`.
fn run_phase(
    steps: &[Step],
    lanes: &[Lane],
    selection: &Selection,
    root: &Path,
    done: &mut Vec<Report>,
) -> Result<()> {
    std::thread::scope(|scope| {
        let start = |&Lane { niceness, .. }| {
            let (queue, queued) = mpsc::sync_channel(steps.len());
            let worker = scope.spawn(move || {
                // On Linux, this affects only this thread and the processes that it starts.
                let _ = rustix::process::nice(niceness);
                queued.into_iter().map(|step| run_step(step, root)).collect::<Vec<_>>()
            });
            (queue, worker)
        };
        let (queues, workers): (Vec<_>, Vec<_>) = lanes.iter().map(start).unzip();
        for step in steps.iter().filter(|step| selection.has(step.name)) {
            if selection.fail_fast && done.iter().any(|it| matches!(it.result, Some(Err(_)))) {
                break;
            }
            let lane = lanes.iter().position(|lane| lane.steps.contains(&step.name));
            if lane.is_none_or(|lane| queues[lane].send(step).is_err()) {
                done.push(run_step(step, root));
            }
        }
        drop(queues);
        for worker in workers {
            done.extend(worker.join().map_err(|_| anyhow!("a step panicked"))?);
        }
        Ok(())
    })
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
        eprintln!("{:<16}{seconds:>8.1} s  {verdict}", report.name);
    }
    if failed.is_empty() {
        return Ok(());
    }
    bail!("failed: {}", failed.join(", "))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

    use super::*;

    static HAS_LAST_RUN: AtomicBool = AtomicBool::new(false);

    fn wait_for_last(_: &Path) -> Result<Outcome> {
        let start = Instant::now();
        while !HAS_LAST_RUN.load(SeqCst) && start.elapsed() < Duration::from_secs(10) {
            std::thread::sleep(Duration::from_millis(1));
        }
        bail!("the last step has run: {}", HAS_LAST_RUN.load(SeqCst))
    }

    #[test]
    fn a_step_delays_no_other_lane_and_can_still_fail_the_run() {
        let last = |_: &Path| {
            HAS_LAST_RUN.store(true, SeqCst);
            Ok(Outcome::Passed)
        };
        let steps = [
            Step { name: "slow", about: "", run: wait_for_last },
            Step { name: "skipped", about: "", run: |_| bail!("it has run") },
            Step { name: "last", about: "", run: last },
        ];
        let skip = vec!["skipped".to_owned()];
        let selection = Selection { steps: Vec::new(), skip, fail_fast: false, list: false };
        let lanes = [&["slow"], &["last"]].map(|steps| Lane { steps, niceness: 0 });
        let reports = run_selected(&[&steps], &lanes, &selection, Path::new(".")).unwrap();
        let Some(Err(error)) = &reports[0].result else { panic!("the first step has not failed") };
        assert_eq!(error.to_string(), "the last step has run: true");
        assert!(reports[1].result.is_none());
        assert_eq!(summary(&reports).unwrap_err().to_string(), "failed: slow");
    }

    #[test]
    fn a_phase_waits_for_the_lanes_of_the_previous_one() {
        static HAS_ENDED: AtomicBool = AtomicBool::new(false);
        let slow = |_: &Path| {
            std::thread::sleep(Duration::from_millis(200));
            HAS_ENDED.store(true, SeqCst);
            Ok(Outcome::Passed)
        };
        let timed = |_: &Path| bail!("the lane has ended: {}", HAS_ENDED.load(SeqCst));
        let first = [Step { name: "slow", about: "", run: slow }];
        let second = [Step { name: "timed", about: "", run: timed }];
        let lanes = [Lane { steps: &["slow"], niceness: 0 }];
        let all = Selection { steps: Vec::new(), skip: Vec::new(), fail_fast: false, list: false };
        let reports = run_selected(&[&first, &second], &lanes, &all, Path::new(".")).unwrap();
        let Some(Err(error)) = &reports[1].result else { panic!("the second step has not run") };
        assert_eq!(error.to_string(), "the lane has ended: true");
    }
}
