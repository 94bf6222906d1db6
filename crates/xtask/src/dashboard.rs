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

/// Checks the dev build in two layouts.
pub(crate) fn check(root: &Path) -> Result<Outcome> {
    check_with(root, &process::dev_binary(root)?, None)
}

/// Checks the release build in all four layouts.
pub(crate) fn soak(root: &Path) -> Result<Outcome> {
    check_with(root, &process::shipped_binary(root)?, Some(("SOAK_SEED", "1")))
}

fn check_with(root: &Path, binary: &Path, variable: Option<(&str, &str)>) -> Result<Outcome> {
    packages::install()?;
    let work = copy(root)?;
    let npm = |arguments: &[&str]| {
        let mut command = Command::new("npm");
        command.args(arguments).current_dir(&work);
        command
    };
    let (wanted, installed) = (work.join(PACKAGES), work.join("node_modules/installed.json"));
    if std::fs::read(&wanted)? != std::fs::read(&installed).unwrap_or_default() {
        process::run(&mut npm(&["ci", "--silent"]))?;
        std::fs::copy(&wanted, &installed)?;
    }
    process::run(&mut npm(&["run", "--silent", "lint"]))?;
    process::run(&mut npm(&["run", "--silent", "build", "--", "--into", "built"]))?;
    for name in BUILT {
        let committed = root.join("crates/protocols/dashboard").join(name);
        ensure!(
            std::fs::read(&committed)? == std::fs::read(work.join("built").join(name))?,
            "{} is not what its sources make: run `npm run build` in dashboard/",
            committed.display()
        );
    }
    process::run(npm(&["run", "--silent", "test"]).env("COURANT_BIN", binary).envs(variable))?;
    Ok(Outcome::Passed)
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
