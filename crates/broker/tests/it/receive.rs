//! `Session::send` and `Session::receive`.

use crate::client::until;
use courant::limits::RECEIVE_BYTES_MAX;
use courant::{
    Broker, Claimed, ConfirmLevel, Destination, EmbeddedSession, Options, Outgoing, Properties,
    QueueOptions, Refusal, Topology,
};
use std::time::Duration;

const LONG: Duration = Duration::from_secs(30);

async fn with_queue(broker: &Broker) -> EmbeddedSession {
    let mut session = broker.session("test").unwrap();
    session.declare_queue("q", QueueOptions::default()).await.unwrap();
    session
}

async fn send(session: &mut EmbeddedSession, payload: &[u8]) {
    let session = session.session();
    let to = session.destination(Destination::Queue("q"));
    let (properties, level) = (&Properties::NONE, ConfirmLevel::Committed);
    let message = Outgoing { to, properties, payload, level, is_durable: true };
    let published = session.send(message).await.unwrap();
    session.committed(published.after.unwrap()).await.unwrap();
}

fn payloads(received: &[Claimed]) -> Vec<&[u8]> {
    received.iter().map(|claimed| claimed.message().unwrap().payload).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_has_at_most_max_messages_in_order() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut session = with_queue(&broker).await;
    for payload in [b"a", b"b", b"c"] {
        send(&mut session, payload).await;
    }
    let session = session.session();
    for expected in [&[b"a", b"b"][..], &[b"c"], &[]] {
        let received = session.receive("q", 2, Duration::ZERO, None).await.unwrap();
        assert_eq!(payloads(&received), expected);
    }
    let missing = session.receive("missing", 1, LONG, None).await;
    assert_eq!(missing.unwrap_err(), Refusal::NoSuchQueue);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_limited_in_bytes() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut session = with_queue(&broker).await;
    let payload = vec![0; usize::try_from(RECEIVE_BYTES_MAX * 2 / 5).unwrap()];
    for _ in 0..3 {
        send(&mut session, &payload).await;
    }
    assert_eq!(session.session().receive("q", 10, LONG, None).await.unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_ends_with_a_message_or_with_the_queue() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let (mut publisher, mut consumer) = (with_queue(&broker).await, with_queue(&broker).await);
    let forever = Duration::from_hours(1);
    let receiving = consumer.session().receive("q", 5, forever, None);
    let (received, ()) = tokio::join!(biased; receiving, send(&mut publisher, b"late"));
    assert_eq!(payloads(&received.unwrap()), [b"late"]);

    let receiving = tokio::time::timeout(LONG, consumer.session().receive("q", 5, forever, None));
    let delete = Topology::DeleteQueue { name: "q", if_unused: false, if_empty: false };
    let (received, deleted) = tokio::join!(biased; receiving, publisher.session().change(delete));
    deleted.unwrap();
    assert!(received.unwrap().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_redelivered_when_its_lease_expires() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut session = with_queue(&broker).await;
    send(&mut session, b"a").await;
    for attempt in [1, 2] {
        let lease = Some(Duration::from_millis(100));
        let received = session.session().receive("q", 1, LONG, lease).await.unwrap();
        assert_eq!(received[0].message().unwrap().attempt, attempt);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_canceled_call_takes_no_later_message() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut session = with_queue(&broker).await;
    let receiving = session.session().receive("q", 1, LONG, None);
    assert!(tokio::time::timeout(Duration::ZERO, receiving).await.is_err());
    send(&mut session, b"a").await;
    until("the message is ready", || broker.queues()[0].1.ready == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_does_not_wait_still_returns_bodies_from_disk() {
    let directory = tempfile::tempdir().unwrap();
    let broker = Broker::open(directory.path(), Options::default()).await.unwrap();
    send(&mut with_queue(&broker).await, b"on disk").await;
    broker.close().await.unwrap();

    let broker = Broker::open(directory.path(), Options::default()).await.unwrap();
    let mut session = broker.session("test").unwrap();
    let received = session.session().receive("q", 1, Duration::ZERO, None).await.unwrap();
    assert_eq!(payloads(&received), [b"on disk"]);
}
