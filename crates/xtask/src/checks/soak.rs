//! `cargo xtask soak`: the slow checks. They test the release binary, or the one in `COURANT_BIN`.

use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use anyhow::Result;

use super::{containers, external, platforms, sim, upgrade};
use crate::process::{self, Outcome, passed};
use crate::steps::{Lane, Step};
use crate::{campaigns, clients, counts, dashboard, debian, fuzz, package, packages, sql};

pub(crate) const LANES: &[Lane] = &[
    // `resuming` and `sql` are long, but mostly wait for elections and leases.
    Lane {
        steps: &["resuming", "sql", "package", "fuzz", "arm64", "debian", "containers"],
        niceness: 4,
    },
    // These steps only compute, so they use the CPU time that the others spend waiting.
    Lane { steps: &["macos", "doc", "counts", "builds"], niceness: 19 },
    Lane { steps: &["sim", "sim-bugs"], niceness: 19 },
];

const TEST: &[&str] = &["test", "--locked", "--workspace", "--no-fail-fast"];

// The longest tests have a step of their own. These are parts of their names.
const RESUMING: &[&str] = &[
    "cluster::resuming::amqp_clients_",
    "cluster::resuming::http::clients_",
    "cluster::resuming::mqtt::messages_",
    "cluster::resuming::rpc_clients_",
    "cluster::resuming::transactions::",
];

pub(crate) const PHASES: &[&[Step]] = &[OVERLAPPING, TIMED];

/// The steps that share the machine.
const OVERLAPPING: &[Step] = &[
    Step {
        name: "packages",
        about: "the system packages of the steps that run in lanes",
        run: install,
    },
    Step {
        name: "release",
        about: "the release build and the programs that test it",
        run: build_programs,
    },
    Step { name: "macos", about: "cargo check for macOS", run: platforms::macos },
    Step { name: "doc", about: "rustdoc, without warnings", run: doc },
    Step {
        name: "counts",
        about: "instructions per message, also through the broker",
        run: |_| counts::check(counts::Paths::All),
    },
    Step {
        name: "builds",
        about: "the programs of the steps `fuzz` and `arm64`",
        run: |root| {
            fuzz::build(root)?;
            platforms::build_arm64(root).map(|_| Outcome::Passed)
        },
    },
    Step { name: "sim", about: "new seeds in the simulator", run: |root| sim::soak(root, seed()) },
    Step { name: "sim-bugs", about: "the simulator finds past bugs", run: sim::find_bugs },
    Step {
        name: "resuming",
        about: "clients that never reconnect while the leaders of 1 and 6 shards change",
        run: |root| named_tests(root, RESUMING),
    },
    Step { name: "sql", about: "the storage and outbox campaigns on databases", run: sql::soak },
    Step { name: "package", about: "cargo package and cargo install", run: package::check },
    Step { name: "fuzz", about: "every fuzz target, for a few seconds", run: |_| fuzz::check() },
    Step { name: "arm64", about: "the quick start on emulated arm64", run: platforms::arm64 },
    Step {
        name: "tests",
        about: "all other tests at full size, with a new seed",
        run: other_tests,
    },
    Step {
        name: "external",
        about: "the external tests at full size, with a new seed",
        run: |root| {
            sql::install_all(root)?;
            external::tests(root, &mut cargo_at_full_size(root)?)
        },
    },
    // The mount namespaces of these two steps would keep the FUSE mounts of `external` busy.
    Step { name: "debian", about: "the Debian package on a fresh system", run: debian::check },
    Step { name: "containers", about: "the image, Compose file and chart", run: containers::check },
    Step { name: "ansible", about: "users and permissions with Ansible", run: clients::ansible },
    Step { name: "dashboard", about: "every page in all four layouts", run: dashboard::soak },
    Step {
        name: "fulldisk",
        about: "a small disk that is filled and drained",
        run: |_| campaign("fulldisk --cycles 3"),
    },
    Step {
        name: "abuse",
        about: "stalled consumers under a memory limit",
        run: |_| {
            campaign(
                "abuse --seconds 3 --any-latency --backlog-mib 256 --stalled 50 --never-acking 50",
            )
        },
    },
    Step {
        name: "outages",
        about: "the client library while the broker fails",
        run: |_| campaign("outages --seconds 15"),
    },
    Step {
        name: "scale",
        about: "many queues, bindings, topics and connections",
        run: |_| {
            campaign(
                "scale --any-time --queues 10000 --bindings 10000 --messages 50000 \
                 --connections 2000 --busy-queues 5000 --topics 20000",
            )
        },
    },
    Step {
        name: "cluster-bugs",
        about: "the campaign's checker finds injected bugs",
        run: |_| campaign("cluster-bugs --seed 1"),
    },
];

