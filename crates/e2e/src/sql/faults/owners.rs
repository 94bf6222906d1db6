//! Kills or freezes the broker that owns a store.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;

use super::proxy::Proxy;
use super::store::{Store, expect_failure, tail};
use crate::client::ANSWER_WITHIN;
use crate::server::Server;
use crate::sql::{Database, Kind};
use crate::watch::wait_until;

/// A broker that has lost its store logs this.
const FENCED: &str = "another broker has taken it over";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill,
    /// The owner resumes while its successor is running.
    Freeze,
    /// The owner resumes after its successor has stopped, so any change to the tables is its own.
    FreezeAndCompare,
}

/// Kills brokers under load, and starts the next one with the same settings.
pub(super) fn kills(mut store: Store<'_>, count: u32) -> Result<()> {
    for _ in 0..count {
        let broker = store.launch()?.start()?;
        store.under_load(broker, |_, broker, load| {
            load.expect_end();
            broker.kill()
        })?;
        store.run.done("brokers killed", 1);
    }
    let broker = store.launch()?.start()?;
    store.finish(broker)
}

/// Kills or freezes owners under load while a standby waits.
pub(super) fn takeovers(mut store: Store<'_>, count: u32, position: u32) -> Result<()> {
    // A frozen process can hold the write lock of an SQLite file, which nobody can take from it.
    let faults: &[Fault] = match store.database.kind {
        Kind::Sqlite => &[Fault::Kill],
        _ => &[Fault::FreezeAndCompare, Fault::Kill, Fault::Freeze, Fault::Kill],
    };
    // This proxy cuts nothing. It keeps a frozen owner from blocking `tursodb`.
    let proxy = Proxy::start(store.database.kind, store.database.address, 0)?;
    if store.database.kind == Kind::Turso {
        store.database.address = proxy.address();
    }
    let mut owner = store.launch()?.start()?;
    for fault in faults.iter().cycle().skip(position as usize).take(count as usize) {
        let standby = store.launch()?.with("COURANT_STORAGE_STANDBY", &true).spawn()?;
        wait_until(ANSWER_WITHIN, || standby.stderr().contains("waiting as a standby"))
            .with_context(|| format!("the standby does not wait:\n{}", tail(&standby.stderr())))?;
        let successor = store.under_load(owner, |store, owner, load| {
            load.expect_end();
            take_over(store, owner, standby, *fault).with_context(|| format!("{fault:?}"))
        })?;
        owner = match successor {
            Some(successor) => successor,
            None => store.launch()?.start()?,
        };
        let name = if *fault == Fault::Kill { "owners killed" } else { "owners frozen" };
        store.run.done(name, 1);
    }
    store.finish(owner)
}

/// Injects the fault, and returns the standby as the new owner if it is still running.
fn take_over(
    store: &Store<'_>,
    mut owner: Server,
    mut standby: Server,
    fault: Fault,
) -> Result<Option<Server>> {
    ensure!(owner.is_alive(), "the owner ended too early:\n{}", tail(&owner.stderr()));
    if let Ok(line) = standby.stdout_line(Duration::ZERO) {
        bail!("the standby did not wait: {line:?}\n{}", tail(&standby.stderr()));
    }
    owner.signal(if fault == Fault::Kill { Signal::KILL } else { Signal::STOP })?;
    let started = Instant::now();
    let ready = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| standby.wait_ready());
        // A SIGCONT from outside the test would end the freeze, and the standby would rightly wait.
        while fault != Fault::Kill && !waiting.is_finished() {
            owner.signal(Signal::STOP)?;
            std::thread::sleep(Duration::from_millis(20));
        }
        waiting.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    ready.with_context(|| {
        let status = std::fs::read_to_string(format!("/proc/{}/status", owner.pid()));
        let state = status.iter().flat_map(|it| it.lines()).find(|it| it.starts_with("State"));
        format!("the standby did not take over; the owner ({state:?}):\n{}", tail(&owner.stderr()))
    })?;
    let took = started.elapsed();
    let mut totals = store.run.totals();
    totals.takeover_max = totals.takeover_max.max(took);
    drop(totals);
    if fault == Fault::Kill {
        return Ok(Some(standby));
    }
    if fault == Fault::Freeze {
        owner.signal(Signal::CONT)?;
        expect_failure(owner, FENCED)?;
        return Ok(Some(standby));
    }
    standby.stop()?;
    let before = contents(&store.database)?;
    owner.signal(Signal::CONT)?;
    expect_failure(owner, FENCED)?;
    let after = contents(&store.database)?;
    let written: Vec<_> = after.difference(&before).collect();
    ensure!(written.is_empty(), "the fenced owner wrote {written:?}");
    store.run.count("fenced owners that wrote nothing", 1);
    Ok(None)
}

/// Returns the owner row, and the key of every row of the WAL.
fn contents(database: &Database) -> Result<BTreeSet<String>> {
    let mut queries = vec!["SELECT owner, epoch, counter, state FROM courant_owner".to_owned()];
    if database.kind == Kind::Postgres {
        let sql = "SELECT tablename::text FROM pg_tables WHERE tablename ~ '^courant_wal_[0-9]+$'";
        for table in database.query(sql)? {
            let table = table.text(0)?;
            queries.push(format!("SELECT '{table}', number FROM {table}"));
        }
    } else {
        queries.push("SELECT id FROM courant_wal".to_owned());
    }
    let mut contents = BTreeSet::new();
    for sql in queries {
        contents.extend(database.query(&sql)?.iter().map(|row| format!("{:?}", row.values())));
    }
    ensure!(contents.len() > 1, "found no rows of the WAL");
    Ok(contents)
}
