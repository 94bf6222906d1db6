//! One node's copy of a cluster's data.
//!
//! A replica starts as a follower, which runs recovery continuously: it stores each committed entry
//! and applies it to an engine that serves no clients. [`Replica::promote`] moves that engine into
//! a [`Broker`], which lives for one leadership term. To follow again, close the broker and reopen
//! the replica, so that no state of the term survives.

use super::entry::Entry;
use super::local::{LocalWal, POLL};
use super::store::{Missing, Peers, Proposer, ReplicatedStore, Shared};
use crate::broker::Broker;
use crate::broker::open::Resumed;
use crate::clock::{Clock, ClusterClock, Keeper, Stopwatch};
use crate::delivery::outbox::Outbox;
use crate::delivery::partition::Partition;
use crate::error::OpenError;
use crate::jobs::compaction::{self, Upkeep};
use crate::jobs::shutdown::Shutdown;
use crate::limits::SHARD;
use crate::log::recovery::{self, Replay};
use crate::log::snapshot;
use crate::options::Options;
use crate::platform::threads::{self, JoinHandle};
use crate::shard::Shard;
use crate::shard::phase::Phase;
use crate::shard::state::State;
use crate::stats::Stats;
use courant_engine::partition::Layout;
use courant_storage::{AppendError, Disk, FORMAT_VERSION, LaneId, ReadError, Store};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The difference from the leader's time above which a follower sets its clock.
const CLOCK_TOLERANCE_MS: u64 = 20;
/// How long a leadership transfer waits for pending confirms, and then for sessions to end.
const HANDOVER_STEP: Duration = Duration::from_millis(300);

/// The reason why an entry was not applied.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The write-ahead log has no capacity at the moment. Nothing was changed.
    #[error("the write-ahead log has no capacity")]
    Busy,
    /// The replica is unusable, and needs a copy from another node.
    #[error("{0}")]
    Corrupt(String),
    /// The replica has committed records that the leader lacks.
    #[error("the write-ahead log has records that the leader lacks")]
    Diverged,
    /// The node cannot continue.
    #[error("{0}")]
    Failed(String),
}

/// A node's copy of the data. Dropping it closes the data directory.
pub struct Replica {
    handle: ReplicaHandle,
    options: Options,
    was_clean: bool,
    /// `None` once the engine has moved into a broker.
    follower: Option<Follower>,
}

struct Follower {
    replay: Replay,
    shutdown: Arc<Shutdown>,
    compaction: JoinHandle<Upkeep>,
}

/// The operations of a replica that can run while it applies entries.
#[derive(Clone)]
pub struct ReplicaHandle {
    pub(super) shared: Arc<Shared>,
    /// The follower's shard. Its clock keeps running during a leadership term.
    shard: Arc<Shard>,
}

/// A broker that is ready to start.
pub struct Promotion {
    store: Arc<dyn Store>,
    peers: Arc<dyn Peers>,
    resumed: Resumed,
    options: Options,
}

impl ClusterClock {
    /// Creates a clock on which no majority has agreed yet.
    pub fn new(options: &Options) -> Self {
        Self::on(options.clocks())
    }
}

