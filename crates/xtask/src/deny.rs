//! Runs `cargo deny` to enforce the policy in `deny.toml`.
//!
//! Licenses, bans and sources need only the lock file, so they are always checked. Advisories need
//! the `RustSec` database. If it cannot be fetched in time, the result reports that.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::process::{self, Outcome};
use crate::{tools, workspace};

const VERSION: &str = "0.20.2";
/// What conda-forge has built already, which saves minutes.
const PREBUILT: &str = "cargo-deny=0.19.0";
/// How long the advisory database may take; where there is no way to it, git tries for minutes.
const FETCH_SECONDS: &str = "20";

/// Installs `cargo deny` if it is missing, then checks.
pub(crate) fn run() -> Result<Outcome> {
    let root = workspace::root()?;
    let program = install(&root)?;
    let check = || {
        let mut command = Command::new(&program);
        command.current_dir(&root).args(["--locked", "check"]);
        command
    };
    process::run(check().args(["--hide-inclusion-graph", "bans", "licenses", "sources"]))?;
    // `timeout` ends what it started, too.
    let mut fetch = Command::new("timeout");
    fetch.arg(FETCH_SECONDS).arg(&program).args(["fetch", "db"]).current_dir(&root);
    if !process::succeeds(&mut fetch) {
        return Ok(Outcome::PassedWith(
            "advisories were NOT checked: the RustSec database cannot be fetched from here".into(),
        ));
    }
    process::run(check().args(["--disable-fetch", "advisories"]))?;
    Ok(Outcome::Passed)
}

fn install(root: &Path) -> Result<PathBuf> {
    if !process::is_installed("cargo-deny") {
        match tools::conda(root, "deny", &[PREBUILT]) {
            Ok(Some(programs)) => return Ok(programs.join("cargo-deny")),
            Ok(None) => {}
            Err(error) => eprintln!("{error:#}"),
        }
    }
    tools::cargo_subcommand(root, "deny", VERSION)?;
    Ok("cargo-deny".into())
}
