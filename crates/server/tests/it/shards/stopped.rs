//! A shard without a majority does not block the work of the others.

use std::net::SocketAddr;
use std::time::Duration;

use courant_e2e::amqp::{Amqp, Said};
use courant_e2e::broker::site::ADMIN;
use courant_e2e::broker::{bodies, until};
use courant_e2e::campaign::outbox::App;
use courant_e2e::client::{Client, field};
use courant_e2e::cluster::shards::placements;
use courant_e2e::cluster::{Cluster, WITHIN, poll};
use courant_e2e::mqtt::{Hello, Mqtt, packet, text};
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, Field, MethodId};
use courant_wire::mqtt::{PacketKind, Version};

/// Flags of `queue.declare`. `exchange.declare` has the first two as well.
const PASSIVE: u8 = 1;
const DURABLE: u8 = 2;
const EXCLUSIVE: u8 = 4;
const AUTO_DELETE: u8 = 8;
const EXCHANGE_AUTO_DELETE: u8 = 4;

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
    let mut owner = Amqp::open(cluster[node].addresses.amqp).unwrap();
    owner.declare(queue, EXCLUSIVE, |_| {}).unwrap();
    let bound = owner.call(1, MethodId(50, 20), |it| {
        it.u16(0).short(queue.as_bytes()).short(b"amq.fanout").short(b"").u8(0).table(|_| {})
    });
    assert_eq!(bound.unwrap().id, id::QUEUE_BIND_OK);
    owner
}

/// Declares a queue on a new connection.
fn declare_queue(address: SocketAddr, queue: &str, flags: u8) -> Amqp {
    let mut client = Amqp::open(address).unwrap();
    client.set_timeout(WITHIN).unwrap();
    client.declare(queue, flags, |_| {}).unwrap();
    client
}

fn consume(client: &mut Amqp, queue: &str) {
    let (consume, queue) = (MethodId(60, 20), queue.as_bytes());
    client.call(1, consume, |it| it.u16(0).short(queue).short(b"").u8(0).u32(0)).unwrap();
}

fn declare_exchange(
    client: &mut Amqp,
    name: &str,
    kind: &str,
    flags: u8,
    alternate: Option<&str>,
) -> Said {
    let reply = client.call(1, MethodId(40, 10), |it| {
        it.u16(0).short(name.as_bytes()).short(kind.as_bytes()).u8(flags).table(|table| {
            if let Some(alternate) = alternate {
                table.add("alternate-exchange", Field::Text(alternate.as_bytes()));
            }
        })
    });
    reply.unwrap()
}

fn close_channel(client: &mut Amqp) {
    let reply = client.call(1, MethodId(20, 40), |it| it.u16(200).short(b"").u32(0));
    assert_eq!(reply.unwrap().id, MethodId(20, 41));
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
    let published =
        poll(WITHIN, || cluster.client(node).put("exchange:amq.fanout", b"during").ok());
    assert!(published.is_some(), "the exchange still needs the stopped shard");
    while near.get(&queue).unwrap().is_some() {}
    cluster.client(node).put("exchange:amq.fanout", b"later").unwrap();
    assert_eq!(near.get(&queue).unwrap().unwrap().body(), "later");
}

#[test]
fn it_closes_only_the_connections_that_hold_something_there() {
    let mut cluster = Cluster::sharded(5, 2);
    let (node, lost) = choose_nodes(&mut cluster);
    let [near, far] = [0, 1].map(|shard| cluster.name_on("q", shard));
    let declare = |queue: &str, flags| declare_queue(cluster[node].addresses.amqp, queue, flags);
    let [mut idle, mut leaving, mut claimer] = [(); 3].map(|()| declare(&far, DURABLE));
    let mut publisher = cluster.client(node);
    publisher.line(&format!("DECLARE queue:{near}")).unwrap();
    publisher.publish(&format!("queue:{far}"), b"before").unwrap();
    claimer.get(&far).unwrap().unwrap();
    let mut consumer = declare(&far, DURABLE);
    consume(&mut consumer, &far);
    let mut owner = declare(&cluster.name_on("exclusive", 1), DURABLE | EXCLUSIVE);
    close_channel(&mut owner);
    let transient = declare(&cluster.name_on("transient", 1), 0);

    for index in &lost {
        cluster[*index].kill();
    }
    // One prefetch limit for the whole channel, which the shard learns only when it returns.
    idle.call(1, MethodId(60, 10), |it| it.u32(0).u16(1).u8(1)).unwrap();
    for mut client in [claimer, consumer, owner, transient] {
        assert!(client.expect(MethodId(10, 50)).unwrap().text().contains("shard 1"));
    }
    close_channel(&mut leaving);
    publisher.publish(&format!("queue:{near}"), b"during").unwrap();
    assert_eq!(bodies(&publisher.drain(&near).unwrap()), ["during"]);

    cluster.start_all();
    cluster.wait_balanced();
    publisher.publish(&format!("queue:{far}"), b"after").unwrap();
    consume(&mut idle, &far);
    let mut received = vec![idle.expect(id::DELIVER).unwrap().body()];
    received.extend(bodies(&publisher.drain(&far).unwrap()));
    assert_eq!(received, ["before", "after"]);
}

