//! Alarms: publishers are told and refused, consumers go on, and when it is over all is as before.
//! Accounts: who holds more than it may is refused or closed, and nobody else.

use crate::client::{Client, Event, PATIENCE, until};
use courant::{
    Alarm, Broker, ConfirmLevel, Destination, Limits, Options, Outgoing, Principal, Properties,
    Refusal, Subscribed, Topology, TransactionError,
};
use courant_storage::sim::SimDisk;
use std::sync::Arc;
use std::time::Instant;

const MIB: u64 = 1 << 20;
const KIB: usize = 1 << 10;

fn marks(memory_max_bytes: u64, disk_free_min_bytes: u64) -> Limits {
    Limits { memory_max_bytes, disk_free_min_bytes, ..Limits::default() }
}

/// What a publisher says of each message.
async fn tries(client: &mut Client, queue: &str, bytes: usize, is_durable: bool) -> Outcome {
    let to = client.session.destination(Destination::Queue(queue));
    let outcomes =
        client.publish(to, &[(&vec![b'x'; bytes], ConfirmLevel::Committed, is_durable)]).await;
    match outcomes[0] {
        Ok(published) => {
            if let Some(ticket) = published.after {
                client.committed(ticket).await.unwrap();
            }
            Ok(())
        }
        Err(refusal) => Err(refusal),
    }
}

type Outcome = Result<(), Refusal>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_memory_stops_publishers_and_nobody_else() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let [mut publisher, mut consumer, mut late] = [(); 3].map(|()| Client::new(&broker));
    publisher.declare("q").await;
    publisher.session.declare_topic("t").await.unwrap();
    for _ in 0..3 {
        assert_eq!(tries(&mut publisher, "q", 10, true).await, Ok(()));
    }
    broker.set_limits(marks(MIB, 0));
    assert_eq!(publisher.line.wait(1).await, [Event::Blocked(Alarm::Memory)]);
    assert!(broker.stats().memory_alarm_since > 0 && broker.stats().memory_bytes > MIB);
    for _ in 0..2 {
        assert_eq!(tries(&mut publisher, "q", 10, true).await, Err(Refusal::MemoryAlarm));
        assert_eq!(tries(&mut late, "q", 10, false).await, Err(Refusal::MemoryAlarm));
    }
    let live = publisher.session.destination(Destination::Topic("t"));
    let refused = publisher.publish(live, &[(b"live", ConfirmLevel::Memory, true)]).await;
    assert_eq!(refused, [Err(Refusal::MemoryAlarm)]);
    assert_eq!(late.line.wait(1).await, [Event::Blocked(Alarm::Memory)], "told once");
    consumer.subscribe(Subscribed::Queue("q"), 1, 9).await;
    for got in consumer.take(3).await {
        consumer.ack(&got);
    }
    consumer.declare("other").await;
    let delete = Topology::DeleteQueue { name: "other", if_empty: true, if_unused: true };
    consumer.session.change(delete).await.unwrap();
    broker.set_limits(Limits::default());
    assert_eq!(publisher.line.wait(1).await, [Event::Unblocked]);
    assert_eq!(late.line.wait(1).await, [Event::Unblocked]);
    assert_eq!(tries(&mut publisher, "q", 10, true).await, Ok(()));
    assert_eq!(consumer.take(1).await.len(), 1, "it heard nothing of all that");
    let stats = broker.stats();
    assert_eq!((stats.memory_alarm_since, stats.alarm_refused), (0, 5));
}

/// The end of an alarm is told to one publisher after the other. One that keeps trying gets through
/// before its turn.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_publisher_hears_the_end_of_an_alarm_before_its_next_confirm() {
    let options = Options { limits: marks(MIB, 0), ..Options::default() };
    let broker = Broker::in_memory(options).unwrap();
    let mut publishers: Vec<_> = (0..10_000).map(|_| Client::new(&broker)).collect();
    publishers[0].declare_transient("t").await;
    for publisher in &mut publishers {
        assert_eq!(tries(publisher, "t", 1, false).await, Err(Refusal::MemoryAlarm));
    }
    let last = publishers.last_mut().unwrap();
    broker.set_limits(Limits::default());
    let begun = Instant::now();
    while tries(last, "t", 1, false).await.is_err() {
        assert!(begun.elapsed() < PATIENCE, "the alarm stays on");
    }
    last.session.outbox().reply(b"confirm", None);
    last.session.outbox().flush();
    let told = [Event::Blocked(Alarm::Memory), Event::Unblocked, Event::Bytes(b"confirm".into())];
    assert_eq!(last.line.wait(3).await, told);
}

