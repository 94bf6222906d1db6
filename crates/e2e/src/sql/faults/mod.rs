//! The fault campaign for `storage.url`. It runs the real binary under the load of the `kill9`
//! campaign, and checks every delivery with the same oracle.
//!
//! A new broker waits 10 s for the lease of a dead one, so many stores run at the same time, each
//! in a database of its own.

mod cuts;
mod dump;
mod outage;
mod owners;
mod proxy;
mod store;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::ValueEnum;
use indicatif::ProgressBar;

use super::{DbServer, Kind};
use crate::figures::Figures;
use crate::oracle::counts::Counts;
use crate::random::Random;
use store::Store;

/// The limit from the death of an owner until its standby is ready.
const TAKEOVER_WITHIN: Duration = Duration::from_secs(15);

/// The duration of one takeover. The stores start at even intervals within it, to spread the load.
const CYCLE: Duration = Duration::from_secs(11);

/// The size of the campaign. All numbers are per database.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// The databases to test [default: all that are installed]
    #[arg(long, value_enum, value_delimiter = ',')]
    pub databases: Vec<Kind>,
    /// Brokers that are killed and restarted
    #[arg(long, default_value_t = 20)]
    pub kills: u32,
    /// Owners that are killed or frozen while a standby waits
    #[arg(long, default_value_t = 100)]
    pub owners: u32,
    /// Connections that are cut during a commit
    #[arg(long, default_value_t = 1000)]
    pub cuts: u32,
    /// Database restarts within `storage.outage_max`. A longer outage follows them
    #[arg(long, default_value_t = 3)]
    pub restarts: u32,
    /// Dumps that are taken under load and restored
    #[arg(long, default_value_t = 2)]
    pub dumps: u32,
    /// Stores that share the takeovers. A quarter as many share the kills
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=24))]
    pub stores: u32,
    /// Test all databases at the same time
    #[arg(long)]
    pub at_once: bool,
    /// Do not limit the takeover time
    #[arg(long)]
    pub any_time: bool,
    /// The seed for every random choice
    #[arg(long, default_value_t = u64::from(std::process::id()))]
    pub seed: u64,
}

/// The work of one thread, with the number of faults to inject.
#[derive(Clone, Copy, Debug)]
enum Job {
    Kills(u32),
    /// The second number is the position of the store, which selects its first fault.
    Owners(u32, u32),
    Cuts(u32),
    Restarts(u32),
    Dumps(u32),
}

#[derive(Debug, Default)]
struct Totals {
    events: BTreeMap<&'static str, u64>,
    oracle: Counts,
    takeover_max: Duration,
}

/// The shared state of the jobs on one database product.
#[derive(Debug)]
struct Run<'a> {
    server: DbServer,
    totals: Mutex<Totals>,
    progress: &'a ProgressBar,
}

impl Run<'_> {
    fn totals(&self) -> MutexGuard<'_, Totals> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count(&self, event: &'static str, times: u64) {
        *self.totals().events.entry(event).or_default() += times;
    }

    /// Counts a fault that was injected and survived.
    fn done(&self, fault: &'static str, times: u64) {
        self.count(fault, times);
        self.progress.inc(times);
    }

    fn work(&self, job: Job, plan: &Plan, random: Random) -> Result<()> {
        let store = |random| Store::new(self, &self.server, random);
        match job {
            Job::Kills(count) => owners::kills(store(random)?, count),
            Job::Owners(count, position) => {
                std::thread::sleep(CYCLE * position.saturating_sub(3) / plan.stores);
                owners::takeovers(store(random)?, count, position)
            }
            Job::Cuts(count) => cuts::run(store(random)?, count),
            Job::Restarts(count) => {
                let server = DbServer::start(self.server.kind())?;
                outage::run(Store::new(self, &server, random)?, &server, count)
            }
            Job::Dumps(count) => (0..count).try_for_each(|_| dump::run(self)),
        }
    }
}

