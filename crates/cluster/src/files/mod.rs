//! The layout of a member's data directory.
//!
//! ```text
//!  DATA/                     the write-ahead log, as in a standalone broker
//!  DATA/raft/member.json     the identity of the member (`identity.rs`)
//!  DATA/raft/log/            the Raft log
//!  DATA/raft/incoming/       a copy from another node, while it arrives (`copy.rs`)
//!  DATA/raft/sync-request    exists while a backup waits for the node to catch up
//! ```

pub(crate) mod copy;
pub(crate) mod identity;

use crate::error::ClusterError;
use courant_storage::{CLUSTER_DIRECTORY, Disk, RealDisk};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// The paths in a data directory.
#[derive(Debug, Clone)]
pub(crate) struct Paths {
    pub(crate) data: PathBuf,
}

impl Paths {
    pub(crate) fn new(data: &Path) -> Self {
        Self { data: data.to_owned() }
    }

    pub(crate) fn raft(&self) -> PathBuf {
        self.data.join(CLUSTER_DIRECTORY)
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.raft().join("log")
    }

    pub(crate) fn sync_request(&self) -> PathBuf {
        self.raft().join("sync-request")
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

/// Removes a directory with its contents, if it exists.
pub(crate) fn remove_directory(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
