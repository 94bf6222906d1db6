//! A session publishes, consumes and acknowledges on a shard that is not its home.

use std::sync::Arc;
use std::time::Duration;

use courant::cluster::{ShardSet, shard_of, shard_of_seq};
use courant::{
    Broker, ConfirmLevel, Destination, DestinationId, Discard, Lease, Outgoing, Overflow,
    Properties, QueueOptions, Refusal, Selector, Settling, Subscribed, Verdict,
};

use crate::client::{Client, Event, Lines, texts, until};

const SHARDS: u16 = 3;

fn name_on(shard: u16) -> String {
    (0..1000).map(|nth| format!("q{nth}")).find(|it| shard_of("/", it, SHARDS) == shard).unwrap()
}

/// Returns the brokers, a client of shard 0, and an empty queue on shard 1.
async fn start(options: QueueOptions) -> (Vec<Broker>, Client, String) {
    let (brokers, queue) = (courant::testing::shards(SHARDS), name_on(1));
    let mut client = Client::new(&brokers[0]);
    client.session.declare_queue(&queue, options).await.unwrap();
    (brokers, client, queue)
}

fn ready(broker: &Broker, queue: &str) -> Result<u64, Refusal> {
    Client::new(broker).session.inspect(queue).map(|counts| counts.ready)
}

fn message(to: DestinationId, payload: &[u8]) -> Outgoing<'_> {
    let (properties, level) = (&Properties::NONE, ConfirmLevel::Committed);
    Outgoing { to, properties, payload, level, is_durable: true }
}

#[test]
fn names_keep_their_shards() {
    let shards = |names: [&str; 6]| names.map(|name| shard_of("/", name, 12));
    assert_eq!(shards(["orders", "jobs", "news", "a", "é", "amq.direct"]), [11, 4, 5, 6, 10, 1]);
    assert_eq!(shards(["mqtt/c1", "$mqtt/wills", "amq.topic", "a.*", "#", "a.#/b"]), [0; 6]);
    assert_eq!(shard_of("/", "jobs/dead", 12), shard_of("/", "jobs", 12));
    assert_eq!(shard_of("/", "$q.17", 12), shard_of("/", "amq.gen-17", 12));
    assert_eq!([2, 6, 16].map(|count| shard_of("shop", "orders", count)), [0, 3, 12]);
    let mut counts = [0; 12];
    (0..12_000).for_each(|nth| counts[usize::from(shard_of("/", &format!("q{nth}"), 12))] += 1);
    assert!(counts.iter().all(|count| (880..1120).contains(count)), "{counts:?}");
    assert_eq!(ShardSet::all(16).iter().collect::<Vec<_>>(), (0..16).collect::<Vec<_>>());
}

#[tokio::test]
async fn prefetch_and_the_results_of_acks_hold_over_a_link() {
    let (brokers, mut client, queue) = start(QueueOptions::default()).await;
    for text in ["a", "b", "c"] {
        assert_eq!(shard_of_seq(client.send(&queue, text.as_bytes()).await.id.seq), 1);
    }
    assert_eq!(ready(&brokers[1], &queue), Ok(3), "a confirmed message is in its queue");
    client.subscribe(Subscribed::Queue(&queue), 7, 2).await;
    let got = client.take(2).await;
    client.session.sync_links().await;
    assert_eq!((texts(&got), client.line.events()), (vec!["a", "b"], vec![]));

    let stale = courant::Handle { lease: Lease(got[1].handle.lease.0 + 100), ..got[1].handle };
    let verdicts = [got[0].handle, stale].map(|it| (Selector::One(it), Verdict::Ack, ""));
    let mut results = Vec::new();
    client.session.settle_checked(&verdicts, &mut results).await;
    assert_eq!(results, [Ok(1), Err(Refusal::NotOpen)]);
    assert_eq!(texts(&client.take(1).await), ["c"]);
    client.ack(&got[1]);
    client.sync_settles().await.unwrap();
    client.session.close_and_wait().await;
    assert_eq!(ready(&brokers[1], &queue), Ok(1), "closing requeues the unacked message");
}

#[tokio::test]
async fn an_ack_overtakes_a_publish_that_waits_for_it() {
    let options =
        QueueOptions { max_length: Some(1), overflow: Overflow::Block, ..QueueOptions::default() };
    let (_brokers, mut client, queue) = start(options).await;
    client.subscribe(Subscribed::Queue(&queue), 1, 10).await;
    let to = client.session.destination(Destination::Queue(&queue));
    let batch = [message(to, b"a"), message(to, b"b"), message(to, b"c")];
    assert!(client.session.publish(&batch, true).is_err());
    for text in ["a", "b", "c"] {
        let got = client.take(1).await;
        assert_eq!(texts(&got), [text]);
        client.ack(&got[0]);
    }
    client.session.room().await;
    assert_eq!(client.session.publish(&batch, true), Ok(()));
    assert!(client.session.outcomes().iter().all(Result::is_ok));
}

