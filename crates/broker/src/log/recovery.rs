//! Recovery restores the latest snapshot and replays all later records. The new run then writes its
//! own first record.
//!
//! Queue chunks stay on disk until a record or a consumer needs them, so startup time depends only
//! on the changes since the snapshot.

use crate::clock::Stopwatch;
use crate::error::{CodecError, OpenError};
use crate::log::codec::{self, Scratch};
use crate::log::rebuild::rebuild;
use crate::log::snapshot::{self, fetch, state_lane};
use crate::message::envelope::{self, OF_RESULT};
use crate::stats::history::History;
use courant_engine::{Effects, Engine, Record};
use courant_storage::{Frame, LaneId, ReadError, Store};
use std::ops::ControlFlow;

/// The most pages that are loaded for one record. One that needs more is applied in parts.
const PAGES_MAX: usize = 8;
/// The number of records between clock checks.
const RECORDS_PER_LOOK: u64 = 1 << 14;
const PROGRESS_MS: u64 = 1_000;

/// The result of replaying the WAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Replayed {
    pub(crate) records: u64,
    pub(crate) messages: u64,
    /// The total size of the replayed records.
    pub(crate) bytes: u64,
    pub(crate) last_stamp_ms: u64,
    /// The last record of the data lane.
    pub(crate) last_seq: u64,
    /// The next free seq of the state lane.
    pub(crate) next_page: u64,
    /// Whether there was a snapshot.
    pub(crate) has_snapshot: bool,
    /// Whether parts of the snapshot were corrupt.
    pub(crate) is_mended: bool,
}

/// Like [`recover`], for a caller that only examines the engine.
pub(crate) fn replay(
    store: &dyn Store,
    shard: u16,
    entries_bytes_max: u64,
) -> Result<(Engine, Replayed), OpenError> {
    recover(store, shard, entries_bytes_max, true).map(|(engine, _, replayed)| (engine, replayed))
}

/// Rebuilds a shard's engine and history from its lanes. Chunk entries use at most
/// `entries_bytes_max`. A cluster's member does not yet know which formats the others support.
pub(crate) fn recover(
    store: &dyn Store,
    shard: u16,
    entries_bytes_max: u64,
    is_standalone: bool,
) -> Result<(Engine, History, Replayed), OpenError> {
    let (mut engine, mut history, replayed) = restore(store, shard)?;
    engine.allow_extended_snapshots(is_standalone);
    let mut replay = Replay::new(shard, entries_bytes_max, replayed);
    for page in engine.pages_for_counts() {
        engine.make_room(entries_bytes_max);
        replay.install(&mut engine, store, page)?;
    }
    let (mut failed, mut watch) = (None, Stopwatch::start());
    store.scan(&mut |frame| {
        if let Err(error) = replay.take((&mut engine, &mut history), store, &frame) {
            failed = Some(error);
            return ControlFlow::Break(());
        }
        let Replayed { records, messages, .. } = replay.replayed;
        if records.is_multiple_of(RECORDS_PER_LOOK) && watch.passed_ms() >= PROGRESS_MS {
            watch = Stopwatch::start();
            tracing::info!(records, messages, "replaying the write-ahead log");
        }
        ControlFlow::Continue(())
    })?;
    if let Some(error) = failed {
        return Err(error);
    }
    engine.apply_policies();
    engine.evict(entries_bytes_max);
    Ok((engine, history, replay.replayed))
}

/// Restores the latest snapshot, if there is one.
fn restore(store: &dyn Store, shard: u16) -> Result<(Engine, History, Replayed), OpenError> {
    let mut replayed = Replayed { next_page: 1, ..Replayed::default() };
    let Some(root) = snapshot::read_root(store, shard)? else {
        return Ok((Engine::default(), History::default(), replayed));
    };
    replayed.has_snapshot = true;
    replayed.is_mended = root.is_damaged;
    replayed.last_stamp_ms = root.stamp_ms;
    replayed.next_page = root.next_seq;
    let origin = store.origins().into_iter().find(|(lane, _)| *lane == LaneId(shard));
    replayed.last_seq = origin.map_or(0, |(_, seq)| seq.0.saturating_sub(1));
    let mut engine = Engine::restore(&root.bytes)?;
    replayed.is_mended |= !read_keys(&mut engine, store, shard)?;
    let stored = snapshot::read_history(store, shard, root.next_seq, replayed.last_seq);
    let (unindexed_below, history) =
        stored.unwrap_or_else(|| (replayed.last_seq.saturating_add(1), History::default()));
    engine.note_unindexed_below(unindexed_below);
    Ok((engine, history, replayed))
}

/// Reads the deduplication keys of a snapshot. Returns false if some are corrupt, in which case
/// messages with those keys may be duplicated.
fn read_keys(engine: &mut Engine, store: &dyn Store, shard: u16) -> Result<bool, OpenError> {
    let (mut bytes, mut missing) = (Vec::new(), 0);
    for page in engine.key_pages() {
        bytes.clear();
        let read = fetch(store, state_lane(shard), page, &mut bytes);
        if let Err(error @ ReadError::Io { .. }) = read {
            return Err(OpenError::Snapshot(error));
        }
        missing += u64::from(read.is_err() || !engine.install_keys(page, &bytes));
    }
    if missing > 0 {
        engine.forget_missing_keys();
        tracing::warn!(
            pages = missing,
            "cannot read some deduplication keys, so duplicates with those keys may be accepted"
        );
    }
    Ok(missing == 0)
}

