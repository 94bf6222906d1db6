//! Containers and algorithms that know nothing about messages.

mod order;
pub mod slab;

pub use order::OrderBy;
