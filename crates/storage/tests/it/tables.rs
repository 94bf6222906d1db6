//! `TableStore` on the in-memory database, with injected faults.

use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;
use std::time::{Duration, Instant};

use courant_storage::sim::Dice;
use courant_storage::suite::{Watch, seeds};
use courant_storage::tables::double::{Cut, Defect, MemoryTables};
use courant_storage::tables::suite::{Connect, run_all};
use courant_storage::tables::{Row, TableOptions, TableStore, Tables, Waiting};
use courant_storage::{
    ClockReading, FORMAT_VERSION, FrameMeta, LaneId, OpenError, Purpose, ReadError, Seq, Store,
    Ticket, Urgency, kind,
};

const LANE: LaneId = LaneId(0);
const BODY_BYTES: u32 = 1_000;

/// Segments of 16 KiB.
fn options() -> TableOptions {
    TableOptions { segment_bytes: 128 << 10, ..TableOptions::default() }
}

fn short_lease() -> TableOptions {
    TableOptions { lease: Duration::from_millis(200), ..options() }
}

/// Returns the store, and whether it had been closed cleanly.
fn open(tables: &MemoryTables, options: TableOptions) -> Result<(TableStore, bool), OpenError> {
    let tables = Arc::new(tables.clone());
    let opened = TableStore::open(tables, options, &mut |_| ControlFlow::Continue(()));
    opened.map(|(store, recovered)| (store, recovered.clean))
}

fn rejection(tables: &MemoryTables) -> String {
    open(tables, options()).map(drop).unwrap_err().to_string()
}

struct Running {
    store: TableStore,
    watch: Arc<Watch>,
}

impl Running {
    fn new(tables: &MemoryTables, options: TableOptions) -> Running {
        Running::start(open(tables, options).unwrap().0)
    }

    fn start(store: TableStore) -> Running {
        let watch = Watch::new();
        store.start(Arc::clone(&watch) as Arc<_>).unwrap();
        Running { store, watch }
    }

    fn append(&self, mut seqs: RangeInclusive<u64>, version: u32) -> Ticket {
        let appended = self.store.append(Urgency::Now, Purpose::Upkeep, &mut |open| {
            open.needs_folder_version(version);
            for seq in seqs.by_ref() {
                let (kind, lane) = (kind::CALLERS_FIRST, LANE);
                let meta =
                    FrameMeta { kind, version: 1, critical: true, lane, seq: Seq(seq), term: 1 };
                open.push(meta, &[], &[&body(seq)]);
            }
        });
        appended.unwrap()
    }

    /// Commits each frame on its own.
    fn commit(&self, seqs: impl Iterator<Item = u64>) {
        for seq in seqs {
            self.watch.wait_committed(self.append(seq..=seq, 2)).unwrap();
        }
    }

    /// Reclaims everything below `origin` but `live`. Returns true if a removal was postponed.
    fn compact(&self, origin: u64, live: &[u64]) -> bool {
        self.store.raise_origins(&[(LANE, Seq(origin))]).unwrap();
        loop {
            let reclaimed = self.store.reclaim(&mut |see| {
                for &seq in live {
                    see(LANE, Seq(seq), BODY_BYTES);
                }
                true
            });
            let reclaimed = reclaimed.unwrap();
            if !reclaimed.more {
                return reclaimed.is_postponed;
            }
        }
    }
}

fn body(seq: u64) -> Vec<u8> {
    seq.to_le_bytes().into_iter().cycle().take(BODY_BYTES as usize).collect()
}

fn read(store: &TableStore, seq: u64) -> Result<(), ReadError> {
    let mut bytes = Vec::new();
    store.read(LANE, Seq(seq), &mut bytes).map(|()| assert_eq!(bytes, body(seq), "frame {seq}"))
}

fn scanned(store: &TableStore) -> Vec<u64> {
    let mut seqs = Vec::new();
    let scan = store.scan(&mut |frame| {
        seqs.push(frame.seq.0);
        ControlFlow::Continue(())
    });
    scan.unwrap();
    seqs
}

fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_so() {
        assert!(started.elapsed() < Duration::from_secs(30), "timed out: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn database(defect: Option<Defect>) -> Connect {
    let tables = MemoryTables::default();
    tables.server().defect = defect;
    Box::new(move || Ok(Arc::new(tables.client()) as Arc<dyn Tables>))
}

#[test]
fn the_in_memory_database_passes_the_suite() {
    run_all(&|| database(None)).unwrap();
}

#[test]
fn the_suite_detects_a_lost_row_and_a_stale_epoch() {
    // The later commits are those of a store, not of the contract's own cases.
    for commit in [1, 7, 60] {
        let failure = run_all(&|| database(Some(Defect::LosesRow(commit)))).unwrap_err();
        println!("row lost in commit {commit}: {failure}");
    }
    let failure = run_all(&|| database(Some(Defect::AcceptsStaleEpoch))).unwrap_err();
    assert!(failure.what.contains("stale epoch"), "{failure}");
}

#[test]
fn cut_connections_lose_and_duplicate_nothing() {
    for seed in seeds(2, 50) {
        println!("seed {seed}");
        let (tables, mut dice) = (MemoryTables::default(), Dice::new(seed));
        for _ in 0..300 {
            let cuts = [Cut::Before, Cut::After, Cut::Running, Cut::Late];
            let cut = cuts[usize::try_from(dice.below(4)).unwrap()];
            tables.server().cuts.push_back(dice.chance(40).then_some(cut));
        }
        let running = Running::new(&tables, options());
        running.commit(1..=100);
        running.compact(90, &[5, 40, 41, 77]);
        running.commit(101..=200);
        running.store.close().unwrap();
        let (store, is_clean) = open(&tables, options()).unwrap();
        assert!(is_clean && scanned(&store).into_iter().eq(90..=200));
        for seq in (90..=200).chain([5, 40, 41, 77]) {
            read(&store, seq).unwrap();
        }
        assert_eq!(tables.server().contents.segments.len() as u64, store.usage().files);
    }
}

#[test]
fn a_commit_waits_for_the_end_of_an_outage() {
    let tables = MemoryTables::default();
    let running = Running::new(&tables, short_lease());
    running.commit(1..=1);
    tables.set_down(true);
    let ticket = running.append(2..=2, 2);
    let names_cause = |problem: String| problem.contains("the connection was lost");
    until("the outage is reported", || running.store.problem().is_some_and(names_cause));
    until("bodies are withheld", || running.store.cached(LANE, Seq(1)).is_none());
    assert!(running.store.committed() < ticket);
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| read(&running.store, 1));
        tables.set_down(false);
        reader.join().unwrap().unwrap();
    });
    running.watch.wait_committed(ticket).unwrap();
    until("the outage is over", || running.store.problem().is_none());
    running.store.close().unwrap();
}

#[test]
fn a_long_outage_stops_the_store_and_names_the_cause() {
    let tables = MemoryTables::default();
    let options = TableOptions { outage_max: Duration::from_millis(50), ..short_lease() };
    let running = Running::new(&tables, options);
    tables.set_down(true);
    let cause = running.watch.wait_poison().unwrap().to_string();
    assert!(cause.contains("outage_max") && cause.contains("the connection was lost"), "{cause}");
    assert!(running.store.close().unwrap_err().to_string().contains(&cause));
}

#[test]
fn closing_does_not_wait_for_a_long_outage() {
    let tables = MemoryTables::default();
    let options = TableOptions { outage_max: Duration::from_hours(1), ..options() };
    let running = Running::new(&tables, options);
    tables.set_down(true);
    running.append(1..=1, 2);
    assert!(running.store.close().unwrap_err().to_string().contains("during the shutdown"));
}

#[test]
fn a_second_store_is_rejected_and_a_standby_waits() {
    let tables = MemoryTables::default();
    // The owner renews often, and the others would wait for long.
    let running = Running::new(&tables, short_lease());
    running.commit(1..=3);
    assert!(matches!(open(&tables, options()), Err(OpenError::DatabaseInUse)));
    let standby = TableOptions { standby: true, ..options() };
    let client = || Arc::new(tables.client());
    let canceled = TableStore::open(client(), standby.clone(), &mut |_| ControlFlow::Break(()));
    assert!(canceled.is_err());
    let opened = TableStore::open(client(), standby, &mut |waiting| {
        if waiting == Waiting::Standby {
            running.store.close().unwrap();
        }
        ControlFlow::Continue(())
    });
    let (store, recovered) = opened.unwrap();
    assert_eq!((scanned(&store), recovered.clean), (vec![1, 2, 3], true));
}

#[test]
fn a_replaced_owner_writes_nothing() {
    let tables = MemoryTables::default();
    let old = Running::new(&tables, options());
    old.commit(1..=3);
    tables.set_down(true);
    let ticket = old.append(4..=4, 2);
    let (store, is_clean) = open(&tables.client(), short_lease()).unwrap();
    assert!(!is_clean);
    let before = tables.server().contents.clone();
    tables.set_down(false);
    let cause = old.watch.wait_poison().unwrap().to_string();
    assert!(cause.contains("another broker has taken it over"), "{cause}");
    assert!(old.store.committed() < ticket && old.store.close().is_err());
    let mut after = tables.server().contents.clone();
    after.owner.counter = before.owner.counter;
    assert_eq!(after, before);
    assert_eq!(scanned(&store), [1, 2, 3]);
}

