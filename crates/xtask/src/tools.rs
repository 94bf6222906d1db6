//! Installs the programs and libraries that Debian lacks from crates.io, conda-forge and the Python
//! package index. Each has a pinned version and is installed once.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Context, Result};

use crate::{process, workspace};

/// The official schema of OpenTelemetry, for the collector of the tests.
const OTLP: &[&str] = &["opentelemetry-proto==1.46.2", "protobuf==7.37.1"];

/// Installs packages into a folder, unless it has just these.
pub(crate) fn once(
    folder: &Path,
    wanted: &[&str],
    install: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let (list, wanted) = (folder.join("installed.txt"), wanted.join("\n"));
    if std::fs::read_to_string(&list).is_ok_and(|there| there == wanted) {
        return Ok(());
    }
    install()?;
    std::fs::write(list, wanted)?;
    Ok(())
}

/// Builds `cargo NAME` if it is missing.
pub(crate) fn cargo_subcommand(root: &Path, name: &str, version: &str) -> Result<()> {
    if process::succeeds(process::cargo(root).args([name, "--version"])) {
        return Ok(());
    }
    let package = format!("cargo-{name}");
    eprintln!("{package} is missing: building {version}, once");
    // Unoptimised: it has little to do, and building it is what takes time.
    let mut install = process::cargo(root);
    install.args(["install", &package, "--locked", "--debug", "--version", version]);
    process::run(install.env("CARGO_PROFILE_DEV_DEBUG", "0"))
        .with_context(|| format!("{package} cannot be installed"))
}

/// The folder with the programs of these packages; none on a machine without micromamba.
pub(crate) fn conda(root: &Path, name: &str, packages: &[&str]) -> Result<Option<PathBuf>> {
    // Steps in different lanes can need the same environment.
    static INSTALLING: Mutex<()> = Mutex::new(());
    if !process::is_installed("micromamba") {
        return Ok(None);
    }
    let _alone = INSTALLING.lock();
    let folder = root.join("target/conda").join(name);
    once(&folder, packages, || {
        let _ = std::fs::remove_dir_all(&folder);
        let mut create = Command::new("micromamba");
        create.args(["create", "-q", "-y", "--override-channels", "-c", "conda-forge", "-p"]);
        process::run(create.arg(&folder).args(packages))
    })?;
    Ok(Some(folder.join("bin")))
}

/// Fills `target/otlp-python`, which the collector of the tests has on its path.
pub(crate) fn otlp(root: &Path) -> Result<()> {
    let folder = root.join("target/otlp-python");
    once(&folder, OTLP, || {
        workspace::empty_folder(&folder)?;
        let mut pip = Command::new("python3");
        process::run(pip.args(["-m", "pip", "install", "-q", "--target"]).arg(&folder).args(OTLP))
    })
}
