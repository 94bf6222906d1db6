//! Operations other than messaging: topology changes, lists, quotas, schedules and rewinds.

mod audit;
pub(crate) mod binding;
pub(crate) mod browse;
pub(crate) mod connections;
pub(crate) mod copies;
mod cross_shard;
mod definition;
mod exclusive;
pub(crate) mod follow;
pub(crate) mod list;
mod lookup;
pub(crate) mod owner;
pub(crate) mod push;
pub(crate) mod quota;
#[cfg(test)]
mod quota_tests;
pub(crate) mod rewind;
pub(crate) mod route_preview;
pub(crate) mod routing_report;
pub(crate) mod sample;
pub(crate) mod schedule;
mod shared;
pub(crate) mod topology;
