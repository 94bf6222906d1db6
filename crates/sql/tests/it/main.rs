//! Tests that need no database server. Those that need one are in
//! `crates/server/tests/external/sql_drivers.rs`.

#![allow(clippy::unwrap_used, reason = "tests panic")]

mod old_schemas;
mod sqlite;
mod store;
mod unreachable;
