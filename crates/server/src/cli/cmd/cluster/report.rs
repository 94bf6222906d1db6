//! Formats the status of a cluster, and derives the exit code from it.

use std::fmt::Write as _;

use anyhow::bail;
use courant::cluster::{
    ClusterState, ClusterStatus, NodeRole, NodeStatus, ReplicaStatus, ShardSet,
};

use crate::cli::failure::Coded;
use crate::cli::folder_report::plural;
use crate::cli::table::{Align, Table, pairs};
use crate::shards;
use crate::visible::one_line;

/// The exit code for a cluster that accepts clients but needs attention.
const EXIT_DEGRADED: u8 = 3;
/// The exit code for a cluster that does not accept clients.
const EXIT_UNAVAILABLE: u8 = 4;

const UNKNOWN: &str = "-";

/// Returns the summary, the tables of nodes and shards, and the problems.
pub(super) fn text(status: &ClusterStatus) -> String {
    if status.state == ClusterState::Standalone {
        return String::new();
    }
    let online = status.nodes.iter().filter(|node| node.online).count();
    // A removed node stays in `cluster.peers` until the next restart.
    let is_forming = status.state == ClusterState::Forming;
    let is_counted = |node: &&NodeStatus| is_forming || node.online || node.role != NodeRole::Peer;
    let nodes = plural(status.nodes.iter().filter(is_counted).count() as u64, "node", "nodes");
    let leader = status.leader.as_deref().unwrap_or("none");
    let of_shard = if status.shards.is_empty() { "" } else { "shard 0, " };
    let summary = [
        ("State", format!("{}, {online} of {nodes} online", status.state.as_str())),
        ("Leader", format!("{leader} ({of_shard}term {})", status.term)),
        ("Cluster ID", or_unknown(status.id.as_deref())),
        ("Reported by", or_unknown(status.node.as_deref())),
    ];
    let summary = summary.into_iter().chain(placement(status).map(|it| ("Shards", it)));
    let mut text = pairs(summary) + "\n";
    let columns = [
        ("Node", Align::Left),
        ("Role", Align::Left),
        ("Status", Align::Left),
        ("Version", Align::Left),
        ("Lag", Align::Right),
        ("Clock skew", Align::Right),
        ("ID", Align::Left),
    ];
    text += &Table::new(columns).text(status.nodes.iter().map(row));
    if !status.shards.is_empty() {
        text.push('\n');
        write_shards(&mut text, status);
    }
    if !status.problems.is_empty() {
        text.push_str("\nProblems:\n");
    }
    for problem in &status.problems {
        let _ = writeln!(text, "- {}", one_line(problem));
    }
    text
}

/// Summarizes the distribution of the shards, if there are several.
fn placement(status: &ClusterStatus) -> Option<String> {
    let placement = status.placement.as_ref()?;
    let balance = match (&placement.moving, placement.balanced) {
        (_, true) => "balanced".to_owned(),
        (Some(moving), _) => format!("rebalancing: {}", one_line(moving)),
        (None, _) => "not balanced".to_owned(),
    };
    Some(format!("{}, {balance}", status.shards.len()))
}

fn write_shards(text: &mut String, status: &ClusterStatus) {
    let columns = [
        ("Shard", Align::Right),
        ("State", Align::Left),
        ("Leader", Align::Left),
        ("Term", Align::Right),
        ("Lag", Align::Right),
        ("Replicas", Align::Left),
    ];
    let rows = status.shards.iter().map(|shard| {
        [
            shard.shard.to_string(),
            shard.state.as_str().to_owned(),
            or_unknown(shard.leader.as_deref()),
            shard.term.to_string(),
            or_unknown(shard.replicas.iter().filter_map(|it| it.lag).max()),
            shard.replicas.iter().map(replica).collect::<Vec<_>>().join(", "),
        ]
    });
    Table::new(columns).write(text, &rows.collect::<Vec<_>>());
}

fn replica(replica: &ReplicaStatus) -> String {
    let note = if !replica.online {
        " (offline)"
    } else if replica.repairing {
        " (repairing)"
    } else if replica.role == NodeRole::Joining {
        " (joining)"
    } else {
        ""
    };
    format!("{}{note}", replica.address)
}

fn row(node: &NodeStatus) -> [String; 7] {
    let notes = [
        (node.online, "online"),
        (!node.online, "offline"),
        (node.repairing, "repairing"),
        (node.disk_low, "disk low"),
        (node.users_differ, "users differ"),
    ];
    let notes: Vec<_> = notes.iter().filter(|(applies, _)| *applies).map(|it| it.1).collect();
    [
        node.address.clone(),
        node.role.as_str().to_owned(),
        notes.join(", "),
        or_unknown(node.version.as_deref()),
        or_unknown(node.lag),
        or_unknown(node.clock_skew_ms.map(|ms| format!("{ms} ms"))),
        or_unknown(node.id.as_deref()),
    ]
}