#[test]
fn a_connection_no_longer_needs_it_once_its_exclusive_queues_have_ended() {
    let mut cluster = Cluster::sharded(5, 2);
    let (node, lost) = choose_nodes(&mut cluster);
    let [kept, shared, deleted, replies, topic, durable] =
        ["kept", "shared", "deleted", "replies", "t", "q"].map(|it| cluster.name_on(it, 1));
    let address = cluster[node].addresses.amqp;
    let declare = |queue: &str, flags| declare_queue(address, queue, flags);
    let (owner, transient) = (declare(&kept, EXCLUSIVE), declare(&shared, 0));
    let mut caller = declare(&replies, EXCLUSIVE | AUTO_DELETE);
    consume(&mut caller, &replies);

    // These connections continue at another leader.
    let leader = cluster.leader_of(1);
    assert_ne!(leader, node, "balanced shards have different leaders");
    cluster[leader].stop().unwrap();
    cluster.start_all();
    cluster.wait_balanced();

    close_channel(&mut caller);
    let [deleter, mut redeclarer] = [(); 2].map(|()| {
        let (mut client, name) = (declare(&deleted, EXCLUSIVE), deleted.as_bytes());
        let reply = client.call(1, MethodId(50, 40), |it| it.u16(0).short(name).u8(0));
        assert_eq!(reply.unwrap().id, MethodId(50, 41));
        client
    });
    redeclarer.declare(&deleted, EXCLUSIVE, |_| {}).unwrap();
    let mut subscriber = cluster.client(node);
    subscriber.lines(&format!("DECLARE topic:{topic}\nSUB topic:{topic} sub_id:t")).unwrap();
    subscriber.line("UNSUB sub_id:t").unwrap();
    // This is committed after the deletions.
    declare(&durable, DURABLE);
    std::thread::sleep(Duration::from_millis(1100));
    // `QUEUE_USE_INTERVAL` has passed, so the leader checks for ended queues before this request.
    declare(&durable, DURABLE);

    for index in lost {
        cluster[index].kill();
    }
    for mut client in [owner, transient, redeclarer] {
        assert!(client.expect(MethodId(10, 50)).unwrap().text().contains("shard 1"));
    }
    for mut client in [deleter, caller] {
        let opened = client.call(2, MethodId(20, 10), |it| it.short(b"")).unwrap();
        assert_eq!(opened.id, MethodId(20, 11), "{}", opened.text());
    }
    subscriber.line(&format!("DECLARE queue:{}", cluster.name_on("q", 0))).unwrap();
}

