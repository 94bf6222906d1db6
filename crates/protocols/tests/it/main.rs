//! Tests of the protocol adapters over loopback sockets, with a broker in the same process.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests panic and print their seed")]

mod alarms;
mod binary;
mod caps;
mod commands;
mod full_queue;
mod ranges;
mod router;
mod shards;
mod silence;
mod slow_disk;
mod tls;

/// Returns `SOAK_SEED`. When it is set, tests run at full size and derive their seeds from it.
fn soak_seed() -> Option<u64> {
    let text = std::env::var("SOAK_SEED").ok()?;
    Some(text.parse().expect("SOAK_SEED must be an unsigned 64-bit integer"))
}
