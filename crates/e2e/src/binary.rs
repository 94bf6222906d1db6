//! Finds the `courant` binary under test. A missing binary is an error, never a skipped test.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

/// The environment variable that selects another binary, such as the release build.
pub const VARIABLE: &str = "COURANT_BIN";

/// The environment variable that selects another dev build with the `testing` feature.
pub const TESTING_VARIABLE: &str = "COURANT_TESTING_BIN";

/// Cargo sets this variable for the tests of `courant-server`, after it has rebuilt the binary.
const CARGO_VARIABLE: &str = "CARGO_BIN_EXE_courant";

/// Returns the binary under test: the one that [`VARIABLE`] names, or else Cargo's dev build.
pub fn path() -> Result<PathBuf> {
    find(VARIABLE)
}

/// Returns a binary with fail points and a settable clock: the one that [`TESTING_VARIABLE`] names,
/// or else Cargo's dev build.
pub fn testing() -> Result<PathBuf> {
    find(TESTING_VARIABLE)
}

fn find(variable: &str) -> Result<PathBuf> {
    for name in [variable, CARGO_VARIABLE] {
        let Some(path) = std::env::var_os(name).map(PathBuf::from) else { continue };
        if !path.is_file() {
            bail!("{name} names {}, which does not exist", path.display());
        }
        return Ok(path);
    }
    bail!("cannot find the binary to test: use `cargo test` or `cargo xtask`, or set {variable}")
}

/// Returns the root of the workspace.
pub fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .map_or_else(PathBuf::new, PathBuf::from)
}