/// Nobody waits for the thread that looks once a second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_fills_the_memory_is_stopped_at_once() {
    // With the default size, the queue would reach its share of the memory before the alarm.
    let (limits, transient_bytes_max) = (marks(100 * MIB, 0), 256 << 20);
    let options = Options { limits, transient_bytes_max, ..Options::default() };
    let broker = Broker::in_memory(options).unwrap();
    let mut client = Client::new(&broker);
    client.declare_transient("t").await;
    let mut taken = 0;
    let refusal = loop {
        match tries(&mut client, "t", 1 << 20, false).await {
            Ok(()) => taken += 1,
            Err(refusal) => break refusal,
        }
    };
    assert!(refusal == Refusal::MemoryAlarm && taken <= 100, "{refusal:?} after {taken}");
    assert_eq!(client.line.wait(1).await, [Event::Blocked(Alarm::Memory)]);
    broker.set_limits(Limits::default());
    assert_eq!(client.line.wait(1).await, [Event::Unblocked]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_disk_stops_what_goes_into_the_log_alone() {
    let disk = SimDisk::new();
    disk.set_capacity(Some(64 * MIB));
    let options = Options { limits: marks(1 << 40, 1 << 40), ..Options::default() };
    let open = || Broker::open_disk(disk.mount(), options);
    let broker = tokio::task::block_in_place(open).unwrap();
    let mut client = Client::new(&broker);
    client.declare("q").await;
    client.declare_transient("t").await;
    assert_eq!(tries(&mut client, "q", 10, true).await, Err(Refusal::DiskFull));
    assert_eq!(client.line.wait(1).await, [Event::Blocked(Alarm::Disk)]);
    assert_eq!(tries(&mut client, "t", 10, true).await, Ok(()));
    assert_eq!(tries(&mut client, "q", 10, false).await, Err(Refusal::DiskFull));
    let stats = broker.stats();
    assert!(stats.disk_alarm_since > 0 && stats.disk_free_bytes > 0 && !broker.is_full());
    // Both alarms, and one of them over: it goes on as long as any is on.
    broker.set_limits(marks(MIB, 1 << 40));
    assert_eq!(client.line.wait(1).await, [Event::Blocked(Alarm::Memory)]);
    broker.set_limits(marks(MIB, 0));
    until("the disk is well", || broker.stats().disk_alarm_since == 0).await;
    assert_eq!(tries(&mut client, "q", 10, true).await, Err(Refusal::MemoryAlarm));
    broker.set_limits(Limits::default());
    assert_eq!(client.line.wait(1).await, [Event::Unblocked]);
    assert_eq!(tries(&mut client, "q", 10, true).await, Ok(()));
    broker.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_that_used_up_its_memory_does_not_touch_another() {
    let memory_per_namespace_max_bytes = MIB;
    let limits = Limits { memory_per_namespace_max_bytes, ..Limits::default() };
    let broker = Broker::in_memory(Options { limits, ..Options::default() }).unwrap();
    let mut neighbour = Client::new(&broker);
    neighbour.session.change(Topology::DeclareNamespace("team")).await.unwrap();
    let principal = Arc::new(Principal::unrestricted("test"));
    let mut client = Client::of(&broker, "team", &principal).unwrap();
    for client in [&mut client, &mut neighbour] {
        client.declare("d").await;
        client.declare_transient("t").await;
    }
    let mut taken = 0;
    while tries(&mut client, "t", 64 * KIB, true).await.is_ok() {
        taken += 1;
        assert!(taken < 100, "it is never used up");
    }
    assert_eq!(tries(&mut client, "t", 1, true).await, Err(Refusal::NamespaceQuota));
    assert_eq!(tries(&mut client, "d", 1, true).await, Ok(()), "that one is on disk");
    assert_eq!(tries(&mut neighbour, "t", 64 * KIB, true).await, Ok(()));
    client.subscribe(Subscribed::Queue("t"), 1, 100).await;
    for got in client.take(taken).await {
        client.ack(&got);
    }
    assert_eq!(tries(&mut client, "t", 64 * KIB, true).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_above_the_memory_quota_is_rejected_as_a_whole() {
    let limits = Limits { memory_per_namespace_max_bytes: MIB, ..Limits::default() };
    let broker = Broker::in_memory(Options { limits, ..Options::default() }).unwrap();
    let mut client = Client::new(&broker);
    client.declare("d").await;
    client.declare_transient("t").await;
    let mut taken = 0;
    while tries(&mut client, "t", 64 * KIB, true).await.is_ok() {
        taken += 1;
        assert!(taken < 100, "the quota is never reached");
    }
    let batch = ["d", "t"].map(|queue| Outgoing {
        to: client.session.destination(Destination::Queue(queue)),
        properties: &Properties::NONE,
        payload: b"x",
        level: ConfirmLevel::Committed,
        is_durable: true,
    });
    let rejected = TransactionError { place: 1, refusal: Refusal::NamespaceQuota };
    assert_eq!(client.session.commit(&batch, &[]).await, Err(rejected));
    assert_eq!(client.session.commit(&batch[..1], &[]).await, Ok(()));
    assert_eq!(["d", "t"].map(|queue| client.session.inspect(queue).unwrap().ready), [1, taken]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_holds_too_much_is_closed_and_its_deliveries_go_back() {
    let memory_per_connection_max_bytes = 2 * MIB;
    let limits = Limits { memory_per_connection_max_bytes, ..Limits::default() };
    let broker = Broker::in_memory(Options { limits, ..Options::default() }).unwrap();
    let [mut publisher, mut frozen, mut other] = [(); 3].map(|()| Client::new(&broker));
    publisher.declare("q").await;
    frozen.line.shut();
    frozen.subscribe(Subscribed::Queue("q"), 1, 1000).await;
    for _ in 0..30 {
        assert_eq!(tries(&mut publisher, "q", 64 * KIB, true).await, Ok(()));
    }
    let is_full = || frozen.session.outbox().pressure() >= courant::limits::OUTBOX_BYTES_MAX;
    until("its outbox is full", is_full).await;
    assert!(!frozen.session.outbox().is_closed(), "that alone is no reason");
    // The first that comes is larger than it may hold.
    let [mut large, mut reads] = [(); 2].map(|()| Client::new(&broker));
    large.line.shut();
    large.declare("large").await;
    large.subscribe(Subscribed::Queue("large"), 1, 9).await;
    assert_eq!(tries(&mut publisher, "large", 3 * 1024 * KIB, true).await, Ok(()));
    until("it is closed", || large.session.outbox().is_closed()).await;
    large.line.open();
    let refused = || large.line.events().contains(&Event::Refused(Refusal::ConnectionMemory));
    until("it is told why", refused).await;
    large.session.close();
    broker.set_limits(Limits::default());
    reads.subscribe(Subscribed::Queue("large"), 1, 9).await;
    assert_eq!(reads.take(1).await[0].attempt, 2);
    frozen.session.close();
    other.subscribe(Subscribed::Queue("q"), 1, 1000).await;
    for got in other.take(30).await {
        other.ack(&got);
    }
    assert_eq!(broker.stats().memory_closed, 1);
    broker.set_limits(limits);
    let carried = usize::try_from(2 * MIB + 1).unwrap();
    assert!(publisher.session.enforce_memory_limit(carried), "what the door carries counts");
    assert!(!other.session.enforce_memory_limit(carried - 1));
}

/// What is on its way into the log counts too: the publisher waits instead of being closed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_publisher_waits_for_what_it_has_in_flight() {
    let memory_per_connection_max_bytes = MIB;
    let limits = Limits { memory_per_connection_max_bytes, ..Limits::default() };
    let open = || courant::testing::gated(Options { limits, ..Options::default() });
    let (broker, gate) = tokio::task::block_in_place(open).unwrap();
    let mut client = Client::new(&broker);
    client.declare("q").await;
    gate.shut();
    let to = client.session.destination(Destination::Queue("q"));
    let (properties, payload) = (courant::Properties::default(), vec![b'x'; 100 * KIB]);
    let message = courant::Outgoing {
        to,
        properties: &properties,
        payload: &payload,
        level: ConfirmLevel::Committed,
        is_durable: true,
    };
    let mut count = 0;
    while client.session.publish(&[message], true).is_ok() {
        count += 1;
        assert!(count < 100, "it never waits");
        assert!(!client.session.enforce_memory_limit(0));
    }
    assert_eq!(count, 5, "half of what the connection may hold");
    gate.open();
    client.session.room().await;
    while client.session.publish(&[message], true).is_err() {
        client.session.room().await;
    }
    assert!(client.session.outcomes()[0].is_ok());
    broker.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interruptions_do_not_prolong_the_wait_of_a_rejected_message() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut publisher = Client::new(&broker);
    assert_eq!(tries(&mut publisher, "missing", 1, false).await, Err(Refusal::NoSuchQueue));
    let interrupted = std::time::Duration::from_millis(1);
    let wait = async {
        while tokio::time::timeout(interrupted, publisher.session.room()).await.is_err() {}
    };
    tokio::time::timeout(PATIENCE, wait).await.unwrap();
}

/// On a nearly full disk, the WAL can lack capacity although little is in flight.
#[tokio::test]
async fn a_wait_for_the_wal_lets_other_tasks_run() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let publisher = Client::new(&broker);
    let other_task = tokio::spawn(async {});
    for _ in 0..100 {
        publisher.session.room().await;
    }
    assert!(other_task.is_finished());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_only_acks_succeeds_during_a_memory_alarm() {
    let broker = Broker::in_memory(Options::default()).unwrap();
    let mut client = Client::new(&broker);
    client.declare("q").await;
    client.send("q", b"job").await;
    client.subscribe(Subscribed::Queue("q"), 1, 9).await;
    let job = courant::Selector::One(client.take(1).await[0].handle);
    broker.set_limits(marks(MIB, 0));
    assert_eq!(client.line.wait(1).await, [Event::Blocked(Alarm::Memory)]);
    assert_eq!(client.session.commit(&[], &[(job, courant::Verdict::Ack)]).await, Ok(()));
    assert_eq!(client.session.inspect("q").unwrap().leased, 0);
}
