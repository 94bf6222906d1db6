//! An embedded broker on a database, and copies between databases and directories.

use courant::copy::{Location, copy};
use courant::tables::Tables;
use courant::{
    Broker, Destination, OpenError, Options, QueueOptions, Refusal, SqlOptions, SubscribeOptions,
    Subscribed,
};
use courant_storage::tables::double::MemoryTables;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

fn options() -> Options {
    Options { segment_bytes: 128 << 10, cache_bytes_max: 16 << 10, ..Options::default() }
}

async fn open_with(tables: &MemoryTables, storage: SqlOptions) -> Result<Broker, OpenError> {
    Broker::open_tables(Arc::new(tables.clone()), storage, options()).await
}

async fn open(tables: &MemoryTables) -> Broker {
    open_with(tables, SqlOptions::default()).await.unwrap()
}

fn body(number: u32) -> Vec<u8> {
    number.to_le_bytes().repeat(125)
}

async fn publish(broker: &Broker, numbers: Range<u32>) {
    let mut session = broker.session("producer").unwrap();
    session.declare_queue("q", QueueOptions::default()).await.unwrap();
    for number in numbers {
        session.publish(Destination::Queue("q"), &body(number)).await.unwrap();
    }
}

async fn consume(broker: &Broker, numbers: Range<u32>) {
    let mut session = broker.session("consumer").unwrap();
    let options = SubscribeOptions::default();
    let queue = session.subscribe(Subscribed::Queue("q"), options).await.unwrap();
    for number in numbers {
        let delivered = session.next(queue).await.unwrap();
        assert_eq!(delivered.payload[..], body(number)[..]);
        session.ack(&delivered).unwrap();
    }
    session.sync_settles().await.unwrap();
}

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let wait = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, wait).await.expect(what);
}

