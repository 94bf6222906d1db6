//! Subcommands for the campaigns in `crates/e2e`, which are long tests of the real binary, such as
//! `cargo xtask kill9 --cycles 1000`. Options are passed to that program, which documents them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};

use crate::process::{self, Outcome};
use crate::{packages, sql, workspace};

const NAMES: &[&str] = &[
    "kill9",
    "powercut",
    "fulldisk",
    "backlog",
    "lookups",
    "waiting",
    "backup",
    "abuse",
    "outages",
    "scale",
    "logins",
    "cluster",
    "cluster-bugs",
    "cluster-join",
    "cluster-resize",
    "cluster-upgrade",
    "sql",
    "sql-bench",
    "outbox",
    "udp-bench",
    "webhook-bench",
];

/// What the program ends with where the machine does not allow what it does.
const NOT_HERE: i32 = 3;

/// Builds the program and runs the campaign that the first argument names.
pub(crate) fn run(arguments: &[String]) -> Result<Outcome> {
    run_against(arguments, process::shipped_binary)
}

/// Runs a short fault campaign on clusters of the dev build.
pub(crate) fn check_cluster() -> Result<Outcome> {
    packages::install()?;
    let line = "cluster --kills 6 --partitions 4 --others 8 --stalls 1 --breaks 5 --rolling 0 \
                --any-time --seed 1";
    run_against(&line.split(' ').map(str::to_owned).collect::<Vec<_>>(), process::dev_binary)
}

fn run_against(arguments: &[String], broker: fn(&Path) -> Result<PathBuf>) -> Result<Outcome> {
    let name = arguments.first().map_or_default(String::as_str);
    if !NAMES.contains(&name) {
        bail!("no subcommand `{name}`: see `cargo xtask help`; campaigns: {}", NAMES.join(", "));
    }
    if name == "webhook-bench" {
        crate::checks::webhooks::install_for_benchmark()?;
    }
    let root = workspace::root()?;
    if matches!(name, "sql" | "sql-bench" | "outbox") {
        sql::install_all(&root)?;
    }
    let mut command = Command::new(process::test_binary(&root, "campaign")?);
    command.env("COURANT_BIN", broker(&root)?);
    if std::env::var_os("COURANT_TESTING_BIN").is_none() {
        command.env("COURANT_TESTING_BIN", process::test_binary(&root, "courant")?);
    }
    if process::run_unless(command.current_dir(&root).args(arguments), NOT_HERE)? {
        return Ok(Outcome::Passed);
    }
    Ok(Outcome::PassedWith(format!("`{name}` was NOT run: this machine does not allow it")))
}

/// Tells a program where the release binary is; builds it if nobody named one.
pub(crate) fn binary(root: &Path, command: &mut Command) -> Result<()> {
    command.env("COURANT_BIN", process::shipped_binary(root)?);
    Ok(())
}
