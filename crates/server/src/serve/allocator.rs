//! Keeps the memory of the process close to what the broker holds.

use mimalloc::sys::{
    mi_option_arena_eager_commit, mi_option_arena_purge_mult, mi_option_arena_reserve,
    mi_option_purge_delay, mi_option_t,
};
use std::ffi::c_long;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
const STACK_BYTES: usize = 256 << 10;
/// This selects the smallest arenas, which fragment least.
const ARENA_KIB: c_long = 32 << 10;
/// Free pages are kept for a second, which adds up to 40 MiB to a busy broker. One with less memory
/// than this returns them at once, at the cost of more page faults.
const SMALL_BYTES: u64 = 1 << 30;

/// Sets the options of the allocator, and starts the thread that returns freed memory.
pub(crate) fn start() -> std::io::Result<()> {
    // The first arena exists already. `ulimit -d` counts all of an arena that is writable.
    set_default("ARENA_RESERVE", mi_option_arena_reserve, ARENA_KIB);
    set_default("ARENA_EAGER_COMMIT", mi_option_arena_eager_commit, 0);
    // Otherwise, the delay is four times as long for arenas.
    set_default("ARENA_PURGE_MULT", mi_option_arena_purge_mult, 1);
    if courant::memory::available_bytes() < SMALL_BYTES {
        set_default("PURGE_DELAY", mi_option_purge_delay, 0);
    }
    let thread = std::thread::Builder::new().name("courant-memory".into());
    thread.stack_size(STACK_BYTES).spawn(return_freed_memory).map(drop)
}

fn set_default(name: &str, option: mi_option_t, value: c_long) {
    if std::env::var_os(format!("MIMALLOC_{name}")).is_none() {
        mimalloc::option_set(option, value);
    }
}

/// The allocator returns memory only while it is in use, so without this thread, an idle broker
/// would stay in a memory alarm whose cause is gone.
fn return_freed_memory() {
    // The allocator ignores a thread that has never used it.
    drop(std::hint::black_box(Box::new(0_u8)));
    loop {
        std::thread::sleep(INTERVAL);
        mimalloc::collect(false);
    }
}
