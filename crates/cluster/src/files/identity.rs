//! `member.json`, which ties a data directory to a cluster.

use super::{Paths, write_atomically};
use crate::bugs::Bug;
use crate::error::ClusterError;
use crate::options::ClusterOptions;
use serde::{Deserialize, Serialize};
use std::{fs, io, path::PathBuf};

/// The format of this file and of the Raft log in a cluster with one shard.
const SINGLE_FORMAT: u32 = 1;
/// The newest format, which adds [`Place`]. An earlier release would serve only shard 0.
const FORMAT: u32 = 2;

/// The shard of a member, and the settings of its cluster when the member was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) shard: u16,
    pub(crate) shards: u16,
    pub(crate) replicas: u16,
}

impl Place {
    fn single() -> Self {
        Self { shard: 0, shards: 1, replicas: 0 }
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_single(&self) -> bool {
        self.shards == 1
    }
}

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
    #[serde(default = "Place::single", skip_serializing_if = "Place::is_single")]
    pub(crate) place: Place,
}

impl Identity {
    /// Creates an identity with a new member ID.
    pub(crate) fn new(
        cluster: u64,
        options: &ClusterOptions,
        shard: u16,
    ) -> Result<Self, ClusterError> {
        let address = options.address.clone();
        let by_address = |id: u64, byte| id.wrapping_mul(257).wrapping_add(u64::from(byte));
        let node = if Bug::ReusedId.is_on() {
            address.bytes().fold(1 + u64::from(shard), by_address)
        } else {
            random_id()?
        };
        let format = if options.is_sharded() { FORMAT } else { SINGLE_FORMAT };
        let place = Place { shard, shards: options.shards, replicas: options.replicas };
        Ok(Self { format, cluster, node, address, joined: None, founders: 0, place })
    }

    /// Creates the identity of a group's first member, which waits until there are `founders`.
    pub(crate) fn of_founder(
        cluster: u64,
        options: &ClusterOptions,
        shard: u16,
        founders: usize,
    ) -> Result<Self, ClusterError> {
        Ok(Self { joined: Some(0), founders, ..Self::new(cluster, options, shard)? })
    }

    /// Checks that the directory was found at the place of its shard, in the right cluster.
    pub(crate) fn check_place(
        &self,
        paths: &Paths,
        cluster: u64,
        shard: u16,
    ) -> Result<(), ClusterError> {
        if (self.cluster, self.place.shard) == (cluster, shard) {
            return Ok(());
        }
        Err(ClusterError::Failed(format!(
            "{} must be shard {shard} of cluster {}, but is shard {} of cluster {}. Use the node's \
             whole data directory, with each shard in its original place",
            paths.data.display(),
            show(cluster),
            self.place.shard,
            show(self.cluster)
        )))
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
        let bytes = serde_json::to_vec_pretty(self).map_err(ClusterError::failed)?;
        write_atomically(&Self::path(paths), &bytes)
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
