//! The steps that the campaigns on the loopback interface share.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::history::{Kind, Outcome};
use super::load::Load;
use super::publisher::Protocol;
use super::verify;
use crate::broker::site::{ADMIN, all_on, user};
use crate::cluster::{Cluster, Node, poll};
use crate::figures::Figures;

/// How long a few hundred confirms may take on a busy machine.
const CONFIRMS_WITHIN: Duration = Duration::from_mins(2);

/// Runs `work` on nodes that have the user [`ADMIN`] and are not started yet. An error includes the
/// end of each log.
pub(super) fn with_nodes(
    size: usize,
    work: impl FnOnce(&mut Cluster) -> Result<Figures>,
) -> Result<Figures> {
    let mut cluster = Cluster::new(size);
    for node in &mut cluster.nodes {
        node.configuration = user(ADMIN, &all_on("'#'"));
        node.user = Some(ADMIN.to_owned());
        node.unset("COURANT_DRAIN");
    }
    let figures = work(&mut cluster);
    if !figures.as_ref().is_ok_and(Figures::is_good) {
        eprintln!("the nodes' data and logs are kept in {}", cluster.keep().display());
    }
    figures.with_context(|| cluster.nodes.iter().map(Node::log_tail).collect::<Vec<_>>().join("\n"))
}

/// Waits until `count` new operations are confirmed, and each shard has taken part in one.
pub(super) fn wait_confirms(load: &Load, count: usize) -> Result<()> {
    let since = Instant::now();
    let resumed = poll(CONFIRMS_WITHIN, || load.resumed(since, count));
    resumed.map(drop).context("publishing did not resume")
}

/// Returns the longest time without a confirm that any publisher has seen since `since`.
pub(super) fn longest_pause(load: &Load, since: Instant) -> Duration {
    let pauses = Protocol::ALL.map(|it| load.history().longest_pause(it.name(), since));
    pauses.into_iter().max().unwrap_or_default()
}

/// Compares the state of the nodes, restarts them, and checks the history against their queues.
pub(super) fn verify(nodes: &mut [Node], load: &mut Load, figures: &mut Figures) -> Result<()> {
    verify::hashes(nodes, load)?;
    nodes.iter_mut().try_for_each(Node::spawn)?;
    figures.count("schedule runs", verify::messages(nodes, load)?, None);
    figures.count("confirmed", load.history().count(None, Outcome::Confirmed), None);
    figures.count("unknown outcome", load.history().count(None, Outcome::Unknown), None);
    count_violations(load, figures);
    for node in &*nodes {
        ensure!(!node.log().contains("panicked at"), "{} panicked", node.cluster_address);
    }
    Ok(())
}

/// Adds the number of lost messages, and of each other type of violation that occurred.
pub(super) fn count_violations(load: &Load, figures: &mut Figures) {
    let history = load.history();
    for (kind, name) in Kind::ALL {
        let found: Vec<_> = history.violations().iter().filter(|it| it.kind == kind).collect();
        if let Some(first) = found.first() {
            eprintln!("{name}, such as: {}", first.detail);
        }
        if !found.is_empty() || kind == Kind::Lost {
            figures.count(name, found.len() as u64, Some(0));
        }
    }
}
