//! The topology of several shards. A binding is stored with its destination, and shard 0 has a
//! routing table of all bindings and exchanges.
//!
//! - `change.rs` makes a change on the shard that owns its name.
//! - `copies.rs` binds to an exchange of another shard, and `listeners.rs` tracks the shards that
//!   have done so.
//! - `built_in.rs` creates the built-in exchanges.
//! - `table.rs` keeps the routing table and its copies current. `shard/routing.rs` has their state.
//! - `auto_delete.rs` deletes the exchanges that have lost their last binding.
//! - `namespaces.rs` keeps the namespaces and policies equal on all shards.

pub(crate) mod auto_delete;
mod built_in;
pub(crate) mod change;
pub(crate) mod copies;
pub(crate) mod listeners;
pub(crate) mod namespaces;
pub(crate) mod released;
pub(crate) mod table;
