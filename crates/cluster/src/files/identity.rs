//! `member.json`, which ties a data directory to a cluster.

use super::{Paths, disk, sync_directory};
use crate::bugs::Bug;
use crate::error::ClusterError;
use serde::{Deserialize, Serialize};
use std::io::{self, Write as _};
use std::{fs, path::PathBuf};

/// The format of this file and of the Raft log.
pub(crate) const FORMAT: u32 = 1;

/// The identity of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) format: u32,
    pub(crate) cluster: u64,
    /// The member ID. It is never reused, because Raft relies on a member's memory.
    pub(crate) node: u64,
    pub(crate) address: String,
    /// The index of the Raft entry that added the member, once it is known.
    pub(crate) joined: Option<u64>,
    /// On the node that created the cluster, the number of nodes that it waits for. Otherwise 0.
    pub(crate) founders: usize,
}

impl Identity {
    /// Creates an identity with a new member ID.
    pub(crate) fn new(cluster: u64, address: &str) -> Result<Self, ClusterError> {
        let by_address = |id: u64, byte| id.wrapping_mul(257).wrapping_add(u64::from(byte));
        let node =
            if Bug::ReusedId.is_on() { address.bytes().fold(1, by_address) } else { random_id()? };
        let address = address.to_owned();
        Ok(Self { format: FORMAT, cluster, node, address, joined: None, founders: 0 })
    }

    pub(crate) fn path(paths: &Paths) -> PathBuf {
        paths.raft().join("member.json")
    }

    /// Returns `None` if the directory is not a member's.
    pub(crate) fn read(paths: &Paths) -> Result<Option<Self>, ClusterError> {
        #[derive(Deserialize)]
        struct Version {
            format: u32,
        }
        let path = Self::path(paths);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(ClusterError::file("read", &path))?,
        };
        let corrupt = |error| {
            ClusterError::Failed(format!(
                "{} is corrupt: {error}. Replace this node by starting it with an empty data \
                 directory",
                path.display()
            ))
        };
        let Version { format } = serde_json::from_slice(&bytes).map_err(corrupt)?;
        if format > FORMAT {
            return Err(ClusterError::Newer(format));
        }
        serde_json::from_slice(&bytes).map(Some).map_err(corrupt)
    }

    /// Replaces the file atomically and durably.
    pub(crate) fn write(&self, paths: &Paths) -> Result<(), ClusterError> {
        let (directory, path) = (paths.raft(), Self::path(paths));
        disk(&directory)?;
        let new = path.with_extension("new");
        let write = || {
            let mut file = fs::File::create(&new)?;
            file.write_all(&serde_json::to_vec_pretty(self)?)?;
            file.sync_all()?;
            fs::rename(&new, &path)?;
            sync_directory(&directory)
        };
        write().map_err(ClusterError::file("write", &path))
    }
}

/// Returns a random ID, which is never 0.
pub(crate) fn random_id() -> Result<u64, ClusterError> {
    Ok(getrandom::u64().map_err(|_| courant::OpenError::Randomness)?.max(1))
}

/// Formats an ID for users.
pub(crate) fn show(id: u64) -> String {
    format!("{id:016x}")
}