/// Applies records to an engine that serves no clients: during recovery, and on a follower.
pub(crate) struct Replay {
    shard: u16,
    entries_bytes_max: u64,
    effects: Effects,
    scratch: Scratch,
    page: Vec<u8>,
    pub(crate) replayed: Replayed,
    /// The number of records that may have freed space.
    pub(crate) freeing: u64,
    /// A follower's time. Recovery uses that of the last publish instead.
    pub(crate) now_ms: u64,
}

impl Replay {
    pub(crate) fn new(shard: u16, entries_bytes_max: u64, replayed: Replayed) -> Self {
        let (effects, scratch, page) = (Effects::default(), Scratch::default(), Vec::new());
        Self { shard, entries_bytes_max, effects, scratch, page, replayed, freeing: 0, now_ms: 0 }
    }

    /// Applies one frame, after loading the pages that it needs from `store`.
    pub(crate) fn take(
        &mut self,
        (engine, history): (&mut Engine, &mut History),
        store: &dyn Store,
        frame: &Frame<'_>,
    ) -> Result<(), OpenError> {
        let replayed = &mut self.replayed;
        if frame.lane == state_lane(self.shard) {
            replayed.next_page = replayed.next_page.max(frame.seq.0.saturating_add(1));
        }
        if frame.lane != LaneId(self.shard) {
            return Ok(());
        }
        let kind = (frame.kind, frame.version);
        let seq = (frame.seq.0, frame.body_len);
        let mut scratch = std::mem::take(&mut self.scratch);
        let mut record = match codec::decode(kind, seq, frame.head, &mut scratch) {
            Ok(record) => record,
            // A frame's flag indicates whether readers may skip an unknown type.
            Err(CodecError::Kind) if !frame.critical => return Ok(()),
            Err(cause) => {
                return Err(OpenError::Record { seq: frame.seq.0, kind: frame.kind, cause });
            }
        };
        replayed.records += 1;
        replayed.bytes += u64::from(frame.body_len) + frame.head.len() as u64;
        replayed.last_seq = replayed.last_seq.max(frame.seq.0);
        if let Record::Published { seq, conditions, origin, .. } = &mut record {
            replayed.messages += 1;
            replayed.last_stamp_ms = replayed.last_stamp_ms.max(conditions.admitted_ms);
            history.start(conditions.admitted_ms);
            // A database does not return bodies in a scan.
            if frame.body.is_empty() {
                engine.note_unindexed_below(seq.saturating_add(1));
            }
            conditions.first_seq = envelope::first_seq(frame.body);
            let first = Some(conditions.first_seq).filter(|it| (1..OF_RESULT).contains(it));
            for old in origin.map(|it| it.seq).into_iter().chain(first) {
                history.note_new_seq(old, *seq, conditions.admitted_ms);
            }
        }
        if engine.defer_policy(&record) {
            return Ok(());
        }
        self.apply(engine, store, &record)?;
        let now_ms = self.now_ms.max(self.replayed.last_stamp_ms);
        self.effects.departures.iter().for_each(|it| history.note_departures(it, now_ms));
        self.effects.clear();
        self.freeing += u64::from(frees_space(&record));
        drop(engine.take_remains());
        self.scratch = scratch;
        Ok(())
    }

    fn apply(
        &mut self,
        engine: &mut Engine,
        store: &dyn Store,
        record: &Record<'_>,
    ) -> Result<(), OpenError> {
        engine.make_room(self.entries_bytes_max);
        let pages = engine.pages_for(record);
        if let Some(halves) = record.halves().filter(|_| pages.len() > PAGES_MAX) {
            return halves.iter().try_for_each(|half| self.apply(engine, store, half));
        }
        pages.into_iter().try_for_each(|page| self.install(engine, store, page))?;
        engine.replay_departures(record, &mut self.effects);
        engine.apply(record, &mut self.effects);
        Ok(())
    }

    /// Loads a page, or rebuilds it if it is corrupt.
    fn install(
        &mut self,
        engine: &mut Engine,
        store: &dyn Store,
        page: u64,
    ) -> Result<(), OpenError> {
        self.page.clear();
        let why = match fetch(store, state_lane(self.shard), page, &mut self.page) {
            Ok(()) => match engine.install_page(page, &self.page, &mut self.effects) {
                Ok(()) => return Ok(()),
                Err(error) => error.to_string(),
            },
            Err(error @ ReadError::Io { .. }) => return Err(OpenError::Snapshot(error)),
            Err(error) => error.to_string(),
        };
        self.replayed.is_mended = true;
        let log = (store, self.shard);
        rebuild(engine, log, (page, &why), &mut self.effects).map_err(OpenError::Snapshot)
    }
}

/// Returns true if applying the record may make frames of the WAL unnecessary.
pub(crate) fn frees_space(record: &Record<'_>) -> bool {
    matches!(record, Record::Settled { .. } | Record::Acked { .. } | Record::QueueDeleted { .. })
}
