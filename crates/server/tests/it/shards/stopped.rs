//! A shard without a majority does not block the work of the others.
//!
//! The simulator's cases `stopped-shard-*.txt` check the rules. Real nodes must notice the outage.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::site::{ADMIN, PASSWORD};
use courant_e2e::broker::{bodies, until};
use courant_e2e::campaign::outbox::App;
use courant_e2e::cluster::shards::placements;
use courant_e2e::cluster::{Cluster, WITHIN, poll};
use courant_wire::amqp::MethodId;
use courant_wire::amqp::method::id;

/// Flags of a declaration.
const DURABLE: u8 = 2;
const EXCLUSIVE: u8 = 4;

/// Returns the leader of shard 0, and two other nodes without which only shard 1 has no majority.
pub(super) fn choose_nodes(cluster: &mut Cluster) -> (usize, Vec<usize>) {
    let node = cluster.leader_of(0);
    let voters = placements(&cluster.status(node)).swap_remove(1).voters;
    let is_voter =
        |it: &usize| *it != node && voters.contains(&cluster[*it].cluster_address.to_string());
    (node, (0..5).filter(is_voter).take(2).collect())
}

fn declare_exchange(client: &mut Amqp, name: &str) {
    let reply = client.call(1, MethodId(40, 10), |it| {
        it.u16(0).short(name.as_bytes()).short(b"direct").u8(DURABLE).table(|_| {})
    });
    assert_eq!(reply.unwrap().id, id::EXCHANGE_DECLARE_OK);
}

#[test]
fn clients_and_the_outbox_continue_on_the_other_shards() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}", directory.path().join("shop.db").display());
    let mut app = App::with_outbox(&url).unwrap();
    let outbox = format!("[[outboxes]]\nname = 'shop'\nurl = '{url}'\nuser = '{ADMIN}'\n");
    let mut cluster = Cluster::sharded_with_users(5, 2, &outbox);
    let (node, lost) = choose_nodes(&mut cluster);
    let [near, far] = [0, 1].map(|shard| cluster.name_on("q", shard));
    cluster.client(node).line(&format!("DECLARE queue:{far}")).unwrap();
    let [mut idle, mut owner] = [(); 2].map(|()| {
        let client = Amqp::raw(cluster[node].addresses.amqp).unwrap();
        client.set_timeout(WITHIN).unwrap();
        client.open_as(ADMIN, PASSWORD).unwrap()
    });
    let exchange = cluster.name_on("x", 1);
    declare_exchange(&mut idle, &exchange);
    owner.declare(&cluster.name_on("exclusive", 1), EXCLUSIVE, |_| {}).unwrap();

    for index in lost {
        cluster[index].kill();
    }
    app.insert(&format!("queue:{far}"), &["waits"]).unwrap();
    app.insert(&format!("queue:{near}"), &["early"]).unwrap();
    let rejected = "SELECT error FROM courant_outbox WHERE error IS NOT NULL";
    let errors = poll(2 * WITHIN, || app.rows(rejected).ok().filter(|it| !it.is_empty()));
    assert!(errors.unwrap()[0].contains("does not exist"));

    assert!(owner.expect(id::CLOSE).unwrap().text().contains("shard 1"));
    declare_exchange(&mut idle, &exchange);

    let (mut client, mut received) = (cluster.client(node), Vec::new());
    client.line(&format!("DECLARE queue:{near}")).unwrap();
    app.insert(&format!("queue:{near}"), &["late"]).unwrap();
    until("both rows are published", || {
        received.extend(bodies(&client.drain(&near).unwrap()));
        received.len() >= 2
    });
    assert_eq!(received, ["early", "late"]);
}
