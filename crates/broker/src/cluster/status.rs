//! The status of a cluster as one node sees it. `GET /v1/cluster` returns it as JSON.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

/// The status of a cluster. With several shards, the leader, the term, and the roles and lags of
/// the nodes are those of shard 0, and the state is the worst one of any shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterStatus {
    /// Whether the cluster accepts clients.
    pub state: ClusterState,
    /// The cluster's ID, once this node is a member.
    pub id: Option<String>,
    /// The cluster address of the node that reports this status.
    pub node: Option<String>,
    /// The cluster address of the leader, if this node knows a working one.
    pub leader: Option<String>,
    /// The Raft term, which increases with each election.
    pub term: u64,
    /// The members, and the configured peers that are not members yet, sorted by address.
    pub nodes: Vec<NodeStatus>,
    /// The current problems, each with a suggested fix.
    pub problems: Vec<String>,
    /// The number of leader changes that this node has seen since it started.
    pub leader_changes: u64,
    /// The number of repairs from other nodes since this node started.
    pub repairs: u64,
    /// The shards in order, if there are several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<ShardStatus>,
    /// The distribution of the shards over the nodes, if there are several shards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<PlacementStatus>,
    /// The shard that owns the name in the query parameter `name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shard_of_name: Option<u16>,
}

/// The status of one shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ShardStatus {
    /// The shard's number, from 0.
    pub shard: u16,
    /// Whether the shard accepts clients.
    pub state: ClusterState,
    /// The cluster address of the leader, if this node knows a working one.
    pub leader: Option<String>,
    /// The Raft term, which increases with each election.
    pub term: u64,
    /// The replicas, sorted by address.
    pub replicas: Vec<ReplicaStatus>,
}

/// The status of one node's copy of a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReplicaStatus {
    /// The cluster address of the node.
    pub address: String,
    /// The replica's role in its shard.
    pub role: NodeRole,
    /// Whether the node has reported the replica within the last three seconds.
    pub online: bool,
    /// The index of the last Raft entry that the replica has applied.
    pub applied_index: Option<u64>,
    /// The number of Raft entries that the replica is behind the leader.
    pub lag: Option<u64>,
    /// Whether the replica is replacing corrupt data with a copy from another node.
    pub repairing: bool,
}

/// The distribution of the shards over the nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PlacementStatus {
    /// The number of replicas of each shard other than shard 0, if there are enough nodes.
    pub replicas: u16,
    /// Whether every shard has a leader, and no replica or leadership remains to be moved.
    pub balanced: bool,
    /// A description of the move that is running or is next.
    pub moving: Option<String>,
    /// The number of replicas that the online nodes have received since they started, not counting
    /// those of shard 0 or of a new cluster.
    pub replica_moves: u64,
}

/// Whether a cluster accepts clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub enum ClusterState {
    /// The broker is not part of a cluster.
    #[default]
    Standalone,
    /// This node is waiting to create or join the cluster.
    Forming,
    /// There is a leader, and all members are online.
    Healthy,
    /// There is a leader, but a member is offline or catching up.
    Degraded,
    /// This node reaches a majority, but there is no working leader at the moment.
    NoLeader,
    /// This node cannot reach a majority of the members.
    NoMajority,
}

impl ClusterState {
    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The status of one node. For a node that is offline, the values are the last known ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeStatus {
    /// The address that other nodes use.
    pub address: String,
    /// The member ID. A node that replaces another one at the same address has a new ID.
    pub id: Option<String>,
    /// The node's role.
    pub role: NodeRole,
    /// Whether the node has responded within the last three seconds.
    pub online: bool,
    /// The node's version of Courant.
    pub version: Option<String>,
    /// The index of the last Raft entry that the node has applied.
    pub applied_index: Option<u64>,
    /// The number of Raft entries that the node is behind the leader.
    pub lag: Option<u64>,
    /// How far the node's wall clock is ahead of the reporting node's, in milliseconds.
    pub clock_skew_ms: Option<i64>,
    /// Whether the node's users and roles differ from those of the reporting node.
    pub users_differ: bool,
    /// Whether the node is low on disk space.
    pub disk_low: bool,
    /// The free space on the node's volume, in bytes.
    pub disk_free_bytes: Option<u64>,
    /// The size of that volume, in bytes.
    pub disk_capacity_bytes: Option<u64>,
    /// The node's resident memory, in bytes.
    pub memory_bytes: Option<u64>,
    /// Whether the node is replacing corrupt data with a copy from another node.
    pub repairing: bool,
}

/// The role of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub enum NodeRole {
    /// The node serves all clients.
    Leader,
    /// The node votes, stores all messages, and forwards its clients to the leader.
    Follower,
    /// The node is copying the data, and does not vote yet.
    Joining,
    /// The node is a configured peer, but not a member.
    #[default]
    Peer,
}

impl NodeRole {
    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
