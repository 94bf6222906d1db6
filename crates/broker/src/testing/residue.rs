//! Finds what a broker still holds for clients that have left.

use crate::broker::Broker;

/// Describes the sessions of clients, their stored requests and their exclusive queues, and the
/// changes that the routing table lacks. `nodes` are the processes whose homes should exist.
pub fn residue(broker: &Broker, nodes: &[u64]) -> Vec<String> {
    let mut state = broker.shard().lock();
    let clients = state.outboxes().into_iter().filter(|it| it.client().source.is_some());
    let mut all: Vec<_> =
        clients.map(|it| format!("a session of the client {}", it.client().id)).collect();
    let homes = state.engine.homes();
    for home in homes.values() {
        let is_only = homes.values().filter(|it| it.node == home.node).count() == 1;
        if !nodes.contains(&home.node) || !is_only {
            all.push(format!("an ended home of process {}", home.node));
        }
        all.extend(home.handled.keys().map(|link| format!("the outcomes of link {link}")));
        all.extend(home.owners.keys().map(|queue| format!("the owner of {queue:?}")));
    }
    if broker.shard().partition.get().is_some_and(|it| !it.is_home()) {
        all.extend(state.engine.unreported(8).iter().map(|it| format!("the route {it:?}")));
    }
    all
}
