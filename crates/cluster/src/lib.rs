//! Replication for the Courant message broker.
//!
//! A cluster has one or more shards, and each shard is one Raft group. Its leader runs a
//! [`courant::Broker`], and every batch of that broker's records is one Raft entry. The other
//! members store the same records, and all nodes forward their clients to the leaders. openraft
//! provides the consensus, and its types stay inside this crate.
//!
//! | Directory | Contents |
//! | --- | --- |
//! | `files/` | The layout of a member's data directory |
//! | `raft/` | The Raft log and the state machine |
//! | `net/` | gRPC over mutual TLS between the nodes |
//! | `node/` | A running node: forming, leading, membership, placement, repairs and status |
//!
//! `docs/decisions/cluster.md` explains the design. This crate is a part of the `courant` binary,
//! and has no stable API.

mod bugs;
mod clock;
mod error;
mod files;
mod net;
mod node;
mod offline;
mod options;
mod raft;
mod secret;

pub use error::{ClusterError, ConfigError};
pub use files::shards::{set_shard_count, shard_count, shard_directory};
pub use node::Node;
pub use offline::{
    Recovered, check_place, cluster_id, describe, is_member, recover, request_sync, while_paused,
};
pub use options::ClusterOptions;
pub use secret::Secret;
