//! `cargo xtask lint`: the checks that only read the code. `cargo xtask fix` repairs what it can.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::process::{self, Outcome, passed};
use crate::steps::Step;
use crate::{deny, packages, tidy, workspace};

pub(crate) const STEPS: &[Step] = &[
    Step { name: "fmt", about: "formatting", run: fmt },
    Step { name: "tidy", about: "the rules of STYLE.md", run: |_| tidy::run().map(passed) },
    Step { name: "shell", about: "shellcheck", run: shell },
    Step { name: "deny", about: "licenses, sources and advisories", run: |_| deny::run() },
    Step { name: "clippy", about: "Rust lints", run: clippy },
];

fn fmt(root: &Path) -> Result<Outcome> {
    process::run(process::cargo(root).args(["fmt", "--all", "--check"])).map(passed)
}

fn shell(root: &Path) -> Result<Outcome> {
    packages::install_these(&[packages::SHELLCHECK])?;
    let mut command = Command::new("shellcheck");
    for file in workspace::files(root)? {
        let text = std::fs::read_to_string(root.join(&file.path)).unwrap_or_default();
        let first = text.lines().next().unwrap_or_default();
        if first.ends_with("sh") && (first.starts_with("#!/") || first.starts_with("# shellcheck"))
        {
            command.arg(file.path);
        }
    }
    process::run(command.current_dir(root)).map(passed)
}

fn clippy(root: &Path) -> Result<Outcome> {
    let mut command = process::cargo(root);
    command.args(["clippy", "--locked", "--workspace", "--all-features"]);
    // `--all-targets` would leave out the tests that have `test = false`.
    command.args(["--lib", "--bins", "--tests", "--examples", "--test", "external"]);
    process::run(command.args(["--", "-D", "warnings"])).map(passed)
}

/// Applies clippy's fixes, regenerates the generated pages, and formats the code.
pub(crate) fn fix() -> Result<()> {
    let root = workspace::root()?;
    process::run(process::cargo(&root).args([
        "clippy",
        "--workspace",
        "--all-targets",
        "--all-features",
        "--fix",
        "--allow-dirty",
        "--allow-staged",
    ]))?;
    // Generated pages are written by the tests that check them.
    let generators = [
        "--test",
        "it",
        "--",
        "--include-ignored",
        "references::",
        "property_table::",
        "admin::typescript",
    ];
    for tests in [&["--lib"][..], &generators] {
        let mut pages = process::cargo(&root);
        pages.args(["test", "-q", "--workspace"]).args(tests).env("COURANT_WRITE", "1");
        process::run(&mut pages)?;
    }
    process::run(process::cargo(&root).args(["fmt", "--all"]))
}
