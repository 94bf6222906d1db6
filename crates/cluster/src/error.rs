//! The errors of this crate.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The reason why the cluster settings are not valid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// An address is malformed.
    #[error("{0:?} is not a valid cluster address. Use HOST or HOST:PORT, such as node-1:7533")]
    Address(String),
    /// The list of peers has an address twice.
    #[error("cluster.peers lists {0} twice. List each node once")]
    Duplicate(String),
    /// The list of peers is too long.
    #[error("cluster.peers lists {0} nodes, but a cluster has at most 9")]
    TooMany(usize),
    /// The node's own address is not in the list of peers.
    #[error("cluster.peers does not contain {0}, which is this node's cluster.address. Add it")]
    NotAPeer(String),
    /// The number of shards is out of range.
    #[error("cluster.shards is {0}, but must be between 1 and 16")]
    Shards(u16),
    /// The number of replicas is not supported.
    #[error("cluster.replicas is {0}, but must be 3 or 5")]
    Replicas(u16),
    /// The secret file cannot be read.
    #[error("cannot read the cluster secret {}: {cause}", path.display())]
    ReadSecret {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The secret file has the wrong content.
    #[error(
        "the cluster secret {} must have one or two lines of at least 32 characters. Create it \
         with `courant cluster secret`",
        .0.display()
    )]
    WeakSecret(PathBuf),
}

/// The reason why a node cannot start or continue, or why a command on its directory failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The cluster port cannot be opened.
    #[error("cannot listen on {address}: {cause}. Change --cluster-listen (cluster.listen)")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The directory belongs to a member with another address.
    #[error(
        "the data directory belongs to the member at {stored}, but cluster.address is \
         {configured}. Use the old address. To move a node, add an empty one at the new address, \
         and then remove the old one"
    )]
    AddressChanged {
        /// The address in the directory.
        stored: String,
        /// The address in the configuration.
        configured: String,
    },
    /// The directory comes from a cluster with another number of shards or replicas.
    #[error(
        "{key} is {configured}, but the data directory was created with {stored}. Set {key} to \
         {stored}. A running cluster gets more shards with `courant cluster shards`, but any other \
         change needs a new cluster"
    )]
    LayoutChanged {
        /// The configuration key.
        key: &'static str,
        /// The value in the directory.
        stored: u32,
        /// The value in the configuration.
        configured: u16,
    },
    /// A new cluster needs the data of every shard.
    #[error(
        "{} is missing or incomplete, but a new cluster needs all shards. Copy that directory \
         from another node, or restore it from a backup. If no copy is left, create an empty \
         directory there and run `courant cluster recover`",
        .0.display()
    )]
    MissingShard(PathBuf),
    /// A standalone directory cannot join an existing cluster.
    #[error(
        "{0} already belongs to a cluster, and joining would overwrite the standalone data in \
         this node's directory. To join that cluster, move this directory aside. To form a new \
         cluster from this data, move the directories of the other nodes aside"
    )]
    HasData(String),
    /// The node is no longer a member.
    #[error(
        "this node was removed from the cluster or replaced. To join again, move its data \
         directory aside and start it"
    )]
    Removed,
    /// The directory is not a member's.
    #[error("{} is not the data directory of a cluster member", .0.display())]
    NotAMember(PathBuf),
    /// The member has never received the cluster's data.
    #[error("this node has not finished copying the cluster's data. Use another node's directory")]
    NoCopy,
    /// A newer version wrote the directory.
    #[error(
        "the Raft log has format {0}, which this version does not support. Use the version that \
         wrote it"
    )]
    Newer(u32),
    /// The Raft log is corrupt or incomplete.
    #[error("the Raft log is corrupt: {0}")]
    CorruptLog(String),
    /// The node did not confirm that its files are current.
    #[error(
        "cannot make sure that this node has all confirmed messages, because {0}. The backup may \
         lack the most recent ones"
    )]
    NotSynced(String),
    /// The data directory cannot be opened.
    #[error(transparent)]
    Open(#[from] courant::OpenError),
    /// An operation on a file failed.
    #[error("cannot {action} {}: {cause}", path.display())]
    File {
        /// The operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// Replication has stopped.
    #[error("{0}")]
    Failed(String),
}

impl ClusterError {
    /// Returns a function that describes a failed operation on a file.
    pub(crate) fn file(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |cause| Self::File { action, path, cause }
    }

    pub(crate) fn failed(cause: impl std::fmt::Display) -> Self {
        Self::Failed(cause.to_string())
    }
}
