//! A shard without a majority does not block the work of the others.

use std::time::Duration;

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::site::ADMIN;
use courant_e2e::broker::{bodies, until};
use courant_e2e::campaign::outbox::App;
use courant_e2e::cluster::shards::placements;
use courant_e2e::cluster::{Cluster, WITHIN, poll};
use courant_wire::amqp::MethodId;
use courant_wire::amqp::method::id;

/// Long enough for shard 0 to end a lost home, and to remove the bindings of its connections.
const REMOVAL_TIME: Duration = Duration::from_secs(12);

/// Returns the leader of shard 0, and two other nodes without which only shard 1 has no majority.
pub(super) fn choose_nodes(cluster: &mut Cluster) -> (usize, Vec<usize>) {
    let node = cluster.leader_of(0);
    let voters = placements(&cluster.status(node)).swap_remove(1).voters;
    let is_voter =
        |it: &usize| *it != node && voters.contains(&cluster[*it].cluster_address.to_string());
    (node, (0..5).filter(is_voter).take(2).collect())
}

/// Binds an exclusive queue to `amq.fanout`, and returns its owner.
fn subscribe(cluster: &Cluster, node: usize, queue: &str) -> Amqp {
    const EXCLUSIVE: u8 = 4;
    let mut owner = Amqp::open(cluster[node].addresses.amqp).unwrap();
    owner.declare(queue, EXCLUSIVE, |_| {}).unwrap();
    let bound = owner.call(1, MethodId(50, 20), |it| {
        it.u16(0).short(queue.as_bytes()).short(b"amq.fanout").short(b"").u8(0).table(|_| {})
    });
    assert_eq!(bound.unwrap().id, id::QUEUE_BIND_OK);
    owner
}

#[test]
fn its_exclusive_queues_lose_their_bindings_with_their_connections() {
    let mut cluster = Cluster::sharded(5, 2);
    let (node, lost) = choose_nodes(&mut cluster);
    let mut owners = [("left", node, 1), ("lost", lost[0], 1), ("near", node, 0)].map(|it| {
        let queue = cluster.name_on(it.0, it.2);
        (subscribe(&cluster, it.1, &queue), queue)
    });
    cluster.client(node).put("exchange:amq.fanout", b"before").unwrap();
    for (owner, queue) in &mut owners {
        assert_eq!(owner.get(queue).unwrap().unwrap().body(), "before");
    }

    let [left, _lost, (mut near, queue)] = owners;
    for index in &lost {
        cluster[*index].kill();
    }
    drop(left);
    // An earlier publish would wait for the stopped shard, and then fail.
    std::thread::sleep(REMOVAL_TIME);
    cluster.client(node).put("exchange:amq.fanout", b"during").unwrap();
    assert_eq!(near.get(&queue).unwrap().unwrap().body(), "during");
    assert!(near.get(&queue).unwrap().is_none());
}

#[test]
fn the_outbox_retries_the_rows_of_other_shards() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}", directory.path().join("shop.db").display());
    let mut app = App::with_outbox(&url).unwrap();
    let outbox = format!("[[outboxes]]\nname = 'shop'\nurl = '{url}'\nuser = '{ADMIN}'\n");
    let mut cluster = Cluster::sharded_with_users(5, 2, &outbox);
    let (node, lost) = choose_nodes(&mut cluster);
    let [near, far] = [0, 1].map(|shard| cluster.name_on("q", shard));
    cluster.client(node).line(&format!("DECLARE queue:{far}")).unwrap();
    for index in lost {
        cluster[index].kill();
    }
    app.insert(&format!("queue:{far}"), &["waits"]).unwrap();
    app.insert(&format!("queue:{near}"), &["early"]).unwrap();
    let rejected = "SELECT error FROM courant_outbox WHERE error IS NOT NULL";
    let errors = poll(2 * WITHIN, || app.rows(rejected).ok().filter(|it| !it.is_empty()));
    assert!(errors.unwrap()[0].contains("does not exist"));

    let (mut client, mut received) = (cluster.client(node), Vec::new());
    client.line(&format!("DECLARE queue:{near}")).unwrap();
    app.insert(&format!("queue:{near}"), &["late"]).unwrap();
    until("both rows are published", || {
        received.extend(bodies(&client.drain(&near).unwrap()));
        received.len() >= 2
    });
    assert_eq!(received, ["early", "late"]);
}
