//! Routing without a table, which a cluster uses while any of its nodes runs 0.3.0.
//!
//! A message then goes to the owner of its exchange and to all listeners, and each of them routes
//! it by its own bindings. The release after 0.4.0 can delete this directory.

pub(crate) mod alternates;
pub(crate) mod owners;
