//! Containers and algorithms that know nothing about messages.

pub(crate) mod bytes;
mod order;
pub mod slab;

pub use order::OrderBy;
