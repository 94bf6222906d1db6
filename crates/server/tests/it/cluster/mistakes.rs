//! A mistake on one node does not spread, and the status and the readiness show it.

use std::fs;
use std::io::Read as _;
use std::process::Command;

use courant_e2e::broker::{bodies, until};
use courant_e2e::campaign::outbox::App;
use courant_e2e::client::Client;
use courant_e2e::cluster::forwarder::Forwarder;
use courant_e2e::cluster::{Cluster, Node};
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::mqtt::Version;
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

/// Waits until a follower has applied all of the leader's entries.
fn wait_applied(cluster: &Cluster, node: usize, leader: usize) {
    until("the node has all entries", || {
        cluster[node].applied_index(0) == cluster[leader].applied_index(0)
    });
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
fn new_nodes_without_users_do_not_outvote_the_members() {
    let mut cluster = Cluster::with_users(1, "");
    let new = [cluster.add(), cluster.add()];
    for node in new {
        (cluster[node].configuration, cluster[node].user) = (String::new(), None);
        cluster[node].start().unwrap();
    }
    for node in new {
        let is_online = |node: &Value| node["online"] == true;
        cluster.wait_status(node, "all nodes", |it| (0..3).all(|at| is_online(&it["nodes"][at])));
        assert!(cluster[node].call("GET /readyz", "").unwrap().body.contains("has no users"));
    }
}

#[test]
fn a_node_from_an_old_snapshot_rejoins_with_a_new_id_after_all_have_restarted() {
    let mut cluster = Cluster::start(3);
    let (leader, node) = (cluster.leader(), cluster.follower());
    let (other, id) = (3 - leader - node, cluster.status(leader)["nodes"][node]["id"].clone());
    let revert = snapshot(&mut cluster[node]);
    cluster.restart(node);
    publish(&cluster, leader);
    wait_applied(&cluster, node, leader);
    // The others see the checkpoint of the shutdown when they transfer the leadership.
    cluster[node].stop().unwrap();
    cluster.restart(node);
    cluster.lead(other);
    cluster[node].kill();
    cluster[leader].stop().unwrap();
    cluster[other].stop().unwrap();
    revert();
    cluster.start_all();
    cluster.wait_status(node, "a new ID", |it| is_healthy(it) && it["nodes"][node]["id"] != id);
}

/// Makes two of three nodes lose confirmed messages, and returns the third, which is down.
fn lose_messages() -> (Cluster, usize) {
    (0..3).find_map(|_| lose_messages_in_one_term()).expect("an election in every attempt")
}

/// Returns `None` after an election. The reverted node could win that term a second time, and Raft
/// cannot tell the entries of the two apart.
fn lose_messages_in_one_term() -> Option<(Cluster, usize)> {
    let mut cluster = Cluster::start(3);
    let (intact, reverted) = (cluster.leader(), cluster.follower());
    let (lagging, term) = (3 - intact - reverted, cluster.status(intact)["term"].clone());
    let revert = snapshot(&mut cluster[reverted]);
    // The lagging node must not see any progress after the copy, or it would reject that copy.
    cluster[reverted].start().unwrap();
    cluster[lagging].kill();
    publish(&cluster, intact);
    // The records are in the write-ahead log, but probably in no checkpoint yet.
    until("the leader has written the messages", || {
        let files = fs::read_dir(&cluster[intact].data).unwrap().flatten().map(|it| it.path());
        let segments = files.filter(|it| it.extension().is_some_and(|it| it == "segment"));
        let mut bytes = Vec::new();
        for segment in segments.flat_map(fs::File::open) {
            // The rest is preallocated space, and searching it takes seconds.
            segment.take(256 << 10).read_to_end(&mut bytes).unwrap();
        }
        bytes.windows(9).filter(|it| it == b"confirmed").count() >= 20
    });
    if cluster.status(intact)["term"] != term {
        return None;
    }
    cluster[intact].kill();
    cluster[reverted].kill();
    revert();
    cluster[reverted].spawn().unwrap();
    cluster.restart(lagging);
    Some((cluster, intact))
}

/// Starts a node, which must report lost messages, rejoin, and keep a copy that has them.
fn check_kept(cluster: &mut Cluster, node: usize) {
    cluster[node].start().unwrap();
    until("the loss is reported", || cluster[(node + 1) % 3].reports("the cluster has lost"));
    cluster.wait_ready();
    assert!(!is_healthy(&cluster.status(node)));

    cluster[node].kill();
    let kept = fs::read_dir(cluster[node].data.join("diverged")).unwrap().next().unwrap();
    let copy = cluster.directory().join("copy");
    fs::rename(kept.unwrap().path(), &copy).unwrap();
    cluster.done(node, &format!("cluster recover --yes --data {}", copy.display()));
    (cluster[node].data, cluster[node].peers) = (copy, Vec::new());
    cluster[node].start().unwrap();
    assert_eq!(bodies(&cluster.client(node).drain("q").unwrap()), ["confirmed"; 20]);
}

#[test]
fn the_last_copy_of_lost_messages_is_kept_and_reported() {
    let (mut cluster, intact) = lose_messages();
    check_kept(&mut cluster, intact);
}

#[test]
fn the_majority_survives_if_the_last_copy_also_reveals_the_old_snapshot() {
    let mut cluster = Cluster::start(3);
    let (intact, reverted) = (cluster.leader(), cluster.follower());
    let lagging = 3 - intact - reverted;
    let revert = snapshot(&mut cluster[reverted]);
    // The lagging node must not see any progress after the copy, or it would reject that copy.
    cluster[reverted].start().unwrap();
    cluster[lagging].kill();
    publish(&cluster, intact);
    wait_applied(&cluster, reverted, intact);
    // Each shutdown writes a checkpoint, and the second one stores the progress of the first.
    cluster[reverted].stop().unwrap();
    cluster.restart(reverted);
    cluster.wait_status(intact, "the restart", |it| it["nodes"][reverted]["online"] == true);
    cluster[intact].stop().unwrap();
    cluster[reverted].kill();
    revert();
    cluster[reverted].spawn().unwrap();
    cluster.restart(lagging);
    // The shutdowns have used terms, which the other two nodes must pass.
    for node in [reverted, lagging].repeat(2) {
        cluster.lead(node);
    }
    // Without a leader, the old copy is revealed before the loss is.
    cluster[lagging].kill();
    cluster[intact].start().unwrap();
    until("a member leaves", || cluster.nodes.iter().any(|it| it.log().contains("a new ID")));
    cluster[intact].stop().unwrap();
    cluster[lagging].start().unwrap();
    check_kept(&mut cluster, intact);
}

#[test]
fn a_full_copy_does_not_overwrite_lost_messages() {
    let (mut cluster, intact) = lose_messages();
    let follower = cluster.follower();
    publish(&cluster, follower);
    publish(&cluster, follower);
    // The log of a new node begins at its leader's checkpoint, which a shutdown writes.
    cluster[follower].stop().unwrap();
    cluster.restart(follower);
    cluster.lead(follower);
    let new = cluster.add();
    cluster.restart(new);
    cluster.lead(new);
    check_kept(&mut cluster, intact);
}

#[test]
fn a_restart_completes_the_move_of_lost_messages() {
    let mut cluster = Cluster::start(3);
    let node = cluster.leader();
    let id = cluster.status(node)["nodes"][node]["id"].as_str().unwrap().to_owned();
    publish(&cluster, node);
    cluster[node].stop().unwrap();
    let data = cluster[node].data.clone();
    let aside = data.join(format!("diverged/shard-0-{id}"));
    fs::create_dir_all(aside.join("raft")).unwrap();
    fs::copy(data.join("raft/member.json"), aside.join("raft/member.json")).unwrap();
    fs::rename(data.join("manifest"), aside.join("manifest")).unwrap();
    check_kept(&mut cluster, node);
}

#[test]
fn a_client_learns_that_the_leader_lacks_its_listener() {
    let mut cluster = Cluster::new(2);
    cluster[0].arguments = vec!["--mqtt".into(), "off".into()];
    cluster.start_all();
    cluster.lead(0);
    let hello = Hello { id: "", is_clean: true, will: None, expiry_s: 0 };
    let mut client = Mqtt::raw(cluster[1].addresses.mqtt, Version::V5).unwrap();
    client.send(&hello.packet(Version::V5)).unwrap();
    let reason = String::from_utf8_lossy(&client.hear().unwrap().body).into_owned();
    assert!(reason.contains("has no mqtt listener"), "{reason:?}");
}

#[test]
fn a_leader_that_cannot_read_the_outbox_yields_to_a_node_that_can() {
    let mut cluster = Cluster::new(3);
    let urls = [0, 1, 2].map(|it| format!("sqlite:{}/{it}.db", cluster.directory().display()));
    for (node, url) in cluster.nodes.iter_mut().zip(&urls) {
        node.configuration = format!("[[outboxes]]\nname = 'shop'\nurl = '{url}'\n");
    }
    cluster.start_all();
    cluster.lead(0);
    let term = cluster.status(0)["term"].as_u64().unwrap();
    cluster.client(0).line("DECLARE queue:q").unwrap();
    until("the relay fails", || cluster[0].call("GET /readyz", "").unwrap().status == 503);

    let mut app = App::with_outbox(&urls[2]).unwrap();
    app.insert("queue:q", &["order"]).unwrap();
    until("the row is relayed", || app.pending() == Some(0));
    assert_eq!((cluster.leader(), cluster.status(2)["term"].as_u64()), (2, Some(term + 1)));
}

#[test]
fn a_normal_restart_logs_nothing_from_the_raft_library() {
    let mut cluster = Cluster::start(3);
    for node in &mut cluster.nodes {
        node.stop().unwrap();
    }
    cluster[0].start().unwrap();
    cluster[1].start().unwrap();
    cluster.leader();
    cluster.start_all();
    for node in &cluster.nodes {
        assert!(!node.log().contains("openraft"), "{}", node.log());
    }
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
    wait_applied(&cluster, 2, 0);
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
