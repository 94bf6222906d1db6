//! Measures the size of each database after a long load.
//!
//! One message in a hundred stays in its queue, so every segment keeps some live data and has to be
//! compacted. The limit is twice the bodies of those messages plus two segments. The size of the
//! empty database is not counted.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use indicatif::ProgressBar;

use super::publish;
use crate::client::Client;
use crate::figures::Figures;
use crate::sql::faults::in_parallel;
use crate::sql::{DbServer, Kind};
use crate::traffic::{Consumer, Publisher};

const BODY_BYTES: usize = 256;

/// The default of `storage.segment_bytes`.
const SEGMENT_BYTES: u64 = 64 << 20;

const KEPT_ONE_IN: u32 = 100;

/// The load is sent in this many bursts per second.
const BURSTS: u32 = 10;

/// The size is sampled at this interval, in seconds.
const SAMPLE_SECONDS: u32 = 5;

#[derive(Debug)]
struct Sizes {
    messages: u64,
    live: u64,
    peak: u64,
    last: u64,
    /// The size of the log that `tursodb` keeps next to the database.
    turso_log: Option<u64>,
}

pub(super) fn run(
    kinds: &[Kind],
    minutes: u32,
    rate: u32,
    progress: &ProgressBar,
    figures: &mut Figures,
) -> Result<()> {
    let seconds = minutes * 60;
    progress.set_length(seconds.into());
    let results = in_parallel(kinds, |_, kind| load(*kind, seconds, rate, progress));
    for (kind, result) in kinds.iter().zip(results) {
        let Sizes { messages, live, peak, last, turso_log } =
            result.with_context(|| kind.to_string())?;
        figures.count(format!("{kind}: messages"), messages, None);
        figures.bytes(format!("{kind}: live bodies"), live, None);
        figures.bytes(format!("{kind}: largest size"), peak, None);
        figures.bytes(format!("{kind}: final size"), last, Some(2 * live + 2 * SEGMENT_BYTES));
        if let Some(bytes) = turso_log {
            figures.bytes(format!("{kind}: the server's own log"), bytes, None);
        }
    }
    Ok(())
}

fn load(kind: Kind, seconds: u32, rate: u32, progress: &ProgressBar) -> Result<Sizes> {
    let server = DbServer::start(kind)?;
    let database = server.database()?;
    let empty = server.size(&database)?;
    let size = || anyhow::Ok(server.size(&database)?.saturating_sub(empty));
    let broker = database.launch()?.start()?;
    let address = broker.address()?;
    Client::connect(address)?.lines("DECLARE queue:kept\nDECLARE queue:passing")?;
    let mut kept = Publisher::new(address, "queue:kept", BODY_BYTES)?;
    let mut passing = Publisher::new(address, "queue:passing", BODY_BYTES)?;
    let mut consumer = Consumer::new(address, "queue:passing", 1000)?;
    let burst = u64::from(rate / BURSTS);
    let staying = burst / u64::from(KEPT_ONE_IN);
    let (started, duration) = (Instant::now(), Duration::from_secs(seconds.into()));
    let (mut bursts, mut peak) = (0, 0);
    while started.elapsed() < duration {
        publish(&mut kept, staying)?;
        publish(&mut passing, burst - staying)?;
        for _ in staying..burst {
            let handle = consumer.take()?.handle.context("a delivery has no ID")?;
            consumer.ack(handle)?;
        }
        bursts += 1;
        if bursts % (BURSTS * SAMPLE_SECONDS) == 0 {
            peak = peak.max(size()?);
            progress.set_position(started.elapsed().as_secs());
        }
        let due = Duration::from_secs(1) * bursts / BURSTS;
        std::thread::sleep(due.saturating_sub(started.elapsed()));
    }
    consumer.finish()?;
    let last = size()?;
    broker.stop()?;
    let log = std::fs::metadata(database.file.with_extension("db-wal"));
    let turso_log = log.ok().filter(|_| kind == Kind::Turso).map(|log| log.len());
    let (messages, live) = (kept.sent() + passing.sent(), kept.sent() * BODY_BYTES as u64);
    Ok(Sizes { messages, live, peak: peak.max(last), last, turso_log })
}
