//! Runs a plan in a process of its own, so that no state of one run reaches the next.

use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};

use crate::plan::Plan;
use crate::rules::Rule;
use crate::trace::Outcome;

/// The result of a run, and its lines if they were wanted.
pub(crate) struct Run {
    pub(crate) outcome: Outcome,
    pub(crate) trace: String,
}

/// Runs a plan, with a past bug if one is named.
pub(crate) fn run(plan: &Plan, bug: Option<&str>, wants_trace: bool) -> Result<Run> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg("--child")
        .args(bug.map(|it| format!("--bug={it}")))
        .args(wants_trace.then_some("--trace"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("cannot start a run")?;
    let mut input = child.stdin.take().context("the run has no input")?;
    input.write_all(&serde_json::to_vec(plan)?).context("cannot send the plan")?;
    drop(input);
    let output = child.wait_with_output().context("cannot wait for a run")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let (lines, last) = text.trim_end().rsplit_once('\n').unwrap_or(("", &text));
    let outcome = serde_json::from_str(last).unwrap_or_else(|_| {
        let violation = Some((Rule::NoPanic, format!("the run has ended with {}", output.status)));
        Outcome { violation, ..Outcome::default() }
    });
    Ok(Run { outcome, trace: format!("{lines}\n{}", String::from_utf8_lossy(&output.stderr)) })
}
