//! Folders that opened once open for ever: `docs/internals/storage-format.md` says how to add one.
//!
//! `2a4f856` was written by that commit and has every kind of record that it writes. What came
//! later is in the others, and all together have all that can be written.

mod as_written;
mod definitions;
mod history;
mod homes;
mod listeners;
mod memory;
mod policies;
mod pushes;
mod users;
mod waiting;

use crate::client::{Client, Got, texts, until};
use courant::inspect::Inspection;
use courant::testing::{Testing, keep_up, record_kinds};
use courant::{
    AdminRequest, BindTo, Broker, ConfirmLevel, Destination, ExchangeKind, ExchangeOptions, Handle,
    OpenError, Options, Policy, PolicyValue, Properties, QueueOptions, QueuePolicies, Selector,
    Settling, Subscribed, Topology, Verdict,
};
use courant_storage::sim::SimDisk;
use courant_storage::suite::Watch;
use courant_storage::{FrameMeta, LaneId, Purpose, Seq, Store, Urgency, Wal, WalOptions};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

/// So many messages fill a chunk, and some more.
const BULK: usize = 4_200;
/// One in so many of them is left.
const LEFT: usize = 10;

/// What is in some fixture, beside every kind: a kind with a field, or with a field of this value.
const FACTS: [&str; 46] = [
    "snapshot-history",
    "snapshot-page-extended",
    "defined users-and-roles",
    "defined owns",
    "defined consumed",
    "queue-declared exclusive",
    "defined joined",
    "defined ended",
    "defined handled",
    "defined unlinked",
    "defined changed-namespace",
    "defined deleted-namespace",
    "defined listeners",
    "defined removed-listeners",
    "defined push",
    "defined deleted-push",
    "settled cause=retained",
    "settled cause=forgotten",
    "queue-declared max_priority",
    "published not-before-ms",
    "published priority",
    "published moved-from",
    "queue-changed",
    "returned cause=snoozed",
    "published deadline-ms",
    "exchange-declared type=direct",
    "exchange-declared type=fanout",
    "exchange-declared type=topic",
    "exchange-declared type=headers",
    "exchange-declared type=hash",
    "exchange-declared internal",
    "exchange-declared auto-delete",
    "exchange-declared alternate",
    "worker-begun work=purge",
    "settled cause=acked",
    "settled cause=rejected",
    "settled cause=purged",
    "settled cause=expired",
    "settled cause=overflow",
    "settled cause=max-attempts",
    "cut-short below",
    "returned attempts",
    "returned cause=nacked",
    "returned cause=timed-out",
    "returned cause=consumer-lost",
    "returned cause=released",
];

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures")
}

fn options() -> Options {
    let testing = Testing { fill_ahead_bytes: Some(0), ..Testing::default() };
    Options { segment_bytes: 64 << 10, testing, ..Options::default() }
}

fn open(disk: &SimDisk) -> Broker {
    tokio::task::block_in_place(|| Broker::open_disk(disk.mount(), options())).unwrap()
}

/// Fills a chunk of a queue and empties most of it; the rest is in a snapshot and in segments that
/// were written again.
async fn bulk(broker: &Broker, queue: &str, deadline_ms: Option<u64>) {
    let mut client = Client::new(broker);
    client.declare(queue).await;
    let to = client.session.destination(Destination::Queue(queue));
    let bodies: Vec<_> = (0..BULK).map(|number| number.to_string()).collect();
    let properties = Properties { deadline_ms, ..Properties::default() };
    for part in bodies.chunks(100) {
        let part: Vec<_> = part.iter().map(String::as_bytes).collect();
        policies::publish(&mut client, to, &properties, &part).await;
    }
    client.subscribe(Subscribed::Queue(queue), 1, 60_000).await;
    for got in client.take(BULK).await {
        if got.text().parse::<usize>().unwrap() % LEFT != 0 {
            client.ack(&got);
        }
    }
    client.sync_settles().await.unwrap();
}

/// An exchange that was declared with every option.
fn inner() -> ExchangeOptions<'static> {
    ExchangeOptions {
        kind: ExchangeKind::Topic,
        is_internal: true,
        auto_delete: true,
        alternate: Some("t"),
    }
}

