//! `cargo xtask external`: the checks that need tools besides Rust. Each installs what it needs.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::process::{self, Outcome};
use crate::steps::Step;
use crate::{campaigns, clients, counts, dashboard, openapi, packages, proto, sdk, sql, tools};

/// The command for the end-to-end tests that need curl or OpenSSL.
const IGNORED_TESTS: [&str; 7] =
    ["test", "--locked", "--workspace", "--test", "it", "--", "--ignored"];

pub(crate) const STEPS: &[Step] = &[
    Step {
        name: "packages",
        about: "the system packages and the SDKs' tools, so that other steps can overlap",
        run: |root| {
            packages::install()?;
            packages::install_these(counts::PACKAGES)?;
            proto::grpcurl(root)?;
            sql::install(root)?;
            sdk::install(root).map(process::passed)
        },
    },
    Step {
        name: "tests",
        about: "the tests in tests/external, and those that `cargo test` ignores",
        run: |root| {
            // Many of them start database servers or a browser.
            let outcome = tests(root, process::cargo(root).env("RUST_TEST_THREADS", "3"));
            let ignored = process::run(process::cargo(root).args(IGNORED_TESTS));
            outcome.and_then(|outcome| ignored.map(|()| outcome))
        },
    },
    Step { name: "openapi", about: "the HTTP API against its specification", run: openapi::check },
    Step { name: "clients", about: "third-party AMQP and MQTT clients", run: clients::check },
    Step {
        name: "dashboard",
        about: "its lints, and its built files",
        run: dashboard::check_sources,
    },
    Step {
        name: "browser",
        about: "every page of the dashboard in Chromium",
        run: dashboard::test_in_browser,
    },
    Step {
        name: "sdk",
        about: "the SDKs: lints, unit tests and packages",
        run: |root| sdk::check(root, &["lint", "test", "package"]),
    },
    Step {
        name: "scenarios",
        about: "the SDKs against a broker that fails",
        run: |root| sdk::check(root, &["scenarios"]),
    },
    Step {
        name: "cluster",
        about: "a short fault campaign on clusters",
        run: |_| campaigns::check_cluster(),
    },
    Step {
        name: "counts",
        about: "instructions per message in the codecs and the engine",
        run: |_| counts::check(counts::Paths::WithoutBroker),
    },
];

/// Runs the `external` test targets with the given Cargo command.
pub(super) fn tests(root: &Path, cargo: &mut Command) -> Result<Outcome> {
    packages::install()?;
    tools::otlp(root)?;
    proto::install(root)?;
    super::webhooks::install(root)?;
    sql::install(root)?;
    cargo.args(["test", "--locked", "--workspace", "--no-fail-fast", "--test", "external"]);
    let has_fuse = std::fs::File::options().read(true).write(true).open("/dev/fuse").is_ok();
    if has_fuse && process::may_unshare() {
        return process::run(cargo).map(process::passed);
    }
    process::run(cargo.args(["--", "--skip", "fuse::", "--skip", "namespace::"]))?;
    Ok(Outcome::PassedWith(
        "the FUSE and network namespace tests were NOT run: they need root and /dev/fuse".into(),
    ))
}
