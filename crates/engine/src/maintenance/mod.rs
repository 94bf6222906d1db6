//! Work that no client waits for: paging, finding live messages, purging, and removing corrupt
//! messages.

pub(crate) mod corrupt;
mod eviction;
pub mod live_set;
pub(crate) mod paging;
#[cfg(test)]
mod paging_tests;
pub(crate) mod purge;
pub(crate) mod rebuild;
