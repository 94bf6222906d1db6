//! `cargo xtask static` builds a static musl binary, which needs no shared libraries at run time.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::packages::{self, Package};
use crate::{process, workspace};

const DEBIAN: &[Package] = &[("musl-gcc", "musl-tools", "compiles what is written in C")];

/// Builds `target/static/courant` for this machine's processor.
pub(crate) fn build() -> Result<()> {
    let root = workspace::root()?;
    let platform = format!("{}-unknown-linux-musl", std::env::consts::ARCH);
    packages::install_these(DEBIAN)?;
    // Who has cargo build the standard library needs none from rustup.
    if process::is_installed("rustup") && std::env::var_os("CARGO_UNSTABLE_BUILD_STD").is_none() {
        process::run(Command::new("rustup").args(["target", "add", &platform]).current_dir(&root))?;
    }
    let mut build = process::cargo(&root);
    build.args(process::FOR_PACKAGES).args(["--target", &platform]);
    let built = process::built(&mut build, "courant")?;
    let headers = process::output(Command::new("readelf").arg("--program-headers").arg(&built))?;
    ensure!(!headers.contains("INTERP"), "{} is not static", built.display());
    let folder = root.join("target/static");
    workspace::empty_folder(&folder)?;
    let binary = folder.join("courant");
    std::fs::copy(built, &binary)?;
    process::run(Command::new(&binary).arg("--version"))?;
    eprintln!("{}", binary.display());
    Ok(())
}
