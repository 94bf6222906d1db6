//! Builds another copy of the sources. It reuses the compiled dependencies, does not optimize the
//! workspace's crates, and overwrites nothing that other steps use.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::{process, workspace};

/// Replaces the contents of the directory `source` with the files of a commit.
pub(crate) fn export(root: &Path, commit: &str, source: &Path) -> Result<()> {
    let archive = source.with_extension("tar");
    workspace::empty_folder(source)?;
    let mut git = Command::new("git");
    process::run(git.current_dir(root).args(["archive", commit, "--output"]).arg(&archive))?;
    // With the times of the commit, Cargo could mistake the build of another commit for fresh.
    process::run(Command::new("tar").args(["--touch", "-xf"]).arg(&archive).current_dir(source))?;
    Ok(std::fs::remove_file(archive)?)
}

/// Cargo names what it builds after the profile, not after the folder of the workspace. So each
/// copy has its own number of codegen units; else one's crates would be taken for another's.
#[derive(Clone, Copy)]
pub(crate) enum SideBuild<'a> {
    /// The commit before this one.
    Before,
    /// The clone that `cargo install --git` builds. Cargo assumes that its clones never change,
    /// so each commit needs its own build.
    Installed { commit: &'a str },
}

impl SideBuild<'_> {
    /// `cargo SUBCOMMAND` in `source`, with the dependencies of the workspace `root`.
    pub(crate) fn cargo(self, subcommand: &str, root: &Path, source: &Path) -> Result<Command> {
        let target = root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into()));
        let mut cargo = process::cargo(source);
        cargo.arg(subcommand).env("CARGO_TARGET_DIR", target.join("side"));
        cargo.env("CARGO_BUILD_BUILD_DIR", &target);
        // Where the dependencies have the same features: the server alone has those of the release.
        let (profile, units) = match self {
            Self::Before => ("dev", 15),
            Self::Installed { commit } => {
                // Fewer units could match the release build's.
                ("release", 16 + u32::from_str_radix(&format!("{commit:.6}"), 16)?)
            }
        };
        let profiles: Vec<_> = workspace::manifests(source)?
            .iter()
            .map(|manifest| {
                format!(
                    "[profile.{profile}.package.{}]\n\
                     opt-level = 0\ndebug = false\nincremental = false\ncodegen-units = {units}\n",
                    manifest.package
                )
            })
            .collect();
        let file = target.join("side.toml");
        std::fs::write(&file, profiles.concat())?;
        cargo.arg("--config").arg(file);
        Ok(cargo)
    }
}
