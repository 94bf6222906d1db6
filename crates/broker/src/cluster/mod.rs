//! The broker's part of a cluster.
//!
//! [`ClusterStatus`] is what `GET /v1/cluster` returns. The hidden items connect the crates of the
//! `courant` binary, and may change in any release:
//!
//! - `replica.rs` is one node's copy of the data, which follows the leader or leads.
//! - `term.rs` serves clients with a leader's broker, from the start of a term to its end.
//! - `store.rs` is the store that the replica's shard sees, and `local.rs` is the WAL below it.
//! - `entry.rs` encodes what is replicated, and `export.rs` copies the data for another node.
//! - `frontend.rs` has the traits between the protocol adapters and the Raft code.
//! - `logins.rs` holds a node's users, and copies the stored ones from shard 0.
//! - `home.rs` keeps a node's connections, and `link/` serves the sessions of homes and shards.

mod entry;
mod export;
mod frontend;
mod home;
pub(crate) mod link;
mod local;
mod logins;
mod replica;
mod status;
mod store;
mod term;

pub use status::{
    ClusterState, ClusterStatus, NodeRole, NodeStatus, PlacementStatus, ReplicaStatus, ShardStatus,
};

#[doc(hidden)]
pub use {
    crate::clock::ClusterClock,
    crate::delivery::link::stream::TransientQueues,
    crate::delivery::outbox::carrier::Carrier,
    crate::delivery::partition::{Boxed, Partition, Shards, SharedLayout, Tunnel},
    crate::delivery::timers::Timers,
    courant_engine::partition::{Layout, SHARDS_MAX, ShardSet, first_seq, shard_of, shard_of_seq},
    frontend::{Cluster, Frontend, Origin, Route},
    home::Home,
    link::Homes,
    logins::Logins,
    replica::{ApplyError, Promotion, Replica, ReplicaHandle},
    store::{Missing, Peers, Proposer},
    term::{Consensus, Term, TermEnd},
};
