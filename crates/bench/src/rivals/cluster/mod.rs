//! Compares clusters of three nodes on loopback. See `docs/operations/feature-costs.md`.
//!
//! Only one cluster runs at a time. A cluster can take half a minute to form, so it is started once
//! for all of its rounds, and each round uses a new queue.

mod nats;
mod nodes;
mod own;
mod rabbitmq;
pub mod shards;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use courant_load::Mark;
use courant_load::answered::{AnsweredLoad, AnsweredRun};
use courant_load::figure::float;

use self::nodes::Nodes;
use crate::rivals::amqp::RABBITMQ;
use crate::rivals::comparison::{Comparison, Measure};
use crate::rivals::own::durable_load;
use crate::rivals::peer::PEERS;
use crate::rivals::protocol::NATS;
use crate::rivals::server::binary;

/// The names of the other brokers whose clusters can be measured.
pub const RIVALS: [&str; 2] = [NATS.name, RABBITMQ.name];

const LOADED: &str = "3 nodes, 256 B";
const IDLE: &str = "3 nodes, idle";

const CONFIRMED: Measure = rate("confirmed");
const DELIVERED: Measure = rate("delivered");
const PER_CPU_SECOND: Measure = rate("deliveries per CPU second, all nodes");
const BUSIEST: Measure = cost("CPU time of the busiest node", "µs/msg");
const IDLE_CPU: Measure = cost("CPU use of the busiest node", "% of a core");

const fn rate(name: &'static str) -> Measure {
    Measure { name, unit: "msg/s", decimals: 0, more_is_better: true }
}

const fn cost(name: &'static str, unit: &'static str) -> Measure {
    Measure { name, unit, decimals: 2, more_is_better: false }
}

/// A column of the results: a broker, and the way in which clients connect to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Column {
    Binary,
    BinaryAtFollower,
    Amqp,
    Nats,
    Rabbitmq,
}

impl Column {
    const OWN: [Column; 3] = [Column::Binary, Column::BinaryAtFollower, Column::Amqp];

    fn name(self) -> &'static str {
        match self {
            Column::Binary => "courant binary",
            Column::BinaryAtFollower => "courant binary, follower",
            Column::Amqp => "courant amqp",
            Column::Nats => NATS.name,
            Column::Rabbitmq => RABBITMQ.name,
        }
    }
}

/// A running cluster. Its processes are killed on drop.
trait Cluster {
    /// Returns its processes.
    fn nodes(&self) -> &Nodes;

    /// Runs the load on a new queue, and calls `mark` when the load begins and when it ends.
    fn run(&mut self, column: Column, load: &AnsweredLoad, mark: Mark<'_>) -> Result<AnsweredRun>;
}

/// The parameters of a comparison.
#[derive(Debug, Clone, Copy)]
pub struct Plan<'a> {
    /// The duration of each load, and of the idle measurement.
    pub time: Duration,
    /// The number of times that each load runs.
    pub rounds: usize,
    /// The other brokers to measure, from [`RIVALS`].
    pub rivals: &'a [&'a str],
    /// The parent of the data directories.
    pub directory: &'a Path,
}

/// The results of a comparison.
#[derive(Debug)]
pub struct Outcome {
    /// The figures, and a remark for each measurement that failed.
    pub comparison: Comparison,
    /// Whether a measurement of Courant failed.
    pub has_own_failed: bool,
}

/// Measures Courant's cluster, and then those of the other brokers.
pub fn compare(plan: &Plan<'_>) -> Result<Outcome> {
    for name in plan.rivals {
        ensure!(RIVALS.contains(name), "{name} has no cluster workload: use {}", RIVALS.join(","));
    }
    let version = Command::new(binary()?).arg("--version").output()?;
    let version = String::from_utf8_lossy(&version.stdout).trim().to_owned();
    let mut names = Column::OWN.map(|column| (column.name().to_owned(), version.clone())).to_vec();
    let mut rivals = Vec::new();
    for column in [Column::Nats, Column::Rabbitmq] {
        let peer = PEERS.iter().find(|peer| peer.protocol.name == column.name());
        let peer = peer.context("a broker is missing from the list of peers")?;
        let version = if !plan.rivals.contains(&column.name()) {
            "NOT measured: not asked for".to_owned()
        } else if peer.is_installed() {
            rivals.push(column);
            peer.version().unwrap_or_else(|error| format!("unknown: {error:#}"))
        } else {
            "NOT measured: not installed".to_owned()
        };
        names.push((column.name().to_owned(), version));
    }
    let mut outcome = Outcome { comparison: Comparison::new(names), has_own_failed: false };
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = load.split(' ').next().unwrap_or_default();
    outcome.comparison.remark(format!("load average at the start: {load}"));
    outcome.measure_cluster(plan, Column::Binary, &Column::OWN);
    for column in rivals {
        outcome.measure_cluster(plan, column, &[column]);
    }
    outcome.remark_ratio(Column::Binary, Column::Nats);
    outcome.remark_ratio(Column::Amqp, Column::Rabbitmq);
    outcome.remark_ratio(Column::BinaryAtFollower, Column::Binary);
    Ok(outcome)
}

