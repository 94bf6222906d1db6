//! Repeatedly kills the real broker under load on the same data directory, and uses the oracle to
//! verify its guarantees.
//!
//! Each cycle has these steps:
//!
//! 1. With [`Plan::power`], cut the power, which loses some or all unsynced data.
//! 2. Occasionally, start the broker and kill it before it is ready.
//! 3. Start the broker, publishers with windows, and consumers that acknowledge in various ways.
//! 4. After 5 to 400 ms, send SIGKILL, or let a testing build kill itself at a named step of the
//!    write path, or send SIGTERM. After SIGTERM, even unsynced acks must persist.
//! 5. Let the clients read the remaining data from their sockets and stop.
//!
//! At the end, a marker is published and every queue is drained up to it. Queues are FIFO, so a
//! queue is empty when its marker arrives, and the result does not depend on a timeout. After a
//! clean shutdown and a restart, a second marker must be the only message.
//!
//! The moment at which the broker dies depends on scheduling, so a seed reproduces the plan of a
//! campaign, but not its exact interleaving.

pub mod data_disk;
mod directory;
pub mod drain;
pub mod load;
pub mod outbox;
pub mod point;
pub mod topology;

use std::path::Path;

use anyhow::{Result, anyhow};
use indicatif::ProgressBar;

use crate::figures::Figures;
use crate::oracle::Fault;
use crate::oracle::counts::Counts;
use data_disk::SeededFault;
use directory::Directory;
use point::Points;

/// What to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// Starts under load, over all directories
    #[arg(long, visible_alias = "cuts", default_value_t = Plan::default().cycles)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub cycles: u32,
    /// Governs every random choice
    #[arg(long, default_value_t = u64::from(std::process::id()))]
    pub seed: u64,
    /// Publishers at once, in each directory
    #[arg(long, default_value_t = Plan::default().publishers)]
    pub publishers: u32,
    /// Consumers that share one queue, in each directory; four more consume alone
    #[arg(long, default_value_t = Plan::default().consumers)]
    pub consumers: u32,
    /// Data directories, and so brokers, at once
    #[arg(long, default_value_t = Plan::default().directories)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub directories: u32,
    /// One run in so many ends by SIGTERM instead of SIGKILL
    #[arg(long, default_value_t = Plan::default().stops)]
    pub stops: u32,
    /// One run in so many ends at a named step on the way to the disk; 0: none
    #[arg(long, default_value_t = Plan::default().points)]
    pub points: u32,
    /// Something wrong on purpose: power cuts must find it
    #[arg(long, value_enum)]
    pub wrong: Option<SeededFault>,
    /// Whether the power is cut after each run.
    #[arg(skip)]
    pub power: bool,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            cycles: 100,
            seed: 1,
            publishers: 3,
            consumers: 3,
            directories: 2,
            stops: 10,
            points: 3,
            power: false,
            wrong: None,
        }
    }
}

/// What came of it.
#[derive(Debug, Default)]
pub struct Outcome {
    /// All counts.
    pub counts: Counts,
    /// Named steps tried and reached.
    pub points: Points,
    /// The first faults, each with its directory.
    pub faults: Vec<(u32, Fault)>,
    /// What kept a directory from going to its end: a broker that did not start, say.
    pub failures: Vec<(u32, anyhow::Error)>,
}

impl Outcome {
    /// Returns true if everything held, and something was done.
    pub fn is_good(&self) -> bool {
        self.counts.faults() == 0 && self.failures.is_empty() && self.counts.confirmed > 0
    }

    /// Faults and failures, one to a line.
    pub fn explain(&self) -> String {
        let faults =
            self.faults.iter().map(|(directory, fault)| format!("data-{directory}: {fault}"));
        let failures =
            self.failures.iter().map(|(directory, error)| format!("data-{directory}: {error:#}"));
        faults.chain(failures).collect::<Vec<_>>().join("\n")
    }

    /// All counts; an error if anything was wrong.
    pub fn figures(&self) -> Result<Figures> {
        let mut figures = Figures::default();
        for (name, tried, reached) in self.points.rows() {
            figures.count(format!("{name}, reached of {tried}"), reached, None);
        }
        for (name, count, most) in self.counts.rows() {
            figures.count(name, count, most);
        }
        figures.time("slowest start", self.counts.ready_max, None);
        if self.is_good() {
            Ok(figures)
        } else {
            Err(anyhow!("{}\n{}", self.counts, self.explain()))
        }
    }
}

/// Runs the whole plan in sub-directories of `folder`.
pub fn run(plan: &Plan, folder: &Path, progress: &ProgressBar) -> Outcome {
    let mut outcome = Outcome::default();
    progress.set_length(u64::from(plan.cycles));
    let shares: Vec<u32> = (0..plan.directories)
        .map(|index| (plan.cycles + plan.directories - 1 - index) / plan.directories)
        .collect();
    let results: Vec<_> = std::thread::scope(|scope| {
        let running: Vec<_> = (0u32..)
            .zip(shares)
            .map(|(index, cycles)| {
                scope.spawn(move || {
                    let directory = Directory::new(plan, index, folder);
                    (index, directory.map(|directory| directory.judge(cycles, progress)))
                })
            })
            .collect();
        running.into_iter().map(std::thread::ScopedJoinHandle::join).collect()
    });
    for result in results {
        let Ok((index, judged)) = result else {
            outcome.failures.push((u32::MAX, anyhow::anyhow!("the harness itself panicked")));
            continue;
        };
        match judged {
            Ok((oracle, points, result)) => {
                outcome.counts.add(oracle.counts());
                outcome.points.merge(&points);
                outcome.faults.extend(oracle.faults().iter().map(|fault| (index, fault.clone())));
                outcome.failures.extend(result.err().map(|error| (index, error)));
            }
            Err(error) => outcome.failures.push((index, error)),
        }
    }
    progress.finish_and_clear();
    outcome
}
