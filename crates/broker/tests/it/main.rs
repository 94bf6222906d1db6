//! Tests of the broker library through its public API. `client` and `campaign` are shared helpers.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests panic and print their seed")]

mod access;
mod alarms;
mod behaviour;
mod campaign;
mod check;
mod client;
mod crash;
mod decay;
mod defects;
mod diagnosis;
mod embedded;
mod failed_reads;
mod full_disk;
mod log;
mod old_formats;
mod outbox;
mod overview;
mod panic;
mod policy;
mod receive;
mod roster;
mod routing;
mod runtime;
mod shards;
mod slow_disk;
mod storm;
mod tables;
mod time;
mod upkeep;
