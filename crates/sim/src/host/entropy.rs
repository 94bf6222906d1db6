//! Replaces the random bytes of the C library with seeded ones.
//!
//! The keys of every `HashMap`, the order in `select!` and the broker's random IDs all come from
//! `getrandom`. The standard library looks that function up by name so that a program can replace
//! it. Other systems than Linux use other functions, so a run does not repeat there.

#![expect(unsafe_code, reason = "only an exported C function can replace that of the C library")]

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use courant_storage::sim::Dice;

static STATE: AtomicU64 = AtomicU64::new(0);

pub(super) fn seed(seed: u64) {
    STATE.store(Dice::new(seed).roll(), Relaxed);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, len: usize, _flags: u32) -> isize {
    let mut dice = Dice::new(Dice::new(STATE.fetch_add(1, Relaxed)).roll());
    for offset in 0..len {
        // SAFETY: the caller passes a buffer of `len` writable bytes.
        unsafe { buffer.add(offset).write(dice.roll().to_le_bytes()[0]) };
    }
    len.cast_signed()
}
