//! Several addresses, leader changes, timeouts and older brokers.

use std::time::Duration;

use courant_client::{
    Client, ConnectError, Destination, Event, Lost, Options, PublishError, PublisherOptions,
    RequestError, Retry,
};
use tokio::join;

use crate::node::{Node, Peer};

const NO_LEADER: u16 = 704;
const LEADER_CHANGED: u16 = 705;

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(Duration::from_secs(30), test).await.unwrap() });
}

async fn two_nodes() -> (Node, Node, Options) {
    let (first, second) = (Node::new().await, Node::new().await);
    let options = Options::new(format!("{},{}", first.address(), second.address()));
    (first, second, options)
}

async fn connect(options: Options, node: &Node) -> (Client, Peer) {
    let (client, peer) = join!(Client::connect(options), node.admit());
    (client.unwrap(), peer)
}

fn queue() -> Destination {
    Destination::queue("q").unwrap()
}

#[test]
fn a_node_that_hangs_does_not_use_up_the_login_timeout() {
    run(async {
        let (first, second, options) = two_nodes().await;
        let (client, _peer) = connect(options, &second).await;
        assert_eq!(client.address(), second.address());
        first.accept().await;
    });
}

#[test]
fn a_reconnect_reports_a_repeated_error_once() {
    run(async {
        let node = Node::new().await;
        let (client, peer) = connect(Options::new(node.address()), &node).await;
        let mut events = client.events();
        drop(peer);
        for _ in 0..2 {
            // A confirm is not a valid response to a login.
            node.accept().await.0.confirm().await;
        }
        let _peer = node.admit().await;
        assert!(matches!(events.next().await, Some(Event::Disconnected { .. })));
        let cause = ConnectError::Protocol.to_string();
        assert_eq!(events.next().await, Some(Event::Disconnected { cause }));
        assert_eq!(events.next().await, Some(Event::Connected));
    });
}

/// This outlasts two checks for a frozen node, so it is a soak test.
#[test]
fn the_client_leaves_a_silent_node_only_if_it_ignores_a_new_connection() {
    if std::env::var_os("SOAK_SEED").is_none() {
        return;
    }
    run(async {
        let (first, second, options) = two_nodes().await;
        let (_client, _silent) = connect(options, &first).await;
        let _answered = first.admit().await;
        let _ignored = first.accept().await;
        second.admit().await;
    });
}

#[test]
fn the_client_keeps_trying_until_there_is_a_leader() {
    run(async {
        let (first, second, options) = two_nodes().await;
        let (client, _peer) = join!(Client::connect(options), async {
            first.reject(NO_LEADER, Retry::Later).await;
            second.reject(NO_LEADER, Retry::Later).await;
            first.admit().await
        });
        assert_eq!(client.unwrap().address(), first.address());
    });
}

#[test]
fn the_client_reports_no_leader_rather_than_a_dead_node() {
    run(async {
        let (first, second, options) = two_nodes().await;
        let options = options.leader_timeout(Duration::ZERO);
        let (connected, ()) = join!(Client::connect(options), async {
            drop(first.accept().await);
            second.reject(NO_LEADER, Retry::Later).await;
        });
        assert!(matches!(connected, Err(ConnectError::Refused(it)) if it.number == NO_LEADER));
    });
}

#[test]
fn a_leader_change_is_a_lost_connection_and_not_a_rejection() {
    run(async {
        let (first, second, options) = two_nodes().await;
        let ((client, mut peer), to) = (connect(options, &first).await, queue());
        let (confirmed, mut peer) = join!(client.publish(&to, "again"), async {
            peer.read().await;
            peer.fail(LEADER_CHANGED, Retry::Later).await;
            let mut peer = second.admit().await;
            assert!(peer.read().await.ends_with("again"));
            peer.confirm().await;
            peer
        });
        confirmed.unwrap();

        let (purged, mut peer) = join!(client.purge("q"), async {
            peer.read().await;
            peer.fail(LEADER_CHANGED, Retry::Later).await;
            first.admit().await
        });
        assert_eq!(purged, Err(RequestError::Unknown));

        let options = PublisherOptions { is_sent_again: false, ..PublisherOptions::default() };
        let mut publisher = client.publisher(&to, options);
        publisher.send("once").await.unwrap();
        peer.read().await;
        peer.fail(LEADER_CHANGED, Retry::Later).await;
        assert_eq!(publisher.flush().await.unwrap_err().error, PublishError::Unknown);
    });
}

#[test]
fn an_older_broker_gets_a_login_without_the_new_fields() {
    run(async {
        let node = Node::new().await;
        let options = Options::from_url(&node.address()).unwrap();
        let (client, _peer) = join!(Client::connect(options), async {
            let (mut peer, connect) = node.accept().await;
            assert!(connect.contains("idle_ms"), "{connect}");
            peer.fail(106, Retry::Changed).await;
            let (mut peer, connect) = node.accept().await;
            assert!(connect.ends_with("{}"), "{connect}");
            peer.ok().await;
            peer
        });
        client.unwrap();
    });
}

#[test]
fn the_read_and_write_timeouts_end_a_stalled_connection() {
    run(async {
        let (node, soon) = (Node::new().await, Duration::from_millis(100));
        let options = Options::new(node.address()).once();
        let (client, _peer) = connect(options.clone().read_timeout(soon), &node).await;
        client.ping().await.unwrap_err();
        assert!(matches!(client.lost(), Some(Lost::Silent)), "{:?}", client.lost());

        let (client, _peer) = connect(options.write_timeout(soon), &node).await;
        let error = client.publish(&queue(), vec![0; 16 << 20]).await.unwrap_err();
        assert!(error.is_outcome_unknown());
        assert_eq!(client.lost().unwrap().to_string(), "timed out writing to the broker");
    });
}