#[tokio::test]
async fn other_messages_never_get_the_outcomes_of_an_abandoned_batch() {
    let (_brokers, mut client, queue) = start(QueueOptions::default()).await;
    let to = client.session.destination(Destination::Queue(&queue));
    assert!(client.session.publish(&[message(to, b"abandoned")], true).is_err());
    assert!(client.session.waits_for_shards());
    client.send(&queue, b"next").await;
    client.subscribe(Subscribed::Queue(&queue), 1, 10).await;
    assert_eq!(texts(&client.take(2).await), ["abandoned", "next"]);
}

#[tokio::test]
async fn a_client_that_stops_reading_pauses_the_deliveries_of_another_shard() {
    let (brokers, mut client, queue) = start(QueueOptions::default()).await;
    let payload = vec![7; 64 << 10];
    for _ in 0..200 {
        client.send(&queue, &payload).await;
    }
    client.line.shut();
    client.subscribe(Subscribed::Queue(&queue), 1, 1000).await;
    until("the outbox is full", || client.session.outbox().is_congested()).await;
    for _ in 0..10 {
        client.session.routed().inspect(&queue).await.unwrap();
    }
    assert!(ready(&brokers[1], &queue).unwrap() > 100);
    client.line.open();
    assert!(client.take(200).await.iter().all(|got| got.payload == payload));
}

#[tokio::test]
async fn a_broken_link_closes_the_session_without_a_reply() {
    let (brokers, mut client, queue) = start(QueueOptions::default()).await;
    brokers[1].close().await.unwrap();
    assert_eq!(client.line.wait(1).await, [Event::Refused(Refusal::LeaderChanged)]);
    let to = client.session.destination(Destination::Queue(&queue));
    assert_eq!(client.session.send(message(to, b"a")).await, Err(Refusal::LeaderChanged));
    client.session.outbox().reply(b"rejected", None);
    client.session.outbox().flush();
    assert_eq!(client.line.events(), []);
}

#[tokio::test]
async fn channels_share_the_exclusive_queues_of_their_connection() {
    let (brokers, mut first, _) = start(QueueOptions::default()).await;
    let channel =
        || brokers[0].attach_beside(&first.session, Box::new(Discard(courant::Client::default())));
    let (mut one, mut other, queue) = (channel().unwrap(), channel().unwrap(), name_on(2));
    let options = QueueOptions { durable: false, exclusive: true, ..QueueOptions::default() };
    one.declare_queue(&queue, options).await.unwrap();
    one.close_and_wait().await;
    let claimed = other.claim(&queue, Settling::Auto, None).await;
    assert_eq!(claimed.unwrap_err(), Refusal::NothingWaiting);
    let claimed = Client::new(&brokers[0]).session.claim(&queue, Settling::Auto, None).await;
    assert_eq!(claimed.unwrap_err(), Refusal::QueueExclusive);
    other.close_and_wait().await;
    first.session.close_and_wait().await;
    assert_eq!(ready(&brokers[2], &queue), Err(Refusal::NoSuchQueue));
}

#[tokio::test]
async fn a_live_subscription_runs_on_the_owner_of_its_topic() {
    let (brokers, mut client, _) = start(QueueOptions::default()).await;
    let topic = name_on(2);
    client.session.declare_topic(&topic).await.unwrap();
    client.subscribe(Subscribed::Live(&topic, b"", Arc::new(Lines)), 1, 1).await;
    let mut publisher = Client::new(&brokers[1]);
    let to = publisher.session.destination(Destination::Topic(&topic));
    assert!(!publisher.session.send(message(to, b"hi")).await.unwrap().is_unroutable);
    assert_eq!(client.line.wait(1).await, [Event::Bytes(b"hi\n".to_vec())]);
}

#[tokio::test]
async fn a_transaction_runs_on_one_shard_or_changes_nothing() {
    let (brokers, mut client, queue) = start(QueueOptions::default()).await;
    let (beside, far) = (format!("{queue}/out"), name_on(2));
    client.declare(&beside).await;
    client.declare(&far).await;
    client.send(&queue, b"in").await;
    let claimed = client.session.receive(&queue, 5, Duration::ZERO, None).await.unwrap();
    let claimed = claimed[0].message().unwrap();
    let handle = courant::Handle { seq: claimed.id.seq, lease: claimed.lease };
    let ack = [(Selector::One(handle), Verdict::Ack)];
    let to = client.session.destination(Destination::Queue(&far));
    let rejected = client.session.commit(&[message(to, b"out")], &ack).await.unwrap_err();
    assert_eq!((rejected.place, rejected.refusal), (0, Refusal::CrossShard));
    let to = client.session.destination(Destination::Queue(&beside));
    client.session.commit(&[message(to, b"out")], &ack).await.unwrap();
    client.session.close_and_wait().await;
    let counts = [(1, &queue), (1, &beside), (2, &far)].map(|it| ready(&brokers[it.0], it.1));
    assert_eq!(counts, [Ok(0), Ok(1), Ok(0)]);
}
