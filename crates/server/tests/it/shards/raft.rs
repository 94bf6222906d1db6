//! Replicas move when nodes join and leave, and return when a node has lost them.

use courant_e2e::broker::{bodies, until};
use courant_e2e::cluster::Cluster;
use courant_e2e::cluster::shards::placements;

const SHARDS: u16 = 5;

fn publish(cluster: &Cluster, node: usize, body: &str) {
    let mut client = cluster.client(node);
    for shard in 0..SHARDS {
        let queue = format!("queue:{}", cluster.name_on("orders", shard));
        client.line(&format!("DECLARE {queue}")).unwrap();
        client.publish(&queue, body.as_bytes()).unwrap();
    }
}

/// Returns the shards besides shard 0 that a node has, once its directories match the status.
fn hosted(cluster: &Cluster, node: usize) -> Vec<u16> {
    let (all, address) = (placements(&cluster.status(node)), cluster[node].cluster_address);
    let is_voter = |shard: &u16| all[usize::from(*shard)].voters.contains(&address.to_string());
    let hosted: Vec<_> = (1..SHARDS).filter(is_voter).collect();
    until("unused replicas are deleted", || {
        (1..SHARDS).all(|it| cluster[node].shard_directory(it).exists() == hosted.contains(&it))
    });
    hosted
}

#[test]
fn replicas_follow_the_nodes() {
    let mut cluster = Cluster::sharded(3, SHARDS);
    publish(&cluster, 0, "formed");

    let new = cluster.add();
    cluster[new].set_shards(SHARDS + 1);
    cluster[new].spawn().unwrap();
    cluster.wait_status(new, "the mismatch", |status| {
        status["problems"].to_string().contains("its cluster.shards is 5, but this node's is 6")
    });
    cluster[new].set_shards(SHARDS);
    cluster.restart(new);
    cluster.wait_balanced();
    assert!((0..4).all(|node| hosted(&cluster, node).len() == 3));
    assert_eq!(cluster.status(new)["placement"]["replica_moves"], 3);
    publish(&cluster, new, "grown");

    // The founder must join the existing shards, and must not create them again.
    let before = hosted(&cluster, 0);
    cluster[0].kill();
    cluster[0].wipe().unwrap();
    cluster.restart(0);
    cluster.wait_balanced();
    assert_eq!(hosted(&cluster, 0), before);
    publish(&cluster, 0, "replaced");

    let request = format!(r#"{{"node":"{}"}}"#, cluster[1].cluster_address);
    // The response is an error if the moves take long, but they continue.
    cluster[2].call("POST /v1/cluster/remove", &request).unwrap();
    assert_eq!(cluster[1].wait_exit().unwrap().code(), Some(3));
    assert!((1..SHARDS).all(|shard| !cluster[1].shard_directory(shard).exists()));
    cluster.wait_balanced();
    let mut client = cluster.client(new);
    for shard in 0..SHARDS {
        let messages = client.drain(&cluster.name_on("orders", shard)).unwrap();
        assert_eq!(bodies(&messages), ["formed", "grown", "replaced"], "on shard {shard}");
    }
}
