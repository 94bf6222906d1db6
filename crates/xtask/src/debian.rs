//! Builds the Debian package from an existing binary with cargo-deb. `packaging/checks/debian.sh`
//! then tests it on a fresh system, as an upgrade from the previous commit's package.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, anyhow};

use crate::packages::{self, Package};
use crate::process::{self, Outcome};
use crate::side_build::{self, SideBuild};
use crate::{tools, workspace};

const CARGO_DEB_VERSION: &str = "3.8.0";

pub(crate) const TO_PACK: &[Package] =
    &[("dpkg-shlibdeps", "dpkg-dev", "finds what a package depends on")];
pub(crate) const TO_CHECK: &[Package] = &[
    ("mmdebstrap", "mmdebstrap", "makes a fresh system"),
    ("pgrep", "procps", "finds its first process"),
    ("systemd-nspawn", "systemd-container", "boots it"),
];

/// Makes the package of this tree, in `target/debian`.
pub(crate) fn build() -> Result<()> {
    let root = workspace::root()?;
    let binary = process::packaged_binary(&root)?;
    let version = version(&root, "HEAD")?;
    let package = pack(&root, &binary, &version, &root.join("target/debian"), &[])?;
    eprintln!("{}", package.display());
    Ok(())
}

/// Installs, upgrades, removes and purges it.
pub(crate) fn check(root: &Path) -> Result<Outcome> {
    if !process::may_unshare() {
        return Ok(Outcome::PassedWith(
            "the package was NOT checked: that needs root, and namespaces".into(),
        ));
    }
    packages::install_these(TO_CHECK)?;
    let work = root.join("target/packaging");
    fs::create_dir_all(&work)?;
    let tree = work.join("tree.tar");
    // By name, since somebody may commit meanwhile.
    let commits = process::output(git(root).args(["rev-list", "--first-parent", "-2", "HEAD"]))?;
    let mut commits = commits.lines();
    let (head, before) = (commits.next().context("no commit")?, commits.next());
    // The one mostly waits for downloads while the other compiles.
    let [old, new] = std::thread::scope(|scope| {
        let system = scope.spawn(|| fresh_system(root, &tree));
        let packages = old_and_new(root, &work, head, before);
        system.join().map_err(|_| anyhow!("making a fresh system panicked"))??;
        packages
    })?;
    process::run(Command::new(root.join("packaging/checks/debian.sh")).args([tree, old, new]))?;
    if before.is_some() {
        return Ok(Outcome::Passed);
    }
    Ok(Outcome::PassedWith("this clone has no commit before: the upgrade was from itself".into()))
}

fn fresh_system(root: &Path, tree: &Path) -> Result<()> {
    if tree.is_file() {
        return Ok(());
    }
    process::run(Command::new(root.join("packaging/checks/debian-tree.sh")).arg(tree))
}

fn old_and_new(root: &Path, work: &Path, head: &str, before: Option<&str>) -> Result<[PathBuf; 2]> {
    let quick = ["--fast", "--compress-type", "gzip"];
    let binary = process::shipped_binary(root)?;
    let new = pack(root, &binary, &version(root, head)?, &work.join("new"), &quick)?;
    let Some(before) = before else {
        return Ok([pack(root, &binary, "0", &work.join("old"), &quick)?, new]);
    };
    let source = work.join("before");
    side_build::export(root, before, &source)?;
    let mut build = SideBuild::Before.cargo("build", root, &source)?;
    let binary = process::built(build.args(process::AS_THE_TESTS), "courant")?;
    Ok([pack(&source, &binary, &version(root, before)?, &work.join("old"), &quick)?, new])
}

/// Packs `binary` as the manifest in `source` says. Whatever was in `folder` is deleted.
fn pack(
    source: &Path,
    binary: &Path,
    version: &str,
    folder: &Path,
    options: &[&str],
) -> Result<PathBuf> {
    packages::install_these(TO_PACK)?;
    tools::cargo_subcommand(source, "deb", CARGO_DEB_VERSION)?;
    workspace::empty_folder(folder)?;
    // cargo-deb looks here for what the manifest has in `target/release`.
    let parts = folder.join("parts");
    assets(binary, &parts.join("release"))?;
    let mut deb = process::cargo(source);
    deb.args(["deb", "-p", "courant-server", "--locked", "--no-build", "--strip"]).args(options);
    // Its own compressors take minutes, since we build it unoptimised.
    deb.arg("--compress-system");
    deb.args(["--deb-version", version, "--output"]).arg(folder).env("CARGO_TARGET_DIR", &parts);
    let said = process::output(&mut deb)?;
    fs::remove_dir_all(parts)?;
    Ok(said.lines().last().context("cargo-deb named no package")?.into())
}

/// Writes the files of the package that are not in the tree.
fn assets(binary: &Path, folder: &Path) -> Result<()> {
    fs::create_dir_all(folder.join("man"))?;
    fs::copy(binary, folder.join("courant")).with_context(|| binary.display().to_string())?;
    process::run(Command::new(binary).args(["man", "--dir"]).arg(folder.join("man")))?;
    process::run(Command::new("gzip").arg("-9nr").arg(folder.join("man")))?;
    for shell in ["bash", "fish", "zsh"] {
        let script = process::output(Command::new(binary).args(["completions", shell]))?;
        fs::write(folder.join(format!("courant.{shell}")), script)?;
    }
    Ok(())
}

/// `0.1.0+543.g0ff470e`: by the count of commits, apt takes each for an upgrade of the last.
fn version(root: &Path, commit: &str) -> Result<String> {
    if !root.join(".git").exists() {
        return Ok(env!("CARGO_PKG_VERSION").replace('-', "~"));
    }
    let ask = |arguments: &[&str]| process::output(git(root).args(arguments));
    let manifest: toml::Table = ask(&["show", &format!("{commit}:Cargo.toml")])?.parse()?;
    let release = manifest["workspace"]["package"]["version"].as_str().context("no version")?;
    let count = ask(&["rev-list", "--count", commit])?;
    let hash = ask(&["rev-parse", "--short", commit])?;
    Ok(format!("{}+{}.g{}", release.replace('-', "~"), count.trim(), hash.trim()))
}

fn git(root: &Path) -> Command {
    let mut command = Command::new("git");
    command.current_dir(root);
    command
}