#[test]
fn a_database_that_goes_back_in_time_stops_the_store() {
    let tables = MemoryTables::default();
    let running = Running::new(&tables, options());
    running.commit(1..=2);
    let replica = tables.server().contents.clone();
    running.commit(3..=3);
    {
        let mut server = tables.server();
        server.contents = replica;
        server.cuts.push_back(Some(Cut::Before));
    }
    running.append(4..=4, 2);
    let cause = running.watch.wait_poison().unwrap().to_string();
    assert!(cause.contains("lost committed data"), "{cause}");
    drop(running);
    assert_eq!(scanned(&open(&tables, short_lease()).unwrap().0), [1, 2]);
}

#[test]
fn recovery_reports_every_lost_row() {
    let tables = MemoryTables::default();
    Running::new(&tables, options()).commit(1..=40);
    let intact = tables.server().contents.clone();
    for (segment, rows) in &intact.segments {
        for (number, row) in rows {
            tables.server().contents = intact.clone();
            tables.server().contents.segments.get_mut(segment).unwrap().remove(number);
            let scan = open(&tables, options()).map_err(|error| error.to_string()).and_then(|it| {
                it.0.scan(&mut |_| ControlFlow::Continue(())).map_err(|error| error.to_string())
            });
            // A row without bodies is an index, which can be rebuilt.
            assert_eq!(scan.is_ok(), row.bodies.is_empty(), "row {number} of {segment}: {scan:?}");
            assert!(scan.err().is_none_or(|error| error.contains("corrupt")));
        }
    }
}

#[test]
fn a_corrupt_body_affects_one_frame_and_stays_corrupt() {
    let tables = MemoryTables::default();
    let running = Running::new(&tables, options());
    running.watch.wait_committed(running.append(1..=30, 2)).unwrap();
    running.commit(31..=31);
    tables.server().contents.segments.get_mut(&1).unwrap().get_mut(&0).unwrap().bodies[1_500] ^= 1;
    running.compact(31, &[1, 2, 3]);
    assert!(!tables.server().contents.segments.contains_key(&1));
    assert!(matches!(read(&running.store, 2), Err(ReadError::Rotten { .. })));
    read(&running.store, 1).and(read(&running.store, 3)).unwrap();
    assert!(running.store.export(&mut |_| ControlFlow::Continue(())).is_err());
}

#[test]
fn a_backlog_is_read_ahead() {
    let tables = MemoryTables::default();
    let running = Running::new(&tables, TableOptions::default());
    running.watch.wait_committed(running.append(1..=4_000, 2)).unwrap();
    running.commit(4_001..=4_500);
    for seq in 1..=4_500 {
        read(&running.store, seq).unwrap();
    }
    let reads = tables.server().reads;
    assert!(reads <= 8, "{reads} queries for 4.5 MB");
}

#[test]
fn reads_find_frames_that_compaction_is_moving() {
    let tables = MemoryTables::default();
    let running = Running::new(&tables, options());
    running.commit(1..=600);
    std::thread::scope(|scope| {
        let compaction = scope.spawn(|| {
            for step in [2_u64, 4, 8, 16, 32] {
                running
                    .compact(601, &(1..=600).filter(|seq| seq % step == 0).collect::<Vec<u64>>());
            }
        });
        loop {
            let mut seqs = Vec::new();
            running.store.heads(LANE, (Seq(0), Seq(600)), &mut |it| seqs.push(it.seq.0)).unwrap();
            assert!(seqs.is_sorted_by(|one, next| one < next));
            for seq in (32..=600).step_by(32) {
                assert!(seqs.contains(&seq), "frame {seq} is missing");
                read(&running.store, seq).unwrap();
            }
            if compaction.is_finished() {
                break;
            }
        }
    });
    let used = running.store.usage().disk_bytes;
    assert!(used <= 2 * 18 * u64::from(BODY_BYTES) + 2 * (16 << 10), "{used} bytes are in use");
}

