//! The state machine, which passes committed entries to the node's [`Replica`].
//!
//! The write-ahead log (WAL) is synced lazily. A [`Checkpoint`] in the Raft log states how far it
//! is known to be durable. After a restart, openraft applies the entries after the checkpoint
//! again, and the replica skips those that it has. A Raft snapshot is a checkpoint together with
//! the WAL as it is when it is copied, which may be ahead of the checkpoint for the same reason.
//!
//! Without a usable replica, entries are counted but not applied, and no checkpoint is written. The
//! Raft log therefore keeps them until a copy from another node has been installed.

use super::log::RaftLog;
use super::record::{self, Checkpoint};
use super::types::{Entry, LogId, Payload, SnapshotMeta, StoredMembership, Types, Vote};
use crate::clock::{self, Instant};
use crate::error::ClusterError;
use crate::files::copy::Incoming;
use crate::files::{self, Paths};
use courant::OpenError;
use courant::cluster::{ApplyError, Peers, Replica, ReplicaHandle};
use courant::tasks::blocking;
use courant_storage::{OpenError as WalError, ScanError};
use futures_util::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::SnapshotOf;
use openraft::{EntryPayload, RaftSnapshotBuilder, Snapshot};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The pause before an entry that found no capacity is applied again.
const RETRY: Duration = Duration::from_millis(2);
/// The number of such pauses after which the node rejects further entries.
const STALLED_AFTER: u32 = 250;
/// The size of the entries that are applied in one step.
const STEP_BYTES: usize = 1 << 20;

/// The arguments for opening a replica.
pub(crate) struct Setup {
    pub(crate) paths: Paths,
    pub(crate) options: courant::Options,
    pub(crate) peers: Arc<dyn Peers>,
}

impl Setup {
    /// Opens the replica as a follower. Blocks on disk I/O.
    pub(crate) fn open(&self) -> Result<Replica, ClusterError> {
        let disk = files::disk(&self.paths.data)?;
        Ok(Replica::open(disk, self.options.clone(), Arc::clone(&self.peers))?)
    }
}

/// A node's replica of one shard, and its position in the Raft log.
pub(crate) struct Machine {
    setup: Setup,
    log: RaftLog,
    /// This lock is held during disk I/O, so async code must not wait for it.
    replica: Mutex<Option<Replica>>,
    view: Mutex<View>,
    /// Held while a copy is received, which needs the entries from its start on.
    pub(crate) copying: tokio::sync::Mutex<()>,
    /// The number of copies that have been installed.
    pub(crate) installs: AtomicU64,
    /// Whether the replica has committed entries that the leader lacks.
    pub(crate) is_diverged: AtomicBool,
    /// The number of entries in the last checkpoint that this process has synced.
    pub(crate) synced: AtomicU64,
    /// When the running sync of the WAL began.
    pub(crate) syncing: Mutex<Option<Instant>>,
    is_stalled: AtomicBool,
    is_closed: AtomicBool,
}

/// The state that can be read while entries are being applied.
#[derive(Default)]
struct View {
    position: Checkpoint,
    handle: Option<ReplicaHandle>,
    /// The entry with which the WAL ended at startup, if that is after the checkpoint.
    stored: Option<LogId>,
}

impl Machine {
    /// Opens the replica, if the node has one. Blocks on disk I/O.
    pub(crate) fn open(setup: Setup, log: RaftLog) -> Result<Arc<Self>, ClusterError> {
        let paths = &setup.paths;
        files::copy::resume(paths).map_err(ClusterError::file("update", &paths.data))?;
        let checkpoint = log.state().checkpoint;
        let has_replica = checkpoint.is_some();
        let view = Mutex::new(View { position: checkpoint.unwrap_or_default(), ..View::default() });
        let (replica, copying, installs, is_stalled, is_closed) = Default::default();
        let (is_diverged, synced, syncing) = Default::default();
        let machine = Self {
            setup,
            log,
            replica,
            view,
            copying,
            installs,
            is_diverged,
            synced,
            syncing,
            is_stalled,
            is_closed,
        };
        if has_replica {
            machine.reopen()?;
        }
        let stored = machine.find_stored();
        machine.view.lock().stored = stored;
        Ok(Arc::new(machine))
    }

