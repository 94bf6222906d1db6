//! The layout of a member's data directory.
//!
//! ```text
//!  DATA/                     the write-ahead log, as in a standalone broker
//!  DATA/raft/member.json     the identity of the member (`identity.rs`)
//!  DATA/raft/log/            the Raft log
//!  DATA/raft/incoming/       a copy from another node, while it arrives (`copy.rs`)
//!  DATA/raft/sync-request    exists while a backup waits for the node to catch up
//!  DATA/diverged/            replicas with committed records that the cluster has lost
//!  DATA/shards/count         the number of shards, if there are several (`shards.rs`)
//!  DATA/shards/N/            shard N, with the same layout; DATA itself is shard 0
//! ```

pub(crate) mod copy;
pub(crate) mod identity;
pub(crate) mod shards;

use self::identity::show;
use crate::error::ClusterError;
use courant_storage::{CLUSTER_DIRECTORY, Disk, RealDisk};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// The paths in the directory of one shard.
#[derive(Debug, Clone)]
pub(crate) struct Paths {
    pub(crate) data: PathBuf,
}

impl Paths {
    pub(crate) fn new(data: &Path) -> Self {
        Self { data: data.to_owned() }
    }

    /// Returns the paths of a shard in a node's data directory.
    pub(crate) fn of(data: &Path, shard: u16) -> Self {
        Self { data: shards::shard_directory(data, shard) }
    }

    pub(crate) fn raft(&self) -> PathBuf {
        self.data.join(CLUSTER_DIRECTORY)
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.raft().join("log")
    }

    pub(crate) fn diverged(&self) -> PathBuf {
        self.data.join("diverged")
    }

    /// Returns the place for a member's diverged replica in a node's data directory.
    pub(crate) fn aside(data: &Path, shard: u16, id: u64) -> Self {
        Self { data: Self::new(data).diverged().join(format!("shard-{shard}-{}", show(id))) }
    }

    pub(crate) fn sync_request(&self) -> PathBuf {
        self.raft().join("sync-request")
    }

    /// A backup creates this file to pause all shards of the node.
    pub(crate) fn pause_request(&self) -> PathBuf {
        self.raft().join("pause-request")
    }

    /// That file gets this name while they are paused.
    pub(crate) fn paused(&self) -> PathBuf {
        self.raft().join("paused")
    }

    /// Returns true if a broker has stored data in the directory.
    pub(crate) fn has_data(&self) -> bool {
        ["manifest", "manifest.2"].iter().any(|name| self.data.join(name).exists())
    }
}

/// Opens a directory as a disk, and creates it if it is missing.
pub(crate) fn disk(path: &Path) -> Result<Arc<dyn Disk>, ClusterError> {
    Ok(Arc::new(RealDisk::new(path).map_err(ClusterError::file("open", path))?))
}

/// Makes the changes to a directory's entries durable.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

/// Replaces a file atomically and durably, and creates its directory if it is missing.
pub(crate) fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), ClusterError> {
    let (directory, new) = (path.parent().unwrap_or(path), path.with_extension("new"));
    disk(directory)?;
    let write = || {
        let mut file = fs::File::create(&new)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        sync_directory(directory)
    };
    write().map_err(ClusterError::file("write", path))
}

/// Removes a directory so that a crash leaves either all of it or only a renamed remainder, which
/// the next call removes.
pub(crate) fn discard_directory(path: &Path) -> Result<(), ClusterError> {
    let removed = path.with_extension("removed");
    let discard = || {
        remove_directory(&removed)?;
        if path.exists() {
            fs::rename(path, &removed)?;
            sync_directory(path.parent().unwrap_or(path))?;
        }
        remove_directory(&removed)
    };
    discard().map_err(ClusterError::file("remove", path))
}

/// Removes a directory with its contents, if it exists.
pub(crate) fn remove_directory(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
