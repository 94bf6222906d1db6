//! Keeps the memory of the process close to what the broker holds.

use mimalloc::sys::{
    mi_option_arena_eager_commit, mi_option_arena_purge_mult, mi_option_arena_reserve,
    mi_option_purge_delay,
};
use std::ffi::c_long;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
const ARENA_KIB: c_long = 32 << 10;
/// Free pages are kept for a second, which adds about 25 MiB to a busy broker. One with less memory
/// than this keeps them only briefly, at the cost of more page faults.
const SMALL_BYTES: u64 = 1 << 30;
const SMALL_PURGE_DELAY_MS: c_long = 100;

/// Sets the options of the allocator.
pub(crate) fn configure() {
    // `ulimit -d` counts a whole arena once it is writable, so further ones grow in small steps.
    mimalloc::option_set(mi_option_arena_reserve, ARENA_KIB);
    mimalloc::option_set(mi_option_arena_eager_commit, 0);
    // By default, the delay is four times as long for arenas.
    mimalloc::option_set(mi_option_arena_purge_mult, 1);
    if courant::memory::available_bytes() < SMALL_BYTES {
        mimalloc::option_set(mi_option_purge_delay, SMALL_PURGE_DELAY_MS);
    }
}

/// Returns freed memory to the system, and never ends. The allocator does that only while it is in
/// use, so an idle broker would stay in a memory alarm whose cause is gone.
pub(crate) async fn return_freed_memory() {
    loop {
        tokio::time::sleep(INTERVAL).await;
        mimalloc::collect(false);
    }
}
