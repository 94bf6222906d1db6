//! Adding shards keeps every name, message and connection.

use courant_e2e::broker::site::ADMIN;
use courant_e2e::broker::{bodies, until};
use courant_e2e::campaign::outbox::App;
use courant_e2e::client::{Client, ClientError};
use courant_e2e::cluster::shards::name_on;
use courant_e2e::cluster::{Cluster, Node, WITHIN, poll};
use courant_e2e::mqtt::{Hello, Mqtt};
use courant_e2e::random::{Random, seed, soak_seed};
use courant_wire::mqtt::Version;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Requests a number of shards until a running node has them. A busy machine can need longer than
/// one request waits.
fn grow(cluster: &mut Cluster, count: u16) {
    let body = format!(r#"{{"count":{count}}}"#);
    let done = poll(2 * WITHIN, || {
        let node = cluster.running()[0];
        cluster[node].call("POST /v1/cluster/shards", &body).ok().filter(|it| it.status == 200)
    });
    assert!(done.is_some(), "the cluster never had {count} shards");
}

fn shard_of(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let http = cluster[node].addresses.http;
    let json = cluster.done(node, &format!("cluster where {name} --json --http {http}"));
    serde_json::from_str::<Value>(&json).unwrap()["shard"].as_u64().unwrap()
}

fn mqtt(cluster: &Cluster, id: &str) -> Mqtt {
    let hello = Hello { id, is_clean: false, will: None, expiry_s: 600 };
    Mqtt::open(cluster[1].addresses.mqtt, Version::V5, &hello).unwrap().0
}

#[test]
fn names_and_connections_survive_added_shards() {
    let mut cluster = Cluster::busy(|_| {});
    // All of these names would move.
    let [old, events, tick, sensor] =
        ["old", "events", "tick", "sensor"].map(|it| name_on(it, 2, 3));
    let (mut publisher, mut worker) = (cluster.client(0), cluster.client(1));
    let declarations = format!(
        "DECLARE queue:{old}
         DECLARE exchange:{events} kind:fanout
         BIND exchange:{events} queue:{old}
         DECLARE schedule:{tick} cron:0%200%201%201%20* to:queue:{old}"
    );
    publisher.lines(&declarations).unwrap();
    publisher.publish(&format!("queue:{old}"), b"held").unwrap();
    worker.line(&format!("GET queue:{old}")).unwrap();
    let handle = worker.message().unwrap().handle.unwrap();
    let (group, mut member) = (format!("$share/g/{sensor}"), mqtt(&cluster, "member"));
    member.subscribe(&group, 1).unwrap();
    member.disconnect().unwrap();
    mqtt(&cluster, "device").publish_acked((&sensor, "early"), false, &[]).unwrap();
    // The session remembers the shard of this name, which is about to change.
    let new = name_on("new", 1, 3);
    assert!(publisher.publish(&format!("queue:{new}"), b"nowhere").is_err());

    grow(&mut cluster, 3);
    worker.line(&format!("ACK msg_id:{handle} confirm:synced")).unwrap();
    worker.lines(&format!("DECLARE queue:{new}\nBIND exchange:{events} queue:{new}")).unwrap();
    assert_eq!(publisher.publish(&format!("queue:{new}"), b"direct").unwrap().seq >> 56, 1);
    publisher.publish(&format!("exchange:{events}"), b"routed").unwrap();
    for (name, shard) in [(&old, 0), (&format!("{old}/dead"), 0), (&tick, 0), (&new, 1)] {
        assert_eq!(shard_of(&cluster, 2, name), shard, "{name}");
    }
    let fewer = cluster[0].call("POST /v1/cluster/shards", r#"{"count":2}"#).unwrap();
    assert!(fewer.status == 409 && fewer.body.contains("cannot be removed"), "{fewer:?}");

    // The configuration still has one shard, also that of a node which starts without data.
    cluster.wait_balanced();
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster[2].wipe().unwrap();
    cluster.start_all();
    let mut client = cluster.client(2);
    assert_eq!(bodies(&client.drain(&old).unwrap()), ["routed"]);
    assert_eq!(bodies(&client.drain(&new).unwrap()), ["direct", "routed"]);
    client.line(&format!("DELETE schedule:{tick}")).unwrap();
    assert_eq!(mqtt(&cluster, "member").message().unwrap().payload, "early");
}

#[test]
fn mqtt_clients_join_new_groups_while_shards_are_added() {
    let mut cluster = Cluster::busy(|_| {});
    let (address, is_over) = (cluster[1].addresses.mqtt, AtomicBool::new(false));
    let join = |client: usize| {
        let hello =
            Hello { id: &format!("member{client}"), is_clean: true, will: None, expiry_s: 0 };
        let mut member = Mqtt::open(address, Version::V5, &hello).unwrap().0;
        member.set_timeout(WITHIN).unwrap();
        for number in (0..10_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            let group = format!("$share/g/t{client}-{number}");
            assert_eq!(member.subscribe(&group, 1).unwrap(), 1, "{group}");
            member.unsubscribe(&group).unwrap();
        }
    };
    std::thread::scope(|scope| {
        for client in 0..4 {
            scope.spawn(move || join(client));
        }
        grow(&mut cluster, 3);
        is_over.store(true, Ordering::Relaxed);
    });
}

/// Follows "Move a busy queue's work" in the sharding guide.
#[test]
fn the_work_of_a_busy_queue_moves_to_a_new_shard() {
    let mut cluster = Cluster::start(3);
    let mut client = cluster.client(0);
    client.lines("DECLARE queue:orders\nDECLARE exchange:shop kind:direct").unwrap();
    client.line("BIND exchange:shop queue:orders key:order").unwrap();
    client.publish("exchange:shop key:order", b"backlog").unwrap();
    grow(&mut cluster, 2);

    let mut names = (2..).map(|it| format!("orders-{it}"));
    let new = names.find(|it| shard_of(&cluster, 0, it) == 1).unwrap();
    client.line(&format!("DECLARE queue:{new}")).unwrap();
    cluster.done(0, &format!("rebind orders {new}"));
    assert_eq!(client.publish("exchange:shop key:order", b"after").unwrap().seq >> 56, 1);
    assert_eq!(bodies(&client.drain("orders").unwrap()), ["backlog"]);
    assert_eq!(bodies(&client.drain(&new).unwrap()), ["after"]);
}

#[test]
fn outbox_rows_that_were_published_on_one_shard_are_not_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}", directory.path().join("shop.db").display());
    let mut app = App::with_outbox(&url).unwrap();
    let outbox = format!("[[outboxes]]\nname = 'shop'\nurl = '{url}'\nuser = '{ADMIN}'\n");
    let mut cluster = Cluster::with_users(1, &outbox);
    let (mut client, new) = (cluster.client(0), name_on("new", 1, 2));
    client.line("DECLARE queue:old").unwrap();
    let stuck = "BEFORE DELETE ON courant_outbox BEGIN SELECT RAISE(IGNORE); END";
    app.run(&format!("CREATE TRIGGER stuck {stuck}")).unwrap();
    app.insert("queue:old", &["first"]).unwrap();
    until("the row is published", || !client.drain("old").unwrap().is_empty());

    grow(&mut cluster, 2);
    client.line(&format!("DECLARE queue:{new}")).unwrap();
    app.run("DROP TRIGGER stuck").unwrap();
    app.insert(&format!("queue:{new}"), &["second"]).unwrap();
    until("no row is pending", || app.pending() == Some(0));
    assert!(client.drain("old").unwrap().is_empty());
    assert_eq!(bodies(&client.drain(&new).unwrap()), ["second"]);
}

