//! Scalability tests of the real binary, which measure the cost per object at 100,000 objects.
//!
//! - `queues` declares, recovers and deletes queues.
//! - `bindings` compares routing through an exchange with one binding and one with all of them.
//! - `connections` measures the memory of idle connections.
//! - `traffic` sends messages through many queues, topics, wildcards and connections.
//!
//! CPU time covers only the broker, is in nanoseconds, and is valid even on a busy machine.
//! Wall-clock times are checked only if the plan specifies that the machine is idle.

mod bindings;
mod connections;
mod queues;
mod traffic;

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use indicatif::ProgressBar;

use crate::client::{ANSWER_WITHIN, Client, Incoming};
use crate::figures::Figures;
use crate::server::Server;

/// Commands of one connection that are not answered yet.
const WINDOW: usize = 500;
/// Connections that declare and delete at the same time: a commit is shared by them.
const AT_ONCE: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    Queues,
    Bindings,
    Connections,
    Traffic,
}

/// What to do.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// Run these parts only
    #[arg(long, value_enum, value_delimiter = ',')]
    parts: Vec<Part>,
    /// Queues that are declared and deleted
    #[arg(long, default_value_t = 100_000)]
    pub queues: usize,
    /// Bindings of one exchange
    #[arg(long, default_value_t = 100_000)]
    pub bindings: usize,
    /// Messages that measure what bindings and traffic cost
    #[arg(long, default_value_t = 200_000)]
    pub messages: usize,
    /// Connections that do nothing, and those that have traffic
    #[arg(long, default_value_t = 10_000)]
    pub connections: usize,
    /// Queues with traffic
    #[arg(long, default_value_t = 10_000)]
    pub busy_queues: usize,
    /// Topics with traffic, and as many subscriptions with wildcards
    #[arg(long, default_value_t = 100_000)]
    pub topics: usize,
    /// Do not judge times on the wall: for a machine that does other things, too
    #[arg(long)]
    pub any_time: bool,
}

/// Does all parts, or those that were named, each in a data directory of its own inside `folder`.
pub fn run(plan: &Plan, folder: &Path, progress: &ProgressBar) -> Result<Figures> {
    let mut figures = Figures::default();
    let parts = if plan.parts.is_empty() { Part::value_variants() } else { &plan.parts[..] };
    for part in parts {
        let data = &folder.join(format!("{part:?}"));
        match part {
            Part::Queues => queues::run(plan, data, progress, &mut figures),
            Part::Bindings => bindings::run(plan, data, progress, &mut figures),
            Part::Connections => connections::run(plan, data, progress, &mut figures),
            Part::Traffic => traffic::run(plan, data, progress, &mut figures),
        }?;
    }
    progress.finish_and_clear();
    Ok(figures)
}

/// Processor time that a process has used so far, all threads that live.
pub(super) fn cpu(pid: u32) -> Result<Duration> {
    let mut nanoseconds = 0;
    for task in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let path = task?.path().join("schedstat");
        let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let first = text.split_whitespace().next().context("schedstat")?;
        nanoseconds += first.parse::<u64>()?;
    }
    Ok(Duration::from_nanos(nanoseconds))
}

/// What some commands took.
#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    wall: Duration,
    cpu: Duration,
}

/// Measures what `work` costs the broker.
fn measure(server: &Server, work: impl FnOnce() -> Result<()>) -> Result<Cost> {
    let (started, before) = (Instant::now(), cpu(server.pid())?);
    work()?;
    Ok(Cost { wall: started.elapsed(), cpu: cpu(server.pid())?.saturating_sub(before) })
}

/// Sends commands on one connection, many at a time; every one has to be done.
fn call_all(client: &mut Client, commands: &[String]) -> Result<()> {
    for part in commands.chunks(WINDOW) {
        client.send(part.concat().as_bytes())?;
        for command in part {
            match client.incoming(ANSWER_WITHIN)? {
                Incoming::Ok(_) => {}
                other => bail!("{}: {other:?}", command.trim_end()),
            }
        }
    }
    Ok(())
}

/// The same from many connections at once.
fn share_out(address: SocketAddr, commands: &[String]) -> Result<()> {
    let each = commands.len().div_ceil(AT_ONCE).max(1);
    std::thread::scope(|scope| {
        let call = |part: &'_ [String]| call_all(&mut Client::connect(address)?, part);
        let calling: Vec<_> =
            commands.chunks(each).map(|part| scope.spawn(move || call(part))).collect();
        for thread in calling {
            thread.join().unwrap_or_else(|_| bail!("a client panicked"))?;
        }
        Ok(())
    })
}

/// How much longer than the first the last took, of costs in the order of the work. Of ten each
/// the one in the middle counts.
fn growth(costs: &[Cost], of: impl Fn(&Cost) -> Duration) -> Result<f64> {
    let tenth = (costs.len() / 10).max(1);
    ensure!(costs.len() >= 2, "nothing to compare");
    let middle = |costs: &[Cost]| {
        let mut all: Vec<_> = costs.iter().map(&of).collect();
        all.sort_unstable();
        all.get(all.len() / 2).copied().unwrap_or_default().as_secs_f64()
    };
    let (first, last) = (&costs[..tenth], &costs[costs.len() - tenth..]);
    Ok(middle(last) / middle(first).max(1e-9))
}
