//! Keeps the WAL short by writing snapshots and reclaiming space. It also evicts chunks of long
//! queues and scrubs for corruption. This one thread blocks on disk I/O. Publishers wait for it
//! only if the queue index is full.
//!
//! A pass runs every 250 ms:
//! 1. Write a snapshot if one is due. That is the case if enough has been appended since the last
//!    one, if less has been appended and some time has passed, if messages were acknowledged and
//!    the broker is idle, if the queue index has to be saved so that it can leave memory, if many
//!    pages would have to be loaded to replay the WAL, if the disk is full, or if part of the last
//!    snapshot is corrupt.
//! 2. Evict queue entries from memory.
//! 3. Reclaim space if there has been an ack or a snapshot since the last attempt. This takes at
//!    most 2% of the time, except that the pause between attempts never exceeds 20 s. In a
//!    database, where space is scarcer, it takes at most 10%.
//! 4. If the broker is idle, check part of the WAL for corruption.
//! 5. If the wall clock has been set, store a new clock reading.
//!
//! Each task holds the shard's lock for only one small step at a time.

use crate::clock::Stopwatch;
use crate::jobs::shutdown::Shutdown;
use crate::log::recovery::Replayed;
use crate::log::snapshot::{Writing, fetch, state_lane};
use crate::options::Options;
use crate::shard::Shard;
use crate::shard::ack_batch::KEPT_BYTES;
use crate::stats::Stats;
use courant_engine::{Cold, EXTENDED_SNAPSHOT_FORMAT, LiveCursor, Living, Page};
use courant_storage::{
    AppendError, LaneId, Purpose, ReadError, Reclaimed, Seq, Store, Ticket, Urgency,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub(crate) const PASS: Duration = Duration::from_millis(250);
/// The polling interval while waiting for a commit or for capacity.
const LOOK: Duration = Duration::from_millis(2);
/// Appended bytes after which a snapshot is due at once.
const DUE_BYTES: u64 = 256 << 20;
/// The same threshold in segments, which applies if segments are small.
const DUE_SEGMENTS: u64 = 4;
/// Appended bytes and time after which one is due.
const DUE_SLOW_BYTES: u64 = 16 << 20;
const DUE_SLOW_MS: u64 = 20_000;
/// The pause after reclaiming space, as a multiple of the time that it took.
const PAUSE_FACTOR: u64 = 50;
const PAUSE_MS: u64 = 1_000;
/// Replaces `PAUSE_FACTOR` for a database, where the minimum pause is one pass.
const DATABASE_PAUSE_FACTOR: u64 = 10;
/// In a database, a snapshot is not due by size until this multiple of the last one's size has
/// been appended. Segments are small there, so large snapshots would be most of the writes.
const DATABASE_DUE_SNAPSHOTS: u64 = 3;
/// The longest pause. Without it, a pass that rewrote gigabytes or ran on a busy machine would
/// delay the next one for minutes.
const PAUSE_MS_MAX: u64 = 20_000;
/// A snapshot is due when this part of the index's budget is unsaved.
const DUE_UNSAVED_SHARES: u64 = 2;
/// Loaded pages after which a snapshot is due, because a replay may have to load them again.
const DUE_LOADS: u64 = 8_000;
/// Snapshots use the extended format once the index has taken this part of its budget.
const EXTENDED_SHARES: u64 = 8;
/// The bytes that are scrubbed per idle second.
const SCRUB_BYTES: u64 = 8 << 20;
const SCRUB_MS: u64 = 1_000;
/// The pause after a complete scrub.
const SCRUB_REST_MS: u64 = 24 * 3_600_000;
/// The delay before a scrub continues after an I/O error.
const SCRUB_RETRY_MS: u64 = 10_000;

/// The error of an operation that was abandoned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct GivenUp;

/// The state of the compaction thread.
pub(crate) struct Upkeep {
    shard: Arc<Shard>,
    shutdown: Arc<Shutdown>,
    segment_bytes: u64,
    in_flight_bytes_max: usize,
    /// The number of loaded pages at the last snapshot.
    loads: u64,
    /// The next free seq of the state lane.
    next_page: u64,
    /// The counts of appended bytes and freeing records at this run's last snapshot.
    appended: u64,
    freeing: Option<u64>,
    since_snapshot: Stopwatch,
    /// The size of the last snapshot.
    snapshot_bytes: u64,
    /// Whether the disk was full at the last attempt to write a snapshot.
    was_full: bool,
    /// Whether that attempt was abandoned.
    has_failed: bool,
    /// The count of freeing records when space was last reclaimed. `None` forces a new attempt.
    reclaimed_at: Option<u64>,
    since_reclaim: Stopwatch,
    reclaim_pause_ms: u64,
    since_scrub: Stopwatch,
    scrub_pause_ms: u64,
    /// The activity counter at the last idle check.
    activity: u64,
}

impl Upkeep {
    pub(crate) fn new(
        shard: Arc<Shard>,
        shutdown: Arc<Shutdown>,
        options: &Options,
        replayed: &Replayed,
    ) -> Self {
        let now = Stopwatch::start();
        Stats::set(&shard.memory.index_bytes_max, options.chunk_bytes_max);
        Self {
            shard,
            shutdown,
            segment_bytes: options.segment_bytes,
            in_flight_bytes_max: options.in_flight_bytes_max,
            loads: 0,
            next_page: replayed.next_page,
            appended: 0_u64.wrapping_sub(replayed.bytes),
            freeing: None,
            since_snapshot: now,
            snapshot_bytes: 0,
            was_full: false,
            has_failed: false,
            reclaimed_at: None,
            since_reclaim: now,
            reclaim_pause_ms: PAUSE_MS,
            since_scrub: now,
            scrub_pause_ms: SCRUB_MS,
            activity: 0,
        }
    }

    /// Counts deduplication keys that were evicted early, and logs the first occurrence.
    fn note_forgotten_keys(&self, count: u64) {
        let before = &self.shard.stats.dedup_keys_forgotten;
        if count > 0 && before.load(Ordering::Relaxed) == 0 {
            tracing::warn!(
                "too many deduplication keys, so the oldest are evicted before their window ends; \
                 shorten dedup_window to store fewer keys"
            );
        }
        Stats::add(before, count);
    }

    pub(crate) fn pass(&mut self) {
        if self.shard.is_poisoned.load(Ordering::Acquire) {
            return;
        }
        let (remains, forgotten) = {
            let engine = &mut self.shard.lock().engine;
            (engine.take_remains(), engine.take_forgotten_keys())
        };
        drop(remains);
        let usage = self.shard.store.usage();
        {
            let pace = &mut self.shard.lock().settle_pace;
            pace.is_disk_full = usage.is_full;
            pace.is_exhausted = usage.left_bytes.is_some_and(|bytes| bytes < KEPT_BYTES);
        }
        self.note_forgotten_keys(forgotten);
        self.snapshot_and_evict(self.is_snapshot_due());
        if self.is_reclaim_due() {
            self.reclaim();
        }
        self.scrub();
        self.shard.clock.keep();
    }

    fn freeing_now(&self) -> u64 {
        self.shard.lock().freeing
    }

    /// Returns true if a snapshot would allow space to be reclaimed.
    fn would_free(&self) -> bool {
        self.freeing != Some(self.freeing_now())
    }

    /// Writes a snapshot if one is due or the index needs one, and then evicts entries.
    fn snapshot_and_evict(&mut self, is_due: bool) {
        self.choose_format();
        if is_due || self.is_index_due() {
            // An abandoned snapshot is retried in a later pass.
            self.has_failed = self.snapshot().is_err();
        }
        self.shard.evict();
    }

    /// Lets snapshots use the extended format once the index needs it.
    fn choose_format(&self) {
        let shard = &*self.shard;
        let threshold = Stats::get(&shard.memory.index_bytes_max) / EXTENDED_SHARES;
        // A snapshot can be copied to any member of a cluster, so all must be able to read it.
        let check = || match shard.pushes.format_check.get() {
            Some(check) => check(EXTENDED_SNAPSHOT_FORMAT).is_ok(),
            None => !shard.is_replicated(),
        };
        if shard.lock().engine.has_extended_snapshots() {
            return;
        }
        let is_supported = check();
        let engine = &mut shard.lock().engine;
        engine.allow_extended_snapshots(is_supported);
        if is_supported && engine.index_usage().entries > threshold {
            engine.extend_snapshots();
        }
    }

    fn is_index_due(&self) -> bool {
        let (unsaved, loads) = {
            let engine = &mut self.shard.lock().engine;
            (engine.index_usage().unsaved, engine.loaded_pages().wrapping_sub(self.loads))
        };
        let is_paced = (self.has_failed || self.shard.store.usage().is_full)
            && self.since_snapshot.passed_ms() < PAUSE_MS;
        !is_paced
            && (unsaved > self.shard.index_budget() / DUE_UNSAVED_SHARES
                || loads > DUE_LOADS && self.would_free())
    }

    fn is_snapshot_due(&self) -> bool {
        if self.shard.is_mended.load(Ordering::Acquire) {
            return true;
        }
        let usage = self.shard.store.usage();
        let appended = usage.appended_bytes.wrapping_sub(self.appended);
        // The store can count a snapshot a moment after committing it.
        if appended.cast_signed() <= 0 {
            return false;
        }
        let passed_ms = self.since_snapshot.passed_ms();
        // The first snapshot on a full disk cannot wait, because acks are using up the reserve.
        if usage.is_full && self.was_full && passed_ms < PAUSE_MS {
            return false;
        }
        // On a small volume, segments are smaller than configured.
        let segment_bytes = match usage.segment_bytes {
            0 => self.segment_bytes,
            bytes => bytes,
        };
        // As the disk fills, snapshots come sooner. The one that has to fit into the reserve is
        // then small.
        let free_bytes = Stats::get(&self.shard.stats.disk_free_bytes);
        let half_free = if free_bytes > 0 { DUE_SLOW_BYTES.max(free_bytes / 2) } else { u64::MAX };
        let factor = self.shard.store.database().map_or(0, |_| DATABASE_DUE_SNAPSHOTS);
        let due_bytes = half_free.min(DUE_SEGMENTS * segment_bytes);
        // A database is spared the snapshots that are much larger than the changes they cover.
        let is_slow_due = passed_ms >= DUE_SLOW_MS
            && (factor == 0
                || appended >= self.snapshot_bytes / 8
                || passed_ms >= 10 * DUE_SLOW_MS);
        appended >= due_bytes.max(factor * self.snapshot_bytes).min(DUE_BYTES)
            || appended >= DUE_SLOW_BYTES && passed_ms >= DUE_SLOW_MS
            || usage.is_full && self.would_free()
            || usage.disk_bytes > 2 * segment_bytes && is_slow_due && self.would_free()
    }

    /// Writes a snapshot and activates it.
    fn snapshot(&mut self) -> Result<(), GivenUp> {
        let watch = Stopwatch::start();
        let shard = Arc::clone(&self.shard);
        let usage = shard.store.usage();
        let is_mended = shard.is_mended.swap(false, Ordering::AcqRel);
        let (made, freeing, unindexed_below, history) = {
            let mut state = shard.lock_intact().map_err(|_| GivenUp)?;
            self.loads = state.engine.loaded_pages();
            let made = state.engine.snapshot(&mut self.next_page);
            // On a full disk, the space for the history goes to acks.
            let history = (!usage.is_full).then(|| state.history.lasting_part());
            ((made, state.applied_seq), state.freeing, state.engine.unindexed_below(), history)
        };
        let term = shard.term.load(Ordering::Relaxed);
        let stamp_ms = shard.clock.now_ms();
        let mut writing = Writing::new(
            (shard.number, term, stamp_ms),
            made,
            (unindexed_below, &history.map_or_default(|it| it.encode())),
            &mut self.next_page,
            self.in_flight_bytes_max,
        );
        self.snapshot_bytes = writing.left_bytes();
        let is_done = self.write(&mut writing).and_then(|()| self.raise(&writing)).is_ok();
        shard.lock().engine.snapshot_done(is_done);
        (self.since_snapshot, self.was_full) = (Stopwatch::start(), usage.is_full);
        if !is_done {
            shard.is_mended.fetch_or(is_mended, Ordering::AcqRel);
            return Err(GivenUp);
        }
        // The snapshot's own bytes do not count, or a large one would cause the next.
        (self.appended, self.freeing) = (usage.appended_bytes + self.snapshot_bytes, Some(freeing));
        self.reclaimed_at = None;
        Stats::add(&shard.stats.snapshots, 1);
        let ((pages, root_bytes), ms) = (writing.size(), watch.passed_ms());
        tracing::info!(pages, root_bytes, covers = writing.covers, ms, "snapshot written");
        Ok(())
    }

    /// Appends a snapshot piece by piece and waits until it is committed. On a full disk, it uses
    /// at most half of the remaining space. The rest is for acks, which shrink the next snapshot
    /// until it fits.
    fn write(&self, writing: &mut Writing) -> Result<(), GivenUp> {
        let store = self.local_store();
        while !writing.is_done() {
            let left = store.usage().left_bytes.map(|bytes| (bytes / 2).max(KEPT_BYTES));
            if left.is_some_and(|bytes| bytes < writing.left_bytes()) {
                tracing::info!(
                    "snapshot postponed because the disk is full and acks take priority"
                );
                return Err(GivenUp);
            }
            writing.next_pages().try_for_each(|page| self.merge(page))?;
            let mut append = |open: &mut _| writing.append(open);
            // A wait for the next periodic sync would let nacks outpace the snapshots.
            match store.append(Urgency::Now, Purpose::Upkeep, &mut append) {
                Ok(ticket) => self.await_committed(ticket)?,
                Err(AppendError::Full { .. }) => self.look_again()?,
                Err(error) => {
                    tracing::warn!(%error, "cannot finish a snapshot");
                    return Err(GivenUp);
                }
            }
        }
        Ok(())
    }

    /// Completes a new page with the entries that only the chunk's earlier page has. A corrupt page
    /// is rebuilt for the next snapshot.
    fn merge(&self, page: &mut Page) -> Result<(), GivenUp> {
        let (shard, mut bytes) = (&*self.shard, Vec::new());
        let Some(source) = page.source().map(|cold| cold.page) else { return Ok(()) };
        let why = match fetch(&*shard.store, state_lane(shard.number), source, &mut bytes) {
            Ok(()) => match page.merge(&bytes) {
                Ok(()) => return Ok(()),
                Err(error) => error.to_string(),
            },
            Err(error @ ReadError::Io { .. }) => {
                tracing::warn!(%error, "cannot finish a snapshot");
                return Err(GivenUp);
            }
            Err(error) => error.to_string(),
        };
        if let Some(Err(error)) = page.source().map(|cold| shard.rebuild(cold, &why)) {
            tracing::warn!(%error, "cannot finish a snapshot");
        }
        Err(GivenUp)
    }

    /// Returns the store for snapshots, which are not replicated.
    fn local_store(&self) -> &dyn Store {
        self.shard.store.local().unwrap_or(&*self.shard.store)
    }

    /// Records where the compaction of another shard on the same WAL has to continue.
    pub(crate) fn hand_over(&self, replayed: &mut Replayed) {
        replayed.next_page = self.next_page;
        replayed.bytes = 0_u64.wrapping_sub(self.appended);
    }

    fn look_again(&self) -> Result<(), GivenUp> {
        let is_over = self.shutdown.wait(LOOK) || self.shard.is_poisoned.load(Ordering::Acquire);
        if is_over { Err(GivenUp) } else { Ok(()) }
    }

    fn await_committed(&self, ticket: Ticket) -> Result<(), GivenUp> {
        while self.local_store().committed() < ticket {
            self.look_again()?;
        }
        Ok(())
    }

    /// Activates a snapshot by advancing the origins of both lanes.
    fn raise(&self, writing: &Writing) -> Result<(), GivenUp> {
        let shard = &self.shard;
        let origins = [
            (shard.lane(), Seq(writing.covers.saturating_add(1))),
            (state_lane(shard.number), Seq(writing.root_seq)),
        ];
        shard.store.raise_origins(&origins).map_err(|error| {
            tracing::error!(%error, "a snapshot was written but cannot be committed");
            GivenUp
        })
    }

    fn is_reclaim_due(&self) -> bool {
        let pause_ms = if self.shard.store.usage().is_full { 0 } else { self.reclaim_pause_ms };
        self.since_reclaim.passed_ms() >= pause_ms && self.reclaimed_at != Some(self.freeing_now())
    }

    /// Reclaims the space of frames that are no longer needed.
    fn reclaim(&mut self) {
        let watch = Stopwatch::start();
        let freeing = self.freeing_now();
        let mut total = Reclaimed::default();
        let done = loop {
            let shard = &*self.shard;
            let done = shard.store.reclaim(&mut |see| self.show_living(see));
            let Ok(part) = done else { break done };
            total.removed_segments += part.removed_segments;
            total.rewritten_segments += part.rewritten_segments;
            total.freed_bytes += part.freed_bytes;
            (total.live_bytes, total.used_bytes) = (part.live_bytes, part.used_bytes);
            if !part.more || self.shutdown.is_requested() {
                break Ok(part);
            }
            // Reclaiming can take minutes, and the index grows meanwhile.
            self.snapshot_and_evict(false);
        };
        let (factor, least_ms) = match self.shard.store.database() {
            Some(_) => (DATABASE_PAUSE_FACTOR, 0),
            None => (PAUSE_FACTOR, PAUSE_MS),
        };
        self.reclaim_pause_ms = (watch.passed_ms() * factor).clamp(least_ms, PAUSE_MS_MAX);
        self.since_reclaim = Stopwatch::start();
        match done {
            Ok(last) => self.reclaimed_at = (!last.is_postponed).then_some(freeing),
            Err(error) => tracing::error!(%error, "cannot reclaim space in the write-ahead log"),
        }
        if self.reclaimed_at != Some(freeing) {
            self.reclaim_pause_ms = self.reclaim_pause_ms.max(PAUSE_MS);
        }
        let Reclaimed { removed_segments: removed, rewritten_segments: rewritten, .. } = total;
        let Reclaimed { freed_bytes, live_bytes, used_bytes, .. } = total;
        Stats::add(&self.shard.stats.segments_removed, removed);
        Stats::add(&self.shard.stats.segments_rewritten, rewritten);
        if removed + rewritten > 0 {
            let ms = watch.passed_ms();
            tracing::info!(
                removed,
                rewritten,
                freed_bytes,
                live_bytes,
                used_bytes,
                ms,
                "reclaimed space"
            );
        }
    }

    /// Reports all live frames: first those in queues, then those in outboxes. Messages move only
    /// in that direction, so none is missed.
    fn show_living(&self, see: &mut dyn FnMut(LaneId, Seq, u32)) -> bool {
        let shard = &*self.shard;
        let (data, state_lane) = (shard.lane(), state_lane(shard.number));
        let mut cursor = LiveCursor::default();
        let mut page = Vec::new();
        loop {
            if self.shutdown.is_requested() {
                return false;
            }
            let mut see = |seq, size| see(data, Seq(seq), size);
            let Ok(state) = shard.lock_intact() else { return false };
            let living = state.engine.living(&mut cursor, &mut see);
            drop(state);
            match living {
                Living::Done => break,
                Living::More => {}
                Living::Cold(cold) => {
                    if let Err(error) = self.show_cold(&cold, &mut page, &mut see) {
                        let page = cold.page;
                        tracing::error!(
                            page,
                            %error,
                            "cannot reclaim space because a queue page is unreadable"
                        );
                        return false;
                    }
                }
            }
        }
        let outboxes = {
            let Ok(guard) = shard.lock_intact() else { return false };
            guard.engine.pages_with_sizes(&mut |page, bytes| see(state_lane, Seq(page), bytes));
            guard.outboxes()
        };
        for outbox in outboxes {
            outbox.needed(&mut |seq, size| see(data, Seq(seq), size));
        }
        true
    }

    /// Reports the messages of an evicted chunk. If its page is corrupt, it reports all that may be
    /// live.
    fn show_cold(
        &self,
        cold: &Cold,
        page: &mut Vec<u8>,
        see: &mut dyn FnMut(u64, u32),
    ) -> Result<(), ReadError> {
        let shard = &*self.shard;
        page.clear();
        let why = match fetch(&*shard.store, state_lane(shard.number), cold.page, page) {
            Ok(()) => match cold.frames(page, see) {
                Ok(()) => return Ok(()),
                Err(error) => error.to_string(),
            },
            Err(error @ ReadError::Io { .. }) => return Err(error),
            Err(error) => error.to_string(),
        };
        for (seq, size, _) in shard.rebuild(cold, &why)? {
            see(seq, size);
        }
        cold.resident_frames(see);
        Ok(())
    }

    /// Checks part of the WAL for corruption if the broker is idle.
    fn scrub(&mut self) {
        if self.since_scrub.passed_ms() < self.scrub_pause_ms {
            return;
        }
        self.since_scrub = Stopwatch::start();
        self.scrub_pause_ms = SCRUB_MS;
        let stats = &self.shard.stats;
        let activity = Stats::get(&stats.published)
            .wrapping_add(Stats::get(&stats.delivered))
            .wrapping_add(Stats::get(&stats.settled));
        if std::mem::replace(&mut self.activity, activity) != activity {
            return;
        }
        match self.shard.store.scrub(SCRUB_BYTES) {
            Ok(scrubbed) => {
                self.shard.found_damaged(&scrubbed.damaged);
                if scrubbed.wrapped {
                    self.scrub_pause_ms = SCRUB_REST_MS;
                }
            }
            Err(error) => {
                tracing::error!(%error, "cannot read the write-ahead log");
                self.scrub_pause_ms = SCRUB_RETRY_MS;
            }
        }
    }
}

#[cfg(feature = "testing")]
impl Upkeep {
    /// Writes a snapshot now and reclaims all possible space.
    pub(crate) fn force(&mut self) -> bool {
        self.choose_format();
        let is_done = self.snapshot().is_ok();
        self.reclaim();
        self.shard.evict();
        is_done
    }
}
