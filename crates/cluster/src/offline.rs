//! Commands that work on a member's data directory from outside its process.

use crate::clock;
use crate::error::ClusterError;
use crate::files::identity::Identity;
use crate::files::shards::shard_count;
use crate::files::{self, Paths};
use crate::raft::log::RaftLog;
use crate::raft::machine::{Machine, Setup};
use crate::raft::types::count;
use courant::cluster::{Missing, Peers};
use std::fs;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A description of a member's Raft log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovered {
    /// The member's cluster address.
    pub address: String,
    /// The number of entries that the write-ahead log may still lack.
    pub entries: u64,
    /// The index of the last entry.
    pub last_index: Option<u64>,
    /// The term of the last entry.
    pub term: u64,
}

/// Returns true if the directory belongs to a cluster member.
pub fn is_member(data: &Path) -> bool {
    Paths::new(data).raft().exists()
}

/// Returns the cluster's ID if the directory of a shard belongs to a member.
pub fn cluster_id(directory: &Path) -> Option<u64> {
    Identity::read(&Paths::new(directory)).ok().flatten().map(|identity| identity.cluster)
}

/// Fails if a node's directory has a member of another shard or cluster in the place of `shard`.
/// The lowest shard that is a member determines the cluster.
pub fn check_place(data: &Path, shard: u16) -> Result<(), ClusterError> {
    let paths = Paths::of(data, shard);
    let Some(identity) = Identity::read(&paths)? else { return Ok(()) };
    let first = (0..shard).find_map(|lower| cluster_id(&Paths::of(data, lower).data));
    identity.check_place(&paths, first.unwrap_or(identity.cluster), shard)
}

/// Describes the Raft log in the directory of one shard of a stopped node. The member with the
/// highest term, and then the highest index, has the most recent data.
pub fn describe(data: &Path) -> Result<Recovered, ClusterError> {
    let (log, description) = open(&Paths::new(data))?;
    log.close();
    Ok(description)
}

fn open(paths: &Paths) -> Result<(RaftLog, Recovered), ClusterError> {
    let identity =
        Identity::read(paths)?.ok_or_else(|| ClusterError::NotAMember(paths.data.clone()))?;
    let options = RaftLog::options(identity.place.shards);
    let log = RaftLog::open(files::disk(&paths.log())?, options).map_err(|error| match error {
        ClusterError::CorruptLog(_) => corrupt(paths, &error.to_string()),
        error => error,
    })?;
    let (checkpoint, last) = (log.state().checkpoint.ok_or(ClusterError::NoCopy)?, log.last_id());
    let description = Recovered {
        address: identity.address,
        entries: count(last.as_ref()).saturating_sub(checkpoint.count()),
        last_index: last.map(|id| id.index),
        term: last.map_or(0, |id| id.leader_id.term),
    };
    Ok((log, description))
}

fn corrupt(paths: &Paths, cause: &str) -> ClusterError {
    ClusterError::Failed(format!(
        "{cause}. Use another node's directory. If there is none, make a copy of this one, delete \
         {}, which loses the most recent messages, and run `courant check`",
        paths.raft().display()
    ))
}

/// Makes the directory of a stopped member standalone. All entries in its Raft log are applied,
/// because any of them may have been confirmed.
///
/// With several shards, the directory must contain all of them, and can then found a new cluster. A
/// shard that has data but no Raft log is left as it is, and an empty directory becomes an empty
/// shard. The result describes the lowest shard that had a Raft log.
pub fn recover(data: &Path) -> Result<Recovered, ClusterError> {
    let shards = shard_count(data)?;
    if shards == 1 {
        let paths = Paths::new(data);
        if Identity::read(&paths)?.is_some_and(|identity| identity.place.shards > 1) {
            return Err(ClusterError::Failed(format!(
                "{} is only one shard of a cluster. Pass the node's whole data directory",
                data.display()
            )));
        }
        return recover_shard(&paths, None);
    }
    let (members, empty) = survey(data, shards)?;
    if members.is_empty() && empty.is_empty() {
        return Err(ClusterError::NotAMember(data.to_owned()));
    }
    for shard in empty {
        let paths = Paths::of(data, shard);
        drop(setup(&paths, Arc::<Alone>::default()).open()?);
        skip_ids(&paths, Some(shard))?;
    }
    // Shard 0 is last, so that the node still counts as a member after an interruption.
    let recover = |_: Recovered, shard: &u16| recover_shard(&Paths::of(data, *shard), Some(*shard));
    members.iter().rev().try_fold(Recovered::default(), recover)
}