impl Replica {
    /// Opens a data directory as a follower. Blocks on disk I/O.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: Options,
        peers: Arc<dyn Peers>,
    ) -> Result<Self, OpenError> {
        let (local, recovered) = LocalWal::open(Arc::clone(&disk), &options, peers.shards())?;
        let (engine, history, replayed) =
            recovery::recover(&local.wal, SHARD, options.chunk_bytes_max, false)?;
        if replayed.is_mended {
            return Err(OpenError::CorruptSnapshot);
        }
        local.start(replayed.last_seq)?;
        let corrupt = recovered.rotten_bodies.iter().filter(|body| body.lane == LaneId(SHARD));
        let shared = Arc::new(Shared::new(local, peers, corrupt.map(|it| it.seq.0).collect()));
        let store = Arc::new(ReplicatedStore::follower(Arc::clone(&shared)));
        let clock = Clock::start(options.clocks(), Keeper::Disk(disk), replayed.last_stamp_ms);
        let shard = Arc::new(Shard::new(SHARD, (engine, history), replayed.last_seq, store, clock));
        let peers = Arc::clone(&shared.peers);
        let _ = shard.pushes.format_check.set(Box::new(move |format| peers.check_format(format)));
        shard.set_limits(&options.limits);
        let shutdown = Arc::<Shutdown>::default();
        let upkeep = Upkeep::new(Arc::clone(&shard), Arc::clone(&shutdown), &options, &replayed);
        let (of, until) = (Arc::clone(&shard), Arc::clone(&shutdown));
        let compaction = threads::spawn("courant-upkeep", move || compact(upkeep, &of, &until))?;
        let replay = Replay::new(SHARD, options.chunk_bytes_max, replayed);
        let follower = Some(Follower { replay, shutdown, compaction });
        let handle = ReplicaHandle { shared, shard };
        Ok(Self { handle, options, was_clean: recovered.clean, follower })
    }

    /// Makes the next broker of this replica one of several shards, with its part of the options.
    pub fn set_partition(&mut self, partition: Partition, options: Options) {
        let _ = self.handle.shard.partition.set(partition);
        self.options = options;
    }

    /// Returns the layout that a follower has stored.
    pub fn stored_layout(&self) -> Option<Arc<Layout>> {
        self.handle.shard.lock().engine.stored_layout()
    }

    /// Returns true if the directory had been closed cleanly.
    pub fn was_clean(&self) -> bool {
        self.was_clean
    }

    /// Returns true after [`Self::promote`].
    pub fn is_promoted(&self) -> bool {
        self.follower.is_none()
    }

    /// Returns a handle for other threads.
    pub fn handle(&self) -> &ReplicaHandle {
        &self.handle
    }

    /// Returns the seq of an entry's last record, if it has any.
    pub fn last_seq_of(entry: &[u8]) -> Option<u64> {
        Entry::decode(entry).map(|entry| entry.last_seq())
    }

    /// Stores a committed entry, unless the replica already has it. A follower also applies it,
    /// which may block on disk I/O. A leader's broker applies its own entries.
    pub fn apply(&mut self, entry: &[u8]) -> Result<(), ApplyError> {
        if entry.is_empty() {
            return Ok(());
        }
        let entry = Entry::decode(entry).filter(|entry| entry.format <= FORMAT_VERSION);
        let Some(entry) = entry else {
            let cause = "the leader has sent records in an unknown format. Upgrade this node";
            return Err(ApplyError::Failed(cause.to_owned()));
        };
        let ReplicaHandle { shared, shard } = &self.handle;
        let last_seq = shared.local.last_seq();
        if entry.last_seq() <= last_seq {
            return Ok(());
        }
        if entry.previous < last_seq {
            return Err(ApplyError::Diverged);
        }
        if entry.previous != last_seq || entry.records.seqs().0.0 <= last_seq {
            return Err(ApplyError::Corrupt(format!(
                "the write-ahead log ends with record {last_seq}, but the next entry follows {}",
                entry.previous
            )));
        }
        shared.local.append(&entry).map_err(|error| match error {
            AppendError::Full { .. } | AppendError::DiskFull => ApplyError::Busy,
            error => ApplyError::Failed(error.to_string()),
        })?;
        let Some(Follower { replay, .. }) = &mut self.follower else { return Ok(()) };
        // A snapshot must never see a part of an entry, so an error also stops compaction.
        let mut state = shard.lock_intact().map_err(|it| ApplyError::Failed(it.to_string()))?;
        replay.now_ms = shard.clock.now_ms();
        for frame in entry.records.frames() {
            let State { engine, history, .. } = &mut *state;
            if let Err(error) = replay.take((engine, history), &*shard.store, &frame) {
                shard.is_poisoned.store(true, Ordering::Release);
                return Err(match error {
                    OpenError::Snapshot(_) => ApplyError::Corrupt(error.to_string()),
                    error => ApplyError::Failed(error.to_string()),
                });
            }
        }
        (state.applied_seq, state.freeing) = (entry.last_seq(), replay.freeing);
        Stats::set(&shard.stats.published, replay.replayed.records);
        Ok(())
    }

    /// Stops following. All committed entries must have been applied. `was_clean` tells whether the
    /// last of them marked the clean end of a term. Returns `None` if the replica is not following.
    pub fn promote(
        &mut self,
        proposer: Arc<dyn Proposer>,
        clock: Arc<ClusterClock>,
        was_clean: bool,
    ) -> Option<Promotion> {
        let watch = Stopwatch::start();
        let Follower { replay, shutdown, compaction } = self.follower.take()?;
        shutdown.request();
        let mut replayed = replay.replayed;
        compaction.join().ok()?.hand_over(&mut replayed);
        let ReplicaHandle { shared, shard } = &self.handle;
        let engine = std::mem::take(&mut shard.lock_intact().ok()?.engine);
        let history = std::mem::take(&mut shard.lock().history);
        shard.clock.set(shard.clock.now_ms().max(replayed.last_stamp_ms));
        clock.note_shard(
            shard.partition.get().map_or(0, |it| it.shard),
            shard.clock.now().engine(),
            true,
        );
        let clock = shard.clock.for_leader(clock);
        let store = ReplicatedStore::leader(Arc::clone(shared), proposer, &self.options);
        let partition = shard.partition.get().cloned();
        let resumed =
            Resumed { engine, history, replayed, clock, was_clean, log: None, watch, partition };
        let peers = Arc::clone(&shared.peers);
        Some(Promotion { store: Arc::new(store), peers, resumed, options: self.options.clone() })
    }

    /// Returns the hash of a follower's durable state, as [`Broker::ledger_hash`] does.
    pub fn state_hash(&self) -> u64 {
        let shard = &self.handle.shard;
        snapshot::hash(&shard.lock().engine, &*shard.store, SHARD)
    }

    /// Closes the data directory so that its next start reports an unclean shutdown.
    pub fn close_unclean(self) -> Result<(), AppendError> {
        self.handle.sync()?;
        self.handle.shared.local.wal.abandon();
        Ok(())
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        if let Some(Follower { shutdown, compaction, .. }) = self.follower.take() {
            shutdown.request();
            let _ = compaction.join();
        }
        // The Raft log still has whatever a failed close loses.
        let _ = self.handle.shared.local.wal.close();
    }
}