    /// Searches the Raft log for the last entry in the WAL. Blocks on disk I/O.
    fn find_stored(&self) -> Option<LogId> {
        let (last_seq, mut next) = (self.handle()?.last_seq(), self.applied());
        loop {
            let entries = self.log.read_blocking(next..u64::MAX).ok()?;
            next = entries.last()?.log_id.index + 1;
            for entry in entries {
                if let EntryPayload::Normal(Payload(batch)) = &entry.payload
                    && let Some(seq) = Replica::last_seq_of(batch).filter(|it| *it >= last_seq)
                {
                    return (seq == last_seq).then_some(entry.log_id);
                }
            }
        }
    }

    /// Returns the position up to which entries have been applied.
    pub(crate) fn position(&self) -> Checkpoint {
        self.view.lock().position.clone()
    }

    /// Returns the number of entries that have been applied.
    pub(crate) fn applied(&self) -> u64 {
        self.view.lock().position.count()
    }

    /// Returns false once a leader has lacked the last entry that is known to be committed. Raft
    /// assumes that this cannot happen, so it must not see that leader's entries.
    pub(crate) fn agrees_with(&self, leader: Vote, lacks: impl FnOnce(LogId) -> bool) -> bool {
        let view = self.view.lock();
        let committed = view.position.applied.map(LogId::from).max(view.stored);
        drop(view);
        // A deposed leader may lack it, and Raft rejects its requests.
        let is_current = |own: record::Vote| Vote::from(own).leader_id <= leader.leader_id;
        if committed.is_some_and(lacks) && self.log.state().vote.is_none_or(is_current) {
            self.is_diverged.store(true, Ordering::Relaxed);
        }
        !self.is_diverged.load(Ordering::Relaxed)
    }

    /// Returns `None` while the node has no usable replica.
    pub(crate) fn handle(&self) -> Option<ReplicaHandle> {
        self.view.lock().handle.clone()
    }

    /// Returns true while the WAL has no space for committed entries.
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// Runs a function on the replica while no entry is being applied. Blocks.
    pub(crate) fn with_replica<T>(&self, work: impl FnOnce(&mut Replica) -> T) -> Option<T> {
        self.replica.lock().as_mut().map(work)
    }

    /// Closes the replica and opens it as a follower. Blocks on disk I/O.
    pub(crate) fn reopen(&self) -> Result<(), ClusterError> {
        let mut replica = self.replica.lock();
        let last_seq = self.view.lock().position.last_seq;
        self.open_replica(&mut replica, last_seq)
    }

