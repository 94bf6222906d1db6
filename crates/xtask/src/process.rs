//! Runs other programs. Their output goes to the terminal, and errors include the failed command.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

/// The arguments that make `cargo build` share the tests' build of the tools too. With
/// `--examples`, dependencies have the features that development dependencies turn on.
pub(crate) const AS_THE_TESTS: &[&str] = &["--locked", "--workspace", "--examples"];

/// How a step ended, when it did not fail.
pub(crate) enum Outcome {
    /// All that the step promises was checked.
    Passed,
    /// It passed, but the reader must know something: shown again in the summary.
    PassedWith(String),
}

impl Outcome {
    /// Prints the remark, if there is one.
    pub(crate) fn print(self, step: &str) {
        match self {
            Self::Passed => eprintln!("{step}: passed"),
            Self::PassedWith(note) => eprintln!("{step}: passed, but: {note}"),
        }
    }

    /// An error if anything was left out: for somebody who asked for this alone.
    pub(crate) fn whole(self) -> Result<()> {
        match self {
            Self::Passed => Ok(()),
            Self::PassedWith(note) => bail!("{note}"),
        }
    }
}

/// Converts a plain success into an outcome.
pub(crate) fn passed((): ()) -> Outcome {
    Outcome::Passed
}

/// The cargo that runs us, in the folder of the workspace.
pub(crate) fn cargo(root: &Path) -> Command {
    let program = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(program);
    command.current_dir(root);
    // `cargo run` sets these for this program; build scripts of others would see a change.
    for (name, _) in std::env::vars_os() {
        let name_text = name.to_string_lossy();
        if name_text.starts_with("CARGO_PKG_") || name_text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// Runs to the end with the terminal's output.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    run_unless(command, 0).map(|_| ())
}

/// As [`run`]; false if it ended with `code`, which is no failure.
pub(crate) fn run_unless(command: &mut Command, code: i32) -> Result<bool> {
    let shown = shown(command);
    eprintln!("$ {shown}");
    let status = command.status().with_context(|| format!("cannot start `{shown}`"))?;
    if code != 0 && status.code() == Some(code) {
        return Ok(false);
    }
    ensure!(status.success(), "`{shown}` ended with {status}");
    Ok(true)
}

/// Runs to the end and says whether it succeeded, without showing its output.
pub(crate) fn succeeds(command: &mut Command) -> bool {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Runs to the end and gives what it wrote to standard output; standard error is shown.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let shown = shown(command);
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("cannot start `{shown}`"))?;
    ensure!(output.status.success(), "`{shown}` ended with {}", output.status);
    String::from_utf8(output.stdout).with_context(|| format!("`{shown}` did not write UTF-8"))
}

/// Builds a program of a package in the release profile, and returns its path.
pub(crate) fn release_binary(root: &Path, package: &str, binary: &str) -> Result<PathBuf> {
    built_once(cargo(root).args(["build", "--release", "--locked", "-p", package]), binary)
}

/// Builds a program of the workspace with the features that the tests have, so that it shares their
/// build, and says where it is.
pub(crate) fn test_binary(root: &Path, binary: &str) -> Result<PathBuf> {
    built_once(cargo(root).arg("build").args(AS_THE_TESTS), binary)
}

/// Returns the broker that `COURANT_BIN` names, or else builds the release binary.
pub(crate) fn shipped_binary(root: &Path) -> Result<PathBuf> {
    named_binary().map_or_else(|| release_binary(root, "courant-server", "courant"), Ok)
}

/// The Cargo arguments that build the broker for packages, with link-time optimization.
pub(crate) const FOR_PACKAGES: [&str; 5] =
    ["build", "--profile=dist", "--locked", "-p", "courant-server"];

/// Returns the broker that `COURANT_BIN` names, or else builds the one for packages.
pub(crate) fn packaged_binary(root: &Path) -> Result<PathBuf> {
    named_binary().map_or_else(|| built(cargo(root).args(FOR_PACKAGES), "courant"), Ok)
}

/// Returns the broker that `COURANT_BIN` names, or else builds the one that the tests use.
pub(crate) fn dev_binary(root: &Path) -> Result<PathBuf> {
    named_binary().map_or_else(|| test_binary(root, "courant"), Ok)
}

fn named_binary() -> Option<PathBuf> {
    std::env::var_os("COURANT_BIN").map(PathBuf::from)
}

/// Like [`built`], but does not repeat a command. Even with nothing to do, Cargo would wait for
/// any other build in the same directory.
fn built_once(build: &mut Command, binary: &str) -> Result<PathBuf> {
    static BUILT: Mutex<BTreeMap<String, PathBuf>> = Mutex::new(BTreeMap::new());
    let known = || BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    let key = format!("{build:?} {binary}");
    if let Some(path) = known().get(&key) {
        return Ok(path.clone());
    }
    let path = built(build, binary)?;
    known().insert(key, path.clone());
    Ok(path)
}

/// Runs a build of cargo for this program and says where it is.
pub(crate) fn built(build: &mut Command, binary: &str) -> Result<PathBuf> {
    for artifact in artifacts(build.args(["--bin", binary]))? {
        let is_it = artifact["target"]["name"] == binary;
        if let (true, Some(path)) = (is_it, artifact["executable"].as_str()) {
            return Ok(PathBuf::from(path));
        }
    }
    bail!("cargo built but named no executable `{binary}`")
}

/// Runs a build of cargo and returns what it says of each artifact.
pub(crate) fn artifacts(build: &mut Command) -> Result<Vec<Value>> {
    build.arg("--message-format=json-render-diagnostics");
    eprintln!("$ {}", shown(build));
    let messages = output(build)?;
    Ok(messages.lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
}

/// Does `work` for all items, so many at a time. Prints errors and returns the items that failed.
pub(crate) fn at_once<T: Sync>(
    threads: usize,
    items: &[T],
    work: impl Fn(&T) -> Result<()> + Sync,
) -> Vec<&T> {
    let (next, failed) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
                    if let Err(error) = work(item) {
                        eprintln!("{error:#}");
                        failed.lock().unwrap_or_else(PoisonError::into_inner).push(item);
                    }
                }
            });
        }
    });
    failed.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Returns true if a program of that name is on the PATH.
pub(crate) fn is_installed(program: &str) -> bool {
    let Some(path) = std::env::var_os("PATH") else { return false };
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

/// Returns true if we may make namespaces: as root, but not in every container.
pub(crate) fn may_unshare() -> bool {
    succeeds(Command::new("unshare").args(["--mount", "--net", "--pid", "--fork", "true"]))
}

fn shown(command: &Command) -> String {
    let program = Path::new(command.get_program());
    let program = program.file_name().unwrap_or(program.as_os_str());
    let words = std::iter::once(program).chain(command.get_args());
    words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ")
}