/// Runs the campaign. Any lost, duplicated or altered message is an error.
pub fn run(plan: &Plan, progress: &ProgressBar) -> Result<Figures> {
    let kinds = if plan.databases.is_empty() { Kind::installed() } else { plan.databases.clone() };
    let sizes = kinds.iter().flat_map(|kind| jobs(plan, *kind)).map(Job::size);
    progress.set_length(sizes.map(u64::from).sum());
    let (mut figures, mut errors) = (Figures::default(), Vec::new());
    for group in kinds.chunks(if plan.at_once { Kind::value_variants().len() } else { 1 }) {
        let results = in_parallel(group, |_, kind| run_on(plan, *kind, progress));
        for (kind, result) in group.iter().zip(results) {
            match result {
                Ok(totals) => report(plan, *kind, &totals, &mut figures),
                Err(error) => errors.push(format!("{kind}: {error:#}")),
            }
        }
    }
    progress.finish_and_clear();
    if !errors.is_empty() {
        figures.show(&mut std::io::stderr())?;
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n\n"));
    Ok(figures)
}

/// Calls `work` with each item and its position, on a thread of its own.
pub(super) fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(u64, &T) -> Result<R> + Sync,
) -> Vec<Result<R>> {
    std::thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> =
            (0..).zip(items).map(|(index, item)| scope.spawn(move || work(index, item))).collect();
        let panicked = |_| Err(anyhow!("the harness panicked"));
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(panicked)).collect()
    })
}

impl Job {
    fn size(self) -> u32 {
        let (Self::Kills(count)
        | Self::Owners(count, _)
        | Self::Cuts(count)
        | Self::Restarts(count)
        | Self::Dumps(count)) = self;
        count
    }
}

fn jobs(plan: &Plan, kind: Kind) -> Vec<Job> {
    let shares =
        |total: u32, parts: u32| (0..parts).map(move |at| (total + parts - 1 - at) / parts);
    let mut jobs: Vec<_> = shares(plan.kills, plan.stores.div_ceil(4)).map(Job::Kills).collect();
    jobs.extend(shares(plan.owners, plan.stores).zip(0..).map(|(n, at)| Job::Owners(n, at)));
    if kind != Kind::Sqlite {
        jobs.extend(shares(plan.cuts, plan.cuts.div_ceil(500).min(4)).map(Job::Cuts));
        jobs.push(Job::Restarts(plan.restarts));
    }
    if kind.has_users() {
        jobs.push(Job::Dumps(plan.dumps));
    }
    jobs.retain(|job| job.size() > 0);
    jobs
}

fn run_on(plan: &Plan, kind: Kind, progress: &ProgressBar) -> Result<Totals> {
    let run = Run { server: DbServer::start(kind)?, totals: Mutex::default(), progress };
    let results = in_parallel(&jobs(plan, kind), |index, job| {
        let random = Random::part(plan.seed, index * 8 + kind as u64);
        run.work(*job, plan, random).with_context(|| format!("{job:?}"))
    });
    let errors = results.into_iter().filter_map(Result::err);
    let errors: Vec<_> = errors.map(|error| format!("{error:#}")).collect();
    let totals = std::mem::take(&mut *run.totals());
    ensure!(errors.is_empty(), "{}\ncompleted: {:?}", errors.join("\n"), totals.events);
    Ok(totals)
}

fn report(plan: &Plan, kind: Kind, totals: &Totals, figures: &mut Figures) {
    for (event, count) in &totals.events {
        figures.count(format!("{kind}: {event}"), *count, None);
    }
    let limit = (!plan.any_time).then_some(TAKEOVER_WITHIN);
    figures.time(format!("{kind}: slowest takeover"), totals.takeover_max, limit);
    for (name, count, limit) in totals.oracle.rows() {
        if count > 0 || matches!(name, "lost" | "duplicated") {
            figures.count(format!("{kind}: {name}"), count, limit);
        }
    }
}
