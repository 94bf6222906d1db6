//! Queue settings: their values, and the table that describes them.

pub(crate) mod accounts;
pub(crate) mod definition;
pub(crate) mod home;
pub(crate) mod name_pattern;
pub mod options;
pub mod policies;
pub mod policy;
pub(crate) mod push;
pub(crate) mod rule;

pub(crate) use options::QueueOptions;
pub(crate) use policies::QueuePolicies;
