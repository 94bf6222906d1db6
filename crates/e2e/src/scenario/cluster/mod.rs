//! Injects faults into clusters of real nodes under load, and checks the clients' history.
//!
//! Each node has its own network namespace and a disk that can lose unsynced writes. The faults are
//! shuffled and dealt to the clusters, which run at the same time. After each fault, the cluster
//! must become healthy and confirm messages again. At the end, all replicas of a shard must have
//! the same state hash, and the queues must hold exactly what the history allows.
//!
//! A seed reproduces the sequence of faults, but not the timing. The file `journal` in a cluster's
//! directory lists what happened.

mod breaks;
pub mod bugs;
mod faults;
mod history;
pub mod join;
mod layout;
mod load;
mod loopback;
mod names;
mod network;
mod publisher;
mod report;
pub mod resize;
pub mod sandbox;
mod session;
mod stalls;
mod testbed;
pub mod upgrade;
mod verify;

use std::path::Path;

use anyhow::{Context, Result, anyhow};
use clap::ValueEnum as _;
use indicatif::ProgressBar;

use crate::figures::Figures;
use crate::random::Random;
use bugs::Bug;
use faults::{BREAKS, Fault, KILLS, OTHERS, PARTITIONS, STALLS};
use report::Report;
use testbed::{Setup, Testbed};

/// The options of the fault campaign. The counts are totals over all clusters.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// The size of each cluster
    #[arg(long, value_delimiter = ',', default_value = "3,5")]
    #[arg(value_parser = clap::value_parser!(u8).range(3..=9))]
    pub nodes: Vec<u8>,
    /// The number of shards in each cluster
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=16))]
    pub shards: u16,
    /// Times that one or more nodes are killed
    #[arg(long, default_value_t = 200)]
    pub kills: usize,
    /// Network partitions
    #[arg(long, default_value_t = 100)]
    pub partitions: usize,
    /// Pauses, power cuts, flipped bits, full disks, clock skews, wipes and directed sequences
    #[arg(long, default_value_t = 51)]
    pub others: usize,
    /// Hung disks, slow disks and swapped addresses
    #[arg(long, default_value_t = 16)]
    pub stalls: usize,
    /// Resets, stalls of the network, cut links, failing name resolution and stops of all nodes
    #[arg(long, default_value_t = 36)]
    pub breaks: usize,
    /// The value of `cluster.election_timeout`, in seconds
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=5))]
    pub election_timeout: u32,
    /// Rolling restarts of a whole cluster
    #[arg(long, default_value_t = 4)]
    pub rolling: usize,
    /// Report how long publishing pauses, but do not enforce the limits
    #[arg(long)]
    pub any_time: bool,
    /// Determines every random choice
    #[arg(long, default_value_t = u64::from(std::process::id()))]
    pub seed: u64,
}

/// The options of the campaign that must find injected bugs.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct BugPlan {
    /// The bugs to inject, each into its own cluster. The default is all of them
    #[arg(value_enum)]
    pub bugs: Vec<Bug>,
    /// Determines every random choice
    #[arg(long, default_value_t = u64::from(std::process::id()))]
    pub seed: u64,
}

/// Runs the fault campaign. The process must be in the [`sandbox`].
pub fn run(plan: &Plan, directory: &Path, progress: &ProgressBar) -> Result<Figures> {
    names::set_up(directory)?;
    let hands = deal(plan);
    progress.set_length(hands.iter().map(|faults| faults.len() as u64).sum());
    let clusters: Vec<_> = (1..=u8::MAX).zip(&plan.nodes).zip(hands).collect();
    let reports = at_once(&clusters, |((subnet, size), faults)| {
        let seed = Random::part(plan.seed, u64::from(*subnet)).number();
        let (size, &Plan { shards, election_timeout, .. }) = (usize::from(**size), plan);
        let setup = Setup { size, shards, election_timeout, subnet: *subnet, seed, bug: None };
        run_cluster(setup, faults, &directory.join(format!("cluster-{subnet}")), progress)
    })?;
    progress.finish_and_clear();
    report::figures(&reports, (!plan.any_time).then_some(plan.election_timeout))
}

