//! Starts private database servers for tests, and runs the campaigns for `storage.url`.
//!
//! A [`DbServer`] lives in a temporary directory and listens on a loopback port that stays the same
//! across restarts. Its processes end when it is dropped, or when the test process dies.
//! `cargo xtask external` installs the servers. A missing server is an error, never a skipped test.

pub mod bench;
mod database;
pub mod faults;
mod kind;
mod pooler;
mod process;
mod programs;
mod server;

pub use database::Database;
pub use kind::Kind;
pub use pooler::Pooler;
pub use server::{DbServer, Setup};