/// The bodies that were confirmed for each queue, in order.
type Confirmed = BTreeMap<String, Vec<String>>;

/// Declares and binds a queue, and publishes to it and to an earlier one, by name and by exchange.
fn use_new_queue(client: &mut Client, queue: &str, all: &mut Confirmed) -> Result<(), ClientError> {
    client.lines(&format!("DECLARE queue:{queue}\nBIND exchange:x queue:{queue} key:{queue}"))?;
    all.insert(queue.to_owned(), Vec::new());
    let earlier = all.keys().nth(all.len() / 2).unwrap().clone();
    for to in [queue, &earlier] {
        for head in [format!("queue:{to}"), format!("exchange:x key:{to}")] {
            let body = format!("{queue} {head} {}", all[to].len());
            client.publish(&head, body.as_bytes())?;
            all.get_mut(to).unwrap().push(body);
        }
    }
    Ok(())
}

/// Uses new queues through one node until it is stopped. Only a lost connection may interrupt that.
fn load(
    node: usize,
    address: SocketAddr,
    is_stopped: &AtomicBool,
    used_queues: &AtomicU64,
) -> Confirmed {
    let (mut confirmed, mut client, start) = (Confirmed::new(), None, Instant::now());
    for number in 0.. {
        if is_stopped.load(Ordering::Relaxed) || start.elapsed() > 10 * WITHIN {
            break;
        }
        std::thread::sleep(Duration::from_millis(if soak_seed().is_some() { 2 } else { 50 }));
        client = client.or_else(|| Client::connect(address).ok());
        let Some(open) = &mut client else { continue };
        if let Err(error) = use_new_queue(open, &format!("q{node}-{number}"), &mut confirmed) {
            let is_expected = |name: &str| ["no-leader", "leader-changed"].contains(&name);
            assert!(
                !matches!(&error, ClientError::Refused(it) if !is_expected(&it.name)),
                "{error}"
            );
            client = None;
        } else {
            used_queues.fetch_add(1, Ordering::Relaxed);
        }
    }
    confirmed
}

