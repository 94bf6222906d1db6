//! The storage that openraft runs on, and its type configuration.

mod index;
pub(crate) mod log;
pub(crate) mod machine;
pub(crate) mod record;
mod runtime;
pub(crate) mod types;

#[cfg(test)]
mod tests;

/// A running Raft node.
pub(crate) type Raft = openraft::Raft<types::Types, machine::StateMachine>;
