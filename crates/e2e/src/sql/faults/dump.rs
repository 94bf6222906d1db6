//! Dumps a store under load with the database's own tool, and opens the restored copy.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::Run;
use crate::client::{ANSWER_WITHIN, Client};
use crate::sql::Database;
use crate::sql::bench::publish;
use crate::traffic::{Publisher, number_of};
use crate::watch::wait_until;

const SEGMENT_BYTES: u64 = 256 << 10;

/// The number of messages that are kept before the dump starts.
const KEPT_FIRST: u64 = 300;

/// `pg_dump` fails if a table is dropped before it has locked the table.
const ATTEMPTS_MAX: u32 = 10;

/// Verifies that the copy has every message that was confirmed before the dump, without gaps.
pub(super) fn run(run: &Run<'_>) -> Result<()> {
    let (database, file) = (run.server.database()?, tempfile::NamedTempFile::new()?);
    let broker = database.launch()?.segments(SEGMENT_BYTES).start()?;
    let address = broker.address()?;
    let (kept, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let (expected, loaded) = std::thread::scope(|scope| {
        let load = scope.spawn(|| load(address, &kept, &is_over));
        wait_until(ANSWER_WITHIN, || {
            kept.load(Ordering::SeqCst) >= KEPT_FIRST || load.is_finished()
        });
        let expected = dump(run, &database, file.path(), &kept);
        is_over.store(true, Ordering::SeqCst);
        (expected, load.join())
    });
    loaded.ok().context("the load panicked")??;
    let expected = expected?;
    broker.stop()?;

    let copy = run.server.database()?;
    run.server.restore(file.path(), &copy)?;
    let broker = copy.launch()?.start().context("the restored store does not open")?;
    let messages = Client::connect(broker.address()?)?.drain("kept")?;
    for (number, message) in (0..).zip(&messages) {
        let found = number_of(&message.body);
        ensure!(found == Some(number), "the copy has message {found:?} instead of {number}");
    }
    let found = messages.len() as u64;
    ensure!(found >= expected, "the copy has {found} of {expected} confirmed messages");
    broker.stop()?;
    run.done("dumps restored", 1);
    Ok(())
}

/// Returns the number of messages that were confirmed before the dump started.
fn dump(run: &Run<'_>, database: &Database, file: &Path, kept: &AtomicU64) -> Result<u64> {
    let mut attempt = 1;
    loop {
        let expected = kept.load(Ordering::SeqCst);
        match run.server.dump(database, file) {
            Ok(()) => return Ok(expected),
            Err(error) if attempt < ATTEMPTS_MAX && error.to_string().contains("not exist") => {
                run.count("dumps repeated after a drop", 1);
                attempt += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Publishes a few messages that stay, between many that are acked, so that segments are compacted.
fn load(address: SocketAddr, kept: &AtomicU64, is_over: &AtomicBool) -> Result<()> {
    let mut client = Client::connect(address)?;
    client.lines("DECLARE queue:kept\nDECLARE queue:passing")?;
    let mut publishers = [
        (Publisher::new(address, "queue:kept", 256)?, 10),
        (Publisher::new(address, "queue:passing", 4096)?, 20),
    ];
    while !is_over.load(Ordering::SeqCst) {
        for (publisher, count) in &mut publishers {
            publish(publisher, *count)?;
        }
        kept.store(publishers[0].0.sent(), Ordering::SeqCst);
        client.drain("passing")?;
        std::thread::sleep(Duration::from_millis(30));
    }
    Ok(())
}
