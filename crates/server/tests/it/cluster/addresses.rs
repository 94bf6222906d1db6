//! The CLI with the addresses of all nodes.

use courant_e2e::cluster::Cluster;

#[test]
fn the_cli_skips_a_dead_node_and_reports_a_missing_majority() {
    let mut cluster = Cluster::start(3);
    let (leader, dead) = (cluster.leader(), cluster.follower());
    let survivor = 3 - leader - dead;
    let addresses = [dead, survivor, leader].map(|node| cluster[node].addresses.native.to_string());
    let publish = format!("pub orders one --declare --addr {}", addresses.join(","));
    cluster[dead].kill();
    cluster.done(dead, &publish);

    cluster[leader].kill();
    let failed = cluster.run(dead, &publish);
    assert_eq!(failed.code(), Some(1), "{failed:?}");
    assert!(failed.stderr.contains("704 no-leader"), "{failed:?}");
}
