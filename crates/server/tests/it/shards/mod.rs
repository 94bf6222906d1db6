//! Clusters of real nodes with several shards, on the loopback interface.

mod adapters;
mod backups;
mod exchanges;
mod failover;
mod forwarding;
mod front;
mod growth;
mod raft;
mod released;
mod stopped;
mod views;