    /// Opens the replica, which must have the records up to `last_seq`. If it is corrupt, this
    /// requests a repair and leaves `slot` empty.
    fn open_replica(&self, slot: &mut Option<Replica>, last_seq: u64) -> Result<(), ClusterError> {
        self.set_replica(slot, None);
        let peers = &self.setup.peers;
        match self.setup.open() {
            Ok(replica) if replica.handle().last_seq() >= last_seq => {
                self.set_replica(slot, Some(replica));
            }
            Ok(_) => peers.report_corruption("the write-ahead log has lost committed records"),
            Err(ClusterError::Open(error)) => peers.report_corruption(&corruption(error)?),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn set_replica(&self, slot: &mut Option<Replica>, replica: Option<Replica>) {
        self.view.lock().handle = replica.as_ref().map(|it| it.handle().clone());
        *slot = replica;
    }

    /// Closes the replica for good. Blocks on disk I/O.
    pub(crate) fn close(&self) -> Option<Replica> {
        self.is_closed.store(true, Ordering::Relaxed);
        let replica = self.replica.lock().take();
        self.view.lock().handle = None;
        replica
    }

    /// Applies entries in order. Blocks on disk I/O.
    pub(crate) fn apply_all<'e>(&self, entries: impl Iterator<Item = &'e Entry>) -> io::Result<()> {
        let mut slot = self.replica.lock();
        for entry in entries {
            self.store(&mut slot, entry)?;
            self.advance(entry);
        }
        Ok(())
    }

    /// Applies an entry on the leader if that is possible without waiting.
    fn apply_at_once(&self, entry: &Entry) -> bool {
        // A panic elsewhere stops the node, so this lock needs no poisoning.
        let Some(mut slot) = self.replica.try_lock() else { return false };
        let is_stored = match (&entry.payload, slot.as_mut()) {
            (EntryPayload::Normal(Payload(batch)), Some(replica)) => {
                replica.is_promoted() && replica.apply(batch).is_ok()
            }
            _ => false,
        };
        if is_stored {
            self.advance(entry);
        }
        is_stored
    }

    /// Passes the batch of an entry to the replica, and waits while the WAL has no capacity.
    fn store(&self, slot: &mut Option<Replica>, entry: &Entry) -> io::Result<()> {
        let EntryPayload::Normal(Payload(batch)) = &entry.payload else { return Ok(()) };
        let mut pauses = 0_u32;
        let result = loop {
            if self.is_closed.load(Ordering::Relaxed) {
                break Err(io::Error::other("the node is shutting down"));
            }
            // The replica stays as it is, so that its records can be recovered.
            if self.is_diverged.load(Ordering::Relaxed) {
                self.view.lock().handle = None;
                break Ok(());
            }
            match slot.as_mut().map_or(Ok(()), |replica| replica.apply(batch)) {
                Ok(()) => break Ok(()),
                Err(ApplyError::Busy) => std::thread::sleep(RETRY),
                Err(ApplyError::Corrupt(cause)) => {
                    self.set_replica(slot, None);
                    self.setup.peers.report_corruption(&cause);
                }
                Err(ApplyError::Diverged) => self.is_diverged.store(true, Ordering::Relaxed),
                Err(ApplyError::Failed(cause)) => break Err(io::Error::other(cause)),
            }
            pauses = pauses.saturating_add(1);
            self.is_stalled.store(pauses > STALLED_AFTER, Ordering::Relaxed);
        };
        self.is_stalled.store(false, Ordering::Relaxed);
        result
    }

    fn advance(&self, entry: &Entry) {
        let View { position, handle, .. } = &mut *self.view.lock();
        position.advance(entry.log_id.into());
        position.last_seq = handle.as_ref().map_or(position.last_seq, ReplicaHandle::last_seq);
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(Payload(batch)) => position.is_clean = batch.is_empty(),
            EntryPayload::Membership(membership) => {
                position.membership_id = position.applied;
                position.membership = membership.into();
            }
        }
    }

    /// Replaces a corrupt replica with a copy that has at least `covered` entries, and applies the
    /// later ones again. Blocks on disk I/O.
    pub(crate) fn repair(&self, copy: Incoming, covered: u64) -> Result<(), ClusterError> {
        let mut slot = self.replica.lock();
        self.install(&mut slot, copy)?;
        let mut next = covered;
        loop {
            let entries = self.log.read_blocking(next..self.applied());
            let entries = entries.map_err(ClusterError::failed)?;
            let Some(last) = entries.last() else { break };
            next = last.log_id.index + 1;
            for entry in &entries {
                self.store(&mut slot, entry).map_err(ClusterError::failed)?;
            }
        }
        if let Some(replica) = slot.as_ref() {
            self.view.lock().position.last_seq = replica.handle().last_seq();
        }
        Ok(())
    }

    fn install(&self, slot: &mut Option<Replica>, copy: Incoming) -> Result<(), ClusterError> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(ClusterError::failed("the node is shutting down"));
        }
        if self.is_diverged.load(Ordering::Relaxed) {
            return Err(ClusterError::failed("this node has records that the copy lacks"));
        }
        self.set_replica(slot, None);
        copy.install().map_err(ClusterError::file("update", &self.setup.paths.data))?;
        self.installs.fetch_add(1, Ordering::Relaxed);
        self.open_replica(slot, 0)
    }

    /// Syncs the WAL and stores the current position as the checkpoint. Returns `None` if that is
    /// not possible at the moment.
    pub(crate) async fn checkpoint(&self) -> Option<Checkpoint> {
        let (position, handle) = {
            let _not_copying = self.copying.try_lock().ok()?;
            let view = self.view.lock();
            (view.position.clone(), view.handle.clone()?)
        };
        *self.syncing.lock() = Some(clock::now());
        let synced = blocking(move || handle.sync()).await;
        *self.syncing.lock() = None;
        synced.ok()?;
        self.log.save_checkpoint(&position).await.ok()?;
        self.synced.fetch_max(position.count(), Ordering::Relaxed);
        Some(position)
    }
}

