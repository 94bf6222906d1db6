//! Runs the campaigns, which are long tests of the real binary. `cargo xtask NAME` builds this
//! program and runs one campaign with the same options.
//!
//! The program prints its measurements and their limits. If a limit is exceeded or a check fails,
//! it prints the command that reproduces the run and exits with status 1. It exits with status 3 if
//! the machine cannot run the campaign.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use courant_e2e::campaign;
use courant_e2e::figures::Figures;
use courant_e2e::scenario::cluster::{self, join, resize, sandbox, upgrade};
use courant_e2e::scenario::{
    abuse, backlog, backup, fulldisk, logins, lookups, outages, scale, udp, volume, waiting,
    webhook,
};
use courant_e2e::sql;
use indicatif::{ProgressBar, ProgressStyle};

#[derive(Parser)]
enum Campaign {
    /// Kill the broker under load, restart it, compare with the oracle
    Kill9(campaign::Plan),
    /// The same with the power cut, on a folder that forgets what was not synced
    Powercut(campaign::Plan),
    /// Fill a small disk until messages are refused, drain it, restart with no byte free
    Fulldisk(fulldisk::Plan),
    /// Memory, disk and recovery of a long backlog of durable messages
    Backlog(backlog::Plan),
    /// Memory, restart and drain of a long backlog in each state, under a memory cap
    Waiting(waiting::Plan),
    /// CPU time of status, cancel and result after a restart, beside a million messages
    Lookups(lookups::Plan),
    /// Backups under full load: what they do to confirms, and what is restored from them
    Backup(backup::Plan),
    /// Stalled readers, consumers that never ack, a flood, and a healthy pair, under a memory cap
    Abuse(abuse::Plan),
    /// Clients whose broker is killed, stopped and cut off again and again, and an oracle
    Outages(outages::Plan),
    /// What one more costs where there are very many queues, bindings, topics or connections
    Scale(scale::Plan),
    /// The import of a fleet of users, a start with it, and its logins after a failover
    Logins(logins::Plan),
    /// Kills, partitions and disk faults in clusters under load, with a history checker
    Cluster(cluster::Plan),
    /// Inject consensus bugs into clusters, and verify that the history checker finds them
    ClusterBugs(cluster::BugPlan),
    /// Memory of a node that joins a cluster with a long backlog, while clients keep working
    ClusterJoin(join::Plan),
    /// A cluster with 12 shards grows from 3 nodes to 6 and shrinks to 5, under load
    ClusterResize(resize::Plan),
    /// A rolling upgrade of a cluster from an earlier release, under load
    ClusterUpgrade(upgrade::Plan),
    /// Kills, takeovers, cut connections and outages of brokers that keep their WAL in a database
    Sql(sql::faults::Plan),
    /// Throughput, recovery time and database size of brokers that keep their WAL in a database
    SqlBench(sql::bench::Plan),
    /// Kills of a broker and of the database whose outbox it relays, or the relay's speed
    Outbox(campaign::outbox::Plan),
    /// Datagrams per second over UDP, and whether every drop is counted
    UdpBench(udp::Plan),
    /// Webhook requests per second, compared with wrk against the same endpoint
    WebhookBench(webhook::Plan),
}

/// Exit code where the machine does not allow it.
const NOT_HERE: u8 = 3;

