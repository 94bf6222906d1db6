//! Lints, tests and packages the SDKs, and runs their shared scenarios. `sdk/check` does the work.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow};

use crate::packages;
use crate::process::{self, Outcome};

/// The example of the client crate that runs the scenarios for Rust.
const DRIVER: &str = "scenario_driver";

/// Installs the toolchains and libraries of the SDKs, and builds all drivers except Rust's.
pub(crate) fn install(root: &Path) -> Result<()> {
    process::run(Command::new(root.join("sdk/check")).args(["--stage", "setup"]))
}

/// Runs these stages of `sdk/check`.
pub(crate) fn check(root: &Path, stages: &[&str]) -> Result<Outcome> {
    run(root, stages.iter().flat_map(|stage| ["--stage", stage]))
}

/// Runs the scenarios with an alarm, which then lasts for a minute.
pub(crate) fn soak(root: &Path) -> Result<Outcome> {
    run(root, ["--stage", "scenarios", "-k", "^alarm-", "--alarm-ms", "60000"])
}

fn run<'a>(root: &Path, arguments: impl IntoIterator<Item = &'a str>) -> Result<Outcome> {
    packages::install()?;
    let binary = process::dev_binary(root)?;
    let artifacts =
        process::artifacts(process::cargo(root).arg("build").args(process::AS_THE_TESTS))?;
    let driver = artifacts
        .iter()
        .filter(|artifact| artifact["target"]["name"] == DRIVER)
        .find_map(|artifact| artifact["executable"].as_str())
        .with_context(|| format!("cargo did not build the example `{DRIVER}`"))?;
    let mut check = Command::new(root.join("sdk/check"));
    check.arg("--broker").arg(binary).env("COURANT_RUST_DRIVER", driver);
    check.args(arguments);
    // The summary repeats the failures, because CI systems cut long logs.
    let file = root.join("target/sdk-failures.txt");
    std::fs::create_dir_all(root.join("target"))?;
    std::fs::write(&file, "").with_context(|| format!("cannot write {}", file.display()))?;
    let result = process::run(check.arg("--failures").arg(&file));
    let failures = std::fs::read_to_string(&file)?;
    result.map(process::passed).map_err(|error| anyhow!("{error:#}\n{}", failures.trim_end()))
}
