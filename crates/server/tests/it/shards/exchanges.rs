//! Bindings across shards whose leaders are on different nodes.

use courant_e2e::amqp::Amqp;
use courant_e2e::broker::bodies;
use courant_e2e::client::{Client, ClientError};
use courant_e2e::cluster::Cluster;
use courant_wire::amqp::method::id;
use courant_wire::amqp::{Basic, MethodId};

/// Returns false if the command fails because the exchange or the binding does not exist.
fn succeeds(client: &mut Client, command: &str) -> bool {
    match client.line(command) {
        Err(ClientError::Refused(refused)) if refused.name.starts_with("no-such-") => false,
        result => result.map(|_| true).unwrap(),
    }
}

/// Binds on one node, and publishes on another as soon as the binding is confirmed.
fn check_first_messages(cluster: &Cluster) {
    let mut clients = [0, 1, 2].map(|node| cluster.client(node));
    for (node, shard) in [(0, 0), (1, 1), (2, 2)] {
        let queue = cluster.name_on("first", shard);
        let [exchange, topic] = [format!("x{node}"), format!("t{node}")]
            .map(|it| cluster.name_on(&it, (shard + 1) % 3));
        let declarations =
            format!("DECLARE queue:{queue}\nDECLARE exchange:{exchange} kind:fanout");
        clients[node].lines(&declarations).unwrap();
        for (source, to) in [
            (format!("exchange:{exchange}"), format!("exchange:{exchange}")),
            ("exchange:amq.topic".to_owned(), format!("topic:{topic}")),
        ] {
            clients[node].line(&format!("BIND {source} queue:{queue} key:{topic}")).unwrap();
            clients[(node + 1) % 3].publish(&to, b"first").unwrap();
            assert_eq!(bodies(&clients[(node + 2) % 3].drain(&queue).unwrap()), ["first"], "{to}");
        }
    }
}

/// Replaces an exchange while another node binds to it. The binding must work, or be gone.
fn check_races(cluster: &Cluster, rounds: usize) {
    let (exchange, queue) = (cluster.name_on("raced", 1), cluster.name_on("racing", 2));
    let (mut binder, mut deleter) = (cluster.client(0), cluster.client(1));
    deleter.lines(&format!("DECLARE queue:{queue}\nDECLARE exchange:{exchange}")).unwrap();
    let binding = format!("exchange:{exchange} queue:{queue} key:k");
    for (round, kind) in (0..rounds).zip(["fanout", "topic", "direct"].into_iter().cycle()) {
        std::thread::scope(|scope| {
            scope.spawn(|| succeeds(&mut binder, &format!("BIND {binding}")));
            for _ in 0..round % 8 {
                deleter.publish(&format!("queue:{queue}"), b"pause").unwrap();
            }
            deleter.line(&format!("DELETE exchange:{exchange}")).unwrap();
            deleter.line(&format!("DECLARE exchange:{exchange} kind:{kind}")).unwrap();
        });
        deleter.put(&format!("exchange:{exchange} key:k"), b"routed").unwrap();
        let has_arrived = bodies(&binder.drain(&queue).unwrap()).iter().any(|it| *it == "routed");
        assert_eq!(succeeds(&mut binder, &format!("UNBIND {binding}")), has_arrived, "{round}");
    }
}

/// A transaction finds the exchanges of its own namespace, and no others.
fn check_transaction_in_namespace(cluster: &Cluster) {
    for command in [
        "declare namespace shop",
        "declare exchange only-in-root",
        "declare exchange orders --type fanout --namespace shop",
        "declare queue packing --namespace shop",
        "bind orders packing --namespace shop",
    ] {
        cluster.done(0, command);
    }
    let mut client = Amqp::raw(cluster[1].addresses.amqp).unwrap();
    client.greet().unwrap();
    client.call(0, MethodId(10, 40), |it| it.short(b"shop").short(b"").u8(0)).unwrap();
    client.call(1, MethodId(20, 10), |it| it.short(b"")).unwrap();
    client.call(1, MethodId(90, 10), |it| it).unwrap();
    client.publish(("orders", ""), Basic::default(), b"order").unwrap();
    assert_eq!(client.call(1, MethodId(90, 20), |it| it).unwrap().id, id::TX_COMMIT_OK);
    assert_eq!(client.get("packing").unwrap().unwrap().body(), "order");
    client.publish(("only-in-root", ""), Basic::default(), b"stray").unwrap();
    assert_eq!(client.expect(id::CHANNEL_CLOSE).unwrap().code(), 404);
}

#[test]
fn a_confirmed_binding_works_on_every_node() {
    let cluster = Cluster::sharded(3, 3);
    check_first_messages(&cluster);
    check_transaction_in_namespace(&cluster);
    check_races(&cluster, if std::env::var_os("SOAK_SEED").is_some() { 400 } else { 16 });
}

/// Consumes a queue that is bound to a hash exchange, and ends it with `method`.
fn use_and_end_queue(cluster: &Cluster, (exchange, queue): (&str, &str), method: MethodId) -> Amqp {
    const EXCLUSIVE: u8 = 4;
    const AUTO_DELETE: u8 = 8;
    let mut owner = Amqp::open(cluster[1].addresses.amqp).unwrap();
    let bits = if method == id::CLOSE { EXCLUSIVE } else { AUTO_DELETE };
    owner.declare(queue, bits, |_| {}).unwrap();
    let bound = owner.call(1, MethodId(50, 20), |it| {
        let names = it.u16(0).short(queue.as_bytes()).short(exchange.as_bytes());
        names.short(b"100").u8(0).table(|_| {})
    });
    assert_eq!(bound.unwrap().id, id::QUEUE_BIND_OK);
    let consuming = owner.call(1, MethodId(60, 20), |it| {
        it.u16(0).short(queue.as_bytes()).short(b"c").u8(0).table(|_| {})
    });
    assert_eq!(consuming.unwrap().id, id::CONSUME_OK);
    let ended = match method {
        id::CANCEL => owner.call(1, method, |it| it.short(b"c").u8(0)),
        _ => owner
            .call((method != id::CLOSE).into(), method, |it| it.u16(200).short(b"").u16(0).u16(0)),
    };
    ended.unwrap();
    owner
}

#[test]
fn a_hash_exchange_does_not_choose_a_queue_whose_end_is_confirmed() {
    let cluster = Cluster::sharded(3, 3);
    let (exchange, lasting) = (cluster.name_on("hash", 1), cluster.name_on("lasting", 1));
    let mut publisher = cluster.client(0);
    let setup = format!(
        "DECLARE exchange:{exchange} kind:hash\nDECLARE queue:{lasting}\n\
         BIND exchange:{exchange} queue:{lasting} key:1"
    );
    publisher.lines(&setup).unwrap();
    for shard in [0, 2] {
        for method in [id::CANCEL, id::CHANNEL_CLOSE, id::CLOSE] {
            let queue = cluster.name_on("brief", shard);
            let _owner = use_and_end_queue(&cluster, (&exchange, &queue), method);
            for key in 0..5 {
                publisher.put(&format!("exchange:{exchange} key:{key}"), b"m").unwrap();
            }
            assert_eq!(publisher.drain(&lasting).unwrap().len(), 5, "{method} on shard {shard}");
        }
    }
}
