//! The engine's time over restarts, with clocks that are wrong, put right, or asleep.

use crate::client::{Client, until};
use courant::testing::{Clocks, Testing};
use courant::{Broker, Options, QueueOptions, Refusal, Settling};
use courant_storage::ClockReading;
use courant_storage::sim::SimDisk;
use std::sync::atomic::{AtomicU64, Ordering};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
/// The right time when the test begins.
const NOW: u64 = 20_000 * DAY;

static WALL_MS: AtomicU64 = AtomicU64::new(0);
static BOOT_MS: AtomicU64 = AtomicU64::new(0);

fn set(wall_ms: u64, boot_ms: u64) {
    WALL_MS.store(wall_ms, Ordering::SeqCst);
    BOOT_MS.store(boot_ms, Ordering::SeqCst);
}

fn open(disk: &SimDisk, boot_id: u128) -> Broker {
    let clocks = Clocks {
        wall_ms: || WALL_MS.load(Ordering::SeqCst),
        boot_ms: || BOOT_MS.load(Ordering::SeqCst),
        boot_id,
    };
    let testing = Testing { clocks: Some(clocks), ..Testing::default() };
    let options = Options { testing, ..Options::default() };
    tokio::task::block_in_place(|| Broker::open_disk(disk.mount(), options)).unwrap()
}

async fn take(broker: &Broker) -> Result<(), Refusal> {
    Client::new(broker).session.claim("q", Settling::Auto, None).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_expire_by_the_time_that_passed_and_not_by_what_the_clock_said() {
    let disk = SimDisk::new();
    // Three days behind when the broker starts, and put right while it runs.
    set(NOW - 3 * DAY, HOUR);
    let broker = open(&disk, 1);
    let mut client = Client::new(&broker);
    let options = QueueOptions { message_ttl_ms: Some(HOUR), ..QueueOptions::default() };
    client.session.declare_queue("q", options).await.unwrap();
    for _ in 0..3 {
        client.send("q", b"lives for an hour").await;
    }
    set(NOW, HOUR);
    let is_noted = || ClockReading::read(&*disk.mount()).is_some_and(|kept| kept.wall_ms == NOW);
    until("the folder knows that the clock was set", is_noted).await;
    drop(client);
    broker.close().await.unwrap();

    // Ten minutes later, on a machine that was restarted.
    set(NOW + HOUR / 6, 7);
    let broker = open(&disk, 2);
    take(&broker).await.unwrap();
    broker.close().await.unwrap();

    // A start with a clock that is far ahead.
    set(NOW + 73 * 365 * DAY, 7);
    let broker = open(&disk, 3);
    take(&broker).await.unwrap();
    // The machine sleeps.
    set(NOW + 73 * 365 * DAY, 7 + HOUR);
    until("the last one is too old", || broker.stats().expired == 1).await;
    assert_eq!(take(&broker).await, Err(Refusal::NothingWaiting));
    broker.close().await.unwrap();
}
