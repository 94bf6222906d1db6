//! A mistake on one node does not spread, and the status and the readiness show it.

use std::fs;
use std::process::Command;

use courant_e2e::broker::{bodies, until};
use courant_e2e::client::Client;
use courant_e2e::cluster::forwarder::Forwarder;
use courant_e2e::cluster::{Cluster, Node};
use serde_json::Value;

fn is_healthy(status: &Value) -> bool {
    status["state"] == "healthy"
}

/// Stops a node and copies its data. The result puts that copy back.
fn snapshot(node: &mut Node) -> impl FnOnce() + use<> {
    node.stop().unwrap();
    let (data, copy) = (node.data.clone(), node.data.with_extension("old"));
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());
    move || {
        fs::remove_dir_all(&data).unwrap();
        fs::rename(copy, data).unwrap();
    }
}

fn publish(cluster: &Cluster, node: usize) {
    let mut client = cluster.client(node);
    client.line("DECLARE queue:q").unwrap();
    for _ in 0..20 {
        client.publish("queue:q", b"confirmed").unwrap();
    }
}

#[test]
fn nodes_find_each_other_after_their_addresses_were_swapped() {
    let mut cluster = Cluster::new(3);
    let real: Vec<_> = cluster.nodes.iter_mut().map(Node::listen_elsewhere).collect();
    let names = [0, 1, 2]
        .map(|it| Forwarder::start(cluster[it].cluster_address, real[(it + 1) % 3]).unwrap());
    cluster.nodes.iter_mut().try_for_each(Node::spawn).unwrap();
    until("each node reaches a wrong one", || {
        cluster.nodes.iter().all(|it| it.reports("its cluster.address is"))
    });
    for (name, address) in names.iter().zip(real) {
        name.point_to(address);
    }
    cluster.wait_ready();
}

#[test]
fn a_node_without_users_neither_leads_nor_joins() {
    let mut cluster = Cluster::with_users(3, "");
    let (leader, node) = (cluster.leader(), cluster.follower());
    cluster[node].kill();
    (cluster[node].configuration, cluster[node].user) = (String::new(), None);
    cluster[node].start().unwrap();
    until("the leader reports it", || cluster[leader].reports("has no users"));
    assert!(!cluster[node].is_ready());
    let request = format!(r#"{{"node":"{}"}}"#, cluster[node].cluster_address);
    cluster[leader].call("POST /v1/cluster/lead", &request).unwrap().is(409);
    cluster[node].call("POST /v1/cluster/remove", &request).unwrap().is(409);

    cluster[node].wipe().unwrap();
    cluster[node].start().unwrap();
    until("the node waits", || cluster[node].reports("join the cluster: this node has no users"));
}

#[test]
fn a_node_from_an_old_snapshot_rejoins_with_a_new_id() {
    let mut cluster = Cluster::start(3);
    let (leader, node) = (cluster.leader(), cluster.follower());
    let id = cluster.status(leader)["nodes"][node]["id"].clone();
    let revert = snapshot(&mut cluster[node]);
    cluster.restart(node);
    publish(&cluster, leader);
    // The others see the checkpoint of the shutdown when they transfer the leadership.
    cluster[node].stop().unwrap();
    cluster.restart(node);
    cluster.lead(3 - leader - node);
    cluster[node].kill();
    revert();
    cluster[node].start().unwrap();
    cluster.wait_status(node, "a new ID", |it| is_healthy(it) && it["nodes"][node]["id"] != id);
}

#[test]
fn the_last_copy_of_lost_messages_is_kept_and_reported() {
    let mut cluster = Cluster::start(3);
    let (intact, reverted) = (cluster.leader(), cluster.follower());
    let lagging = 3 - intact - reverted;
    let revert = snapshot(&mut cluster[reverted]);
    cluster.restart(reverted);
    cluster[lagging].kill();
    publish(&cluster, intact);
    // The records are in the write-ahead log, but probably in no checkpoint yet.
    until("the leader has written the messages", || {
        let files = fs::read_dir(&cluster[intact].data).unwrap().flatten().map(|it| it.path());
        let segments = files.filter(|it| it.extension().is_some_and(|it| it == "segment"));
        let bytes = segments.flat_map(fs::read).collect::<Vec<_>>().concat();
        bytes.windows(9).filter(|it| it == b"confirmed").count() >= 20
    });
    cluster[intact].kill();
    cluster[reverted].kill();
    revert();
    cluster[reverted].spawn().unwrap();
    cluster.restart(lagging);
    cluster[intact].start().unwrap();
    until("the loss is reported", || cluster[lagging].reports("the cluster has lost"));
    cluster.wait_ready();
    assert!(!is_healthy(&cluster.status(intact)));

    cluster[intact].kill();
    let kept = fs::read_dir(cluster[intact].data.join("diverged")).unwrap().next().unwrap();
    let copy = cluster.directory().join("copy");
    fs::rename(kept.unwrap().path(), &copy).unwrap();
    cluster.done(intact, &format!("cluster recover --yes --data {}", copy.display()));
    (cluster[intact].data, cluster[intact].peers) = (copy, Vec::new());
    cluster[intact].start().unwrap();
    assert_eq!(bodies(&cluster.client(intact).drain("q").unwrap()), ["confirmed"; 20]);
}

#[test]
fn a_standalone_broker_is_not_a_ready_member() {
    let mut cluster = Cluster::new(1);
    cluster[0].peers.clear();
    cluster[0].start().unwrap();
    cluster[0].call("GET /readyz/cluster", "").unwrap().is(503);
}

#[test]
fn a_node_that_the_leader_cannot_reach_is_not_ready() {
    let mut cluster = Cluster::new(3);
    let real = cluster[2].listen_elsewhere();
    let name = Forwarder::start(cluster[2].cluster_address, real).unwrap();
    cluster.start_all();
    cluster.lead(0);
    until("the node has all entries", || {
        cluster[2].applied_index(0) == cluster[0].applied_index(0)
    });
    cluster[2].stop().unwrap();
    drop(name);
    cluster[2].start().unwrap();
    until("the node is known to be cut off", || {
        assert!(!cluster[2].is_ready());
        cluster[2].call("GET /readyz/cluster", "").unwrap().body.contains("heartbeat")
    });
}

#[test]
fn different_limits_are_reported() {
    let mut cluster = Cluster::new(2);
    cluster[1].set("COURANT_LIMITS_SESSIONS_PER_USER_MAX", &77);
    cluster.start_all();
    until("the status lists it", || cluster[0].reports("limits.sessions_per_user_max = 77"));
}

#[test]
fn removing_the_last_replica_needs_a_confirmation() {
    let mut cluster = Cluster::start(2);
    let (leader, other) = (cluster.leader(), cluster.follower());
    let (node, http) = (cluster[other].cluster_address, cluster[leader].addresses.http);
    let remove = format!("cluster remove {node} --http {http}");
    assert!(cluster.run(leader, &remove).stderr.contains("--yes"));
    cluster.done(leader, &format!("{remove} --yes"));
    until("the status lists the risk", || cluster[leader].reports("fewer than 3"));
}

#[test]
fn the_connection_limit_applies_to_each_node() {
    let cluster = Cluster::launched(2, |node| node.set("COURANT_NATIVE_CONNECTIONS_MAX", &20));
    let _clients: Vec<_> = (0..40).map(|number| cluster.client(number % 2)).collect();
    assert!(Client::connect(cluster[0].addresses.native).is_err());
}
