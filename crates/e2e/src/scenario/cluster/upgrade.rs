//! A cluster of an earlier release is upgraded one node at a time, while clients keep working.
//!
//! After each step, every node leads in turn, so that each version replicates and forwards to the
//! other. The nodes run on the loopback interface and on the real disk.

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::load::Load;
use super::loopback::{self, wait_confirms};
use crate::binary;
use crate::cluster::{Cluster, Node, WITHIN, poll};
use crate::figures::Figures;

const NODES: usize = 3;

/// The options of the campaign.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Plan {
    /// The `courant` binary of the earlier release
    #[arg(long)]
    pub from: PathBuf,
    /// The number of shards
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=16))]
    pub shards: u16,
}

/// Runs the campaign.
pub fn run(plan: &Plan) -> Result<Figures> {
    loopback::with_nodes(NODES, |cluster| upgrade(plan, cluster))
}

fn upgrade(plan: &Plan, cluster: &mut Cluster) -> Result<Figures> {
    for node in &mut cluster.nodes {
        node.binary.clone_from(&plan.from);
        node.set_shards(plan.shards);
        node.spawn()?;
    }
    cluster.nodes.iter_mut().try_for_each(Node::wait_ready)?;
    let mut load =
        Load::new(cluster.nodes.iter().map(|node| node.addresses).collect(), plan.shards);
    load.declare()?;
    let since = Instant::now();
    load.start(1);
    let mut claimed = vec![claim_new_job(&cluster[0])?];
    for index in 0..NODES {
        wait_confirms(&load, 50)?;
        cluster[index].stop()?;
        cluster[index].binary = binary::path()?;
        cluster[index].spawn()?;
        cluster[index].wait_ready()?;
        for node in &cluster.nodes {
            lead(node)?;
            wait_confirms(&load, 50)?;
            // This one has to last through the next change of the leader's version.
            ack(&cluster[index], &claimed.split_off(1))?;
            claimed.push(claim_new_job(&cluster[index])?);
        }
    }
    // A connection that is opened after the upgrade survives a leader change.
    let mut client = cluster.client(0);
    lead(&cluster[1])?;
    client.line("STATS").context("the upgraded cluster did not keep a connection")?;
    ensure!(claim(&cluster[2])?.is_null(), "the upgrade released a claim");
    ack(&cluster[2], &claimed)?;
    let mut figures = Figures::default();
    figures.count("nodes upgraded", NODES as u64, None);
    figures.time("longest pause of a publisher", loopback::longest_pause(&load, since), None);
    loopback::verify(&mut cluster.nodes, &mut load, &mut figures)?;
    Ok(figures)
}

fn ack(node: &Node, ids: &[Value]) -> Result<()> {
    for id in ids {
        let request = json!({"ack": [id]}).to_string();
        let acked = node.call("POST /v1/queues/claimed/settle", &request)?.json();
        ensure!(acked["settled"] == 1, "the upgrade invalidated a claim: {acked}");
    }
    Ok(())
}

/// Returns the ID of a new claim.
fn claim_new_job(node: &Node) -> Result<Value> {
    node.call("PUT /v1/queues/claimed", "{}")?;
    node.call("POST /v1/queues/claimed/messages", "job")?;
    Some(claim(node)?).filter(Value::is_string).context("cannot claim a job")
}

fn claim(node: &Node) -> Result<Value> {
    let response = node.call("POST /v1/queues/claimed/claim?lease=1h", "")?;
    ensure!(response.status == 200, "{}", response.body);
    Ok(response.json()["messages"][0]["id"].clone())
}

fn lead(node: &Node) -> Result<()> {
    let request = format!(r#"{{"node":"{}"}}"#, node.cluster_address);
    let leads = poll(WITHIN, || {
        let _ = node.call("POST /v1/cluster/lead", &request);
        node.is_leader().then_some(())
    });
    leads.with_context(|| format!("{} did not become the leader", node.cluster_address))
}
