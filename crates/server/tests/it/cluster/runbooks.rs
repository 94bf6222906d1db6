//! The runbooks of `docs/operations/cluster.md`. Each test publishes messages, follows one runbook
//! with the commands that the page shows, and checks that the queue has exactly those messages.

use std::path::Path;

use courant_e2e::cli::{self, Ended};
use courant_e2e::cluster::{Cluster, SECRET, WITHIN, poll};

/// The messages that the queue `orders` must contain, in order.
#[derive(Default)]
struct Orders(Vec<String>);

impl Orders {
    /// Publishes 50 more messages through a node.
    fn publish(&mut self, cluster: &Cluster, node: usize) {
        let bodies: Vec<_> = (0..50).map(|it| format!("order-{:04}", self.0.len() + it)).collect();
        let arguments = ["pub", "queue:orders", "--lines", "--declare"];
        let input = bodies.join("\n") + "\n";
        let ended = cli::run_with(cluster[node].addresses.native, &arguments, input.as_bytes());
        ended.and_then(Ended::success).unwrap();
        self.0.extend(bodies);
    }

    /// Consumes all messages through a node.
    fn consume(&mut self, cluster: &Cluster, node: usize) {
        let received = cluster.done(node, &format!("sub queue:orders -n {}", self.0.len()));
        assert_eq!(received.lines().collect::<Vec<_>>(), std::mem::take(&mut self.0));
    }

    /// Publishes more messages first, which shows that no others precede them.
    fn verify(mut self, cluster: &Cluster, node: usize) {
        self.publish(cluster, node);
        self.consume(cluster, node);
    }
}

fn cluster_with_orders() -> (Cluster, Orders) {
    let (cluster, mut orders) = (Cluster::start(3), Orders::default());
    orders.publish(&cluster, 0);
    (cluster, orders)
}

/// Runs `courant cluster COMMAND` against a node's HTTP listener, and returns its output.
fn manage(cluster: &Cluster, node: usize, command: &str) -> String {
    cluster.done(node, &format!("cluster {command} --http {}", cluster[node].addresses.http))
}

fn wait_healthy(cluster: &Cluster, node: usize) -> String {
    manage(cluster, node, "status --wait 25s")
}

/// Makes a node the leader, so that clients read its copy of the messages.
fn lead(cluster: &mut Cluster, node: usize) {
    manage(cluster, node, &format!("lead {}", cluster[node].cluster_address));
    assert_eq!(cluster.leader(), node);
}

