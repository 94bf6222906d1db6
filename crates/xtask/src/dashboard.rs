//! Lints the dashboard, verifies that a rebuild matches the committed files, and tests it in
//! Chromium against the real binary.
//!
//! The sources are copied to a directory under `target/`, which also holds the npm packages.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::packages;
use crate::process::{self, Outcome};

/// What `node build.js` writes, and `cargo build` takes in.
const BUILT: &[&str] =
    &["index.html", "app.js", "app.css", "icon.svg", "docs.html", "docs.js", "docs.css"];
/// The files that say which packages are needed.
const PACKAGES: &str = "package-lock.json";

/// Lints the sources, and compares their build with the committed files.
pub(crate) fn check_sources(root: &Path) -> Result<Outcome> {
    let work = install(root)?;
    process::run(&mut npm(&work, &["run", "--silent", "lint"]))?;
    process::run(&mut npm(&work, &["run", "--silent", "build", "--", "--into", "built"]))?;
    for name in BUILT {
        let committed = root.join("crates/protocols/dashboard").join(name);
        ensure!(
            std::fs::read(&committed)? == std::fs::read(work.join("built").join(name))?,
            "{} is not what its sources make: run `npm run build` in dashboard/",
            committed.display()
        );
    }
    Ok(Outcome::Passed)
}

/// Tests the dev build in two layouts.
pub(crate) fn test_in_browser(root: &Path) -> Result<Outcome> {
    process::run(&mut test_command(root, &process::dev_binary(root)?)?).map(process::passed)
}

/// Checks the sources, and tests the release build in all four layouts.
pub(crate) fn soak(root: &Path) -> Result<Outcome> {
    check_sources(root)?;
    let mut tests = test_command(root, &process::shipped_binary(root)?)?;
    process::run(tests.env("SOAK_SEED", "1")).map(process::passed)
}

/// Installs the packages, and returns the command that tests the pages of `binary`.
fn test_command(root: &Path, binary: &Path) -> Result<Command> {
    let mut command = npm(&install(root)?, &["run", "--silent", "test"]);
    command.env("COURANT_BIN", binary);
    Ok(command)
}

fn npm(work: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new("npm");
    command.args(arguments).current_dir(work);
    command
}

/// Returns a directory with the current sources and their packages.
fn install(root: &Path) -> Result<PathBuf> {
    packages::install()?;
    let work = copy(root)?;
    let (wanted, installed) = (work.join(PACKAGES), work.join("node_modules/installed.json"));
    if std::fs::read(&wanted)? != std::fs::read(&installed).unwrap_or_default() {
        process::run(&mut npm(&work, &["ci", "--silent"]))?;
        std::fs::copy(&wanted, &installed)?;
    }
    Ok(work)
}

/// Copies the sources as they are now, without what was built or installed beside them.
fn copy(root: &Path) -> Result<PathBuf> {
    let work = root.join("target/dashboard");
    for folder in ["src", "test"] {
        let _ = std::fs::remove_dir_all(work.join(folder));
    }
    let mut list = Command::new("git");
    list.args(["ls-files", "--cached", "--others", "--exclude-standard", "dashboard"]);
    list.arg("sdk/queue-settings.json");
    for path in process::output(list.current_dir(root))?.lines() {
        let to = root.join("target").join(path);
        std::fs::create_dir_all(to.parent().context("a folder")?)?;
        std::fs::copy(root.join(path), to).with_context(|| format!("cannot copy {path}"))?;
    }
    Ok(work)
}
