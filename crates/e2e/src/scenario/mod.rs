//! Long-running scenarios that `cargo xtask soak` runs, and the machine setup that they need.

pub mod abuse;
pub mod backlog;
pub mod backup;
pub mod cluster;
pub mod fulldisk;
pub mod logins;
pub mod lookups;
pub mod memory_group;
pub mod nginx;
pub mod outages;
pub mod scale;
pub mod udp;
pub mod volume;
pub mod waiting;
pub mod webhook;