fn rolling_restart(cluster: &mut Cluster, mut change: impl FnMut(&mut Cluster, usize)) {
    for node in cluster.running() {
        cluster[node].stop().unwrap();
        change(cluster, node);
        cluster[node].spawn().unwrap();
        wait_healthy(cluster, node);
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn a_standalone_directory_becomes_the_first_node() {
    let (mut cluster, mut orders) = (Cluster::new(3), Orders::default());
    let peers = std::mem::take(&mut cluster[1].peers);
    cluster[1].start().unwrap();
    orders.publish(&cluster, 1);
    cluster[1].stop().unwrap();

    cluster[1].peers = peers;
    cluster.start_all();
    wait_healthy(&cluster, 1);
    lead(&mut cluster, 2);
    orders.verify(&cluster, 0);
}

#[test]
fn an_empty_node_replaces_a_lost_one() {
    let (mut cluster, mut orders) = cluster_with_orders();
    let lost = cluster.kill_leader();
    let other = cluster.leader();
    let old_id = cluster.status(other)["nodes"][lost]["id"].as_str().unwrap().to_owned();
    cluster[lost].wipe().unwrap();
    orders.publish(&cluster, other);

    cluster[lost].spawn().unwrap();
    let status = wait_healthy(&cluster, lost);
    assert!(status.contains("3 of 3 nodes online") && !status.contains(&old_id), "{status}");
    lead(&mut cluster, lost);
    orders.verify(&cluster, lost);
}

#[test]
fn a_node_is_added() {
    let (mut cluster, orders) = cluster_with_orders();
    let added = cluster.add();
    cluster[added].spawn().unwrap();
    let status = wait_healthy(&cluster, added);
    assert!(status.contains("4 of 4 nodes online"), "{status}");

    // A restart with the longer list of peers changes nothing.
    cluster[0].stop().unwrap();
    cluster[0].spawn().unwrap();
    wait_healthy(&cluster, 0);
    lead(&mut cluster, added);
    orders.verify(&cluster, added);
}

#[test]
fn a_node_is_removed() {
    let (mut cluster, mut orders) = (Cluster::start(4), Orders::default());
    orders.publish(&cluster, 0);
    let removed = cluster.leader();
    let (address, other) = (cluster[removed].cluster_address, (removed + 1) % 4);
    manage(&cluster, other, &format!("remove {address}"));
    assert_eq!(cluster[removed].wait_exit().unwrap().code(), Some(3));
    assert!(cluster[removed].log().contains("removed"), "{}", cluster[removed].log_tail());
    cluster[removed].spawn().unwrap();
    assert_eq!(cluster[removed].wait_exit().unwrap().code(), Some(3));

    cluster[other].stop().unwrap();
    cluster[other].peers.retain(|peer| *peer != address);
    cluster[other].spawn().unwrap();
    let status = wait_healthy(&cluster, other);
    assert!(status.contains("3 of 3 nodes online"), "{status}");
    orders.verify(&cluster, other);
}

/// There is only one version to test with, so each node restarts with the same binary.
#[test]
fn a_rolling_upgrade_keeps_the_cluster_available() {
    let (mut cluster, mut orders) = cluster_with_orders();
    rolling_restart(&mut cluster, |cluster, _| {
        let serving = cluster.leader();
        orders.publish(cluster, serving);
    });
    orders.verify(&cluster, 0);
}

#[test]
fn the_secret_is_rotated() {
    let (mut cluster, mut orders) = cluster_with_orders();
    let (old, new) = (format!("{SECRET}\n"), cluster.done(0, "cluster secret"));
    for secret in [format!("{old}{new}"), format!("{new}{old}"), new] {
        rolling_restart(&mut cluster, |cluster, node| cluster[node].secret.clone_from(&secret));
        orders.publish(&cluster, 0);
    }

    let stale = cluster.follower();
    cluster[stale].stop().unwrap();
    cluster[stale].secret = old;
    cluster[stale].start().unwrap();
    cluster.wait_status(stale, "a problem with the secret", |status| {
        status["problems"].to_string().contains("secret")
    });
    let leader = cluster.leader();
    orders.verify(&cluster, leader);
}

#[test]
fn a_backup_of_a_follower_restores_the_cluster() {
    let (mut cluster, mut orders) = cluster_with_orders();
    let (follower, file) = (cluster.follower(), cluster.directory().join("backup.tar"));
    orders.publish(&cluster, follower);
    let backup = cluster.run(0, &["backup", text(&file), "--data", text(&cluster[follower].data)]);
    assert!(backup.status.success() && backup.stderr.is_empty(), "{backup:?}");
    cluster.done(0, "pub queue:orders after-the-backup");

    for node in &mut cluster.nodes {
        node.wipe().unwrap();
    }
    cluster.done(0, &["restore", text(&file), "--data", text(&cluster[2].data)]);
    cluster.start_all();
    wait_healthy(&cluster, 2);
    lead(&mut cluster, 0);
    orders.verify(&cluster, 0);
}

#[test]
fn the_last_node_is_recovered_after_the_majority_is_lost() {
    let (mut cluster, orders) = cluster_with_orders();
    let last = cluster.leader();
    for node in (0..3).filter(|node| *node != last) {
        cluster[node].wipe().unwrap();
    }
    let data = cluster[last].data.clone();
    let recover = ["cluster", "recover", "--data", text(&data)];
    let with = |flag: &'static str| [recover.as_slice(), &[flag]].concat();
    assert_eq!(cluster.run(last, with("--yes").as_slice()).code(), Some(1), "the node still runs");

    cluster[last].stop().unwrap();
    let report = cluster.done(last, with("--dry-run").as_slice());
    assert!(report.contains("Term") && report.contains("Last index"), "{report}");
    let unconfirmed = cluster.run(last, &recover);
    assert!(unconfirmed.stderr.contains("add --yes"), "{unconfirmed:?}");
    assert!(data.join("raft").exists());
    cluster.done(last, with("--yes").as_slice());
    let report = cluster.done(last, ["inspect", text(&data), "--json"].as_slice());
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    let segments = report["segments"].as_array().unwrap().iter();
    let lanes = segments.flat_map(|segment| segment["lanes"].as_array().unwrap());
    let last_seq = lanes.filter_map(|lane| lane["last_seq"].as_u64()).max();
    assert!(last_seq > Some(4096 << 32), "no message IDs were skipped: {report}");

    cluster.start_all();
    wait_healthy(&cluster, last);
    lead(&mut cluster, (last + 1) % 3);
    orders.verify(&cluster, last);
}

/// Changes one byte of a message body in a data directory. Returns false if the body is not there.
fn corrupt(data: &Path, body: &str) -> bool {
    let files = std::fs::read_dir(data).unwrap().map(|entry| entry.unwrap().path());
    for path in files.filter(|path| path.extension().is_some_and(|it| it == "segment")) {
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(body.len()).position(|it| it == body.as_bytes()) {
            bytes[at] ^= 1;
            std::fs::write(&path, bytes).unwrap();
            return true;
        }
    }
    false
}

#[test]
fn a_corrupt_node_repairs_itself() {
    let (mut cluster, orders) = cluster_with_orders();
    let node = cluster.leader();
    cluster[node].stop().unwrap();
    let data = cluster[node].data.clone();
    assert!(corrupt(&data, "order-0007"));

    let check = cluster.run(node, &["check", text(&data)]);
    assert!(check.code() == Some(1) && check.stdout.contains("repairs itself"), "{check:?}");
    let quarantine = cluster.run(node, &["check", text(&data), "--quarantine"]);
    assert!(quarantine.stderr.contains("belongs to a cluster node"), "{quarantine:?}");

    cluster[node].spawn().unwrap();
    wait_healthy(&cluster, node);
    lead(&mut cluster, node);
    orders.verify(&cluster, node);
    cluster.wait_status(node, "a repair", |status| status["repairs"].as_u64() > Some(0));
}

/// No disk has as much free space as this node requires, which stands in for a full one.
#[test]
fn leadership_moves_away_from_a_full_disk() {
    let (mut cluster, mut orders) = cluster_with_orders();
    let full = cluster.follower();
    cluster[full].stop().unwrap();
    cluster[full].set("COURANT_LIMITS_DISK_FREE_MIN_BYTES", "1024 TiB");
    cluster[full].spawn().unwrap();
    cluster[full].wait_ready().unwrap();
    // A full disk on a minority of the nodes does not affect clients.
    orders.publish(&cluster, full);

    let other = cluster.leader();
    manage(&cluster, full, &format!("lead {}", cluster[full].cluster_address));
    let is_alarmed =
        || cluster[full].call("GET /readyz", "").is_ok_and(|it| it.body.contains("disk"));
    poll(WITHIN, || is_alarmed().then_some(())).expect("a disk alarm");
    let rejected = cluster[other].call("POST /v1/queues/orders/messages", "rejected").unwrap();
    assert!(rejected.body.contains("disk-full"), "{}", rejected.body);
    orders.consume(&cluster, other);

    lead(&mut cluster, other);
    orders.verify(&cluster, full);
}
