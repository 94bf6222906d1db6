//! The conformance tests for an implementation of [`Tables`]: the rules of the contract, and then
//! the storage suite on a [`TableStore`].

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::frame::{FrameMeta, LaneId, Seq};
use crate::kind;
use crate::store::{Purpose, Store, Urgency};
use crate::suite::{Failure, Harness, Watch, ensure};
use crate::tables::contract::{BLOB_BYTES_MAX, NUMBER_MAX, Owner, Row, Tables, TablesError};
use crate::tables::{TableOptions, TableStore};

/// Creates a new client of one database.
pub type Connect = Box<dyn Fn() -> Result<Arc<dyn Tables>, String>>;

type Case = fn(&Connect) -> Result<(), String>;

const CASES: &[(&str, Case)] = &[
    ("the owner row changes hands only as specified", ownership),
    ("a stale epoch writes nothing", fencing),
    ("rows are returned as they were committed", rows),
    ("a commit is atomic, even above the packet limit", large_commit),
    ("compaction keeps the live frames and removes the others", compaction),
];

const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
/// Segments of 256 KiB, so that several cases need more than one.
const SEGMENT_BYTES: u64 = 2 << 20;
/// The highest owner ID.
const FIRST: u64 = u64::MAX >> 1;
const SECOND: u64 = 2;

/// Runs every case on its own empty database, which `fresh` provides. Stops at the first failure.
pub fn run_all(fresh: &dyn Fn() -> Connect) -> Result<(), Failure> {
    for (case, run) in CASES {
        run(&fresh()).map_err(|what| Failure { case: (*case).to_owned(), what })?;
    }
    crate::suite::run_all(&|| Box::new(OnTables(fresh())))
}

struct OnTables(Connect);

impl Harness for OnTables {
    fn open(&mut self) -> Result<Arc<dyn Store>, String> {
        Ok(Arc::new(open(&self.0, SEGMENT_BYTES)?))
    }

    fn in_flight_bytes_max(&self) -> usize {
        IN_FLIGHT_BYTES_MAX
    }
}

fn open(connect: &Connect, segment_bytes: u64) -> Result<TableStore, String> {
    let in_flight_bytes_max = IN_FLIGHT_BYTES_MAX;
    let options = TableOptions { segment_bytes, in_flight_bytes_max, ..TableOptions::default() };
    Ok(text(TableStore::open(connect()?, options, &mut |_| ControlFlow::Continue(())))?.0)
}

fn text<T>(result: Result<T, impl ToString>) -> Result<T, String> {
    result.map_err(|error| error.to_string())
}

fn prepared(connect: &Connect) -> Result<Arc<dyn Tables>, String> {
    let tables = connect()?;
    text(tables.prepare(true))?;
    Ok(tables)
}

/// Returns a client that owns a new database with segment 1, and its epoch.
fn owned(connect: &Connect) -> Result<(Arc<dyn Tables>, u64), String> {
    let tables = prepared(connect)?;
    let epoch = text(tables.take(FIRST, Some((0, 0))))?.epoch;
    text(tables.create(1))?;
    Ok((tables, epoch))
}

fn row(number: u32, heads: usize, bodies: usize) -> Row {
    let bytes = |len: usize| (0..=u8::MAX).cycle().skip(number as usize % 251).take(len).collect();
    Row { number, heads: bytes(heads), bodies: bytes(bodies) }
}

fn is_fenced<T>(result: &Result<T, TablesError>) -> bool {
    matches!(result, Err(TablesError::Fenced))
}

fn ownership(connect: &Connect) -> Result<(), String> {
    let one = prepared(connect)?;
    ensure!(text(one.owner())? == Owner::default(), "a new owner row is {:?}", one.owner());
    ensure!(is_fenced(&one.take(FIRST, None)), "take succeeded without a matching condition");
    let mut expected = Owner { owner: FIRST, epoch: 1, ..Owner::default() };
    ensure!(text(one.take(FIRST, Some((0, 0))))? == expected, "take returned the wrong row");
    text(one.renew(FIRST))?;
    (expected.counter, expected.version, expected.state) = (1, 7, row(0, 200_000, 0).heads);
    text(one.keep(1, expected.version, &expected.state))?;
    let other = prepared(connect)?;
    text(other.prepare(false))?;
    ensure!(text(other.owner())? == expected, "another client sees the wrong owner row");
    ensure!(!other.owner_is_gone(), "a live owner counts as gone");
    for seen in [None, Some((1, 0)), Some((0, 1))] {
        ensure!(is_fenced(&other.take(SECOND, seen)), "take succeeded after seeing {seen:?}");
    }
    ensure!(is_fenced(&other.renew(SECOND)), "a client that is not the owner renewed");
    text(other.release(SECOND))?;
    expected.epoch = 2;
    ensure!(text(one.take(FIRST, None))? == expected, "the owner cannot increment its epoch");
    (expected.owner, expected.epoch) = (SECOND, 3);
    ensure!(text(other.take(SECOND, Some((2, 1))))? == expected, "a takeover failed");
    ensure!(is_fenced(&one.renew(FIRST)), "the previous owner renewed");
    ensure!(is_fenced(&one.take(FIRST, None)), "the previous owner took the database back");
    text(other.release(SECOND))?;
    (expected.owner, expected.epoch) = (0, 4);
    ensure!(text(one.owner())? == expected, "release left the wrong row");
    Ok(())
}

