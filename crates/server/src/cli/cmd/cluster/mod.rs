//! `courant cluster`: shows the status of a cluster, changes its members, and recovers a node.

mod api;
mod owner;
pub(super) mod recover;
mod report;

use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::{Args, Subcommand};
use courant::cluster::{ClusterState, NodeRole, SHARDS_MAX};
use courant_cluster::Secret;
use serde_json::json;

use crate::cli::folder_report::print;
use crate::quantity::parse_ms;
use api::{Api, Target};

/// The interval between the requests of `status --wait`.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// How long `status --wait` gives the problems of a healthy cluster to clear. A node that has just
/// started can list some, for example until it has compared its clock with the others.
const PROBLEMS_CLEAR_WITHIN: Duration = Duration::from_secs(10);

const HELP: &str = "\
status, where, lead, remove and shards use HTTP, which a node serves even without
a leader. They connect to the addresses in --http, or else to port 7531 on the
hosts in --addr, or else to the local broker in the configuration.

Examples:
  courant cluster secret > cluster.secret
  courant cluster status --http mq-1,mq-2,mq-3
  courant cluster where orders
  courant cluster lead mq-2:7533
  courant cluster remove mq-4:7533
  courant cluster shards 3
";

const STATUS_HELP: &str = "\
With several addresses, the command shows the view of the first node that knows
a leader. Lag is the number of Raft entries that a node is behind the leader.
Clock skew and users are compared with those of the node that responds.

With several shards, a second table shows the leader and the replicas of each.
The roles and lags in the table of nodes are then those of shard 0.

Exit codes:
  0  The cluster is healthy
  1  No node responded, the request was denied, or the broker is standalone
  2  Invalid usage
  3  The cluster accepts clients, but it is degraded or has a problem
  4  The cluster does not accept clients";

const REMOVE_HELP: &str = "\
A removed node exits, and cannot rejoin with its data directory. Also remove its
address from cluster.peers on the other nodes. To replace a node, do not remove
it: start an empty node at the same address.

With several shards, the node's replicas first move to other nodes. If that takes
long, the command fails while the moves continue, and you can run it again.
";

const SHARDS_HELP: &str = "\
Queues, topics and exchanges keep their shards, and so do new names with the same
prefix. Other new names are spread over all shards. Shards cannot be removed.

All nodes must be online. Clients notice no more than at a leader change. If the
command fails after the change has begun, the cluster continues by itself, and
you can run it again. Afterward, backups need a new directory on every node.
";

/// Show or change a cluster
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Cluster {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print a new secret for the nodes of a cluster
    Secret,
    /// Show the nodes of a cluster and its problems
    #[command(after_help = STATUS_HELP)]
    Status(Status),
    Where(owner::Where),
    /// Make a node the leader (of shard 0, if there are several)
    Lead(Change),
    /// Remove a node from the cluster permanently
    #[command(after_help = REMOVE_HELP)]
    Remove(Remove),
    /// Add shards
    #[command(after_help = SHARDS_HELP)]
    Shards(AddShards),
    Recover(recover::Recover),
}

#[derive(Debug, Args)]
struct Status {
    /// Wait up to this long for the cluster to become healthy, such as 60s
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    wait: Option<u64>,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
struct Change {
    /// The node's cluster address or ID, as `courant cluster status` shows it
    #[arg(value_name = "NODE")]
    node: String,

    /// Print the new status as one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Args)]
struct Remove {
    /// Do not ask before leaving fewer than 3 nodes
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
struct AddShards {
    /// The number of shards that the cluster should have in total
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(SHARDS_MAX)))]
    count: u16,

    /// Print the new status as one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    target: Target,
}

impl Cluster {
    /// Runs the subcommand.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self.command {
            Command::Secret => {
                let secret = Secret::generate().context("cannot generate a secret")?;
                print(&format!("{}\n", secret.trim_end()))
            }
            Command::Status(status) => super::run_client(status.run()),
            Command::Where(command) => super::run_client(command.run()),
            Command::Lead(change) => super::run_client(change.run("lead", "is the leader")),
            Command::Remove(remove) => super::run_client(remove.run()),
            Command::Shards(command) => super::run_client(command.run()),
            Command::Recover(recover) => recover.run(),
        }
    }
}

impl Status {
    async fn run(&self) -> anyhow::Result<()> {
        let api = Api::of(&self.target)?;
        let (started, wait) = (Instant::now(), Duration::from_millis(self.wait.unwrap_or(0)));
        let mut healthy_since = None;
        let reply = loop {
            let reply = api.status().await;
            let is_final = match &reply {
                Ok(reply) if reply.status.state == ClusterState::Healthy => {
                    let since = healthy_since.get_or_insert_with(Instant::now);
                    reply.status.problems.is_empty() || since.elapsed() >= PROBLEMS_CLEAR_WITHIN
                }
                Ok(reply) => {
                    healthy_since = None;
                    reply.status.state == ClusterState::Standalone
                }
                // Repeating a wrong password would trigger the broker's login backoff.
                Err(error) => error.is::<api::Problem>(),
            };
            if is_final || started.elapsed() >= wait {
                break reply?;
            }
            tokio::time::sleep(POLL_EVERY).await;
        };
        print(&if self.json { reply.json_line() } else { report::text(&reply.status) })?;
        report::verdict(&reply.status)
    }
}

impl Remove {
    async fn run(&self) -> anyhow::Result<()> {
        const RISK: &str = "With fewer than 3 nodes, the cluster cannot survive the loss of one";
        // A user may be allowed to remove a node, but not to inspect the cluster.
        let nodes = Api::of(&self.change.target)?.status().await.map(|reply| reply.status.nodes);
        let is_member = |role| role != NodeRole::Peer;
        let members = nodes.iter().flatten().filter(|it| is_member(it.role)).count();
        if !self.yes && (2..=3).contains(&members) {
            // A script may go down to two nodes, which still keep two copies.
            if members == 2 || io::stdin().is_terminal() {
                recover::confirm(RISK)?;
            } else {
                let _ = writeln!(io::stderr(), "warning: {RISK}");
            }
        }
        let outcome = "was removed. Also remove its address from cluster.peers on the other nodes";
        self.change.run("remove", outcome).await
    }
}

impl AddShards {
    async fn run(&self) -> anyhow::Result<()> {
        let count = self.count;
        let reply = Api::of(&self.target)?.change("shards", &json!({ "count": count })).await?;
        let text = format!(
            "The number of shards is {count}. If it has changed, update cluster.shards and start \
             new backups.\n"
        );
        print(&if self.json { reply.json_line() } else { text })
    }
}

impl Change {
    async fn run(&self, action: &str, outcome: &str) -> anyhow::Result<()> {
        let reply = Api::of(&self.target)?.change(action, &json!({ "node": self.node })).await?;
        print(&if self.json { reply.json_line() } else { format!("{} {outcome}\n", self.node) })
    }
}
