//! Queue settings: their values, and the table that describes them.

pub mod options;
pub mod policies;
pub mod policy;
