//! Checks the integrity of a data directory that is not in use, and reports its contents.
//!
//! 1. The whole write-ahead log (WAL) is read and verified ([`courant_storage::Check`]).
//! 2. The recovery code rebuilds the state from the intact records.
//! 3. The messages that the state refers to are compared with those that were found. This
//!    identifies the corrupt or missing messages of each queue, including those before the last
//!    snapshot.
//!
//! The check does not modify the directory.

mod describe;

use crate::clock::{self, EngineTime};
use crate::error::OpenError;
use crate::limits::SHARD;
use crate::log::codec::{self, Scratch};
use crate::log::rebuild::rebuild;
use crate::log::recovery;
use crate::log::snapshot::{self, state_lane};
use courant_engine::collections::OrderBy as _;
use courant_engine::{
    Effects, Engine, MessageId, QueueCounts, QueueId, QueueOptions, QueuePolicies,
};
use courant_storage::{
    Check, CheckError, ClockReading, Disk, Frame, LaneId, ReadError, RealDisk, Seen, Seq, Store,
    Witness,
};
use describe::decoded;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

pub use courant_storage::{CheckError as FolderError, Damage, Damaged, Fault, Gap, Outcome};
pub use courant_storage::{Checked, SegmentSeen, SetAside, Span};

/// Memory for the entries of long queues.
const CHUNK_BYTES_MAX: u64 = 64 << 20;
/// The most corrupt messages that are listed per queue. Further ones are only counted.
const LOST_MAX: usize = 100;

/// An inspection of a data directory that no broker is using.
pub struct Inspection {
    check: Check,
    roots: Roots,
    details: Vec<QueueDetails>,
    state_hash: Option<u64>,
    clock: Option<ClockReading>,
    pushes: Vec<(String, String)>,
}

/// The result of an inspection.
#[derive(Debug)]
pub struct Report {
    /// The result of checking the WAL's files.
    pub log: Checked,
    /// The number of records, including messages.
    pub records: u64,
    /// The number of messages among the records.
    pub messages: u64,
    /// The number of live bytes in each segment, in the order of `log.segments`.
    pub live_bytes: Vec<u64>,
    /// The queues, sorted by name.
    pub queues: Vec<QueueSeen>,
    /// The latest snapshot, if there is one.
    pub snapshot: Option<SnapshotSeen>,
    /// The reason why the state could not be rebuilt. If this is set, nothing is known about
    /// queues.
    pub unknown: Option<OpenError>,
}

/// A durable queue that an inspection found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueSeen {
    /// The queue's name.
    pub name: String,
    /// The queue's basic options.
    pub options: QueueOptions,
    /// All settings of the queue.
    pub policies: QueuePolicies,
    /// The number of ready messages.
    pub ready: u64,
    /// The total size of the messages' properties and bodies, in bytes.
    pub bytes: u64,
    /// The oldest message.
    pub oldest: Option<MessageId>,
    /// The first 100 messages whose bodies are corrupt or missing.
    pub lost: Vec<MessageId>,
    /// The total number of messages whose bodies are corrupt or missing.
    pub lost_count: u64,
    /// The reason why the queue's messages could not be enumerated, if any.
    pub unread: Option<String>,
}

/// Further facts about a [`QueueSeen`], from [`Inspection::queue_details`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueDetails {
    /// The queue's namespace.
    pub namespace: String,
    /// The number of messages whose delivery time is still in the future. [`QueueSeen::ready`] does
    /// not include them.
    pub delayed: u64,
}

/// A snapshot that an inspection found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotSeen {
    /// The number of pages that the snapshot refers to.
    pub pages: u64,
    /// The last record that the snapshot covers.
    pub covers: MessageId,
}

