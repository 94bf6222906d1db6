//! `cargo xtask sim`, which builds and starts the simulator, and its steps of the soak.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::process::{self, Outcome, passed};
use crate::workspace;

const NAME: &str = "courant-sim";
/// The number of seeds within which the simulator must find each past bug.
const BUG_SEEDS_MAX: &str = "2000";

/// Runs the build of the tests, or the release build if the arguments contain `--release`.
pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let root = workspace::root()?;
    let (profile, arguments): (Vec<_>, Vec<_>) =
        arguments.iter().partition(|it| *it == "--release");
    let program =
        if profile.is_empty() { process::test_binary(&root, NAME)? } else { release(&root)? };
    let status = Command::new(program).args(arguments).status()?;
    ensure!(status.success(), "the simulator has ended with {status}");
    Ok(())
}

pub(crate) fn release(root: &Path) -> Result<PathBuf> {
    process::release_binary(root, NAME, NAME)
}

/// Runs new seeds, some of them twice, and every stored case with new timings.
pub(crate) fn soak(root: &Path, first_seed: &str) -> Result<Outcome> {
    let campaign = |options: &[&str]| {
        let mut command = Command::new(release(root)?);
        process::run(command.current_dir(root).args(["--from", first_seed]).args(options))
    };
    for case in std::fs::read_dir(root.join("crates/sim/tests/cases"))? {
        campaign(&["--seeds", "50", "--plan", &case?.path().to_string_lossy()])?;
    }
    campaign(&["--seeds", "200", "--twice"])?;
    campaign(&["--seeds", "2000", "--all-pairs"]).map(passed)
}

/// Checks that the simulator finds each past bug, with a seed that passes without that bug.
pub(crate) fn find_bugs(root: &Path) -> Result<Outcome> {
    let program = release(root)?;
    for bug in process::output(Command::new(&program).arg("--list-bugs"))?.lines() {
        let options = ["--json", "--failures", "1", "--seeds", BUG_SEEDS_MAX, "--bug", bug];
        let output = Command::new(&program).args(options).output()?;
        let summary: Value = serde_json::from_slice(&output.stdout)?;
        let failure = summary["failures"].as_object().and_then(|it| it.iter().next());
        let (seed, violation) =
            failure.with_context(|| format!("{BUG_SEEDS_MAX} seeds have not found {bug}"))?;
        eprintln!("{bug}: seed {seed}: {violation}");
        process::run(Command::new(&program).args(["--shrink", "0", "--seed", seed]))?;
    }
    Ok(Outcome::Passed)
}