async fn compact(broker: &Broker) {
    let broker = broker.clone();
    assert!(tokio::task::spawn_blocking(move || courant::testing::keep_up(&broker)).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_survive_compaction_and_a_restart() {
    let tables = MemoryTables::default();
    let broker = open(&tables).await;
    publish(&broker, 0..600).await;
    consume(&broker, 0..500).await;
    compact(&broker).await;
    assert!(!tables.server().contents.segments.contains_key(&1), "no space was reclaimed");
    broker.close().await.unwrap();
    let broker = open(&tables).await;
    let opened = broker.opened();
    assert!(opened.has_snapshot && opened.log.as_ref().unwrap().clean && opened.ready == 100);
    consume(&broker, 500..600).await;
    broker.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn publishers_wait_during_an_outage_and_explain_names_the_cause() {
    let tables = MemoryTables::default();
    let broker = open(&tables).await;
    publish(&broker, 0..1).await;
    let (mut producer, mut admin) = (broker.session("p").unwrap(), broker.session("a").unwrap());
    tables.set_down(true);
    let payload = body(1);
    let outage = async {
        until("health reports the outage", || !broker.problems().is_empty()).await;
        assert!(broker.problems()[0].contains("the database is unavailable"));
        let findings = format!("{:?}", admin.session().explain_queue("q").await.unwrap());
        assert!(findings.contains("the connection was lost"), "{findings}");
        tables.set_down(false);
    };
    let (confirm, ()) = tokio::join!(producer.publish(Destination::Queue("q"), &payload), outage);
    confirm.unwrap();
    until("the outage is over", || broker.problems().is_empty()).await;
    consume(&broker, 0..2).await;
    broker.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_or_a_long_outage_stops_the_broker() {
    for cause in ["another broker has taken it over", "storage.outage_max"] {
        let (tables, mut storage) = (MemoryTables::default(), SqlOptions::default());
        storage.outage_max = Duration::from_millis(100);
        let broker = open_with(&tables, storage).await.unwrap();
        if cause == "storage.outage_max" {
            tables.set_down(true);
        } else {
            tables.server().contents.owner.owner = 1;
        }
        tokio::time::timeout(PATIENCE, broker.failed()).await.unwrap();
        assert!(broker.database_problem().unwrap().contains(cause));
        assert!(broker.close().await.unwrap_err().to_string().contains(cause));
    }
}

/// The last message is in memory, but the ones before it can no longer be read.
#[tokio::test(flavor = "multi_thread")]
async fn no_message_overtakes_those_in_a_lost_database() {
    for is_polling in [false, true] {
        let (tables, mut storage) = (MemoryTables::default(), SqlOptions::default());
        storage.outage_max = Duration::from_millis(100);
        let broker = open(&tables).await;
        publish(&broker, 0..3).await;
        broker.close().await.unwrap();
        let broker = open_with(&tables, storage).await.unwrap();
        publish(&broker, 3..4).await;
        let mut consumer = broker.session("consumer").unwrap();
        tables.set_down(true);
        let error = if is_polling {
            consumer.session().receive("q", 10, PATIENCE, None).await.map(|all| all.len()).err()
        } else {
            let queue = consumer.subscribe(Subscribed::Queue("q"), SubscribeOptions::default());
            let queue = queue.await.unwrap();
            tokio::time::timeout(PATIENCE, consumer.next(queue)).await.unwrap().err()
        };
        assert_eq!(error, Some(Refusal::LogPoisoned), "polling: {is_polling}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_the_future_stops_a_standby() {
    let tables = MemoryTables::default();
    let broker = open(&tables).await;
    let mut storage = SqlOptions::default();
    storage.standby = true;
    let client: Arc<dyn Tables> = Arc::new(tables.client());
    let standby = Broker::open_tables(Arc::clone(&client), storage, options());
    assert!(tokio::time::timeout(Duration::from_millis(50), standby).await.is_err());
    until("the standby lets go of its driver", || Arc::strong_count(&client) == 1).await;
    broker.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_copy_never_opens_and_a_second_attempt_replaces_it() {
    let (source, target) = (MemoryTables::default(), MemoryTables::default());
    let broker = open(&source).await;
    publish(&broker, 0..300).await;
    compact(&broker).await;
    publish(&broker, 300..320).await;
    let hash = broker.ledger_hash();
    broker.close().await.unwrap();
    let root = tempfile::tempdir().unwrap();
    let from = Location::Tables(Arc::new(source.clone()));
    let directory = Location::Directory(root.path().join("data"));
    let database = Location::Tables(Arc::new(target.clone()));
    let flip = || {
        let mut server = source.server();
        let mut rows = server.contents.segments.values_mut().flat_map(|rows| rows.values_mut());
        rows.rfind(|row| !row.bodies.is_empty()).unwrap().bodies[0] ^= 1;
    };
    flip();
    for to in [&directory, &database] {
        let error = copy(&from, to, &mut |_, _| ()).unwrap_err().to_string();
        assert!(error.contains("corrupt"), "{error}");
    }
    let error = Broker::open(root.path().join("data"), options()).await.unwrap_err();
    assert!(error.to_string().contains("incomplete-copy"), "{error}");
    let error = open_with(&target, SqlOptions::default()).await.unwrap_err();
    assert!(error.to_string().contains("incomplete copy"), "{error}");
    flip();
    for (from, to) in [(&from, &directory), (&directory, &database)] {
        assert_eq!(copy(from, to, &mut |_, _| ()).unwrap().state_hash, hash);
    }
    assert_eq!(target.owner().unwrap().version, source.owner().unwrap().version);
    let broker = open(&target).await;
    consume(&broker, 0..320).await;
    broker.close().await.unwrap();
}

#[cfg(feature = "sql")]
#[tokio::test(flavor = "multi_thread")]
async fn a_url_opens_a_sqlite_file() {
    let root = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}", root.path().join("courant.db").display());
    let broker = Broker::open_url(&url, SqlOptions::default(), options()).await.unwrap();
    publish(&broker, 0..3).await;
    broker.close().await.unwrap();
    let broker = Broker::open_url(&url, SqlOptions::default(), options()).await.unwrap();
    consume(&broker, 0..3).await;
    broker.close().await.unwrap();
    let error = Broker::open_url("oracle://u:secret@h/d", SqlOptions::default(), options()).await;
    assert!(!error.unwrap_err().to_string().contains("secret"));
}
