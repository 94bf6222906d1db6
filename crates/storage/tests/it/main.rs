//! Tests of the write-ahead log, mostly on a simulated disk.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests panic and print their seed")]

mod check;
mod decay;
mod folder;
mod full_disk;
mod lock;
mod old_formats;
mod origins;
mod pipeline;
mod power;
mod reclaim;
mod rot;
mod suite;
mod tables;
