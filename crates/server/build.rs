//! Passes the version and its commit to the compiler, and decides whether the test hooks exist.
//!
//! `COURANT_COMMIT` names the commit for a build outside a clone, such as that of the image.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=COURANT_COMMIT");
    let named = std::env::var("COURANT_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = named.or_else(checked_out).map_or_default(|it| format!(" ({it:.8})"));
    println!("cargo::rustc-env=VERSION_WITH_COMMIT={}{commit}", env!("CARGO_PKG_VERSION"));
    println!("cargo::rustc-check-cfg=cfg(test_hooks)");
    // A plain `cargo build --release` also has the feature, from `crates/test-features`.
    let is_dev = std::env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    if is_dev && cfg!(feature = "testing") {
        println!("cargo::rustc-cfg=test_hooks");
    }
}

fn checked_out() -> Option<String> {
    // An unpacked archive can be inside another project's repository.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    let directory = git(&["rev-parse", "--absolute-git-dir"])?;
    for file in ["HEAD", "logs/HEAD"].map(|name| Path::new(&directory).join(name)) {
        // Cargo would take a missing file for a changed one.
        if file.exists() {
            println!("cargo::rerun-if-changed={}", file.display());
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