/// The campaigns with tight time limits, which run alone.
const TIMED: &[Step] = &[
    Step { name: "sdk", about: "workers during a one-minute alarm", run: crate::sdk::soak },
    Step {
        name: "backlog",
        about: "memory, disk and recovery time of a long backlog",
        run: |_| campaign("backlog --messages 500000"),
    },
    Step {
        name: "lookups",
        about: "status, cancel and result beside a million messages",
        run: |_| campaign("lookups"),
    },
    Step {
        name: "waiting",
        about: "10 million messages in each state, under a memory cap",
        // Scattered delays miss their goal of 2, so this limit only detects regressions.
        run: |_| campaign("waiting --scattered-factor 3.5"),
    },
    Step {
        name: "waiting-cluster",
        about: "10 million retries on three nodes, under a memory cap",
        run: |_| campaign("waiting --states retried --nodes 3 --pace 60000"),
    },
    Step {
        name: "cluster-join",
        about: "a node joins a cluster with 10 million messages",
        run: |_| campaign("cluster-join"),
    },
    Step {
        name: "cluster-resize",
        about: "a cluster with 12 shards grows from 3 nodes to 6 and shrinks to 5",
        run: |_| campaign("cluster-resize"),
    },
    Step {
        name: "cluster-upgrade",
        about: "a rolling upgrade from the latest release, with 1 and 6 shards",
        run: upgrade::check,
    },
    Step {
        name: "cluster",
        about: "200 kills, 100 partitions and disk faults on 3 and 5 nodes",
        run: |_| campaign("cluster"),
    },
    Step {
        name: "logins",
        about: "a fleet of 100,000 users",
        run: |_| campaign("logins --relative-cpu"),
    },
    Step {
        name: "cluster-shards",
        about: "60 kills, 30 partitions and disk faults on 3 and 5 nodes with 6 shards",
        run: |_| campaign("cluster --shards 6 --kills 60 --partitions 30 --others 34 --rolling 2"),
    },
    Step {
        name: "cluster-slow",
        about: "kills and network faults with an election timeout of 5 s, with 1 and 6 shards",
        run: |_| {
            let faults = "--kills 6 --partitions 4 --others 0 --stalls 0 --breaks 12 --rolling 1";
            let line = |shards| format!("cluster --election-timeout 5 --shards {shards} {faults}");
            campaign(&line(1))?.whole()?;
            campaign(&line(6))
        },
    },
];

/// Installs packages in advance, because two lanes cannot run apt-get at the same time.
fn install(root: &Path) -> Result<Outcome> {
    packages::install()?;
    sql::install_all(root)?;
    let all = [
        platforms::ARM64,
        counts::PACKAGES,
        debian::TO_PACK,
        debian::TO_CHECK,
        containers::PACKAGES,
    ];
    packages::install_these(&all.concat()).map(passed)
}

/// Builds in advance, so that no campaign waits for Cargo's lock while a lane compiles.
fn build_programs(root: &Path) -> Result<Outcome> {
    process::shipped_binary(root)?;
    process::run(process::cargo(root).args(TEST).arg("--no-run"))?;
    process::run(process::cargo(root).args(TEST).args(["--no-run", "--test", "external"]))?;
    sim::release(root)?;
    process::test_binary(root, "courant")?;
    process::test_binary(root, "campaign").map(|_| Outcome::Passed)
}

/// Prints and returns the seed of this soak.
fn seed() -> &'static str {
    static SEED: LazyLock<String> = LazyLock::new(|| {
        let new_seed = || (RandomState::new().hash_one(0) >> 16).to_string();
        std::env::var("SOAK_SEED").unwrap_or_else(|_| new_seed())
    });
    eprintln!("SOAK_SEED={}", *SEED);
    &SEED
}

/// Returns a Cargo command whose tests run at full size against the release binary.
fn cargo_at_full_size(root: &Path) -> Result<Command> {
    let (mut cargo, seed) = (process::cargo(root), seed());
    cargo.env("SOAK_SEED", seed).env("PROPTEST_RNG_SEED", seed);
    // These runs check time limits, so a step runs only one test for each core.
    cargo.env("RUST_TEST_THREADS", std::thread::available_parallelism()?.to_string());
    cargo.env("COURANT_BIN", process::shipped_binary(root)?);
    Ok(cargo)
}

fn named_tests(root: &Path, names: &[&str]) -> Result<Outcome> {
    let mut cargo = cargo_at_full_size(root)?;
    process::run(cargo.args(TEST).args(["--test", "it", "--"]).args(names)).map(passed)
}

fn other_tests(root: &Path) -> Result<Outcome> {
    let skipped = RESUMING.iter().flat_map(|name| ["--skip", name]);
    let mut cargo = cargo_at_full_size(root)?;
    process::run(cargo.args(TEST).args(["--", "--include-ignored"]).args(skipped)).map(passed)
}

fn campaign(line: &str) -> Result<Outcome> {
    campaigns::run(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
}

fn doc(root: &Path) -> Result<Outcome> {
    let mut command = process::cargo(root);
    command.env("RUSTDOCFLAGS", "-D warnings");
    command.args(["doc", "--locked", "--workspace", "--no-deps", "--all-features"]);
    process::run(&mut command).map(passed)
}
