//! Calls at every node of a cluster, and across leader changes.

use courant_e2e::broker::site::{all_on, user};
use courant_e2e::broker::until;
use courant_e2e::cluster::{Cluster, Node};

use super::*;

/// Starts a publisher and a consumer, and passes one message from the first to the second.
fn pair(client: &Grpc, text: &str) -> [Call; 2] {
    let (mut publisher, mut consumer) =
        (client.open("PublishStream"), consume(client, "queue:q", 0));
    publisher.send(&batch("queue:q", &[text]));
    assert_eq!(errors(&publisher.receive::<pb::PublishResponse>().unwrap().outcomes), [""]);
    loop {
        // An earlier message is redelivered if its ack was lost with the leader.
        let messages = consumer.receive::<pb::ConsumeResponse>().unwrap().messages;
        ack(&mut consumer, &messages);
        if texts(&messages).contains(&text) {
            return [publisher, consumer];
        }
    }
}

/// Starts three nodes that have `queue:q`, and connects to each.
fn start_cluster(change: fn(&mut Node)) -> (Cluster, [Grpc; 3]) {
    let cluster = Cluster::launched(3, |node| {
        (node.configuration, node.user) = (user(ADMIN, &all_on("'#'")), Some(ADMIN.to_owned()));
        change(node);
    });
    cluster[0].call("PUT /v1/queues/q", "{}").unwrap().is(204);
    let clients = [0, 1, 2].map(|index| Grpc::connect(cluster[index].addresses.http).login(ADMIN));
    (cluster, clients)
}

#[test]
fn every_node_serves_calls() {
    let (mut cluster, clients) = start_cluster(|_| {});
    let (leader, follower) = (cluster.leader(), cluster.follower());
    for (index, client) in clients.iter().enumerate() {
        assert_eq!(client.request(CHECK, &()).receive_bytes().unwrap(), SERVING);
        consume(client, "queue:none", 0).end().is(NOT_FOUND, "NO_SUCH_QUEUE");
        let anonymous = Grpc::connect(cluster[index].addresses.http);
        anonymous.open("Stats").end().is(UNAUTHENTICATED, "CREDENTIALS_REQUIRED");
        for mut call in pair(client, &index.to_string().repeat(2 << 20)) {
            call.close();
            call.end().is(OK, "");
        }
    }

    // A consumer that never reads does not delay the other calls of its connection.
    cluster[leader].call("PUT /v1/queues/unread", "{}").unwrap().is(204);
    let _stalled = consume(&clients[follower], "queue:unread", 0);
    let payload = "x".repeat(100_000);
    for _ in 0..10 {
        publish(&clients[follower], "queue:unread", &[payload.as_str(); 10]);
    }
    let shown = cluster[leader].call("GET /v1/queues/unread", "").unwrap().json();
    assert!(shown["ready"].as_u64().unwrap() > 20, "{shown}");

    // A call that is canceled at a follower ends at the leader.
    publish(&clients[follower], "queue:q", &["canceled"]);
    receive(&mut consume(&clients[follower], "queue:q", 0), 1);
    until("it is requeued", || {
        cluster[leader].call("GET /v1/queues/q", "").unwrap().json()["ready"] == 1
    });
}

#[test]
fn a_leader_change_ends_forwarded_streams_but_not_connections() {
    let (mut cluster, clients) = start_cluster(Node::forward_connections);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let other = 3 - leader - follower;
    let calls = pair(&clients[follower], "before the transfer");
    let mut local = clients[leader].open("PublishStream");
    local.send(&batch("queue:q", &[]));
    local.receive_bytes().unwrap();
    cluster.lead(other);
    for mut call in calls.into_iter().chain([local]) {
        assert_eq!(call.end().code, UNAVAILABLE);
    }

    // The connections of the clients stay open, and reach each new leader.
    let calls = pair(&clients[leader], "before the kill");
    assert_eq!(cluster.kill_leader(), other);
    for mut call in calls {
        call.end().is(UNAVAILABLE, "LEADER_CHANGED");
    }
    pair(&clients[follower], "after the kill");

    // A node without a leader still answers health checks.
    let (last_leader, survivor) = (cluster.leader(), cluster.follower());
    cluster[last_leader].kill();
    assert_eq!(clients[survivor].request(CHECK, &()).receive_bytes().unwrap(), SERVING);
    if std::env::var_os("SOAK_SEED").is_some() {
        // The node waits for an election before it gives up.
        for mut call in [(); 3].map(|()| clients[survivor].request("Stats", &())) {
            assert_eq!(call.end().code, UNAVAILABLE);
        }
    }
}

#[test]
fn a_call_that_waits_for_a_leader_ends_at_its_deadline() {
    let (mut cluster, mut clients) = start_cluster(|_| {});
    let follower = cluster.follower();
    for index in (0..3).filter(|index| *index != follower) {
        cluster[index].kill();
    }
    clients[follower].metadata.push(("grpc-timeout", "200m".to_owned()));
    until("the node has no leader", || !cluster[follower].is_ready());
    clients[follower].request("Stats", &()).end().is(DEADLINE_EXCEEDED, "COMMAND_TIMEOUT");
}