/// Every other kind of record.
async fn everything(broker: &Broker) {
    let mut client = Client::new(broker);
    client.declare("q").await;
    client.declare("gone").await;
    client.session.change(Topology::DeclareNamespace("n")).await.unwrap();
    client.session.declare_topic("t").await.unwrap();
    client.session.declare_topic("gone").await.unwrap();
    client.session.declare_queue("t/s", QueueOptions::default()).await.unwrap();
    for key in [&b""[..], b"key"] {
        client
            .session
            .change(Topology::Bind { exchange: "t", to: BindTo::Queue("t/s"), key })
            .await
            .unwrap();
    }
    let unbind = Topology::Unbind { exchange: "t", to: BindTo::Queue("t/s"), key: b"key" };
    client.session.change(unbind).await.unwrap();
    let delete = Topology::DeleteQueue { name: "gone", if_empty: false, if_unused: false };
    client.session.change(delete).await.unwrap();
    client
        .session
        .change(Topology::DeleteExchange { name: "gone", if_unused: false })
        .await
        .unwrap();
    let change = Topology::DeclareExchange("inner", inner());
    client.session.change(change).await.unwrap();
    for key in [&b"a"[..], b"b"] {
        let (exchange, to) = ("t", BindTo::Exchange("inner"));
        client.session.change(Topology::Bind { exchange, to, key }).await.unwrap();
    }
    let (exchange, to, key) = ("t", BindTo::Exchange("inner"), b"b");
    client.session.change(Topology::Unbind { exchange, to, key }).await.unwrap();
    for body in ["acked", "returned", "kept"] {
        client.send("q", body.as_bytes()).await;
    }
    let topic = client.session.destination(Destination::Topic("t"));
    client.publish(topic, &[(b"topical", ConfirmLevel::Committed, true)]).await[0].unwrap();
    client.subscribe(Subscribed::Queue("q"), 1, 2).await;
    let got = client.take(2).await;
    // Nothing is handed over again, which would count.
    client.session.unsubscribe(1).unwrap();
    client.ack(&got[0]);
    client.settle(got[1].handle, Verdict::Nack).unwrap();
    client.sync_settles().await.unwrap();
    // One of each of several queues, settled together.
    for (tag, queue) in (2..).zip(["pair/a", "pair/b"]) {
        client.declare(queue).await;
        client.send(queue, b"acked").await;
        client.subscribe(Subscribed::Queue(queue), tag, 1).await;
    }
    let got = client.take(2).await;
    let acks: Vec<_> = got.iter().map(|got| (Selector::One(got.handle), Verdict::Ack)).collect();
    let mut settled = Vec::new();
    client.session.settle(&acks, &mut settled);
    assert_eq!(settled, [Ok(1), Ok(1)]);
    client.sync_settles().await.unwrap();
}

/// Returns a message for every cause there is, each in a queue of its own.
async fn returned(broker: &Broker) {
    let options = QueueOptions { max_attempts: Some(2), ..QueueOptions::default() };
    for cause in RETURNS {
        let mut client = Client::new(broker);
        client.session.declare_queue(cause, options).await.unwrap();
        client.send(cause, b"back").await;
        let visibility_ms = (cause == "timed-out").then_some(100);
        let got = claim(&mut client, cause, visibility_ms).await;
        match cause {
            "nacked" => drop(client.settle(got.handle, Verdict::Nack).unwrap()),
            "consumer-lost" => client.session.close_lost(),
            "released" => client.session.close(),
            _ => {}
        }
        let other = Client::new(broker);
        until("it is back", || other.session.inspect(cause).unwrap().ready == 1).await;
    }
    Client::new(broker).sync_settles().await.unwrap();
}

