//! The publish path: routing, queue capacity and deduplication.

pub(crate) mod cache_warming;
pub(crate) mod capacity;
pub(crate) mod dedup;
mod layout;
mod listeners;
pub(crate) mod output;
pub(crate) mod planned;
pub(crate) mod route;