/// Checks all shards before any is changed. Returns those with a Raft log, and the empty ones.
fn survey(data: &Path, shards: u16) -> Result<(Vec<u16>, Vec<u16>), ClusterError> {
    let (mut members, mut empty, mut cluster) = (Vec::new(), Vec::new(), None);
    for shard in 0..shards {
        let paths = Paths::of(data, shard);
        if let Some(identity) = Identity::read(&paths)? {
            identity.check_place(&paths, *cluster.get_or_insert(identity.cluster), shard)?;
            describe(&paths.data).map_err(|error| match error {
                ClusterError::NoCopy => ClusterError::MissingShard(paths.data.clone()),
                error => error,
            })?;
            members.push(shard);
        } else if fs::read_dir(&paths.data).is_ok_and(|mut entries| entries.next().is_none()) {
            empty.push(shard);
        } else if !paths.has_data() {
            return Err(ClusterError::MissingShard(paths.data));
        }
    }
    Ok((members, empty))
}

fn setup(paths: &Paths, peers: Arc<Alone>) -> Setup {
    Setup { paths: paths.clone(), options: courant::Options::default(), peers }
}

/// Recovers one directory. `shard` is its number if there are several.
fn recover_shard(paths: &Paths, shard: Option<u16>) -> Result<Recovered, ClusterError> {
    let (log, description) = open(paths)?;
    let alone = Arc::<Alone>::default();
    let machine = Machine::open(setup(paths, Arc::clone(&alone)), log.clone())?;
    loop {
        let entries =
            log.read_blocking(machine.applied()..u64::MAX).map_err(ClusterError::failed)?;
        if entries.is_empty() {
            break;
        }
        machine.apply_all(entries.iter()).map_err(ClusterError::failed)?;
    }
    let Some(replica) = machine.close() else {
        return Err(corrupt(paths, alone.corruption.get().map_or("", String::as_str)));
    };
    // The last leader may have delivered messages without a trace.
    replica.close_unclean().map_err(ClusterError::failed)?;
    log.close();
    files::discard_directory(&paths.raft())?;
    skip_ids(paths, shard)?;
    Ok(description)
}

/// The lost nodes may have confirmed messages in terms that this node has not seen.
fn skip_ids(paths: &Paths, shard: Option<u16>) -> Result<(), ClusterError> {
    match shard {
        None => courant::backup::skip_ids(&paths.data).map_err(|cause| {
            ClusterError::Failed(format!(
                "{cause}. The directory is standalone now, but can repeat message IDs. Copy it \
                 with `courant copy --restored`, and use the copy"
            ))
        }),
        Some(shard) => courant::backup::skip_ids_of_shard(&paths.data, shard).map_err(|cause| {
            ClusterError::Failed(format!(
                "{cause}. Shard {shard} is recovered, but can repeat message IDs. Back it up, \
                 restore the backup in its place, and run this command again"
            ))
        }),
    }
}

/// Asks the running member to catch up with the leader and to sync its write-ahead log, so that a
/// backup contains every message that was confirmed before this call.
pub fn request_sync(data: &Path, patience: Duration) -> Result<(), ClusterError> {
    let paths = Paths::new(data);
    let not_synced = |reason: &str| ClusterError::NotSynced(reason.to_owned());
    if fs::File::open(paths.log().join("lock")).is_ok_and(|lock| lock.try_lock_shared().is_ok()) {
        return Err(not_synced("it is not running"));
    }
    let (request, start) = (paths.sync_request(), clock::now());
    let wait = || {
        while request.exists() && start.elapsed() < patience {
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    // The node may have begun to serve an earlier request before the last confirm.
    wait();
    let created = fs::File::create(&request);
    created.map_err(|error| {
        not_synced(&format!("{} is not writable: {error}", paths.raft().display()))
    })?;
    wait();
    match fs::remove_file(&request) {
        Ok(()) => Err(not_synced("it cannot reach the leader")),
        Err(_) => Ok(()),
    }
}

/// Runs `work` while the running node has paused all of its shards. `data` is the directory of
/// shard 0. Returns `None` if the node cannot pause them, or not for that long.
pub fn while_paused<T>(data: &Path, patience: Duration, work: impl FnOnce() -> T) -> Option<T> {
    let (paths, start) = (Paths::new(data), clock::now());
    let _ = fs::remove_file(paths.paused());
    fs::File::create(paths.pause_request()).ok()?;
    while paths.pause_request().exists() && start.elapsed() < patience {
        std::thread::sleep(Duration::from_millis(2));
    }
    let _ = fs::remove_file(paths.pause_request());
    let result = paths.paused().exists().then(work)?;
    fs::remove_file(paths.paused()).ok().map(|()| result)
}

/// The peers of a node that has none left.
#[derive(Default)]
struct Alone {
    corruption: OnceLock<String>,
}

impl Peers for Alone {
    fn read_body(&self, _: u64) -> Result<Vec<u8>, Missing> {
        Err(Missing::ForNow)
    }

    fn note_repair(&self) {}

    fn report_corruption(&self, cause: &str) {
        let _ = self.corruption.set(cause.to_owned());
    }

    fn is_disk_low(&self) -> bool {
        false
    }
}
