//! `courant cluster where`: shows the shard that owns a name, and the nodes that store it.

use clap::Args;
use courant::cluster::{ClusterState, ClusterStatus, NodeRole, shard_of};
use serde_json::json;

use super::api::{Api, Target};
use super::report;
use crate::cli::destination::{DEST_HELP, Destination};
use crate::cli::folder_report::print;
use crate::cli::table::pairs;

const HELP: &str = "\
The shard depends on the namespace and on the name up to its first /, and the
name does not have to exist. A subscriber such as news/archive is on the shard of
its topic. A topic pattern belongs to shard 0, and so do its subscribers.

--json prints the fields name, type, namespace, shard, shard_count, leader and
replicas.

Examples:
  courant cluster where orders
  courant cluster where topic:news.sport --namespace shop
";

/// Show the shard that owns a queue, topic or exchange, and its nodes
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct Where {
    #[arg(value_name = "NAME", value_parser = Destination::parse_any, help = DEST_HELP)]
    name: Destination,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    target: Target,
}

impl Where {
    pub(super) async fn run(&self) -> anyhow::Result<()> {
        let status = Api::of(&self.target)?.with("&name=", &self.name.name).status().await?.status;
        if matches!(status.state, ClusterState::Standalone | ClusterState::Forming) {
            return report::verdict(&status).map_err(|error| anyhow::anyhow!("{error}"));
        }
        let (namespace, count) = (self.target.namespace(), status.shards.len().max(1));
        // A node of an earlier release does not report the shard.
        let hashed = shard_of(namespace, &self.name.name, u16::try_from(count)?);
        let shard = status.shard_of_name.unwrap_or(hashed);
        let (leader, replicas) = nodes_of(&status, shard);
        if self.json {
            let json = json!({"name": self.name.name, "type": self.name.kind.name(),
                "namespace": namespace, "shard": shard, "shard_count": count, "leader": leader,
                "replicas": replicas});
            return print(&format!("{json}\n"));
        }
        let rows = [
            ("Name", self.name.to_string()),
            ("Namespace", namespace.to_owned()),
            ("Shard", shard.to_string()),
            ("Leader", leader.unwrap_or("none").to_owned()),
            ("Replicas", replicas.join(", ")),
        ];
        print(&pairs(rows))
    }
}

/// Returns the leader of a shard, and the nodes that have a complete copy of it.
fn nodes_of(status: &ClusterStatus, shard: u16) -> (Option<&str>, Vec<&str>) {
    let votes = |role| matches!(role, NodeRole::Leader | NodeRole::Follower);
    let Some(shard) = status.shards.get(usize::from(shard)) else {
        let nodes = status.nodes.iter().filter(|it| votes(it.role));
        return (status.leader.as_deref(), nodes.map(|it| it.address.as_str()).collect());
    };
    let replicas = shard.replicas.iter().filter(|it| votes(it.role));
    (shard.leader.as_deref(), replicas.map(|it| it.address.as_str()).collect())
}
