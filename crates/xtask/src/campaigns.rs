//! Subcommands for the campaigns in `crates/e2e`, which are long tests of the real binary, such as
//! `cargo xtask kill9 --cycles 1000`. Options are passed to that program, which documents them.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};

use crate::process::{self, Outcome};
use crate::workspace;

const NAMES: &[&str] =
    &["kill9", "powercut", "fulldisk", "backlog", "backup", "abuse", "outages", "scale"];

/// What the program ends with where the machine does not allow what it does.
const NOT_HERE: i32 = 3;

/// Builds the program and runs the campaign that the first argument names.
pub(crate) fn run(arguments: &[String]) -> Result<Outcome> {
    let name = arguments.first().map(String::as_str).unwrap_or_default();
    if !NAMES.contains(&name) {
        bail!("no subcommand `{name}`: see `cargo xtask help`; campaigns: {}", NAMES.join(", "));
    }
    let root = workspace::root()?;
    let mut command = Command::new(process::test_binary(&root, "campaign")?);
    binaries(&root, &mut command)?;
    if process::run_unless(command.current_dir(&root).args(arguments), NOT_HERE)? {
        return Ok(Outcome::Passed);
    }
    Ok(Outcome::PassedWith(format!("`{name}` was NOT run: this machine does not allow it")))
}

/// Tells a program or a test where the binaries under test are; builds those that nobody named.
fn binaries(root: &Path, command: &mut Command) -> Result<()> {
    binary(root, command)?;
    if std::env::var_os("COURANT_TESTING_BIN").is_none() {
        command.env("COURANT_TESTING_BIN", process::test_binary(root, "courant")?);
    }
    Ok(())
}

/// Tells a program where the release binary is; builds it if nobody named one.
pub(crate) fn binary(root: &Path, command: &mut Command) -> Result<()> {
    command.env("COURANT_BIN", process::shipped_binary(root)?);
    Ok(())
}