#[test]
fn clients_can_repeat_the_declarations_of_its_exchanges() {
    let mut cluster = Cluster::sharded(5, 2);
    let (node, lost) = choose_nodes(&mut cluster);
    let queue = cluster.name_on("q", 0);
    let (address, native) = (cluster[node].addresses.amqp, cluster[node].addresses.native);
    let exchanges = ["amqp", "native"].map(|it| cluster.name_on(it, 1));
    cluster.done(node, &format!("declare exchange {} --type direct", exchanges[1]));
    let start_application = |body: &str| {
        let mut client = Amqp::open(address).unwrap();
        client.set_timeout(WITHIN).unwrap();
        client.declare(&queue, DURABLE, |_| {}).unwrap();
        client.call(1, MethodId(85, 10), |it| it.u8(0)).unwrap();
        for name in &exchanges {
            for flags in [DURABLE, PASSIVE] {
                let reply = declare_exchange(&mut client, name, "direct", flags, None);
                assert_eq!(reply.id, id::EXCHANGE_DECLARE_OK);
            }
            for key in ["always", body] {
                let bound = client.call(1, MethodId(50, 20), |it| {
                    let it = it.u16(0).short(queue.as_bytes()).short(name.as_bytes());
                    it.short(key.as_bytes()).u8(0).table(|_| {})
                });
                assert_eq!(bound.unwrap().id, id::QUEUE_BIND_OK);
                client.publish((name, key), Basic::default(), body.as_bytes()).unwrap();
                client.expect(id::ACK).unwrap();
            }
        }
        assert_eq!(bodies(&Client::connect(native).unwrap().drain(&queue).unwrap()), [body; 4]);
    };
    start_application("before");
    let [with_alternate, auto_delete, missing] =
        ["with-alternate", "auto-delete", "missing"].map(|it| cluster.name_on(it, 1));
    let declare = |name: &str, kind: &str, flags: u8, alternate: Option<&str>| {
        let mut client = Amqp::open(address).unwrap();
        client.set_timeout(WITHIN).unwrap();
        declare_exchange(&mut client, name, kind, flags, alternate)
    };
    let accepted = id::EXCHANGE_DECLARE_OK;
    assert_eq!(declare(&with_alternate, "direct", DURABLE, Some("unrouted")).id, accepted);
    assert_eq!(declare(&auto_delete, "direct", DURABLE | EXCHANGE_AUTO_DELETE, None).id, accepted);

    for index in lost {
        cluster[index].kill();
    }
    cluster.wait_status(node, "a stopped shard", |it| placements(it)[1].leader.is_none());
    start_application("during");
    assert_eq!(declare(&with_alternate, "direct", DURABLE, Some("unrouted")).id, accepted);
    assert_eq!(declare(&auto_delete, "direct", PASSIVE, None).id, accepted);
    let needing_the_shard = [
        (&exchanges[0], "fanout", DURABLE, None),
        (&exchanges[0], "direct", 0, None),
        (&exchanges[1], "direct", DURABLE, Some("unrouted")),
        (&with_alternate, "direct", DURABLE, None),
        (&auto_delete, "direct", DURABLE | EXCHANGE_AUTO_DELETE, None),
        (&missing, "direct", PASSIVE, None),
    ];
    std::thread::scope(|scope| {
        for (name, kind, flags, alternate) in needing_the_shard {
            scope.spawn(move || {
                let reply = declare(name, kind, flags, alternate);
                let case = format!("{name} as {kind} with flags {flags}: {}", reply.text());
                assert!(reply.id == id::CLOSE && reply.text().contains("shard 1"), "{case}");
            });
        }
    });

    cluster.start_all();
    cluster.wait_balanced();
    start_application("after");
}

#[test]
fn unused_exchanges_that_wait_for_it_do_not_block_a_declaration() {
    let mut cluster = Cluster::sharded(5, 2);
    let (node, lost) = choose_nodes(&mut cluster);
    let queues = [0, 1].map(|shard| cluster.name_on("q", shard));
    let address = cluster[node].addresses.amqp;
    let [mut client, _] = queues.each_ref().map(|it| declare_queue(address, it, DURABLE));
    let exchanges: Vec<_> = (0..12).map(|it| cluster.name_on(&format!("x{it}-"), 0)).collect();
    let declare = |client: &mut Amqp, name: &str| {
        let reply = declare_exchange(client, name, "fanout", DURABLE | EXCHANGE_AUTO_DELETE, None);
        assert_eq!(reply.id, id::EXCHANGE_DECLARE_OK, "{}", reply.text());
    };
    let delete = |client: &mut Amqp, queue: &str| {
        let reply = client.call(1, MethodId(50, 40), |it| it.u16(0).short(queue.as_bytes()).u8(0));
        assert_eq!(reply.unwrap().id, MethodId(50, 41));
    };
    for name in &exchanges {
        declare(&mut client, name);
        for queue in &queues {
            cluster.done(node, &format!("bind {name} {queue}"));
        }
    }
    // Shard 1 remains a listener of each exchange.
    delete(&mut client, &queues[1]);

    for &index in &lost {
        cluster[index].pause().unwrap();
    }
    // The deletions can begin before the node has noticed the outage.
    delete(&mut client, &queues[0]);
    cluster.wait_status(node, "a stopped shard", |it| placements(it)[1].leader.is_none());
    // Only the first deletion may wait for the shard, which takes at least 5 seconds.
    for seconds in [15, 4] {
        client.set_timeout(Duration::from_secs(seconds)).unwrap();
        declare(&mut client, &exchanges[0]);
    }

    for index in lost {
        cluster[index].resume().unwrap();
    }
    cluster.wait_balanced();
    until("an unused exchange is gone", || {
        let mut client = Amqp::open(address).unwrap();
        declare_exchange(&mut client, &exchanges[1], "fanout", PASSIVE, None).id == MethodId(20, 40)
    });
}

