//! The rolling upgrade from the latest release, whose binary is built from the Git history.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::process::{self, Outcome};
use crate::{campaigns, side_build};

/// The commit of 0.4.0.
const RELEASE: &str = "dd20ddce2bd2b9fdde2a47dbc5a482c7ba8813a6";
/// The variable that names another binary to upgrade from.
const VARIABLE: &str = "COURANT_OLD_BIN";

pub(super) fn check(root: &Path) -> Result<Outcome> {
    let old = old_binary(root)?.display().to_string();
    for shards in ["1", "6"] {
        let arguments = ["cluster-upgrade", "--from", &old, "--shards", shards];
        campaigns::run(&arguments.map(str::to_owned))?.whole()?;
    }
    Ok(Outcome::Passed)
}

fn old_binary(root: &Path) -> Result<PathBuf> {
    if let Some(path) = std::env::var_os(VARIABLE) {
        return std::fs::canonicalize(&path)
            .with_context(|| format!("cannot use {} as {VARIABLE}", path.display()));
    }
    let directory = root.join("target/released").join(RELEASE);
    let binary = directory.join("courant");
    if !binary.exists() {
        let source = directory.join("source");
        side_build::export(root, RELEASE, &source).with_context(|| {
            format!("cannot read commit {RELEASE}. Run `git fetch --unshallow`, or set {VARIABLE}")
        })?;
        // Its own target directory keeps this build from replacing the current release binary.
        let mut cargo = process::cargo(&source);
        cargo.args(["build", "--release", "--locked", "-p", "courant-server"]);
        cargo.arg("--target-dir").arg(source.join("target"));
        std::fs::rename(process::built(&mut cargo, "courant")?, &binary)?;
        std::fs::remove_dir_all(source)?;
    }
    Ok(binary)
}