/// A decoded record of the WAL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordSeen {
    /// The name of the segment file.
    pub file: String,
    /// The offset of the record's frame in that file.
    pub offset: u64,
    /// The name of the record's type.
    pub kind: &'static str,
    /// The lane. This is the shard's number, with the top bit set for snapshot data.
    pub lane: u16,
    /// The sequence number.
    pub seq: u64,
    /// The term in which the record was written.
    pub term: u64,
    /// The record's fields, as names and values.
    pub fields: Vec<(&'static str, String)>,
    /// The size of the body, in bytes.
    pub body_bytes: u32,
    /// Whether the body matches its checksum.
    pub body_is_intact: bool,
}

/// A bitmap of sequence numbers.
#[derive(Debug, Default)]
struct Seqs(BTreeMap<u64, Box<[u64; 64]>>);

impl Seqs {
    fn place(seq: u64) -> (u64, usize, u64) {
        let word = usize::try_from(seq / 64 % 64).unwrap_or(0);
        (seq / 4096, word, 1 << (seq % 64))
    }

    /// Returns true if it was not there before.
    fn insert(&mut self, seq: u64) -> bool {
        let (page, word, bit) = Self::place(seq);
        let page = self.0.entry(page).or_insert_with(|| Box::new([0; 64]));
        let is_new = page[word] & bit == 0;
        page[word] |= bit;
        is_new
    }

    fn contains(&self, seq: u64) -> bool {
        let (page, word, bit) = Self::place(seq);
        self.0.get(&page).is_some_and(|page| page[word] & bit != 0)
    }
}

/// The data collected during a scan of the WAL.
struct Memo<'p> {
    progress: &'p mut dyn FnMut(u64),
    records: u64,
    messages: u64,
    /// Messages whose bodies are intact.
    whole: Seqs,
    /// Frames of the state lane, and how long their bodies are.
    state: BTreeMap<u64, u32>,
    roots: Roots,
}

/// The snapshot roots found by a scan. They give the WAL's origins if the recorded ones are
/// missing.
#[derive(Debug, Default)]
struct Roots {
    /// The first seq of the root being scanned, and its parts that are intact in either copy.
    open: Option<(u64, BTreeSet<u32>)>,
    /// First seq and covered seq of the newest that is complete.
    newest: Option<(u64, u64)>,
}

impl Roots {
    fn note(&mut self, seen: &Seen<'_>) {
        let Some((part, parts, covers)) = snapshot::part(seen.frame.head) else { return };
        let Some(first) = seen.frame.seq.0.checked_sub(u64::from(part)) else { return };
        if !seen.body_is_intact || parts == 0 {
            return;
        }
        let (_, found) = match &mut self.open {
            Some(open) if open.0 == first => open,
            open => open.insert((first, BTreeSet::new())),
        };
        found.insert(part % parts);
        if found.len() == parts as usize {
            self.newest = Some((first, covers));
        }
    }

    fn origins(&self) -> Vec<(LaneId, Seq)> {
        let Some((first, covers)) = self.newest else { return Vec::new() };
        vec![(LaneId(SHARD), Seq(covers + 1)), (state_lane(SHARD), Seq(first))]
    }
}

