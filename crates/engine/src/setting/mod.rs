//! Queue settings: their values, and the table that describes them.

pub mod options;
pub mod policies;
pub mod policy;

pub(crate) use options::QueueOptions;
pub(crate) use policies::QueuePolicies;
