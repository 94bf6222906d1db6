//! Tests of the end-to-end harness itself.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests panic and print their seed")]

mod oracle;
