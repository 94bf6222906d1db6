//! Bindings across shards whose leaders are on different nodes.

use courant_e2e::broker::bodies;
use courant_e2e::client::{Client, ClientError};
use courant_e2e::cluster::Cluster;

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

#[test]
fn a_confirmed_binding_works_on_every_node() {
    let cluster = Cluster::sharded(3, 3);
    check_first_messages(&cluster);
    check_races(&cluster, if std::env::var_os("SOAK_SEED").is_some() { 400 } else { 16 });
}