/// Describes an error that a copy from another node can repair, and returns any other one.
fn corruption(error: OpenError) -> Result<String, OpenError> {
    Ok(match error {
        OpenError::Log(WalError::Rotten { file, offset, .. })
        | OpenError::Scan(ScanError::Rotten { file, offset }) => {
            format!("{file} is corrupt at offset {offset}")
        }
        OpenError::Log(WalError::Missing { file }) => format!("{file} is missing"),
        OpenError::Log(WalError::Foreign { .. }) => "the manifest is missing".to_owned(),
        OpenError::Snapshot(_) | OpenError::Root { .. } | OpenError::CorruptSnapshot => {
            "the snapshot is corrupt".to_owned()
        }
        error => return Err(error),
    })
}

/// The parts of a snapshot that openraft does not know.
#[derive(Debug, Default)]
pub(crate) struct SnapshotFiles {
    /// `None` stands for this node's own WAL.
    pub(crate) copy: Option<Incoming>,
    /// See [`Checkpoint::term_ends`].
    pub(crate) term_ends: Vec<record::LogId>,
}

/// The machine, as openraft sees it.
#[derive(Clone)]
pub(crate) struct StateMachine(pub(crate) Arc<Machine>);

impl RaftSnapshotBuilder<Types> for StateMachine {
    type SnapshotData = SnapshotFiles;

    /// Reports the last checkpoint. `node/upkeep.rs` writes one before it requests a snapshot.
    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, SnapshotFiles>> {
        let checkpoint = self.0.log.state().checkpoint.unwrap_or_default();
        let (meta, term_ends) = (checkpoint.meta(), checkpoint.term_ends);
        Ok(Snapshot { meta, snapshot: SnapshotFiles { copy: None, term_ends } })
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotFiles;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let SnapshotMeta { last_log_id, last_membership } = self.0.position().meta();
        Ok((last_log_id, last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let respond = |(_, responder): EntryResponder<Types>| {
            if let Some(responder) = responder {
                responder.send(());
            }
        };
        let mut is_done = false;
        while !is_done {
            let (mut step, mut bytes) = (Vec::new(), 0);
            while bytes < STEP_BYTES && !is_done {
                match entries.try_next().await? {
                    Some(next) if step.is_empty() && self.0.apply_at_once(&next.0) => respond(next),
                    Some(next) => {
                        if let EntryPayload::Normal(Payload(batch)) = &next.0.payload {
                            bytes += batch.len();
                        }
                        step.push(next);
                    }
                    None => is_done = true,
                }
            }
            if !step.is_empty() {
                let machine = Arc::clone(&self.0);
                let apply = move || machine.apply_all(step.iter().map(|it| &it.0)).map(|()| step);
                blocking(apply).await?.into_iter().for_each(respond);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        SnapshotFiles { copy, term_ends }: SnapshotFiles,
    ) -> io::Result<()> {
        let copy = copy.ok_or_else(|| io::Error::other("the snapshot has no files"))?;
        let (machine, position) = (Arc::clone(&self.0), Checkpoint::of(meta, term_ends));
        let install = move || {
            let mut slot = machine.replica.lock();
            machine.install(&mut slot, copy)?;
            // A copy that has arrived corrupt must not pass for a complete one after a restart.
            let last_seq = slot.as_ref().map_or(u64::MAX, |replica| replica.handle().last_seq());
            machine.view.lock().position = Checkpoint { last_seq, ..position };
            Ok::<_, ClusterError>(machine.position())
        };
        let position = blocking(install).await.map_err(io::Error::other)?;
        self.0.log.save_checkpoint(&position).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<Types, SnapshotFiles>>> {
        let snapshot = self.build_snapshot().await?;
        Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
    }
}