/// What folders have since version 4: order, delays, dead letters, and queues that were changed.
async fn queues(broker: &Broker) {
    let mut client = Client::new(broker);
    let mut options = QueuePolicies::default();
    options.retry_delay_ms = Some(1);
    client.session.declare_queue_with("order", &options).await.unwrap();
    client.session.declare_queue_with("dying", &options).await.unwrap();
    let policy = Policy::find("max_attempts").unwrap();
    let changes = vec![(policy, Some(PolicyValue::Number(2)))];
    client.session.admin(AdminRequest::ChangeQueue("dying", changes)).await.unwrap();
    let mut bounded = QueuePolicies::default();
    bounded.max_priority = 0;
    client.session.declare_queue_with("in turn", &bounded).await.unwrap();
    let to = client.session.destination(Destination::Queue("in turn"));
    for (body, priority) in [("first", 0), ("second", 9)] {
        let properties = Properties { priority: Some(priority), ..Properties::default() };
        policies::publish(&mut client, to, &properties, &[body.as_bytes()]).await;
    }
    let to = client.session.destination(Destination::Queue("order"));
    let plain = Properties::default();
    for (body, properties) in [
        ("first of its key", Properties { ordering_key: Some(b"key"), ..plain }),
        ("urgent", Properties { priority: Some(9), ..plain }),
        ("late", Properties { deliver_at_ms: Some(policies::FAR_MS), ..plain }),
    ] {
        policies::publish(&mut client, to, &properties, &[body.as_bytes()]).await;
    }
    client.send("dying", b"dead").await;
    for verdict in [Verdict::Snooze(1), Verdict::Reject] {
        until("it is there", || client.session.inspect("dying").unwrap().ready == 1).await;
        let got = claim(&mut client, "dying", None).await;
        let said = [(Selector::One(got.handle), verdict, "no such customer")];
        client.session.settle_with_reason(&said, &mut Vec::new());
        client.sync_settles().await.unwrap();
    }
    until("it is moved", || {
        client.session.inspect("dying/dead").is_ok_and(|counts| counts.ready == 1)
    })
    .await;
}

async fn check_queues(broker: &Broker) {
    let mut client = Client::new(broker);
    let counts = client.session.inspect("order").unwrap();
    assert_eq!((counts.ready, counts.delayed), (2, 1));
    client.subscribe(Subscribed::Queue("order"), 1, 60_000).await;
    assert_eq!(texts(&client.take(2).await), ["urgent", "first of its key"]);
    assert_eq!(texts(&taken(broker, "dying/dead", 1).await), ["dead"]);
    let mut dying = Client::new(broker);
    let (found, _) = dying.session.browse("dying/dead", None, 1).await.unwrap();
    let mut room = Vec::new();
    let headers = found[0].properties(&mut room).headers;
    let error = headers.iter().find(|header| header.name == "dead-letter-error").unwrap();
    assert_eq!(error.value, courant::Value::Text("no such customer"));
}

const RETURNS: [&str; 4] = ["nacked", "timed-out", "consumer-lost", "released"];

/// Another attempt is the last one, but for the message that nobody had tried.
async fn check_returned(broker: &Broker) {
    let mut client = Client::new(broker);
    for cause in RETURNS {
        let got = claim(&mut client, cause, None).await;
        assert_eq!(got.attempt, 2, "{cause}");
        client.settle(got.handle, Verdict::Nack).unwrap();
        let left = u64::from(cause == "released");
        assert_eq!(client.session.inspect(cause).unwrap().ready, left, "{cause}");
    }
}

struct Claimed {
    handle: Handle,
    attempt: u16,
}

async fn claim(client: &mut Client, queue: &str, visibility_ms: Option<u64>) -> Claimed {
    let claimed = client.session.claim(queue, Settling::Manual, visibility_ms).await.unwrap();
    let message = claimed.message().unwrap();
    let handle = Handle { seq: message.id.seq, lease: message.lease };
    Claimed { handle, attempt: message.attempt }
}

/// The files of a folder with all of it, written by this version.
async fn written() -> BTreeMap<String, Vec<u8>> {
    let disk = SimDisk::new();
    let broker = open(&disk);
    bulk(&broker, "bulk", None).await;
    bulk(&broker, "timed bulk", Some(policies::FAR_MS)).await;
    policies::write(&broker, "early").await;
    memory::write(&broker, "early").await;
    definitions::write(&broker, "early").await;
    pushes::write(&broker, "early").await;
    listeners::write(&broker, "early").await;
    as_written::write(&broker, "early").await;
    users::write(&broker, "early").await;
    let owner = homes::write(&broker, 10).await;
    for _ in 0..2 {
        assert!(tokio::task::block_in_place(|| keep_up(&broker)));
    }
    broker.close().await.unwrap();
    drop((owner, broker));
    let options = Options { chunk_bytes_max: 1 << 10, ..options() };
    let broker = tokio::task::block_in_place(|| Broker::open_disk(disk.mount(), options)).unwrap();
    history::write(&broker).await;
    waiting::write(&broker).await;
    assert!(tokio::task::block_in_place(|| keep_up(&broker)));
    broker.close().await.unwrap();
    drop(broker);
    let broker = open(&disk);
    everything(&broker).await;
    returned(&broker).await;
    queues(&broker).await;
    policies::write(&broker, "late").await;
    memory::write(&broker, "late").await;
    definitions::write(&broker, "late").await;
    pushes::write(&broker, "late").await;
    listeners::write(&broker, "late").await;
    as_written::write(&broker, "late").await;
    users::write(&broker, "late").await;
    let owner = homes::write(&broker, 20).await;
    // Without a close: the next opening says so in a record.
    disk.kill();
    drop((owner, broker));
    let broker = open(&disk);
    broker.close().await.unwrap();
    disk.contents()
}

