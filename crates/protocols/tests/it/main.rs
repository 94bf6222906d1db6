//! Tests of the protocol adapters over loopback sockets, with a broker in the same process.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests panic and print their seed")]

mod alarms;
mod binary;
mod caps;
mod commands;
mod full_queue;
mod ranges;
mod silence;
mod slow_disk;
mod tls;
