//! End-to-end tests that need other tools: Python, Chromium, netcat, promtool or FUSE.
//!
//! `cargo xtask external tests` installs the tools and runs these tests. A test fails if its
//! tool is missing.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests panic and print their seed")]

mod binary;
mod browser;
mod certificates;
mod cluster_guide;
mod full_disk;
mod fuse;
mod grpc;
mod memory_cap;
mod namespace;
mod netcat;
mod nginx;
mod otel;
mod php;
mod promtool;
mod sql_drivers;
mod sql_outages;
mod sql_outbox;
mod sql_settings;
mod sql_storage;
mod terminal;
mod tls;
mod webhooks;
