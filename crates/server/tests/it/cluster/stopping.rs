//! A node that stops or dies fails no job, and stops no other queue.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::until;
use courant_e2e::client::{Client, field};
use courant_e2e::cluster::Cluster;
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_wire::amqp::MethodId;
use courant_wire::mqtt::Version;
use rustix::process::Signal;

/// Returns a worker that holds a job with one attempt, and the command that acks it.
fn worker(cluster: &Cluster, node: usize, queue: &str) -> (Client, String) {
    let mut client = cluster.client(node);
    client.line(&format!("DECLARE queue:{queue} max_attempts:1")).unwrap();
    client.publish(&format!("queue:{queue}"), b"job").unwrap();
    client.line(&format!("SUB queue:{queue} sub_id:s")).unwrap();
    let handle = client.message().unwrap().handle.unwrap();
    (client, format!("ACK msg_id:{handle} confirm:synced"))
}

fn await_one_ready(cluster: &Cluster, node: usize, queue: &str) {
    until(&format!("{queue} has one ready message"), || {
        let client = Client::connect(cluster[node].addresses.native);
        let stats = client.and_then(|mut it| it.line(&format!("STATS queue:{queue}")));
        stats.is_ok_and(|stats| field(&stats, "ready") == Some("1"))
    });
}

fn begin_stop(cluster: &Cluster, node: usize) {
    cluster[node].signal(Signal::TERM).unwrap();
    until("the node fails readiness", || !cluster[node].is_ready());
}

#[test]
fn a_follower_drains_its_clients_and_charges_nothing() {
    let mut cluster = Cluster::launched(3, |node| node.set("COURANT_DRAIN", "60s"));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (mut quick, ack) = worker(&cluster, follower, "quick");
    let _slow = worker(&cluster, follower, "slow");
    let mut amqp = Amqp::open(cluster[follower].addresses.amqp).unwrap();
    begin_stop(&cluster, follower);
    quick.line(&ack).unwrap();
    cluster[follower].signal(Signal::TERM).unwrap();
    assert_eq!(amqp.expect(MethodId(10, 50)).unwrap().code(), 320);
    await_one_ready(&cluster, leader, "slow");
}

#[test]
fn the_death_of_a_worker_counts_but_that_of_its_node_does_not() {
    let mut cluster = Cluster::start(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    drop(worker(&cluster, follower, "crashed"));
    await_one_ready(&cluster, leader, "crashed/dead");

    let hello = Hello { id: "", is_clean: true, will: None, expiry_s: 0 };
    let (mut watcher, _) = Mqtt::open(cluster[leader].addresses.mqtt, Version::V5, &hello).unwrap();
    watcher.subscribe("gone", 0).unwrap();
    let hello = Hello { id: "device", will: Some(("gone", "x")), ..hello };
    let _device = Mqtt::open(cluster[follower].addresses.mqtt, Version::V5, &hello).unwrap();
    let _worker = worker(&cluster, follower, "jobs");
    cluster[follower].kill();
    await_one_ready(&cluster, leader, "jobs");
    watcher.message().unwrap();
}

#[test]
fn a_durable_auto_delete_queue_outlives_the_node_of_its_consumer() {
    for keeps in [false, true] {
        let mut cluster =
            Cluster::launched(3, |node| node.set("COURANT_CLUSTER_KEEP_CONNECTIONS", &keeps));
        for signal in [Signal::TERM, Signal::KILL] {
            let (leader, follower) = (cluster.leader(), cluster.follower());
            let (mut client, queue) = (cluster.client(follower), signal.as_raw().to_string());
            client.line(&format!("DECLARE queue:{queue} auto_delete:yes")).unwrap();
            client.publish(&format!("queue:{queue}"), b"job").unwrap();
            client.line(&format!("SUB queue:{queue} visibility:3600000")).unwrap();
            client.message().unwrap();
            cluster[follower].signal(signal).unwrap();
            cluster[follower].wait_exit().unwrap();
            await_one_ready(&cluster, leader, &queue);
            cluster.restart(follower);
        }
    }
}

#[test]
fn a_draining_leader_keeps_other_queues_flowing() {
    let mut cluster = Cluster::launched(3, |node| {
        node.forward_connections();
        node.set("COURANT_DRAIN", "60s");
    });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (mut slow, last) = worker(&cluster, follower, "slow");
    let (mut busy, first) = worker(&cluster, follower, "busy");
    begin_stop(&cluster, leader);
    cluster.wait_status(follower, "the shutdown", |status| status["state"] == "degraded");
    let (mut other, ack) = worker(&cluster, follower, "other");
    other.line(&ack).unwrap();
    busy.line(&first).unwrap();
    busy.publish("queue:busy", b"next").unwrap();
    let next = busy.message().unwrap().handle.unwrap();
    busy.line(&format!("ACK msg_id:{next}")).unwrap();
    slow.send(format!("{last}\n").as_bytes()).unwrap();
    assert!(cluster[leader].wait_exit().unwrap().success());
}

#[test]
fn a_node_drains_its_links_and_their_loss_costs_no_attempt() {
    let mut cluster = Cluster::sharded_with(3, 3, |node| node.set("COURANT_DRAIN", "60s"));
    let owner = cluster.leader_of(1);
    let (home, quorum) = ((owner + 1) % 3, cluster.name_on("quorum", 1));
    let (mut quick, ack) = worker(&cluster, home, &cluster.name_on("quick", 1));
    let mut client = cluster.client(owner);
    let queue = r#"{"durable":true,"arguments":{"x-queue-type":"quorum","x-delivery-limit":0}}"#;
    cluster[owner].call(&format!("PUT /api/queues/%2F/{quorum}"), queue).unwrap().is(201);
    client.publish(&format!("queue:{quorum}"), b"job").unwrap();
    let mut amqp = Amqp::open(cluster[home].addresses.amqp).unwrap();
    amqp.say(1, MethodId(60, 70), |it| it.u16(0).short(quorum.as_bytes()).u8(0)).unwrap();
    amqp.expect(MethodId(60, 71)).unwrap();
    begin_stop(&cluster, home);
    quick.line(&ack).unwrap();
    cluster[home].kill();
    await_one_ready(&cluster, owner, &quorum);
}

#[test]
fn idle_nodes_keep_the_majority_for_a_peer_that_stops_with_them() {
    let mut cluster = Cluster::launched(3, |node| node.set("COURANT_DRAIN", "60s"));
    let node = cluster.follower();
    let (mut busy, ack) = worker(&cluster, node, "jobs");
    (0..3).for_each(|it| cluster[it].signal(Signal::TERM).unwrap());
    // Idle nodes would exit in this time.
    std::thread::sleep(std::time::Duration::from_secs(3));
    busy.line(&ack).unwrap();
    (0..3).for_each(|it| assert!(cluster[it].wait_exit().unwrap().success()));
    cluster.start_all();
    assert!(cluster.client(node).drain("jobs").unwrap().is_empty());
}