#[test]
fn segments_that_a_dump_has_locked_are_removed_later() {
    let tables = MemoryTables::default();
    let running = Running::new(&tables, options());
    running.commit(1..=60);
    tables.server().is_dumping = true;
    assert!(running.compact(61, &[]));
    drop(running);
    tables.server().is_dumping = false;
    assert!(!Running::new(&tables, options()).compact(61, &[]));
    assert_eq!(tables.server().contents.segments.len(), 1);
}

#[test]
fn a_shutdown_leaves_the_rest_of_a_compaction_to_the_next_start() {
    let (tables, live) = (MemoryTables::default(), (100..=600).step_by(10).collect::<Vec<_>>());
    let running = Running::new(&tables, options());
    running.commit(1..=600);
    let segments = || tables.server().contents.segments.len();
    let before = segments();
    running.store.begin_close();
    assert!(running.compact(601, &live));
    assert_eq!(segments(), before);
    drop(running);

    let running = Running::new(&tables, options());
    assert!(!running.compact(601, &live));
    assert!(segments() < before / 2);
    live.iter().try_for_each(|seq| read(&running.store, *seq)).unwrap();
}

#[test]
fn the_clock_the_format_and_an_unclean_shutdown_are_stored() {
    let tables = MemoryTables::default();
    let running = Running::new(&tables, options());
    let clock = ClockReading { caller_ms: 1, wall_ms: 2, boot_ms: 3, boot_id: 4 };
    running.store.keep_clock(&clock).unwrap();
    assert_eq!(tables.owner().unwrap().version, 2);
    running.watch.wait_committed(running.append(1..=1, 5)).unwrap();
    running.store.abandon();
    drop(running);
    // A store that is never started leaves the flag as it was.
    for _ in 0..2 {
        let (store, is_clean) = open(&tables, options()).unwrap();
        assert_eq!((store.clock(), store.version(), is_clean), (Some(clock), 5, false));
    }
    tables.server().contents.owner.version = FORMAT_VERSION + 1;
    let before = tables.owner().unwrap();
    assert!(rejection(&tables).contains("Use the newer version"));
    assert_eq!(tables.owner().unwrap(), before);
}

#[test]
fn an_interrupted_copy_is_rejected_until_it_is_replaced() {
    let tables = MemoryTables::default();
    let target = || {
        let tables = Arc::new(tables.client());
        TableStore::open_for_copy(tables, options(), &mut |_| ControlFlow::Continue(()))
    };
    Running::start(target().unwrap()).commit(1..=40);
    assert!(rejection(&tables).contains("incomplete copy"));
    let running = Running::start(target().unwrap());
    running.commit(7..=8);
    running.store.finish_copy(false).unwrap();
    assert!(target().map(drop).unwrap_err().to_string().contains("not empty"));
    let (store, is_clean) = open(&tables, options()).unwrap();
    assert_eq!((scanned(&store), is_clean), (vec![7, 8], false));
    assert_eq!(tables.server().contents.segments.len(), 1);
}

/// These bytes follow the format page. Databases that contain them must always open.
#[test]
fn the_documented_format_is_read() {
    const STATE: &str = "\
        f95bbf74050000000000000004030000000100000000000000020000000000000003000000000000\
        00040000000000000000000000000000000100000000000800000000000000020000000100000001\
        0000000100000002000000010000000000000000000000";
    const FIRST: &str = "\
        142d266100108100000100000003000000e9b2942a0700000000000000030000000000000068";
    const INDEX: &str = "\
        4a2b7219040100000000000000010000000100000064000000000000000300000000000000010000\
        00000007000000000000000700000000000000";
    const SECOND: &str = "\
        bec5e34700108100000100000003000000a3b3d8520800000000000000030000000000000068";
    let bytes = |hex: &str| -> Vec<u8> {
        (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect()
    };
    let tables = MemoryTables::default();
    tables.keep(0, 2, &bytes(STATE)).unwrap();
    for (segment, number, heads, bodies) in
        [(1, 0, FIRST, "one"), (1, 1, INDEX, ""), (2, 0, SECOND, "two")]
    {
        let row = Row { number, heads: bytes(heads), bodies: bodies.into() };
        tables.create(segment).and_then(|()| tables.commit(0, segment, &[row])).unwrap();
    }
    let (store, is_clean) = open(&tables, options()).unwrap();
    let clock = ClockReading { caller_ms: 1, wall_ms: 2, boot_ms: 3, boot_id: 4 };
    assert_eq!((scanned(&store), store.clock(), is_clean), (vec![8], Some(clock), true));
    let mut bodies = Vec::new();
    for seq in [7, 8] {
        store.read(LANE, Seq(seq), &mut bodies).unwrap();
    }
    assert_eq!(bodies, b"onetwo");
}