fn or_unknown(value: Option<impl ToString>) -> String {
    value.map_or_else(|| UNKNOWN.to_owned(), |value| value.to_string())
}

/// Fails with the exit code of a cluster that is not healthy.
pub(super) fn verdict(status: &ClusterStatus) -> anyhow::Result<()> {
    let down = status.shards.iter().filter(|it| it.state == status.state);
    let down = down.map(|it| it.shard).collect::<ShardSet>();
    let scope =
        if down.is_empty() { String::new() } else { format!(" for {}", shards::names(down)) };
    let message = match status.state {
        ClusterState::Standalone => {
            bail!("the broker is standalone. To make it a cluster node, set cluster.peers")
        }
        ClusterState::Healthy if status.problems.is_empty() => return Ok(()),
        ClusterState::Healthy => "the cluster accepts clients, but has problems",
        ClusterState::Degraded => {
            "the cluster accepts clients, but a node is offline or catching up"
        }
        ClusterState::Forming => {
            "the node has not joined a cluster yet. A new cluster starts once all peers run"
        }
        ClusterState::NoMajority => &format!(
            "the node cannot reach a majority{scope}. Start the offline nodes, or restore the \
             network"
        ),
        ClusterState::NoLeader if !down.is_empty() => {
            &format!("there is no leader{scope}. An election takes a few seconds")
        }
        _ => "the cluster has no leader. An election takes a few seconds",
    };
    let is_serving = matches!(status.state, ClusterState::Healthy | ClusterState::Degraded);
    let code = if is_serving { EXIT_DEGRADED } else { EXIT_UNAVAILABLE };
    Err(Coded { code, message: message.to_owned() }.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status(state: &str, problems: &[&str]) -> ClusterStatus {
        let nodes = json!([
            {"address": "a:1", "id": "f0", "role": "leader", "online": true, "version": "1.0",
                "lag": 0, "clock_skew_ms": -12, "users_differ": true},
            {"address": "b:1"},
        ]);
        let status = json!({"state": state, "id": "c1", "node": "a:1", "leader": "a:1", "term": 7,
            "nodes": nodes, "problems": problems});
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn nodes_and_problems_are_listed() {
        let expected = "\
State        degraded, 1 of 1 node online
Leader       a:1 (term 7)
Cluster ID   c1
Reported by  a:1

Node  Role    Status                Version  Lag  Clock skew  ID
a:1   leader  online, users differ  1.0        0      -12 ms  f0
b:1   peer    offline               -          -           -  -

Problems:
- b:1 is offline
";
        assert_eq!(text(&status("degraded", &["b:1 is offline"])), expected);
    }

    #[test]
    fn shards_have_their_own_table() {
        let replicas = json!([{"address": "a:1", "role": "leader", "online": true, "lag": 0},
            {"address": "b:1", "role": "follower", "lag": 12},
            {"address": "c:1", "role": "joining", "online": true}]);
        let mut status = status("degraded", &[]);
        let shards = json!([{"state": "degraded", "leader": "a:1", "term": 7, "replicas": replicas},
            {"shard": 1, "state": "no-leader"}]);
        status.shards = serde_json::from_value(shards).unwrap();
        status.placement = serde_json::from_value(json!({"replicas": 3})).unwrap();
        status.state = ClusterState::NoLeader;
        assert!(verdict(&status).unwrap_err().to_string().contains("no leader for shard 1."));
        let text = text(&status);
        for line in [
            "Leader       a:1 (shard 0, term 7)",
            "Shards       2, not balanced",
            "    0  degraded   a:1        7   12  a:1, b:1 (offline), c:1 (joining)",
            "    1  no-leader  -          0    -",
        ] {
            assert!(text.lines().any(|it| it.trim_end() == line), "{line}\n{text}");
        }
    }

    #[test]
    fn the_exit_code_tells_whether_clients_are_served() {
        let code = |state, problems: &[&str]| match verdict(&status(state, problems)) {
            Ok(()) => 0,
            Err(error) => error.downcast_ref::<Coded>().map_or(1, |coded| coded.code),
        };
        assert_eq!((code("healthy", &[]), code("healthy", &["clock skew"])), (0, 3));
        assert_eq!((code("standalone", &[]), code("degraded", &[])), (1, 3));
        for state in ["forming", "no-leader", "no-majority"] {
            assert_eq!(code(state, &[]), 4, "{state}");
        }
    }
}
