//! Corruption or a wrong clock on one node does not reach the clients.

use std::time::SystemTime;

use courant_e2e::broker::{bodies, until};
use courant_e2e::client::field;
use courant_e2e::cluster::Cluster;
use courant_e2e::cluster::corrupt::{BATCH_MAGIC, RAFT_LOG, flip_after};
use serde_json::Value;

use super::failover::{check_ticks, start_ticks};

const DAY_MS: i64 = 86_400_000;

/// Flips a bit on a stopped node, and makes that node deliver everything. Returns true if the node
/// then has a new member ID.
fn corrupt_and_read(directory: &str, marker: &[u8]) -> bool {
    let mut cluster = Cluster::start(3);
    let node = cluster.follower();
    let mut client = cluster.client(node);
    client.line("DECLARE queue:q").unwrap();
    let sent: Vec<_> = (0..40).map(|number| format!("order number {number}")).collect();
    for body in &sent {
        client.publish("queue:q", body.as_bytes()).unwrap();
    }
    let own_id = |cluster: &Cluster| cluster.status(node)["nodes"][node]["id"].clone();
    let before = own_id(&cluster);
    // A node has applied every entry by the time that it leads.
    cluster.lead(node);
    cluster[node].stop().unwrap();
    flip_after(&cluster[node].data.join(directory), marker, 0).unwrap();
    cluster.restart(node);
    cluster.wait_status(node, "all members", |status| status["state"] == "healthy");
    cluster.lead(node);

    let (mut client, mut received) = (cluster.client(node), Vec::new());
    until("every message is delivered", || {
        received.extend(bodies(&client.drain("q").unwrap()));
        received.len() >= sent.len()
    });
    received.sort_by_key(|body| sent.iter().position(|it| it == body));
    assert_eq!(received, sent);
    cluster.wait_status(node, "a repair", |status| status["repairs"].as_u64() >= Some(1));
    let has_new_id = own_id(&cluster) != before;
    for node in &mut cluster.nodes {
        node.kill();
    }
    for index in 0..3 {
        let report = cluster.done(index, &["check", cluster[index].data.to_str().unwrap()]);
        assert!(report.contains("intact"), "node {index}: {report}");
    }
    has_new_id
}

#[test]
fn a_corrupt_body_is_repaired_from_another_node() {
    assert!(!corrupt_and_read(".", b"order num"));
}

#[test]
fn a_corrupt_batch_header_is_repaired_with_a_full_copy() {
    corrupt_and_read(".", BATCH_MAGIC);
}

#[test]
fn a_node_with_a_corrupt_raft_log_rejoins_with_a_new_id() {
    assert!(corrupt_and_read(RAFT_LOG, BATCH_MAGIC));
}

#[test]
fn a_day_of_clock_skew_expires_nothing_early_and_repeats_no_run() {
    let mut cluster = Cluster::new(3);
    cluster[2].set_testing("COURANT_CLOCK_OFFSET_MS", &DAY_MS).unwrap();
    cluster.start_all();
    cluster.lead(0);
    let is_skewed = |status: &Value| {
        let skew_ms = status["nodes"][2]["clock_skew_ms"].as_i64();
        skew_ms.is_some_and(|ms| (ms - DAY_MS).abs() < 60_000)
    };
    cluster.wait_status(0, "the skew", is_skewed);
    let mut client = cluster.client(0);
    client.lines("DECLARE queue:q\nDECLARE queue:timer").unwrap();
    client.publish("queue:q ttl:3600000", b"valid for an hour").unwrap();
    client.publish("queue:q delay:3600000", b"due in an hour").unwrap();
    start_ticks(&mut client);

    // The node also starts with its wrong clock.
    cluster.restart(2);
    cluster.lead(2);
    let mut client = cluster.client(2);
    client.publish("queue:timer ttl:1500", b"").unwrap();
    until("timers run on the skewed leader", || {
        field(&client.line("STATS queue:timer").unwrap(), "ready") == Some("0")
    });
    client.publish("queue:q ttl:3600000", b"also valid").unwrap();

    cluster.lead(1);
    let mut client = cluster.client(1);
    let last_ms = check_ticks(&mut client);
    assert!(u128::from(last_ms) <= SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis());
    assert_eq!(bodies(&client.drain("q").unwrap()), ["valid for an hour", "also valid"]);
}