#[test]
fn growing_from_1_to_3_to_6_shards_under_load_and_kills_loses_nothing() {
    let mut cluster = Cluster::busy(|_| {});
    cluster.client(0).line("DECLARE exchange:x kind:direct").unwrap();
    let (mut random, is_stopped) = (Random::new(seed()), AtomicBool::new(false));
    let used_queues = &AtomicU64::new(0);
    let addresses: Vec<_> = cluster.nodes.iter().map(|it| it.addresses.native).collect();
    let confirmed: Confirmed = std::thread::scope(|scope| {
        let start = |(node, address)| {
            let is_stopped = &is_stopped;
            scope.spawn(move || load(node, address, is_stopped, used_queues))
        };
        let loads: Vec<_> = addresses.into_iter().enumerate().map(start).collect();
        for count in [3, 6] {
            for _ in 0..if soak_seed().is_some() { 4 } else { 1 } {
                let (mut http, victim) = (cluster[0].http().unwrap(), random.index(3));
                let body = format!(r#"{{"count":{count}}}"#);
                scope.spawn(move || drop(http.call("POST /v1/cluster/shards", &body)));
                std::thread::sleep(Duration::from_millis(random.below(2500)));
                cluster.restart(victim);
            }
            grow(&mut cluster, count);
        }
        cluster.wait_balanced();
        // About half of these queues are on the last three shards.
        let enough = used_queues.load(Ordering::Relaxed) + 30;
        let has_continued =
            poll(WITHIN, || (used_queues.load(Ordering::Relaxed) >= enough).then_some(()));
        is_stopped.store(true, Ordering::Relaxed);
        assert!(has_continued.is_some(), "the load did not continue on six shards");
        loads.into_iter().flat_map(|it| it.join().unwrap()).collect()
    });
    let (mut client, mut shards) = (cluster.client(0), [false; 6]);
    for (queue, expected) in &confirmed {
        let messages = client.drain(queue).unwrap();
        for handle in messages.iter().map(|it| it.handle.as_ref().unwrap()) {
            shards[usize::try_from(handle.id.seq >> 56).unwrap()] = true;
        }
        // A message whose connection was lost can be stored without a confirm.
        let mut stored = bodies(&messages);
        stored.retain(|body| expected.iter().any(|it| it == body));
        assert_eq!(stored, *expected, "in {queue}");
    }
    assert!(shards[3..].contains(&true), "the last shards were never used");
}

#[test]
fn a_cluster_whose_ids_have_outgrown_shard_0_works_but_gets_no_shards() {
    let mut cluster = Cluster::new(3);
    let data = cluster[0].data.clone();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let broker = courant::Broker::open(&data, courant::Options::default()).await.unwrap();
        broker.close().await.unwrap();
    });
    // Each restore skips IDs in this way.
    (0..70).for_each(|_| courant::backup::skip_ids(&data).unwrap());
    cluster.start_all();
    let mut client = cluster.client(1);
    client.line("DECLARE queue:jobs").unwrap();
    assert!(client.publish("queue:jobs", b"job").unwrap().seq >> 56 > 0);
    client.line("GET queue:jobs").unwrap();
    let handle = client.message().unwrap().handle.unwrap();
    client.line(&format!("ACK msg_id:{handle} confirm:synced")).unwrap();
    let rejected = cluster[0].call("POST /v1/cluster/shards", r#"{"count":2}"#).unwrap();
    assert!(rejected.body.contains("too few message IDs"), "{rejected:?}");
}
