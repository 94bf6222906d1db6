//! Administrative operations.
//!
//! `handlers/` runs the requests of [`courant_wire::admin`] and the frozen [`AdminRequest`], and
//! `convert/` translates between that model and the broker's types. The other files implement the
//! larger operations.
//!
//! In a sharded cluster, a request runs on the session's own shard, and each of its steps goes to
//! the shard that owns the name. Error messages are therefore the same from every shard.
//! `router/` has the steps that choose their shards, or need several.

mod body_search;
pub(crate) mod browse;
pub(crate) mod catalog;
pub(crate) mod connections;
pub mod convert;
pub(crate) mod definition;
mod error_groups;
pub(crate) mod explain;
pub(crate) mod explain_elsewhere;
mod explain_logins;
pub(crate) mod explain_publishing;
mod explain_push;
mod explain_topics;
mod explain_trouble;
pub(crate) mod find;
pub(crate) mod follow;
pub(crate) mod handlers;
pub(crate) mod job_keys;
mod json_escapes;
pub(crate) mod list;
pub(crate) mod lookups;
pub(crate) mod memory;
pub(crate) mod metrics;
pub(crate) mod moving;
pub(crate) mod overview;
pub(crate) mod purge;
pub(crate) mod push;
pub(crate) mod redrive;
pub(crate) mod request;
pub(crate) mod rewind;
pub(crate) mod route_preview;
pub(crate) mod router;

pub use list::{Collection, Item, ListRequest, Page};
pub use request::{AdminAnswer, AdminRequest, BindingRule, Resource};