/// Runs the directed sequence of each bug against nodes that have it. The checker must find a
/// violation each time. The process must be in the [`sandbox`].
pub fn find_bugs(plan: &BugPlan, directory: &Path) -> Result<Figures> {
    names::set_up(directory)?;
    let bugs = if plan.bugs.is_empty() { Bug::value_variants() } else { &plan.bugs };
    let clusters: Vec<_> = (1..=u8::MAX).zip(bugs).collect();
    let reports = at_once(&clusters, |(subnet, bug)| {
        let (subnet, seed) = (*subnet, plan.seed);
        let setup =
            Setup { size: 3, shards: 1, election_timeout: 1, subnet, seed, bug: Some(bug.name()) };
        expose(setup, **bug, &directory.join(bug.name()))
    })?;
    let mut figures = Figures::default();
    for (bug, report) in bugs.iter().zip(&reports) {
        for (name, count) in report.violation_counts().filter(|(_, count)| *count > 0) {
            figures.count(format!("{}: {name}", bug.name()), count, None);
        }
        let is_missed = report.violation_counts().all(|(_, count)| count == 0);
        if is_missed {
            eprintln!("{}: {}", bug.name(), report.explain());
        }
        figures.count(format!("{}: missed", bug.name()), u64::from(is_missed), Some(0));
    }
    Ok(figures)
}

/// Returns the faults of each cluster.
fn deal(plan: &Plan) -> Vec<Vec<Fault>> {
    let mut random = Random::new(plan.seed);
    let mut hands = vec![Vec::new(); plan.nodes.len()];
    let decks = [
        (KILLS, plan.kills),
        (PARTITIONS, plan.partitions),
        (OTHERS, plan.others),
        (&[Fault::RollingRestart][..], plan.rolling),
        (STALLS, plan.stalls),
        (BREAKS, plan.breaks),
    ];
    for (deck, count) in decks {
        let first = random.index(hands.len());
        for index in 0..count {
            // Each pass through a deck starts with another cluster, so that all get every fault.
            let hand = (first + index % deck.len() + index / deck.len()) % hands.len();
            hands[hand].push(deck[index % deck.len()]);
        }
    }
    for hand in &mut hands {
        random.shuffle(hand);
    }
    hands
}

fn at_once<T: Sync>(
    items: &[T],
    work: impl Fn(&T) -> Result<Report> + Sync,
) -> Result<Vec<Report>> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(move || work(item))).collect();
        let results = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        results.map(|result| result.map_err(|_| anyhow!("the campaign panicked"))?).collect()
    })
}

/// Runs one cluster. The history is checked even after a failure, which it may explain.
fn run_cluster(
    setup: Setup<'_>,
    faults: &[Fault],
    directory: &Path,
    progress: &ProgressBar,
) -> Result<Report> {
    let mut bed = Testbed::start(setup, directory).context("the cluster did not form")?;
    let mut report = Report::new(setup.size);
    let injected = faults.iter().try_for_each(|fault| {
        inject(*fault, &mut bed).with_context(|| format!("during {fault:?}"))?;
        report.count(*fault);
        progress.inc(1);
        anyhow::Ok(())
    });
    let compared = injected.and_then(|()| {
        bed.wait_balanced()?;
        bed.note("compare the state hashes");
        verify::hashes(&mut bed.nodes, &mut bed.load)
    });
    if let Err(error) = &compared {
        bed.note(&format!("failed: {error:#}"));
    }
    report.fail(compared.err());
    if report.has_failed() || !bed.load.history().violations().is_empty() {
        bed.keep_disks();
    }
    drain(&mut bed, &mut report)?;
    report.collect(&bed);
    Ok(report)
}

/// Runs the sequence for a bug. It does not wait for the cluster to recover, which may not happen.
fn expose(setup: Setup<'_>, bug: Bug, directory: &Path) -> Result<Report> {
    let mut bed = Testbed::start(setup, directory).context("the cluster did not form")?;
    let mut report = Report::new(setup.size);
    let leader = bed.wait_healthy()?;
    report.fail(bugs::provoke(bug, &mut bed, leader).err());
    if bed.load.history().violations().is_empty() {
        drain(&mut bed, &mut report)?;
    }
    report.collect(&bed);
    Ok(report)
}

/// Restarts all nodes without faults, and checks the history against their queues.
fn drain(bed: &mut Testbed, report: &mut Report) -> Result<()> {
    for (node, disk) in bed.nodes.iter_mut().zip(&bed.disks) {
        node.kill();
        disk.leave_free(None);
    }
    bed.load.stop();
    bed.repair()?;
    match verify::messages(&bed.nodes, &mut bed.load) {
        Ok(runs) => report.runs = runs,
        Err(error) => report.fail(Some(error)),
    }
    Ok(())
}

fn inject(fault: Fault, bed: &mut Testbed) -> Result<()> {
    let leader = bed.wait_healthy()?;
    bed.note(&format!("fault: {fault:?}"));
    fault.inject(bed, leader)?;
    bed.repair()?;
    bed.wait_confirms(5).map(drop)
}
