//! The data that the engine holds. This directory has no `impl Engine`.
//!
//! `durable.rs` follows from records alone. `volatile.rs` belongs to this process: sessions,
//! subscriptions, prefetch counts and leases.

pub(crate) mod credit;
pub(crate) mod dedup;
pub(crate) mod definitions;
pub(crate) mod denial;
pub(crate) mod durable;
pub(crate) mod plan;
pub(crate) mod queues;
pub(crate) mod quota;
pub(crate) mod route;
pub(crate) mod routing_table;
pub(crate) mod schedule;
pub(crate) mod serialized;
pub mod session;
pub(crate) mod snapshots;
pub mod subscription;
pub mod task;
pub(crate) mod topology;
pub mod volatile;
