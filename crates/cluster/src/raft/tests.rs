//! Tests of the Raft log: openraft's own suite, and a model with restarts and power cuts.

use super::log::RaftLog;
use super::machine::SnapshotFiles;
use super::types::{Entry, LeaderId, LogId, Payload, SnapshotMeta, StoredMembership, Types, Vote};
use courant_storage::WalOptions;
use courant_storage::sim::SimDisk;
use futures_util::{Stream, TryStreamExt as _};
use openraft::entry::RaftEntry as _;
use openraft::storage::{
    EntryResponder, RaftLogStorage as _, RaftLogStorageExt as _, RaftStateMachine,
};
use openraft::testing::log::Suite;
use openraft::type_config::alias::SnapshotOf;
use openraft::{EntryPayload, RaftLogReader as _, RaftSnapshotBuilder, Snapshot, StorageError};
use std::io;

fn open(disk: &SimDisk) -> RaftLog {
    let options =
        WalOptions { segment_bytes: 64 << 10, fill_ahead_bytes: 0, ..RaftLog::options(1) };
    RaftLog::open(disk.mount(), options).unwrap()
}

/// A state machine that only remembers its position, as the suite needs one.
#[derive(Clone, Default)]
struct Position {
    applied: SnapshotMeta,
    snapshot: std::sync::Arc<std::sync::Mutex<Option<SnapshotMeta>>>,
}

impl RaftSnapshotBuilder<Types> for Position {
    type SnapshotData = SnapshotFiles;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, SnapshotFiles>> {
        *self.snapshot.lock().unwrap() = Some(self.applied.clone());
        Ok(Snapshot { meta: self.applied.clone(), snapshot: SnapshotFiles::default() })
    }
}

impl RaftStateMachine<Types> for Position {
    type SnapshotData = SnapshotFiles;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied.last_log_id = Some(entry.log_id);
            if let Some(membership) = entry.get_membership() {
                self.applied.last_membership =
                    StoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, _: SnapshotFiles) -> io::Result<()> {
        self.applied = meta.clone();
        self.build_snapshot().await.map(drop)
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<Types, SnapshotFiles>>> {
        let snapshot = SnapshotFiles::default();
        Ok(self.snapshot.lock().unwrap().clone().map(|meta| Snapshot { meta, snapshot }))
    }
}

struct Builder;

impl openraft::testing::log::StoreBuilder<Types, RaftLog, Position> for Builder {
    async fn build(&self) -> Result<((), RaftLog, Position), StorageError<Types>> {
        Ok(((), open(&SimDisk::new()), Position::default()))
    }
}

#[tokio::test]
async fn the_log_passes_the_suite_of_openraft() {
    Suite::test_all(Builder).await.unwrap();
}

fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    let batch = (0..bytes).map(|at| (at as u64 ^ index).to_le_bytes()[0]).collect::<Vec<_>>();
    let log_id = LogId::new(LeaderId { term, node_id: u64::MAX }, index);
    Entry { log_id, payload: EntryPayload::Normal(Payload(batch.into())) }
}

#[tokio::test]
async fn a_batch_larger_than_a_frame_is_read_back_after_a_restart() {
    let disk = SimDisk::new();
    let entries = vec![entry(1, 0, 0), entry(1, 1, (16 << 20) + 5), entry(1, 2, 7)];
    let mut log = open(&disk);
    log.blocking_append(entries.clone()).await.unwrap();
    log.close();
    assert_eq!(open(&disk).try_get_log_entries(..).await.unwrap(), entries);
}

#[tokio::test]
async fn whatever_was_acknowledged_survives_a_power_cut() {
    for seed in 1..=8_u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut random = move |below: u64| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state % below
        };
        let disk = SimDisk::new();
        let (mut log, mut model) = (open(&disk), Vec::<Entry>::new());
        let (mut term, mut next, mut vote) = (1, 0, None);
        for step in 0..150 {
            let at = usize::try_from(random(model.len() as u64 + 1)).unwrap();
            match (random(8), model.get(at).map(|entry| entry.log_id)) {
                (0, _) => {
                    term += 1;
                    vote = Some(Vote::new(term, random(3)));
                    log.save_vote(&vote.unwrap()).await.unwrap();
                }
                (1, Some(last)) => {
                    log.truncate_after(Some(last)).await.unwrap();
                    model.truncate(at + 1);
                    (term, next) = (term + 1, last.index + 1);
                }
                (2, Some(last)) => {
                    log.purge(last).await.unwrap();
                    log.reclaim().await.unwrap();
                    model.drain(..=at);
                }
                (3, _) => {
                    disk.crash(random(1000));
                    log.close();
                    log = open(&disk);
                }
                _ => {
                    let new = entry(term, next, usize::try_from(random(20_000)).unwrap());
                    log.blocking_append([new.clone()]).await.unwrap();
                    model.push(new);
                    next += 1;
                }
            }
            assert_eq!(log.try_get_log_entries(..).await.unwrap(), model, "{seed} {step}");
            assert_eq!(log.read_vote().await.unwrap(), vote, "{seed} {step}");
            assert_eq!(log.last_id().map_or(0, |id| id.index + 1), next, "{seed} {step}");
        }
    }
}