fn main() -> Result<ExitCode> {
    let campaign = Campaign::parse();
    let mut stderr = std::io::stderr();
    if let Some(why) = campaign.why_not() {
        writeln!(stderr, "NOTHING WAS TESTED: {why}")?;
        return Ok(ExitCode::from(NOT_HERE));
    }
    let mut words: Vec<_> = std::env::args().skip(1).collect();
    let has_seed = words.iter().any(|word| word.starts_with("--seed"));
    if let Some(seed) = campaign.seed().filter(|_| !has_seed) {
        words.push(format!("--seed={seed}"));
    }
    if matches!(campaign, Campaign::Cluster(_) | Campaign::ClusterBugs(_)) && !sandbox::is_inside()
    {
        return sandbox::enter(&words);
    }
    let folder = tempfile::tempdir()?;
    match campaign.run(folder.path()) {
        Ok(figures) => {
            figures.show(&mut std::io::stdout().lock())?;
            if figures.is_good() {
                return Ok(ExitCode::SUCCESS);
            }
        }
        Err(error) => writeln!(stderr, "{error:#}")?,
    }
    writeln!(stderr, "data kept in {}", folder.keep().display())?;
    writeln!(stderr, "repeat with: cargo xtask {}", words.join(" "))?;
    Ok(ExitCode::FAILURE)
}

/// Returns a progress bar on stderr, which is hidden unless stderr is a terminal.
fn bar(what: &'static str) -> ProgressBar {
    let bar = ProgressBar::new(0).with_message(what);
    let style = ProgressStyle::with_template("{msg} [{bar:40}] {pos}/{len} {elapsed} (eta {eta})");
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

impl Campaign {
    /// Why this machine does not allow it.
    fn why_not(&self) -> Option<String> {
        match self {
            Self::Powercut(_) => courant_faultfs::mount::why_not(),
            Self::Fulldisk(plan) => volume::why_not(plan.on),
            Self::Cluster(_) | Self::ClusterBugs(_) => sandbox::why_not(),
            _ => None,
        }
    }

    fn seed(&self) -> Option<u64> {
        match self {
            Self::Kill9(plan) | Self::Powercut(plan) => Some(plan.seed),
            Self::Fulldisk(plan) => Some(plan.seed),
            Self::Outages(plan) => Some(plan.seed),
            Self::Cluster(plan) => Some(plan.seed),
            Self::ClusterBugs(plan) => Some(plan.seed),
            Self::ClusterResize(plan) => Some(plan.seed),
            Self::Sql(plan) => Some(plan.seed),
            Self::Outbox(plan) => Some(plan.seed),
            _ => None,
        }
    }

    fn run(&self, folder: &Path) -> Result<Figures> {
        let data = &folder.join("data");
        match self {
            Self::Kill9(plan) => campaign::run(plan, folder, &bar("cycles")).figures(),
            Self::Powercut(plan) => {
                let plan = campaign::Plan { power: true, ..*plan };
                campaign::run(&plan, folder, &bar("cuts")).figures()
            }
            Self::Fulldisk(plan) => fulldisk::run(plan, folder, &bar("cycles")),
            Self::Backlog(plan) => backlog::run(plan, data, &bar("messages")),
            Self::Waiting(plan) => waiting::run(plan, &bar("messages")),
            Self::Lookups(plan) => lookups::run(plan, folder, &bar("messages")),
            Self::Backup(plan) => backup::run(plan, folder, &bar("steps")),
            Self::Abuse(plan) => abuse::run(plan, data, &bar("start")),
            Self::Outages(plan) => outages::run(plan, data, &bar("outages")),
            Self::Scale(plan) => scale::run(plan, folder, &bar("scale")),
            Self::Logins(plan) => logins::run(plan, folder, &bar("logins")),
            Self::Cluster(plan) => cluster::run(plan, folder, &bar("faults")),
            Self::ClusterBugs(plan) => cluster::find_bugs(plan, folder),
            Self::Sql(plan) => sql::faults::run(plan, &bar("faults")),
            Self::SqlBench(plan) => sql::bench::run(plan, &bar("benchmark")),
            Self::ClusterJoin(plan) => join::run(plan, &bar("messages")),
            Self::ClusterResize(plan) => resize::run(plan),
            Self::ClusterUpgrade(plan) => upgrade::run(plan),
            Self::Outbox(plan) => campaign::outbox::run(plan, folder, &bar("databases")),
            Self::UdpBench(plan) => udp::run(plan),
            Self::WebhookBench(plan) => webhook::run(plan, folder),
        }
    }
}