#[test]
fn an_idle_channel_closes_before_its_node_has_noticed_the_outage() {
    let mut cluster = Cluster::sharded(5, 2);
    let (node, lost) = choose_nodes(&mut cluster);
    let mut client = Amqp::open(cluster[node].addresses.amqp).unwrap();
    client.declare(&cluster.name_on("q", 1), DURABLE, |_| {}).unwrap();
    for index in lost {
        cluster[index].pause().unwrap();
    }
    // A close that waits for the shard takes more than 10 seconds.
    client.set_timeout(Duration::from_secs(10)).unwrap();
    close_channel(&mut client);
}

#[test]
fn an_mqtt_session_resumes_without_its_queue() {
    let mut cluster = Cluster::sharded(5, 2);
    let (node, lost) = choose_nodes(&mut cluster);
    let (queue, address) = (cluster.name_on("q", 1), cluster[node].addresses.mqtt);
    cluster.done(node, &format!("declare {queue}"));
    let hello = Hello { id: "device", is_clean: false, will: None, expiry_s: 3600 };
    let mut client = Mqtt::open(address, Version::V5, &hello).unwrap().0;
    for filter in ["news", &format!("$queue/{queue}")] {
        client.subscribe(filter, 1).unwrap();
    }
    cluster.client(node).publish(&format!("queue:{queue}"), b"before").unwrap();
    let unacked = client.message().unwrap();
    client.disconnect().unwrap();
    until("the message is requeued", || {
        let stats = cluster.client(node).line(&format!("STATS queue:{queue}")).unwrap();
        field(&stats, "ready") == Some("1")
    });

    for index in lost {
        cluster[index].kill();
    }
    cluster.wait_status(node, "a stopped shard", |it| placements(it)[1].leader.is_none());
    let mut client = Mqtt::open(address, Version::V5, &hello).unwrap().0;
    client.set_timeout(WITHIN).unwrap();
    cluster.client(node).put("topic:news", b"during").unwrap();
    assert_eq!(client.message().unwrap().payload, "during");

    cluster.start_all();
    cluster.wait_balanced();
    let resent = client.message().unwrap();
    assert_eq!((resent.id, resent.payload), (unacked.id, unacked.payload));
}

#[test]
fn a_suspended_queue_keeps_its_part_of_the_receive_maximum() {
    let mut cluster = Cluster::sharded(5, 2);
    let (node, lost) = choose_nodes(&mut cluster);
    let (queue, address) = (cluster.name_on("q", 1), cluster[node].addresses.mqtt);
    cluster.done(node, &format!("declare {queue}"));
    // The session expires after 600 seconds, and the Receive Maximum is 2.
    let connect = || {
        let mut client = Mqtt::raw(address, Version::V5).unwrap();
        let head = [5, 0, 0, 0, 8, 17, 0, 0, 2, 88, 33, 0, 2];
        client.send(&packet(0x10, &[&text("MQTT"), &head, &text("device")])).unwrap();
        client.set_timeout(WITHIN).unwrap();
        client.expect(PacketKind::ConnAck).unwrap();
        client
    };
    let mut client = connect();
    // Subscriptions resume in alphabetical order, so the queue is the last one.
    for filter in ["#", &format!("$queue/{queue}")] {
        client.subscribe(filter, 1).unwrap();
    }
    client.disconnect().unwrap();

    for index in lost {
        cluster[index].kill();
    }
    cluster.wait_status(node, "a stopped shard", |it| placements(it)[1].leader.is_none());
    let mut client = connect();
    for payload in [b"1", b"2"] {
        cluster.client(node).put("topic:news", payload).unwrap();
    }
    let first = client.message().unwrap();
    assert!(client.is_quiet().unwrap(), "shard 0 has used the whole Receive Maximum");
    client.answer(PacketKind::PubAck, first.id).unwrap();
    assert_eq!(client.message().unwrap().payload, "2");
}

#[test]
fn its_live_subscriptions_end_with_their_connections() {
    let mut cluster = Cluster::sharded(5, 2);
    let (node, lost) = choose_nodes(&mut cluster);
    let (queue, exchange) = (cluster.name_on("q", 0), cluster.name_on("x", 1));
    cluster.done(node, &format!("declare exchange {exchange} --type fanout"));
    cluster.done(node, &format!("declare {queue}"));
    cluster.done(node, &format!("bind {exchange} {queue}"));
    let (mut live, to) = (cluster.client(node), format!("exchange:{exchange}"));
    live.line(&format!("SUB {to} mode:live")).unwrap();

    for index in lost {
        cluster[index].kill();
    }
    let published = poll(WITHIN, || cluster.client(node).put(&to, b"during").ok());
    assert!(published.is_some(), "the exchange still needs the stopped shard");
    until("the subscriber is disconnected", || live.line("PING").is_err());
    assert!(!cluster.client(node).drain(&queue).unwrap().is_empty());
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
