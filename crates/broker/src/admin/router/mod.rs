//! The steps of admin operations that choose their shards, or need several.

pub(crate) mod components;
mod connections;
pub(crate) mod lookups;
pub(crate) mod merged;
mod moving;
pub(crate) mod pushes;
mod search;
