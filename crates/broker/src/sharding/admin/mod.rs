//! Administrative reads and push subscriptions across shards.

pub(crate) mod lookups;
pub(crate) mod merged;
pub(crate) mod pushes;
