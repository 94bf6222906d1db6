//! Compares the busiest node with the leader of another build that has three nodes and one shard.
//!
//! Both clusters run at once, and take turns with the load, so that a drift in the machine's speed
//! affects both.

use std::io::Write;
use std::path::Path;

use anyhow::Result;

use super::{Bench, Load, Plan, Round, heading};
use crate::rivals::cluster::Cluster as _;
use crate::rivals::server::binary;

/// Measures a cluster for each of `shards`, with one node per shard but at least three.
pub fn run(plan: &Plan<'_>, baseline: &Path, shards: &[u16], out: &mut dyn Write) -> Result<()> {
    writeln!(out, "CPU time is in µs per message. Each figure is the median of {}.", plan.rounds)?;
    heading(out, "Nodes | Shards | Load | Msg/s | Busiest node | All nodes | Baseline | Ratio")?;
    let mut old = Bench::start(plan, baseline, 3, 1)?;
    for &shards in shards {
        let nodes = shards.max(3);
        let mut new = Bench::start(plan, &binary()?, nodes, shards)?;
        for (name, load) in [
            ("bulk", Load::bulk as fn(_, _, _) -> _),
            ("direct", Load::direct),
            ("many", Load::many),
        ] {
            let mut rounds = Vec::new();
            for _ in 0..plan.rounds.max(1) {
                new.cluster.nodes().wait_until_quiet()?;
                let unit = old.round_or_repeat(&load(3, 1, plan.time))?.busiest();
                old.cluster.nodes().wait_until_quiet()?;
                rounds.push((new.round_or_repeat(&load(nodes, shards, plan.time))?, unit));
            }
            let median = |figure: fn(&Round, f64) -> f64| {
                let mut all: Vec<_> = rounds.iter().map(|(it, unit)| figure(it, *unit)).collect();
                all.sort_by(f64::total_cmp);
                all[all.len() / 2]
            };
            writeln!(
                out,
                "| {nodes} | {shards} | {name} | {:.0} | {:.2} | {:.2} | {:.2} | {:.2} |",
                median(|it, _| it.rate),
                median(|it, _| it.busiest()),
                median(|it, _| it.total()),
                median(|_, unit| unit),
                median(|it, unit| it.busiest() / unit),
            )?;
        }
    }
    Ok(())
}
