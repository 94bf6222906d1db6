//! Measures a broker that keeps its WAL in a database: its throughput, its recovery time, and the
//! size of the database after a long load. The servers have their default settings, and sync every
//! commit.

mod baseline;
mod size;

use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use indicatif::ProgressBar;
use serde_json::Value;

use super::process::output;
use super::{DbServer, Kind};
use crate::binary;
use crate::client::Client;
use crate::figures::Figures;
use crate::traffic::Publisher;

/// Courant has to be this many times as fast as a plain `SKIP LOCKED` queue.
const SPEEDUP_MIN: f64 = 5.0;

/// The limit for the recovery of a million records.
const RECOVERY_SECONDS_MAX: f64 = 5.0;

/// A million larger messages would cause a snapshot, which shortens recovery.
const RECOVERY_BODY_BYTES: usize = 128;
/// So would smaller segments.
const RECOVERY_SEGMENT_BYTES: u64 = 1 << 30;

/// The parts of the benchmark.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// The databases to measure [default: all that are installed]
    #[arg(long, value_enum, value_delimiter = ',')]
    pub databases: Vec<Kind>,
    /// The duration of each throughput round, or 0 to skip them
    #[arg(long, default_value_t = 3)]
    pub seconds: u32,
    /// Unconfirmed messages in the throughput rounds
    #[arg(long, default_value_t = 1000)]
    pub window: u32,
    /// The records to recover, or 0 to skip that
    #[arg(long, default_value_t = 1_000_000)]
    pub records: u64,
    /// Only measure the size of the databases, after loading all of them at once for this long
    #[arg(long)]
    pub minutes: Option<u32>,
    /// Messages per second and database, with --minutes
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1000..))]
    pub rate: u32,
}

/// Runs the benchmark.
pub fn run(plan: &Plan, progress: &ProgressBar) -> Result<Figures> {
    let kinds = if plan.databases.is_empty() { Kind::installed() } else { plan.databases.clone() };
    let mut figures = Figures::default();
    if let Some(minutes) = plan.minutes {
        size::run(&kinds, minutes, plan.rate, progress, &mut figures)?;
    } else {
        progress.set_length(kinds.len() as u64);
        for kind in kinds {
            let server = DbServer::start(kind)?;
            if plan.seconds > 0 {
                throughput(plan, &server, &mut figures).with_context(|| kind.to_string())?;
            }
            if plan.records > 0 {
                recovery(plan.records, &server, &mut figures).with_context(|| kind.to_string())?;
            }
            progress.inc(1);
        }
    }
    progress.finish_and_clear();
    Ok(figures)
}

/// Returns the goal in confirmed messages per second.
fn goal(kind: Kind) -> f64 {
    match kind {
        Kind::Sqlite => 150_000.0,
        Kind::Postgres => 100_000.0,
        Kind::Mariadb | Kind::Mysql => 30_000.0,
        Kind::Turso => 20_000.0,
    }
}

/// Runs `courant bench durable`, in which every message is confirmed, delivered and acked.
fn throughput(plan: &Plan, server: &DbServer, figures: &mut Figures) -> Result<()> {
    let (kind, broker) = (server.kind(), server.database()?.launch()?.start()?);
    let mut bench = Command::new(binary::path()?);
    bench.args(["bench", "durable", "--json", "--size=256", "--rounds=3"]);
    bench.args([format!("--seconds={}", plan.seconds), format!("--window={}", plan.window)]);
    let report = output(bench.arg(format!("--addr={}", broker.address()?)))?;
    broker.stop()?;
    let report: Value = serde_json::from_str(&report)?;
    let rounds = report["loads"][0]["rounds"].as_array().context("the report has no rounds")?;
    let median = |field: &str| {
        let mut rates: Vec<_> = rounds.iter().filter_map(|round| round[field].as_f64()).collect();
        rates.sort_by(f64::total_cmp);
        rates.get(rates.len() / 2).copied().with_context(|| format!("the report has no {field}"))
    };
    figures.goal(format!("{kind}: confirmed"), median("confirmed_per_second")?, "/s", goal(kind));
    let acked = median("per_second")?;
    figures.add(format!("{kind}: published, delivered, acked"), acked, "/s", None);
    if kind == Kind::Postgres {
        let plain = baseline::best_rate(server, 1, plan.seconds)?;
        figures.add("SKIP LOCKED queue", plain, "/s", None);
        figures.goal("Courant compared with it".to_owned(), acked / plain, "x", SPEEDUP_MIN);
        let batched = baseline::best_rate(server, 100, plan.seconds)?;
        figures.add("SKIP LOCKED queue, batches of 100", batched, "/s", None);
        figures.add("Courant compared with it", acked / batched, "x", None);
    }
    Ok(())
}

/// Measures the time until a broker is ready after `kill -9`, without the wait for the lease.
fn recovery(records: u64, server: &DbServer, figures: &mut Figures) -> Result<()> {
    let (kind, database) = (server.kind(), server.database()?);
    let broker = database.launch()?.segments(RECOVERY_SEGMENT_BYTES).start()?;
    Client::connect(broker.address()?)?.line("DECLARE queue:backlog")?;
    let mut publisher = Publisher::new(broker.address()?, "queue:backlog", RECOVERY_BODY_BYTES)?;
    publish(&mut publisher, records)?;
    broker.kill()?;
    database.clear_owner()?;
    let started = Instant::now();
    let broker = database.launch()?.start()?;
    let seconds = started.elapsed().as_secs_f64();
    let log = broker.stop()?.stderr;
    let logged = |name: &str| {
        let value = log.split_whitespace().find_map(|word| word.strip_prefix(name)?.parse().ok());
        value.with_context(|| format!("the log has no {name}\n{log}"))
    };
    let (replayed, ready): (u32, u32) = (logged("records=")?, logged("ready=")?);
    ensure!(u64::from(ready) == records, "recovered {ready} of {records} messages");
    figures.count(format!("{kind}: records after the snapshot"), replayed.into(), None);
    // If a snapshot has left fewer than a million records, the limit shrinks, down to a second.
    let limit = (RECOVERY_SECONDS_MAX * f64::from(replayed) / 1e6).max(1.0);
    figures.add(format!("{kind}: recovery"), seconds, "s", Some(limit));
    Ok(())
}

/// Publishes messages, and waits until all are confirmed.
pub(super) fn publish(publisher: &mut Publisher, count: u64) -> Result<()> {
    let mut rejected = None;
    publisher.publish(count, &mut |_, answer| rejected = answer.err().or(rejected.take()))?;
    publisher.finish(&mut |_, answer| rejected = answer.err().or(rejected.take()))?;
    ensure!(rejected.is_none(), "a message was rejected: {rejected:?}");
    Ok(())
}