fn fencing(connect: &Connect) -> Result<(), String> {
    let (one, epoch) = owned(connect)?;
    let rows = [row(0, 10, 10), row(1, 10, 10), row(2, 10, 10)];
    let (first, rest) = rows.split_at(1);
    text(one.commit(epoch, 1, first))?;
    let other = prepared(connect)?;
    let taken = text(other.take(SECOND, Some((epoch, 0))))?;
    ensure!(is_fenced(&one.commit(epoch, 1, rest)), "a commit with a stale epoch was accepted");
    ensure!(is_fenced(&one.keep(epoch, 2, b"stale")), "a state with a stale epoch was accepted");
    ensure!(text(other.read(1, 0..=NUMBER_MAX))? == first, "a fenced commit changed the rows");
    ensure!(text(other.owner())? == taken, "a fenced call changed the owner row");
    text(other.commit(taken.epoch, 1, rest))?;
    ensure!(text(one.read(1, 0..=NUMBER_MAX))? == rows, "the new owner's rows are missing");
    Ok(())
}

fn rows(connect: &Connect) -> Result<(), String> {
    let (tables, epoch) = owned(connect)?;
    let all: Vec<Row> = (0..300).map(|at| row(at, at as usize % 7, at as usize % 5 * 90)).collect();
    for segment in [1, 2, NUMBER_MAX] {
        text(tables.create(segment))?;
        text(tables.commit(epoch, segment, &all))?;
        text(tables.create(segment))?;
    }
    let last = [row(NUMBER_MAX, 3, 3)];
    text(tables.commit(epoch, 1, &last))?;
    let some = all.get(7..=20).unwrap_or_default();
    ensure!(text(tables.read(2, 7..=20))? == some, "a range has the wrong rows");
    let heads: Vec<Row> =
        some.iter().map(|row| Row { bodies: Vec::new(), ..row.clone() }).collect();
    ensure!(text(tables.heads(2, 7..=20))? == heads, "a range has the wrong heads");
    ensure!(text(tables.read(1, 300..=NUMBER_MAX))? == last, "the highest row is missing");
    for segment in [2, 2, 3] {
        text(tables.remove(segment))?;
        let left =
            text(tables.read(segment, 0..=9))?.len() + text(tables.heads(segment, 0..=9))?.len();
        ensure!(left == 0, "segment {segment} has rows after its removal");
    }
    ensure!(text(tables.read(NUMBER_MAX, 0..=NUMBER_MAX))? == all, "a later segment changed");
    ensure!(text(tables.read(1, 0..=NUMBER_MAX))?.len() == 301, "an earlier segment changed");
    Ok(())
}

fn large_commit(connect: &Connect) -> Result<(), String> {
    let (tables, epoch) = owned(connect)?;
    let all: Vec<Row> = (0..9).map(|at| row(at, BLOB_BYTES_MAX, BLOB_BYTES_MAX)).collect();
    let obstacle = [row(8, 1, 1)];
    text(tables.commit(epoch, 1, &obstacle))?;
    ensure!(tables.commit(epoch, 1, &all).is_err(), "a duplicate row was accepted");
    ensure!(text(tables.read(1, 0..=8))? == obstacle, "a failed commit left some of its rows");
    text(tables.create(2))?;
    text(tables.commit(epoch, 2, &all))?;
    ensure!(text(tables.read(2, 0..=8))? == all, "large rows were changed or lost");
    Ok(())
}

fn compaction(connect: &Connect) -> Result<(), String> {
    const LANE: LaneId = LaneId(0);
    const BODY_BYTES: u32 = 3_000;
    let body = |seq: u32| row(seq, 0, BODY_BYTES as usize).bodies;
    let (store, watch) = (open(connect, 256 << 10)?, Watch::new());
    text(store.start(Arc::clone(&watch) as Arc<_>))?;
    for first in (0..120_u32).step_by(6) {
        let ticket = store.append(Urgency::Now, Purpose::Upkeep, &mut |open| {
            for seq in first..first + 6 {
                let (kind, seq_of) = (kind::CALLERS_FIRST, Seq(seq.into()));
                let meta = FrameMeta {
                    kind,
                    version: 1,
                    critical: true,
                    lane: LANE,
                    seq: seq_of,
                    term: 1,
                };
                open.push(meta, &[], &[&body(seq)]);
            }
        });
        watch.wait_committed(text(ticket)?)?;
    }
    let (before, live) = (store.usage().disk_bytes, [3_u32, 4, 50, 99]);
    text(store.raise_origins(&[(LANE, Seq(120))]))?;
    let reclaimed = text(store.reclaim(&mut |see| {
        for seq in live {
            see(LANE, Seq(seq.into()), BODY_BYTES);
        }
        true
    }))?;
    let did_both = reclaimed.removed_segments > 0 && reclaimed.rewritten_segments > 0;
    ensure!(did_both && !reclaimed.is_postponed, "unexpected compaction: {reclaimed:?}");
    text(store.close())?;
    let store = open(connect, 256 << 10)?;
    ensure!(store.usage().disk_bytes < before / 4, "little was reclaimed: {:?}", store.usage());
    for seq in live {
        let mut read = Vec::new();
        text(store.read(LANE, Seq(seq.into()), &mut read))?;
        ensure!(read == body(seq), "frame {seq} has the wrong body after compaction");
    }
    ensure!(text(prepared(connect)?.heads(1, 0..=9))?.is_empty(), "segment 1 still has rows");
    text(store.close())
}
