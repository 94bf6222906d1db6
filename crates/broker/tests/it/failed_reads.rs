//! A read that fails or hangs costs no message, no attempt and no position, and fails readiness.

use crate::client::{Client, Event, texts, until};
use courant::tables::TablesError;
use courant::{
    Broker, Destination, MessageId, Options, Refusal, Settling, SqlOptions, SubscribeOptions,
    Subscribed, Verdict,
};
use courant_storage::tables::double::MemoryTables;
use std::sync::Arc;
use std::time::Duration;

const ALL: [&str; 3] = ["a", "b", "c"];

/// Only the last batch stays in memory.
fn options() -> Options {
    Options { cache_bytes_max: 1, ..Options::default() }
}

async fn open(tables: &MemoryTables) -> Broker {
    let tables = Arc::new(tables.clone());
    Broker::open_tables(tables, SqlOptions::default(), Options::default()).await.unwrap()
}

/// Returns a broker whose queue `q` has `a` and `b` only in the database, and `c` in memory.
async fn stored() -> (MemoryTables, Broker, Vec<MessageId>) {
    let tables = MemoryTables::default();
    let broker = open(&tables).await;
    let mut client = Client::new(&broker);
    client.declare("q").await;
    let mut ids = vec![client.send("q", b"a").await.id, client.send("q", b"b").await.id];
    broker.close().await.unwrap();
    let broker = open(&tables).await;
    ids.push(Client::new(&broker).send("q", b"c").await.id);
    (tables, broker, ids)
}

fn fail_reads(tables: &MemoryTables, fails: bool) {
    tables.server().read_error = fails.then(|| TablesError::Failed("no access".to_owned()));
}

async fn subscribe(broker: &Broker, settling: Settling, visibility_ms: Option<u64>) -> Client {
    let mut client = Client::new(broker);
    let options = SubscribeOptions { settling, visibility_ms, ..SubscribeOptions::default() };
    client.subscribe_with(Subscribed::Queue("q"), 1, options).await;
    client
}

async fn await_problem(broker: &Broker, part: &str) {
    until(part, || broker.problems().iter().any(|it| it.contains(part))).await;
}

async fn await_retries(tables: &MemoryTables, count: u64) {
    let enough = tables.server().reads + count;
    until("the read is retried", || tables.server().reads >= enough).await;
}

async fn assert_all_arrive(client: &Client) {
    let got = client.take(3).await;
    assert_eq!(texts(&got), ALL);
    assert!(got.iter().all(|it| it.attempt == 1), "{got:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deliveries_wait_for_longer_than_their_lease() {
    for settling in [Settling::Auto, Settling::Manual] {
        let (tables, broker, _) = stored().await;
        fail_reads(&tables, true);
        let client = subscribe(&broker, settling, Some(300)).await;
        await_retries(&tables, 4).await;
        fail_reads(&tables, false);
        // A lease starts when its message is sent, and then expires as usual.
        let count = if settling == Settling::Manual { 4 } else { 3 };
        let expected = [("a", 1), ("b", 1), ("c", 1), ("a", 2)];
        for (event, expected) in client.line.wait(count).await.iter().zip(expected) {
            assert!(
                matches!(event, Event::Got(it) if (it.text(), it.attempt) == expected),
                "{event:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_is_lost_during_the_failure_costs_nothing() {
    let (tables, broker, _) = stored().await;
    fail_reads(&tables, true);
    for settling in [Settling::Auto, Settling::Manual] {
        let mut client = subscribe(&broker, settling, None).await;
        await_retries(&tables, 1).await;
        client.session.close_lost();
        assert_eq!(Client::new(&broker).session.inspect("q").unwrap().ready, 3);
    }
    let _waiting = subscribe(&broker, Settling::Auto, None).await;
    broker.close().await.unwrap();
    fail_reads(&tables, false);
    let broker = open(&tables).await;
    let client = subscribe(&broker, Settling::Auto, None).await;
    assert_all_arrive(&client).await;
    broker.close().await.unwrap();
    assert_eq!(open(&tables).await.opened().ready, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_moves_and_browsing_fail_without_skipping_a_message() {
    let (tables, broker, ids) = stored().await;
    let mut client = Client::new(&broker);
    client.declare("other").await;
    fail_reads(&tables, true);
    let session = &mut client.session;
    let errors = [
        session.browse("q", None, 10).await.err(),
        session.move_messages("q", &ids, Some(Destination::Queue("other"))).await.err(),
        session.claim("q", Settling::Auto, None).await.err(),
        session.claim("q", Settling::Manual, None).await.err(),
        session.receive("q", 10, Duration::ZERO, None).await.err(),
    ];
    assert_eq!(errors, [Some(Refusal::BodyUnreadable); 5]);
    fail_reads(&tables, false);
    assert_all_arrive(&subscribe(&broker, Settling::Manual, None).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_the_unreadable_messages_lets_the_others_pass() {
    let (tables, broker, ids) = stored().await;
    fail_reads(&tables, true);
    let mut client = subscribe(&broker, Settling::Manual, None).await;
    await_problem(&broker, "cannot be read").await;
    for id in &ids[..2] {
        let mut results = Vec::new();
        client
            .session
            .settle(&[(courant::Selector::Message(id.seq), Verdict::Reject)], &mut results);
    }
    assert_eq!(texts(&client.take(1).await), ["c"]);
    until("the broker is ready", || broker.problems().is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_read_is_not_corruption() {
    let (tables, broker, _) = stored().await;
    tables.server().stale_reads = 1;
    let claimed = Client::new(&broker).session.claim("q", Settling::Auto, None).await.unwrap();
    assert_eq!((claimed.message().unwrap().payload, broker.stats().corrupt), (&b"a"[..], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_hangs_fails_readiness() {
    let hang = async |is_read: bool| {
        let gated = tokio::task::block_in_place(|| courant::testing::gated(options()));
        let (broker, gate) = gated.unwrap();
        let mut client = Client::new(&broker);
        client.declare("q").await;
        client.send("q", b"a").await;
        client.send("q", b"b").await;
        if is_read {
            gate.shut_reader();
        } else {
            gate.shut();
        }
        let consumer = subscribe(&broker, Settling::Auto, None).await;
        tokio::join!(client.send("q", b"c"), async {
            await_problem(&broker, if is_read { "a read has not" } else { "a commit has" }).await;
            gate.open();
            gate.open_reader();
        });
        assert_all_arrive(&consumer).await;
        until("the broker is ready", || broker.problems().is_empty()).await;
    };
    tokio::join!(hang(true), hang(false));
}
