//! Runs the broker and its cluster in virtual time, from a seed. `cargo xtask sim` starts it, and
//! `docs/internals/simulation.md` describes it.
//!
//! - `plan.rs` draws all that a run will do, and `programs/` runs it with the `client/`s.
//! - `world/` has the system under test and its faults, and `host/` its operating system.
//! - `rules.rs` lists the rules and their exceptions, and `trace.rs` records a run.
//! - `campaign/` runs many seeds, and shrinks a failure.

#![expect(clippy::print_stdout, reason = "this tool reports on stdout")]

mod campaign;
mod client;
mod host;
mod plan;
mod programs;
mod rules;
mod trace;
mod world;

use std::num::NonZero;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Parser, value_parser};
use courant::testing::Bug;

use campaign::{Campaign, child, shrink};
use plan::Plan;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs the broker and its cluster in virtual time, and checks the rules that must always hold
#[derive(Parser)]
#[command(bin_name = "cargo xtask sim", after_help = "--release uses an optimized build.")]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
struct Arguments {
    /// Replay this seed. If it fails, shrink it and print the trace of the smallest failing plan
    #[arg(long, value_name = "N", conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// Replay a saved plan or a scenario. With --seed or --seeds, it runs with other timings
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Print the trace of a replay even if it passes
    #[arg(long, conflicts_with = "seeds")]
    trace: bool,
    /// The most runs for shrinking a failure. 0 keeps the whole plan
    #[arg(long, value_name = "RUNS", default_value_t = 400)]
    shrink: u64,
    /// If a replay fails, write its plan to this file. The file does not include --bug
    #[arg(long, value_name = "FILE", conflicts_with = "seeds")]
    save: Option<PathBuf>,
    /// The number of seeds in a campaign [default: 100]
    #[arg(long, value_name = "COUNT")]
    seeds: Option<NonZero<u32>>,
    /// The first seed of a campaign
    #[arg(long, value_name = "N", default_value_t = 0)]
    #[arg(value_parser = value_parser!(u64).range(..1 << 63))]
    from: u64,
    /// The number of runs at a time [default: the number of cores]
    #[arg(long, value_name = "COUNT")]
    jobs: Option<NonZero<usize>>,
    /// End a campaign after this many failures
    #[arg(long, value_name = "COUNT", default_value = "10")]
    failures: NonZero<usize>,
    /// Run each seed of a campaign in two processes, and fail if their traces differ
    #[arg(long, conflicts_with = "seed")]
    twice: bool,
    /// Fail a campaign unless it reaches every pair of features and faults
    #[arg(long)]
    all_pairs: bool,
    /// Restore a past bug, to see whether the simulator finds it
    #[arg(long, value_parser = Bug::ALL.map(bug_name))]
    bug: Option<String>,
    /// Print the names of the past bugs
    #[arg(long, exclusive = true)]
    list_bugs: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    /// Run the plan on stdin in this process
    #[arg(long, hide = true)]
    child: bool,
}

fn bug_name(bug: Bug) -> clap::builder::Str {
    format!("{bug:?}").into()
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if arguments.child {
        let plan: Plan = serde_json::from_reader(std::io::stdin().lock())?;
        let is_wanted = |bug: &Bug| arguments.bug.as_deref() == Some(&bug_name(*bug));
        Bug::ALL.into_iter().filter(is_wanted).for_each(Bug::restore);
        trace::start(arguments.trace);
        host::run(plan.seed, async || {
            programs::run(plan).await;
            trace::finish();
        });
    }
    if arguments.list_bugs {
        for bug in Bug::ALL {
            println!("{bug:?}");
        }
        return Ok(ExitCode::SUCCESS);
    }
    let read =
        |it: &PathBuf| Plan::read(it).with_context(|| format!("cannot read {}", it.display()));
    let plan = arguments.plan.as_ref().map(read).transpose()?;
    let has_passed = match (plan, arguments.seed) {
        (Some(plan), Some(seed)) => replay(plan.retimed(seed), &arguments)?,
        (None, Some(seed)) => replay(Plan::draw(seed), &arguments)?,
        (Some(plan), None) if arguments.seeds.is_none() => replay(plan, &arguments)?,
        (plan, None) => run_campaign(plan.as_ref(), &arguments)?,
    };
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn replay(mut plan: Plan, arguments: &Arguments) -> Result<bool> {
    let bug = arguments.bug.as_deref();
    let mut run = child::run(&plan, bug, true)?;
    if let Some((rule, _)) = run.outcome.violation.clone() {
        plan = shrink::shrink(plan, rule, bug, arguments.shrink)?;
        run = child::run(&plan, bug, true)?;
        if let Some(path) = &arguments.save {
            let saved = std::fs::write(path, serde_json::to_string(&plan)? + "\n");
            saved.with_context(|| format!("cannot write {}", path.display()))?;
        }
    }
    let has_passed = run.outcome.violation.is_none();
    if has_passed && arguments.save.is_some() && !arguments.json {
        println!("No plan was saved, because the replay has passed.");
    }
    if arguments.json {
        println!("{}", serde_json::to_string(&run.outcome)?);
        return Ok(has_passed);
    }
    if arguments.trace || !has_passed {
        let system = if plan.shards == 0 {
            "a standalone broker".to_owned()
        } else {
            format!("3 nodes, {} shards", plan.shards)
        };
        println!("The system: {system}. A client sends `>` and receives `<`.\n");
        println!("seconds  who          what\n{}", run.trace.trim_end());
    }
    let verdict = run.outcome.violation.map_or("All rules have held".to_owned(), |(rule, text)| {
        format!("{rule:?} is broken: {text}")
    });
    println!("\n{verdict}. The trace's hash is {:016x}.", run.outcome.hash);
    Ok(has_passed)
}

fn run_campaign(plan: Option<&Plan>, arguments: &Arguments) -> Result<bool> {
    let jobs = arguments.jobs.or(std::thread::available_parallelism().ok()).map_or(1, usize::from);
    let seeds = arguments.from..arguments.from + arguments.seeds.map_or(100, |it| it.get().into());
    let (bug, runs_twice, failures_max) =
        (arguments.bug.as_deref(), arguments.twice, arguments.failures.get());
    let summary = Campaign { seeds, plan, bug, jobs, runs_twice, failures_max }.run()?;
    let lacks_pairs = arguments.all_pairs && !summary.missing_pairs.is_empty();
    if arguments.json {
        println!("{}", serde_json::to_string(&summary)?);
    } else {
        println!("{summary}");
        if runs_twice && summary.failures.is_empty() {
            println!("Each seed has had the same trace in two processes.");
        }
        if lacks_pairs {
            println!("No seed has reached {:?}.", summary.missing_pairs);
        }
        if let Some(seed) = summary.failures.keys().next() {
            let bug = bug.map_or_default(|it| format!(" --bug {it}"));
            let plan = arguments.plan.as_ref().map(|it| format!(" --plan {}", it.display()));
            let plan = plan.unwrap_or_default();
            println!("To see the first failure, run: cargo xtask sim --seed {seed}{plan}{bug}");
        }
    }
    Ok(summary.failures.is_empty() && !lacks_pairs)
}
