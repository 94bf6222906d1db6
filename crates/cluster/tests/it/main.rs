//! Integration tests that need no other node. `crates/server/tests/it/cluster` has the others.

#![allow(clippy::unwrap_used, reason = "tests panic")]

mod formats;
