//! The metrics about the shards of a cluster, as one node sees them.

use crate::telemetry::metrics::{Labels, Metric};
use courant::OrderBy as _;
use courant::cluster::{ClusterStatus, NodeRole, ShardStatus};

/// Returns the metrics that only a cluster with several shards has.
pub(super) fn of_shards(status: &ClusterStatus) -> Vec<Metric> {
    let Some(placement) = &status.placement else { return Vec::new() };
    let label = |shard: &ShardStatus| ("shard", shard.shard.to_string());
    let per_shard = |name: &str, help: &str, value: &dyn Fn(&ShardStatus) -> u64| {
        let samples = status.shards.iter().map(|it| (Labels::from([label(it)]), value(it)));
        Metric::new(name, help, samples)
    };
    let voters = |shard: &ShardStatus, only_online: bool| {
        let voters = shard.replicas.iter().filter(|it| it.role != NodeRole::Joining);
        voters.filter(|it| it.online || !only_online).count() as u64
    };
    let mut lags = Vec::new();
    for shard in &status.shards {
        // A replica and its replacement have the same address. The one that is online wins.
        let mut replicas: Vec<_> = shard.replicas.iter().collect();
        replicas.order_by_key(|it| (&it.address, !it.online));
        replicas.dedup_by_key(|it| &it.address);
        lags.extend(replicas.into_iter().filter_map(|it| {
            Some((Labels::from([label(shard), ("node", it.address.clone())]), it.lag?))
        }));
    }
    let is_balanced = u64::from(placement.balanced);
    vec![
        Metric::single("cluster_shards", "The number of shards.", status.shards.len() as u64),
        Metric::single("cluster_balanced", "1 if no replica or leader has to move.", is_balanced),
        per_shard("cluster_shard_leader", "1 if this node leads a shard.", &|it| {
            u64::from(it.leader.is_some() && it.leader == status.node)
        }),
        per_shard("cluster_shard_has_leader", "1 if this node reaches a shard's leader.", &|it| {
            u64::from(it.leader.is_some())
        }),
        per_shard("cluster_shard_term", "The current Raft term of a shard.", &|it| it.term),
        per_shard("cluster_shard_replicas", "The voting replicas of a shard.", &|it| {
            voters(it, false)
        }),
        per_shard("cluster_shard_replicas_online", "The voting replicas that respond.", &|it| {
            voters(it, true)
        }),
        Metric::new("cluster_shard_lag_entries", "The Raft entries that a replica lacks.", lags),
    ]
}
