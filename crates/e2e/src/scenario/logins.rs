//! Measures what a fleet of stored users costs: its import, a start, and its logins.
//!
//! The devices `d0`, `d1` and so on have tokens, and the users `p0`, `p1` and so on have argon2
//! passwords. All of them connect over MQTT.

use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use courant_wire::mqtt::{Version, reason};
use indicatif::ProgressBar;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::broker::site::{PASSWORD, all_on, user};
use crate::cli;
use crate::cluster::{Cluster, Node};
use crate::figures::Figures;
use crate::mqtt::{Hello, Mqtt};
use crate::stamp::hex;

/// The memory that 100,000 users may add to a start. This is the goal of 100 MiB plus 10%, because
/// the allocator's share varies by several MiB between starts.
pub const ADDED_BYTES_MAX: u64 = 110 << 20;

/// The configured user who imports the others.
const ROOT: &str = "root";
/// The stored administrator, whose password has an argon2 hash.
const OPERATOR: &str = "operator";
/// The number of devices that log in at a time.
const CLIENTS: usize = 32;
/// The limit on a cluster's CPU time for all logins. The goal is 20 s, and 10% more still meets it.
const CPU_MAX: Duration = Duration::from_secs(22);
/// The limit with `--relative-cpu`, as a multiple of a standalone broker's CPU time.
const CPU_RATIO_MAX: u32 = 3;

/// The size of the fleet. The limits are meant for the defaults.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// Devices that log in with a token
    #[arg(long, default_value_t = 100_000)]
    pub devices: usize,
    /// Users that log in with a password, all at once
    #[arg(long, default_value_t = 900)]
    pub passwords: usize,
    /// Compare the cluster's CPU time with a standalone broker's instead of a fixed limit
    #[arg(long)]
    pub relative_cpu: bool,
}

/// Measures a standalone broker, and then a cluster of three nodes.
pub fn run(plan: &Plan, folder: &Path, progress: &ProgressBar) -> Result<Figures> {
    let (mut figures, devices) = (Figures::default(), folder.join("devices"));
    let device = |nth| {
        let hashes = [hex(&Sha256::digest(format!("t{nth}")))];
        json!({"name": format!("d{nth}"), "token_hashes": hashes, "roles": ["device"]}).to_string()
    };
    std::fs::write(&devices, (0..plan.devices).map(device).collect::<Vec<_>>().join("\n"))?;

    let mut standalone = Cluster::new(1);
    let node = &mut standalone[0];
    node.peers.clear();
    configure(node);
    node.start()?;
    measure_starts(node, &devices, &mut figures)?;
    let alone = log_in_all(&[&*node], plan.devices, progress)?;
    figures.time("CPU time of a standalone broker for token logins", alone, None);
    measure_passwords(node, plan.passwords, folder, &mut figures)?;
    drop(standalone);

    let mut cluster = Cluster::launched(3, configure);
    let took = import(&cluster[0], &devices)?;
    figures.time("import into a cluster", took, Some(Duration::from_secs(30)));
    cluster.kill_leader();
    let nodes: Vec<_> = cluster.running().into_iter().map(|index| &cluster[index]).collect();
    let start = Instant::now();
    let used = log_in_all(&nodes, plan.devices, progress)?;
    figures.time("token logins after a failover", start.elapsed(), None);
    let limit = if plan.relative_cpu { CPU_RATIO_MAX * alone } else { CPU_MAX };
    figures.time("CPU time of both nodes for these logins", used, Some(limit));
    Ok(figures)
}

fn configure(node: &mut Node) {
    let device = "[[roles]]\nname = 'device'\nnamespace = '/'\npublish = ['d.%u.#']\n";
    node.configuration = user(ROOT, &all_on("'#', '$mqtt/*.#'")) + device;
    node.user = Some(ROOT.to_owned());
}

/// Imports a file of users, and returns how long that took.
fn import(node: &Node, file: &Path) -> Result<Duration> {
    let (file, start) = (file.to_string_lossy(), Instant::now());
    let arguments = ["user", "import", &file, "--user", ROOT, "--password", PASSWORD];
    cli::run(node.addresses.native, &arguments)?.success()?;
    Ok(start.elapsed())
}

