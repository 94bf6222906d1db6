//! Containers and algorithms that know nothing about messages.

pub mod slab;
