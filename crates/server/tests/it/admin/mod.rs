//! Administrative operations across all interfaces.

mod openapi;
mod parity;
mod recorded;
mod typescript;

use std::path::PathBuf;

/// Returns the path of a file with recorded output of the release 6fd1313b.
fn fixture(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/admin-6fd1313b").join(name)
}

/// Returns true if the tests rewrite their fixtures. Set `COURANT_BIN` to the released binary too.
fn is_recording() -> bool {
    std::env::var_os("COURANT_RECORD").is_some()
}
