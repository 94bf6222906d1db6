//! Work that no client waits for: paging, finding live messages, purging, and removing corrupt
//! messages.

pub(crate) mod corrupt;
pub mod live_set;
pub(crate) mod paging;
pub(crate) mod purge;