async fn taken(broker: &Broker, queue: &str, count: usize) -> Vec<Got> {
    let mut client = Client::new(broker);
    assert_eq!(client.session.inspect(queue).unwrap().ready, count as u64, "{queue}");
    client.subscribe(Subscribed::Queue(queue), 1, 60_000).await;
    client.take(count).await
}

/// What a folder has: kinds, kinds with a field, and with a field of this value.
fn facts(disk: &SimDisk) -> BTreeSet<String> {
    let mut inspection = Inspection::begin_on(&disk.mount()).unwrap();
    let report = inspection.run(&mut |_| ()).unwrap();
    assert!(report.is_whole(), "{report:?}");
    let mut facts = BTreeSet::new();
    let mut see = |record: courant::inspect::RecordSeen| {
        facts.insert(record.kind.to_owned());
        for (name, value) in &record.fields {
            facts.insert(format!("{} {name}", record.kind));
            if ["type", "cause", "work"].contains(name) {
                facts.insert(format!("{} {name}={value}", record.kind));
            }
        }
        ControlFlow::Continue(())
    };
    inspection.records(&mut see).unwrap();
    facts
}

async fn check(files: BTreeMap<String, Vec<u8>>) -> BTreeSet<String> {
    let disk = SimDisk::of(files);
    let facts = tokio::task::block_in_place(|| facts(&disk));
    for kind in record_kinds() {
        // A second block of numbers comes after 2³² messages, queues change since version 4 and
        // remember since version 6: one fixture has each of these records.
        let is_rare = ["block-reserved", "queue-changed", "queue-renamed", "defined"]
            .contains(&kind)
            || kind == "snapshot-page-extended"
            || memory::KINDS.contains(&kind);
        assert!(facts.contains(kind) || is_rare, "{kind} is not in {facts:?}");
    }
    let broker = open(&disk);
    assert!(broker.opened().has_snapshot);
    let client = Client::new(&broker);
    client.session.inspect_exchange("inner").unwrap();
    assert_eq!(client.session.exchange_difference("inner", inner()), None);
    let expected: Vec<_> = (0..BULK).step_by(LEFT).map(|number| number.to_string()).collect();
    assert_eq!(texts(&taken(&broker, "bulk", BULK / LEFT).await), expected);
    assert_eq!(texts(&taken(&broker, "timed bulk", BULK / LEFT).await), expected);
    policies::check(&broker, "early").await;
    policies::check(&broker, "late").await;
    if facts.contains("returned cause=nacked") {
        check_returned(&broker).await;
    }
    if facts.contains("queue-changed") {
        check_queues(&broker).await;
    }
    if facts.contains("defined") {
        definitions::check(&broker, "early").await;
        definitions::check(&broker, "late").await;
    }
    if facts.contains("defined push") {
        pushes::check(&broker, "early");
        pushes::check(&broker, "late");
    }
    if facts.contains("defined listeners") {
        listeners::check(&broker, "early");
        listeners::check(&broker, "late");
    }
    if facts.contains("defined changed-namespace") {
        as_written::check(&broker, "early");
        as_written::check(&broker, "late");
    }
    if facts.contains("defined users-and-roles") {
        users::check(&broker, "early").await;
        users::check(&broker, "late").await;
    }
    if facts.contains("defined home") {
        homes::check(&broker, [10, 20]);
    }
    if facts.contains("snapshot-page-extended") {
        waiting::check(&broker).await;
    }
    if facts.contains("snapshot-history") {
        history::check(&broker).await;
    }
    if facts.contains("rewound") {
        memory::check(&broker, "early").await;
        memory::check(&broker, "late").await;
    }
    if facts.contains("queue-declared max_priority") {
        assert_eq!(texts(&taken(&broker, "in turn", 2).await), ["first", "second"]);
    }
    let got = taken(&broker, "q", 2).await;
    assert_eq!(texts(&got), ["returned", "kept"]);
    assert_eq!(got[0].attempt, 2, "an attempt is forgotten");
    assert_eq!(texts(&taken(&broker, "t/s", 1).await), ["topical"]);
    facts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_fixture_opens() {
    let mut facts = BTreeSet::new();
    for folder in fs::read_dir(fixtures()).unwrap() {
        let mut files = BTreeMap::new();
        for file in fs::read_dir(folder.unwrap().path()).unwrap() {
            let file = file.unwrap();
            let name = file.file_name().into_string().unwrap();
            files.insert(name, fs::read(file.path()).unwrap());
        }
        facts.extend(check(files).await);
    }
    for fact in FACTS.into_iter().chain(memory::KINDS).chain(["block-reserved", "defined"]) {
        assert!(facts.contains(fact), "no fixture has {fact}");
    }
}

fn folder_version(disk: &SimDisk) -> u8 {
    let files = disk.contents();
    assert_eq!(files["manifest"][8], files["manifest.2"][8]);
    files["manifest"][8]
}

/// Adds a record to a closed folder.
fn append(disk: &SimDisk, kind: u8, head: &[u8]) {
    let options = WalOptions { segment_bytes: 64 << 10, fill_ahead_bytes: 0, ..Default::default() };
    let (wal, recovered) = Wal::open(disk.mount(), options).unwrap();
    let (lane, term, mut last) = (LaneId(0), recovered.last_term, 0);
    wal.scan(&mut |frame| {
        last = last.max(frame.seq.0);
        ControlFlow::Continue(())
    })
    .unwrap();
    wal.start(Watch::new()).unwrap();
    let meta = FrameMeta { kind, version: 1, critical: true, lane, seq: Seq(last + 1), term };
    wal.append(Urgency::Now, Purpose::Upkeep, &mut |open| {
        open.push(meta, &[head], &[]);
    })
    .unwrap();
    wal.close().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_make_no_sense_are_refused() {
    const BLOCK_RESERVED: u8 = 0x21;
    for (kind, head) in [
        (BLOCK_RESERVED, &(u64::MAX - 1).to_le_bytes()[..]),
        (BLOCK_RESERVED, &(1_u64 << 32).to_le_bytes()),
        (BLOCK_RESERVED, b"short"),
        (0x7f, b"unknown"),
    ] {
        let disk = SimDisk::new();
        let broker = open(&disk);
        broker.close().await.unwrap();
        drop(broker);
        let opened = tokio::task::block_in_place(|| {
            append(&disk, kind, head);
            Broker::open_disk(disk.mount(), options())
        });
        assert!(matches!(opened, Err(OpenError::Numbers | OpenError::Record { .. })), "{opened:?}");
    }
}

/// Commit 2a4f856 reads a folder as long as nothing in it is new.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_message_that_comes_back_raises_the_version() {
    let disk = SimDisk::new();
    let broker = open(&disk);
    let mut client = Client::new(&broker);
    client.declare("q").await;
    client.send("q", b"one").await;
    client.send("q", b"two").await;
    let got = claim(&mut client, "q", None).await;
    client.settle(got.handle, Verdict::Ack).unwrap();
    client.sync_settles().await.unwrap();
    assert!(tokio::task::block_in_place(|| keep_up(&broker)));
    assert_eq!(folder_version(&disk), 2);
    let got = claim(&mut client, "q", None).await;
    client.settle(got.handle, Verdict::Nack).unwrap();
    client.sync_settles().await.unwrap();
    assert_eq!(folder_version(&disk), 3);
}

/// What this version writes has all that a fixture has to have. Where it is asked for by a name, it
/// becomes one: once, to be committed and never written again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_this_version_writes_opens() {
    let mut files = written().await;
    // On a busy machine, compaction has time to remove the records that this test needs.
    for _ in 0..5 {
        if !tokio::task::block_in_place(|| facts(&SimDisk::of(files.clone()))).contains("unbound") {
            files = written().await;
        }
    }
    check(files.clone()).await;
    let Some(name) = std::env::var_os("COURANT_WRITE_FIXTURE") else { return };
    let folder = fixtures().join(name);
    fs::create_dir_all(&folder).unwrap();
    for (name, bytes) in files {
        let path = folder.join(name);
        assert!(!path.exists(), "a fixture is never overwritten");
        fs::write(path, bytes).unwrap();
    }
}
