//! Tests that mount the file system, which requires root and `/dev/fuse`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests panic and print their seed")]

mod fuse;
