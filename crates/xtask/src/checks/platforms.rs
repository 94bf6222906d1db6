//! Checks the platforms that CI does not run on. It type-checks the shipped crates for macOS, and
//! runs the quick start with an arm64 binary under QEMU.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::packages::{self, Package};
use crate::process::{self, Outcome, passed};
use crate::tools;

/// The latest one from conda-forge, which is older than the project's.
const TOOLCHAIN: &[&str] =
    &["rust=1.96.0", "rust-src=1.96.0", "rust-std-aarch64-apple-darwin=1.96.0"];
/// Enables the library features that we use, and that are still unstable in [`TOOLCHAIN`].
const NEWER_FEATURES: &str = "-Zcrate-attr=feature(result_option_map_or_default) -Aunused-features";
pub(super) const ARM64: &[Package] = &[
    ("aarch64-linux-gnu-g++", "g++-aarch64-linux-gnu", "brings the C compiler and its libc"),
    ("qemu-aarch64", "qemu-user", "runs the binary"),
];

/// Replaces Apple's C compiler and archiver, and writes empty files. `cargo check` links nothing.
const NO_COMPILER: &str = r#"for word; do
    case $word in *.o | *.a) : >>"$word" ;; '-?') exit 1 ;; esac
done"#;

pub(super) fn macos(root: &Path) -> Result<Outcome> {
    let Some(mut cargo) = cargo(root)? else { return Ok(not_checked()) };
    let compiler = script(root, "no-cc", NO_COMPILER)?;
    cargo.env("CC_aarch64_apple_darwin", &compiler).env("AR_aarch64_apple_darwin", &compiler);
    cargo.env("SDKROOT", "/").env("RUSTFLAGS", format!("{NEWER_FEATURES} -D warnings"));
    process::run(cargo.args([
        "check",
        "--locked",
        "--ignore-rust-version",
        "--target",
        "aarch64-apple-darwin",
    ]))
    .map(passed)
}

/// Returns `None` if the toolchain cannot be installed.
pub(super) fn build_arm64(root: &Path) -> Result<Option<PathBuf>> {
    let Some(mut cargo) = cargo(root)? else { return Ok(None) };
    packages::install_these(ARM64)?;
    // conda-forge has no standard library of this version for the target.
    cargo.args(["build", "--locked", "--ignore-rust-version", "-Zbuild-std"]);
    cargo.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc");
    cargo.args(["--target", "aarch64-unknown-linux-gnu", "-p", "courant-server"]);
    process::built(&mut cargo, "courant").map(Some)
}

pub(super) fn arm64(root: &Path) -> Result<Outcome> {
    let Some(binary) = build_arm64(root)? else { return Ok(not_checked()) };
    let emulate = r#"exec qemu-aarch64 -L /usr/aarch64-linux-gnu "$ARM64_BINARY" "$@""#;
    let mut quick_start = Command::new(root.join("packaging/checks/quickstart.sh"));
    quick_start.arg(script(root, "courant", emulate)?).arg(process::shipped_binary(root)?);
    process::run(quick_start.env("ARM64_BINARY", binary)).map(passed)
}

fn not_checked() -> Outcome {
    Outcome::PassedWith("it was NOT checked: its toolchain comes through micromamba".into())
}

fn cargo(root: &Path) -> Result<Option<Command>> {
    let Some(programs) = tools::conda(root, "rust", TOOLCHAIN)? else { return Ok(None) };
    let mut cargo = Command::new(programs.join("cargo"));
    cargo.current_dir(root).env("RUSTC", programs.join("rustc"));
    cargo.env("CARGO_TARGET_DIR", "target/platforms").env("CARGO_INCREMENTAL", "0");
    cargo.env("RUSTC_BOOTSTRAP", "1").env("RUSTFLAGS", NEWER_FEATURES);
    cargo.env("CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER", "cc");
    Ok(Some(cargo))
}

fn script(root: &Path, name: &str, text: &str) -> Result<PathBuf> {
    let directory = root.join("target/platforms");
    std::fs::create_dir_all(&directory)?;
    let path = directory.join(name);
    std::fs::write(&path, format!("#!/bin/sh\n{text}\n"))?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755))?;
    Ok(path)
}