/// Runs a follower's compaction until the shutdown.
fn compact(mut upkeep: Upkeep, shard: &Shard, shutdown: &Shutdown) -> Upkeep {
    let mut snapshots = 0;
    while !shutdown.wait(compaction::PASS) {
        shard.store.look_for_loss();
        let free_bytes = shard.store.space().map_or(0, |space| space.available);
        Stats::set(&shard.stats.disk_free_bytes, free_bytes);
        upkeep.pass();
        if std::mem::replace(&mut snapshots, Stats::get(&shard.stats.snapshots)) != snapshots {
            shard.lock().engine.forget_waiting();
        }
    }
    upkeep
}

impl ReplicaHandle {
    /// Returns the seq of the last stored record.
    pub fn last_seq(&self) -> u64 {
        self.shared.local.last_seq()
    }

    /// Blocks until all stored records are synced.
    pub fn sync(&self) -> Result<(), AppendError> {
        self.shared.local.sync()
    }

    /// Returns the reason why the write-ahead log has failed, if it has.
    pub fn failure(&self) -> Option<String> {
        self.shared.local.failure().map(ToString::to_string)
    }

    /// Reads this node's copy of a body for another node. Blocks on disk I/O.
    pub fn read_body(&self, seq: u64) -> Result<Vec<u8>, Missing> {
        if seq > self.last_seq() {
            return Err(Missing::ForNow);
        }
        let mut body = Vec::new();
        match self.shared.local.read_body(seq, &mut body) {
            Ok(()) => Ok(body),
            Err(ReadError::Io { .. }) => Err(Missing::ForNow),
            Err(ReadError::NotFound | ReadError::Rotten { .. }) => Err(Missing::Everywhere),
        }
    }

    /// Returns the engine's time, which deadlines use, in milliseconds since 1970.
    pub fn engine_ms(&self) -> u64 {
        self.shard.clock.now_ms()
    }

    /// Adopts the leader's engine time.
    pub fn adopt_time(&self, leader_ms: u64) {
        if self.engine_ms().abs_diff(leader_ms) > CLOCK_TOLERANCE_MS {
            self.shard.clock.set(leader_ms);
        }
    }
}

impl Promotion {
    /// Starts the broker. Requires a tokio runtime, and blocks until its first records have been
    /// committed, so the replica must be able to apply entries meanwhile.
    pub fn start(self) -> Result<Broker, OpenError> {
        let Self { store, peers, resumed, options } = self;
        let broker =
            Broker::resume(&store, resumed, options).inspect_err(|_| drop(store.close()))?;
        let cluster = Arc::clone(&peers);
        let _ = broker.shard().cluster_problems.set(Box::new(move || cluster.problems()));
        let raft = Arc::clone(&peers);
        let _ = broker.shard().routing.is_leader.set(Box::new(move || raft.has_lease()));
        let check = move |format: u32| peers.check_format(format);
        let _ = broker.shard().pushes.format_check.set(Box::new(check));
        Ok(broker)
    }
}

impl Broker {
    /// Ends a leadership term: confirms pending messages, ends all sessions and closes the broker.
    /// The sessions of homes keep their deliveries, and claimed messages stay hidden.
    ///
    /// Returns true if all other deliveries have been recorded, so that the next leader need not
    /// mark the backlog as possibly redelivered.
    #[doc(hidden)]
    pub async fn hand_over(&self) -> bool {
        let shard = self.shard();
        // The sessions of homes end first, and that must not delete queues or count as failures.
        if !shard.lock().engine.homes().is_empty() {
            shard.lock().engine.begin_close();
        }
        shard.enter(Phase::HandingOver);
        let _ = tokio::time::timeout(HANDOVER_STEP, shard.phase.closed()).await;
        self.drain(HANDOVER_STEP).await;
        self.end_sessions();
        let (watch, clock) = (Stopwatch::start(), &shard.clock);
        let is_busy = || {
            // A claim can be deferred only after its session has ended, which takes a moment.
            // Without homes, the next leader may run an earlier release, so the claims stay.
            if shard.lock().engine.has_home_format() {
                let _ = shard.update(|it| it.engine.defer_claims(clock.now_ms(), &mut it.effects));
            }
            let state = shard.lock();
            let is_mqtt = |outbox: &Arc<Outbox>| outbox.client().door == "mqtt";
            state.engine.open_deliveries() > 0 || state.outboxes().iter().any(is_mqtt)
        };
        while is_busy() && u128::from(watch.passed_ms()) < HANDOVER_STEP.as_millis() {
            tokio::time::sleep(POLL).await;
        }
        let is_recorded = shard.lock().engine.open_deliveries() == 0;
        self.close().await.is_ok() && is_recorded
    }
}
