//! Tests what users install: the binary, from a git URL with the command in the README, and every
//! shipped crate as `cargo package` packs it.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::process::{self, Outcome};
use crate::side_build::SideBuild;
use crate::workspace::{self, Manifest, TOOLS};

/// How the line of the README begins.
const INSTALL: &str = "cargo install --locked --git ";

/// What every crate has beside its sources.
const PAPERS: &[&str] = &["LICENSE-APACHE", "LICENSE-MIT", "README.md"];

/// Checks both.
pub(crate) fn check(root: &Path) -> Result<Outcome> {
    let mut shipped = workspace::manifests(root)?;
    shipped.retain(|one| !TOOLS.contains(&one.folder.as_str()));
    let mut package = process::cargo(root);
    // To verify, cargo would build each crate with all that it depends on.
    package.args(["package", "--quiet", "--locked", "--no-verify", "--allow-dirty"]);
    package.args(shipped.iter().flat_map(|one| ["-p", &one.package]));
    process::run(package.args(["--target-dir", "target"]))?;
    complete(root, &shipped)?;
    install(root)?;
    Ok(Outcome::Passed)
}

/// Every file that the compiler read for the binary is packed, in the crate that reads it.
fn complete(root: &Path, shipped: &[Manifest]) -> Result<()> {
    let rule = process::test_binary(root, "courant")?.with_extension("d");
    let mut read = prerequisites(&std::fs::read_to_string(rule)?);
    // The binary does not use `courant-doors`, which is a single file of re-exports.
    read.push(root.join("crates/doors/src/lib.rs"));
    let unpacked = root.join("target/package/unpacked");
    workspace::empty_folder(&unpacked)?;
    for one in shipped {
        let name = format!("{}-{}", one.package, env!("CARGO_PKG_VERSION"));
        let archive = format!("../{name}.crate");
        process::run(Command::new("tar").args(["-xf", &archive]).current_dir(&unpacked))?;
        let folder = root.join("crates").join(&one.folder);
        // Paths are as they were written, so one that leaves its crate by `..` finds nothing here.
        let own: Vec<_> = read.iter().filter_map(|file| file.strip_prefix(&folder).ok()).collect();
        ensure!(!own.is_empty(), "the compiler names no file of {name}");
        for file in own.into_iter().chain(PAPERS.iter().map(Path::new)) {
            ensure!(unpacked.join(&name).join(file).is_file(), "{name} lacks {}", file.display());
        }
    }
    Ok(())
}

/// The files after the colon of a rule for make.
fn prerequisites(rule: &str) -> Vec<PathBuf> {
    let rule = rule.replace("\\ ", "\0");
    rule.split_whitespace().skip(1).map(|file| file.replace('\0', " ").into()).collect()
}

/// Installs from the last commit, as a stranger would from the address of the repository.
fn install(root: &Path) -> Result<()> {
    let readme = std::fs::read_to_string(root.join("README.md")).context("no README.md")?;
    let line = readme.split(['`', '\n']).find(|part| part.starts_with(INSTALL));
    let line = line.with_context(|| format!("README.md does not say `{INSTALL}URL PACKAGE`"))?;
    let package = line.split_whitespace().last().unwrap_or_default();
    let scratch = root.join("target/installed");
    workspace::empty_folder(&scratch)?;
    let head = process::output(Command::new("git").current_dir(root).args(["rev-parse", "HEAD"]))?;
    let commit = head.trim();
    let mut install = SideBuild::Installed { commit }.cargo("install", root, root)?;
    install.args(["--locked", "--no-track", "--rev", commit, "--git"]);
    install.arg(format!("file://{}", root.display())).arg(package);
    install.arg("--root").arg(&scratch).env_remove("COURANT_COMMIT");
    process::run(&mut install)?;
    let binary = scratch.join("bin/courant");
    let version = process::output(Command::new(&binary).arg("--version"))?;
    ensure!(version.contains(&format!("({head:.8})")), "the version lacks the commit: {version}");
    process::run(Command::new(root.join("packaging/checks/quickstart.sh")).arg(binary))
        .with_context(|| format!("`{line}` installs no `courant` that runs"))
}
