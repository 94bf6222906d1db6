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
fn exchanges_keep_their_bindings_and_namespaces_across_nodes() {
    let cluster = Cluster::sharded(3, 3);
    check_transaction_in_namespace(&cluster);
    check_races(&cluster, if std::env::var_os("SOAK_SEED").is_some() { 400 } else { 16 });
}