impl Witness for Memo<'_> {
    fn frame(&mut self, seen: &Seen<'_>) -> ControlFlow<()> {
        let Frame { kind, lane, seq, body_len, .. } = seen.frame;
        if lane == state_lane(SHARD) {
            self.state.insert(seq.0, body_len);
            if kind == codec::SNAPSHOT_ROOT {
                self.roots.note(seen);
            }
        } else if lane == LaneId(SHARD) && codec::name(kind).is_some() {
            self.records += 1;
            if kind == codec::PUBLISHED {
                self.messages += 1;
                if seen.body_is_intact {
                    self.whole.insert(seq.0);
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn progress(&mut self, bytes: u64) {
        (self.progress)(bytes);
    }
}

impl Inspection {
    /// Locks an existing data directory for inspection.
    pub fn begin(path: impl AsRef<Path>) -> Result<Self, CheckError> {
        let path = path.as_ref();
        let failed = |source| {
            let file = path.display().to_string();
            CheckError::Io { what: "opening", file, source }
        };
        if !path.metadata().map_err(failed)?.is_dir() {
            return Err(CheckError::Foreign);
        }
        Self::begin_on(&(Arc::new(RealDisk::new(path).map_err(failed)?) as Arc<dyn Disk>))
    }

    /// Like `begin`, for any `Disk` implementation.
    pub fn begin_on(disk: &Arc<dyn Disk>) -> Result<Self, CheckError> {
        let (check, clock) = (Check::begin(disk)?, ClockReading::read(&**disk));
        Ok(Self {
            check,
            roots: Roots::default(),
            details: Vec::new(),
            state_hash: None,
            clock,
            pushes: Vec::new(),
        })
    }

    /// Returns the number of bytes that `run` reads.
    pub fn bytes(&self) -> u64 {
        self.check.bytes()
    }

    /// Reads and verifies all data. `progress` receives the number of bytes read since its last
    /// call.
    pub fn run(&mut self, progress: &mut dyn FnMut(u64)) -> Result<Report, CheckError> {
        let (whole, state) = (Seqs::default(), BTreeMap::new());
        let roots = Roots::default();
        let mut memo = Memo { progress, records: 0, messages: 0, whole, state, roots };
        let log = self.check.run(&mut memo)?;
        let Memo { records, messages, whole, state, roots, .. } = memo;
        self.roots = roots;
        let live_bytes = vec![0; log.segments.len()];
        let (queues, snapshot, unknown) = (Vec::new(), None, None);
        let mut report = Report { log, records, messages, live_bytes, queues, snapshot, unknown };
        self.details = match recovery::replay(&self.check, SHARD, CHUNK_BYTES_MAX) {
            Ok((mut engine, replayed)) => {
                let now = clock::at_start(self.clock, replayed.last_stamp_ms);
                let hash = crate::log::snapshot::hash(&engine, &self.check, SHARD);
                self.state_hash = Some(hash).filter(|hash| *hash != 0);
                self.pushes =
                    engine.pushes().map(|it| (it.0.to_string(), it.1.to_string())).collect();
                report.take_up(&mut engine, &self.check, (&whole, &state), now)
            }
            Err(error) => {
                report.unknown = Some(error);
                Vec::new()
            }
        };
        Ok(report)
    }

    /// Returns the details of each queue that the last `run` found, in the order of
    /// [`Report::queues`].
    pub fn queue_details(&self) -> &[QueueDetails] {
        &self.details
    }

    /// Returns the namespace and the name of each push subscription that the last `run` found.
    pub fn push_subscriptions(&self) -> &[(String, String)] {
        &self.pushes
    }

    /// Returns a hash of the state that the last `run` found, if it was readable. Cluster members
    /// that have applied the same entries with the same version of Courant have the same hash.
    pub fn state_hash(&self) -> Option<u64> {
        self.state_hash
    }

    /// Quarantines the corrupt data in `report` by moving it into the new directory `into`. All
    /// other data stays in the data directory.
    pub fn set_aside(self, report: &Report, into: &Path) -> Result<SetAside, CheckError> {
        let failed =
            |source| CheckError::Io { what: "creating", file: into.display().to_string(), source };
        let aside = RealDisk::new(into).map_err(failed)?;
        self.set_aside_on(report, &aside)
    }

    /// Like `set_aside`, for any `Disk` implementation.
    pub fn set_aside_on(self, report: &Report, aside: &dyn Disk) -> Result<SetAside, CheckError> {
        self.check.set_aside(&report.log, aside, &self.roots.origins())
    }

    /// Passes each record to `see`, until it returns `Break`.
    pub fn records(
        &mut self,
        see: &mut dyn FnMut(RecordSeen) -> ControlFlow<()>,
    ) -> Result<(), CheckError> {
        let mut scratch = Scratch::default();
        self.check.run(&mut |seen: &Seen<'_>| see(decoded(seen, &mut scratch)))?;
        Ok(())
    }
}

impl Report {
    /// Returns the sequence number of the last record, or 0 if there is none. Of two replicas, the
    /// one with the higher number has more of the cluster's data.
    pub fn last_seq(&self) -> u64 {
        let spans = self.log.segments.iter().flat_map(|segment| &segment.lanes);
        let stored = spans.filter(|span| span.lane == LaneId(SHARD)).map(|span| span.last.0);
        // Records that the snapshot covers may have been reclaimed.
        let origin = self.log.origins.iter().filter(|(lane, _)| *lane == LaneId(SHARD));
        stored.chain(origin.map(|(_, seq)| seq.0.saturating_sub(1))).max().unwrap_or(0)
    }

    /// Returns true if no data is corrupt or missing.
    pub fn is_whole(&self) -> bool {
        let is_whole = |queue: &QueueSeen| queue.lost_count == 0 && queue.unread.is_none();
        self.log.faults.is_empty() && self.unknown.is_none() && self.queues.iter().all(is_whole)
    }

    /// Returns true if there is corruption that a broker cannot recover from automatically.
    pub fn needs_quarantine(&self) -> bool {
        let is_in_the_way = |fault: &Fault| {
            let is_body = matches!(fault.at.what, Damage::Body { .. });
            fault.outcome == Outcome::Refused || fault.outcome == Outcome::Unseen && !is_body
        };
        self.log.faults.iter().any(is_in_the_way)
    }

    /// Returns the names of the queues that contain the message whose body is corrupt.
    pub fn queues_of(&self, fault: &Fault) -> Vec<&str> {
        let Damage::Body { lane, seq } = fault.at.what else { return Vec::new() };
        let id = MessageId { shard: lane.0, seq: seq.0 };
        let has = |queue: &&QueueSeen| queue.lost.contains(&id);
        self.queues.iter().filter(has).map(|queue| queue.name.as_str()).collect()
    }

    fn take_up(
        &mut self,
        engine: &mut Engine,
        check: &Check,
        (whole, state): (&Seqs, &BTreeMap<u64, u32>),
        now: EngineTime,
    ) -> Vec<QueueDetails> {
        let ids: Vec<QueueId> = engine.queues().iter().map(|(_, id, _)| *id).collect();
        let unread: BTreeMap<QueueId, String> =
            ids.iter().filter_map(|id| Some((*id, mend(engine, check, *id).err()?))).collect();
        let engine = &*engine;
        let mut living = Living::new(&self.log, now);
        let (mut queues, mut details) = (engine.queues(), Vec::new());
        queues.order_by(|one, other| one.0.as_str().cmp(other.0.as_str()));
        for (name, id, counts) in queues {
            let mut queue = QueueSeen {
                name: name.to_string(),
                options: engine.queue_policies(id).map_or_default(|all| all.options),
                policies: engine.queue_policies(id).cloned().unwrap_or_default(),
                bytes: counts.bytes,
                unread: unread.get(&id).cloned(),
                ..QueueSeen::default()
            };
            let (stored, delayed) = living.count_out(engine, check, id, &mut queue, whole);
            let present = present(&counts, stored);
            let delayed = delayed.min(present);
            queue.ready = present - delayed;
            details.push(QueueDetails { namespace: engine.namespace_of(id), delayed });
            self.queues.push(queue);
        }
        if unread.is_empty() {
            // The other copy of the root is intact, and pages can be rebuilt.
            for fault in &mut self.log.faults {
                if matches!(fault.at.what, Damage::Body { lane, .. } if lane == state_lane(SHARD)) {
                    fault.outcome = Outcome::Mended;
                }
            }
        }
        let origins = check.origins();
        let origin = |of| origins.iter().find(|(lane, _)| *lane == of).map(|(_, at)| at.0);
        let mut pages = 0;
        engine.pages(&mut |page| {
            pages += 1;
            living.note(state_lane(SHARD), page, state.get(&page).copied().unwrap_or(0));
        });
        if let Some(root) = origin(state_lane(SHARD)) {
            for (seq, bytes) in state.range(root..) {
                living.note(state_lane(SHARD), *seq, *bytes);
            }
            let covers = origin(LaneId(SHARD)).map_or(0, |seq| seq.saturating_sub(1));
            let covers = MessageId { shard: SHARD, seq: covers };
            self.snapshot = Some(SnapshotSeen { pages, covers });
        }
        self.live_bytes = living.bytes;
        details
    }
}

/// Returns the number of unacknowledged messages in a queue that stores `stored` messages.
///
/// Right after a replay, `counts.delayed` also includes messages that were removed since. They are
/// subtracted from `counts.ready`, so the sum of both is exact unless that has reached zero.
fn present(counts: &QueueCounts, stored: u64) -> u64 {
    if counts.ready > 0 {
        return counts.ready + counts.delayed;
    }
    stored.saturating_sub(counts.retained).min(counts.delayed)
}

/// Rebuilds the unreadable pages of a queue, as a broker would.
fn mend(engine: &mut Engine, check: &Check, id: QueueId) -> Result<(), String> {
    let mut before = None;
    loop {
        let mut at = 0;
        let mut load = |page, into: &mut Vec<u8>| {
            at = page;
            check.read(state_lane(SHARD), Seq(page), into)
        };
        let all = engine.each_of::<ReadError>(id, &mut load, &mut |_, _, _| ());
        let Err(why) = all.map_err(|error| error.to_string()) else { return Ok(()) };
        if before.replace(at) == Some(at) {
            return Err(why);
        }
        rebuild(engine, (check, SHARD), (at, &why), &mut Effects::default())
            .map_err(|error| error.to_string())?;
    }
}

/// The live bytes of each segment.
struct Living {
    bytes: Vec<u64>,
    /// By lane and first seq: the last seq, and which segment.
    places: BTreeMap<(u16, u64), (u64, usize)>,
    seqs: Seqs,
    now: EngineTime,
}

impl Living {
    fn new(log: &Checked, now: EngineTime) -> Self {
        let mut places = BTreeMap::new();
        for (at, segment) in log.segments.iter().enumerate() {
            places
                .extend(segment.lanes.iter().map(|it| ((it.lane.0, it.first.0), (it.last.0, at))));
        }
        Self { bytes: vec![0; log.segments.len()], places, seqs: Seqs::default(), now }
    }

    /// Checks every message of a queue. Returns their number, and how many are not due yet.
    fn count_out(
        &mut self,
        engine: &Engine,
        check: &Check,
        id: QueueId,
        queue: &mut QueueSeen,
        whole: &Seqs,
    ) -> (u64, u64) {
        let (lane, mut stored, mut delayed) = (state_lane(SHARD), 0, 0);
        let mut load = |page, into: &mut Vec<u8>| check.read(lane, Seq(page), into);
        let all = engine.each_of::<ReadError>(id, &mut load, &mut |seq, size, conditions| {
            stored += 1;
            delayed += u64::from(conditions.not_before_ms > self.now.0);
            let message = MessageId { shard: SHARD, seq };
            queue.oldest.get_or_insert(message);
            if self.seqs.insert(seq) {
                self.note(LaneId(SHARD), seq, size);
            }
            if !whole.contains(seq) {
                queue.lost_count += 1;
                if queue.lost.len() < LOST_MAX {
                    queue.lost.push(message);
                }
            }
        });
        let unread = all.err().map(|error| error.to_string());
        queue.unread = queue.unread.take().or(unread);
        (stored, delayed)
    }

    /// Adds a live frame's bytes to its segment.
    fn note(&mut self, LaneId(lane): LaneId, seq: u64, bytes: u32) {
        let below = self.places.range((lane, 0)..=(lane, seq)).next_back();
        if let Some((_, (_, at))) = below.filter(|(_, (last, _))| seq <= *last)
            && let Some(live) = self.bytes.get_mut(*at)
        {
            *live += u64::from(bytes);
        }
    }
}