fn start(column: Column, directory: &Path) -> Result<Box<dyn Cluster>> {
    Ok(match column {
        Column::Nats => Box::new(nats::Nats::start(directory)?),
        Column::Rabbitmq => Box::new(rabbitmq::Rabbitmq::start(directory)?),
        _ => Box::new(own::Own::start(directory)?),
    })
}

impl Outcome {
    /// Starts the cluster of the `first` column, and runs all rounds of `columns` on it.
    fn measure_cluster(&mut self, plan: &Plan<'_>, first: Column, columns: &[Column]) {
        let mut cluster = match start(first, plan.directory) {
            Ok(cluster) => cluster,
            Err(error) => return self.remark_failure(first, "start", &error),
        };
        if let Err(error) = self.measure_idle(cluster.nodes(), first, plan.time) {
            self.remark_failure(first, "idle", &error);
        }
        for round in 0..plan.rounds {
            for &column in columns {
                if let Err(error) = self.measure_load(cluster.as_mut(), column, plan.time) {
                    self.remark_failure(column, &format!("round {round}"), &error);
                }
            }
        }
    }

    fn measure_idle(&mut self, nodes: &Nodes, column: Column, time: Duration) -> Result<()> {
        nodes.wait_until_quiet()?;
        self.comparison.add(column as usize, IDLE, IDLE_CPU, nodes.highest_cpu_use(time)? * 100.0);
        Ok(())
    }

    fn measure_load(
        &mut self,
        cluster: &mut dyn Cluster,
        column: Column,
        time: Duration,
    ) -> Result<()> {
        cluster.nodes().wait_until_quiet()?;
        let (gauge, mut readings) = (cluster.nodes().gauge(), Vec::new());
        let run = cluster.run(column, &durable_load(time), &mut || {
            readings.push(gauge.read()?);
            Ok(())
        })?;
        let [before, after] = &readings[..] else {
            bail!("the load took {} CPU readings instead of 2", readings.len())
        };
        let (spent, messages) = (after.cpu_ns_since(before), float(run.ran.messages));
        let busiest = spent.iter().copied().max().unwrap_or_default();
        for (measure, value) in [
            (CONFIRMED, messages / run.published_seconds),
            (DELIVERED, messages / run.ran.seconds),
            (PER_CPU_SECOND, messages / float(spent.iter().sum()) * 1e9),
            (BUSIEST, float(busiest) / messages / 1e3),
        ] {
            self.comparison.add(column as usize, LOADED, measure, value);
        }
        Ok(())
    }

    fn remark_failure(&mut self, column: Column, stage: &str, error: &anyhow::Error) {
        self.has_own_failed |= Column::OWN.contains(&column);
        self.comparison.remark(format!("NOT measured: {}, {stage}: {error:#}", column.name()));
    }

    /// Adds a line that compares two columns, if both were measured.
    fn remark_ratio(&mut self, column: Column, baseline: Column) {
        let ratio = |measure| {
            let median = |of: Column| self.comparison.median(of as usize, LOADED, measure);
            Some(median(column)? / median(baseline)?)
        };
        if let Some((rate, per_cpu)) = ratio(DELIVERED).zip(ratio(PER_CPU_SECOND)) {
            let (column, baseline) = (column.name(), baseline.name());
            self.comparison.remark(format!(
                "{column} ÷ {baseline}: {rate:.2}× delivered, {per_cpu:.2}× per CPU second"
            ));
        }
    }
}