/// Connects over MQTT, and returns the reason code.
fn log_in(address: SocketAddr, user: &str, secret: &str) -> Result<u8> {
    let hello = Hello { id: user, is_clean: true, will: None, expiry_s: 0 };
    Ok(Mqtt::raw(address, Version::V5)?.log_in(&hello, user, secret)?.0)
}

/// Compares a start after `kill -9` before and after the import.
fn measure_starts(node: &mut Node, devices: &Path, figures: &mut Figures) -> Result<()> {
    let restart = |node: &mut Node| {
        node.kill();
        let start = Instant::now();
        node.start()?;
        anyhow::Ok((start.elapsed(), node.peak_resident_bytes()?))
    };
    let before = restart(node)?;
    figures.time("import", import(node, devices)?, Some(Duration::from_secs(30)));
    let after = restart(node)?;
    ensure!(log_in(node.addresses.mqtt, "d0", "t0")? == 0, "the first device cannot log in");
    let (time, bytes) = (after.0.saturating_sub(before.0), after.1.saturating_sub(before.1));
    figures.time("time added to a start", time, Some(Duration::from_secs(2)));
    figures.bytes("peak memory added to a start", bytes, Some(ADDED_BYTES_MAX));
    Ok(())
}

/// Times the first login of an administrator over HTTP, while `count` argon2 logins wait.
fn measure_passwords(
    node: &Node,
    count: usize,
    folder: &Path,
    figures: &mut Figures,
) -> Result<()> {
    let hash = cli::run_with(node.addresses.native, &["user", "hash"], PASSWORD.as_bytes())?;
    let (hash, file) = (hash.success()?, folder.join("passwords"));
    let line = |name: &str, role| {
        json!({"name": name, "password_hash": hash.trim(), "roles": [role]}).to_string() + "\n"
    };
    let users: String = (0..count).map(|nth| line(&format!("p{nth}"), "device")).collect();
    std::fs::write(&file, users + &line(OPERATOR, "admin"))?;
    import(node, &file)?;
    let address = node.addresses.mqtt;
    let (took, codes) = thread::scope(|threads| {
        let spawn = |nth| threads.spawn(move || log_in(address, &format!("p{nth}"), PASSWORD));
        let logins: Vec<_> = (0..count).map(spawn).collect();
        thread::sleep(Duration::from_millis(500));
        let start = Instant::now();
        let status = node.addresses.http(OPERATOR)?.call("GET /v1/users/p0", "")?.status;
        let took = start.elapsed();
        ensure!(status == 200, "the administrator got status {status}");
        ensure!(logins.iter().any(|it| !it.is_finished()), "the other logins were already done");
        let codes = logins.into_iter().map(|it| it.join().map_err(|_| anyhow!("a panic"))?);
        anyhow::Ok((took, codes.collect::<Result<Vec<_>>>()?))
    })?;
    figures.time("administrator's login during argon2 logins", took, Some(Duration::from_secs(1)));
    let failed = codes.into_iter().filter(|it| *it != 0);
    let (unavailable, denied): (Vec<_>, Vec<_>) = failed.partition(|it| *it == reason::UNAVAILABLE);
    figures.count("argon2 logins told to try again", unavailable.len() as u64, None);
    figures.count("argon2 logins denied", denied.len() as u64, Some(0));
    Ok(())
}

/// Logs each device in at one of the nodes. Returns the CPU time that all nodes have used for that.
fn log_in_all(nodes: &[&Node], devices: usize, progress: &ProgressBar) -> Result<Duration> {
    let addresses: Vec<_> = nodes.iter().map(|it| it.addresses.mqtt).collect();
    let cpu = || nodes.iter().map(|it| it.cpu_time()).sum::<Result<Duration>>();
    let connect_share = |first| {
        for nth in (first..devices).step_by(CLIENTS) {
            let address = addresses[nth % addresses.len()];
            let code = log_in(address, &format!("d{nth}"), &format!("t{nth}"))?;
            ensure!(code == 0, "device d{nth} got reason code {code:#x}");
            progress.inc(1);
        }
        Ok(())
    };
    progress.set_length(devices as u64);
    progress.reset();
    let before = cpu()?;
    thread::scope(|threads| {
        let clients: Vec<_> =
            (0..CLIENTS).map(|first| threads.spawn(move || connect_share(first))).collect();
        clients.into_iter().try_for_each(|it| it.join().map_err(|_| anyhow!("a panic"))?)
    })?;
    Ok(cpu()?.saturating_sub(before))
}
