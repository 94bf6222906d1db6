//! A node joins a cluster that holds a long backlog, while clients keep working.
//!
//! A standalone broker receives the backlog and becomes the first of two nodes. The third node
//! joins under load, becomes the leader, and must then have every message. The nodes run on the
//! loopback interface and on the real disk.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use indicatif::ProgressBar;

use super::history::Outcome;
use super::load::Load;
use super::session::with_session;
use super::{loopback, verify};
use crate::broker::site::{ADMIN, all_on, user};
use crate::client::Client;
use crate::cluster::{Cluster, Node, poll};
use crate::figures::Figures;
use crate::traffic::{Publisher, number_of};

const QUEUE: &str = "backlog";
const BODY_BYTES: usize = 256;
const RESIDENT_BYTES_MAX: u64 = 300 << 20;
const JOINED_WITHIN: Duration = Duration::from_mins(10);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The options of the campaign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// Messages of 256 bytes in the cluster
    #[arg(long, default_value_t = 10_000_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1000..))]
    pub messages: u64,
}

/// Runs the campaign.
pub fn run(plan: &Plan, progress: &ProgressBar) -> Result<Figures> {
    let mut cluster = Cluster::new(2);
    let figures = measure(plan.messages, &mut cluster, progress);
    figures.with_context(|| cluster.nodes.iter().map(Node::log_tail).collect::<Vec<_>>().join("\n"))
}

fn measure(messages: u64, cluster: &mut Cluster, progress: &ProgressBar) -> Result<Figures> {
    let mut figures = Figures::default();
    fill(&mut cluster[0], messages, progress)?;
    for node in &mut cluster.nodes {
        node.configuration = user(ADMIN, &all_on("'#'"));
        node.user = Some(ADMIN.to_owned());
        node.spawn()?;
    }
    figures.count("messages", messages, None);
    figures.time("until two nodes were ready", wait_joined(&mut cluster[1])?, None);
    let members: Vec<_> = cluster.nodes.iter().map(|node| node.addresses).collect();
    let mut load = Load::new(members, 1);
    load.declare()?;
    let since = Instant::now();
    load.start(1);
    let new = cluster.add();
    cluster[new].spawn()?;
    figures.time("until the third node was ready", wait_joined(&mut cluster[new])?, None);
    let pause = loopback::longest_pause(&load, since);
    figures.time("longest pause of a publisher", pause, Some(PAUSE_MAX));
    figures.count("confirmed meanwhile", load.history().count(None, Outcome::Confirmed), None);
    check_backlog(&cluster[new], messages)?;
    for (index, node) in cluster.nodes.iter().enumerate() {
        let limit = (index > 0).then_some(RESIDENT_BYTES_MAX);
        figures.bytes(format!("peak resident, node {index}"), node.peak_resident_bytes()?, limit);
    }
    // The schedule must run at least once.
    std::thread::sleep(Duration::from_secs(1));
    verify::messages(&cluster.nodes, &mut load)?;
    loopback::count_violations(&load, &mut figures);
    Ok(figures)
}

fn fill(node: &mut Node, messages: u64, progress: &ProgressBar) -> Result<()> {
    let peers = std::mem::take(&mut node.peers);
    node.start()?;
    let (address, queue) = (node.addresses.native, format!("queue:{QUEUE}"));
    Client::connect(address)?.line(&format!("DECLARE {queue}"))?;
    let mut publisher = Publisher::new(address, &queue, BODY_BYTES)?;
    progress.set_length(messages);
    // A rejected message is missing from the count at the end.
    while publisher.sent() < messages {
        publisher.publish((messages - publisher.sent()).min(10_000), &mut |_, _| {})?;
        progress.set_position(publisher.sent());
    }
    publisher.finish(&mut |_, _| {})?;
    progress.finish_and_clear();
    node.peers = peers;
    node.stop()
}

fn wait_joined(node: &mut Node) -> Result<Duration> {
    let started = Instant::now();
    poll(JOINED_WITHIN, || (!node.is_alive() || node.is_ready()).then_some(()));
    node.wait_ready()?;
    Ok(started.elapsed())
}

/// Makes the node the leader, and checks the count and the first messages of its backlog.
fn check_backlog(node: &Node, messages: u64) -> Result<()> {
    let request = format!(r#"{{"node":"{}"}}"#, node.cluster_address);
    let response = node.call("POST /v1/cluster/lead", &request)?;
    ensure!(response.status == 200, "cannot transfer leadership: {}", response.body);
    with_session(&[node.addresses], |session| {
        let counts = session.call(&format!("STATS queue:{QUEUE}"))?;
        let ready = counts.field("ready").context("no count")?;
        ensure!(ready == messages.to_string(), "the new node has {ready} messages");
        let first = session.get(QUEUE, 1000)?;
        let is_intact = (0..).zip(&first).all(|(number, it)| number_of(&it.body) == Some(number));
        ensure!(is_intact && !first.is_empty(), "the backlog does not start as it was published");
        Ok(())
    })
}
