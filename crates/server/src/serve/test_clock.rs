//! A wall clock that end-to-end tests control. `COURANT_CLOCK` names a file that contains the Unix
//! time in milliseconds, and `COURANT_CLOCK_OFFSET_MS` shifts the clock. No release includes it.
//! A file with the added extension `skipped` has milliseconds that count as elapsed time.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use courant::testing::Clocks;

static FILE: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os("COURANT_CLOCK").map(PathBuf::from));
static OFFSET_MS: LazyLock<Option<i64>> =
    LazyLock::new(|| std::env::var("COURANT_CLOCK_OFFSET_MS").ok()?.parse().ok());
static MACHINE: LazyLock<Clocks> = LazyLock::new(Clocks::of_machine);
/// What it said last: the file may just be written.
static LAST_MS: AtomicU64 = AtomicU64::new(0);
static SKIPPED_MS: AtomicU64 = AtomicU64::new(0);

/// Returns the clocks that a test controls, if one does.
pub(crate) fn clocks() -> Option<Clocks> {
    (FILE.is_some() || OFFSET_MS.is_some()).then(|| Clocks { wall_ms, boot_ms, ..*MACHINE })
}

fn boot_ms() -> u64 {
    let file = FILE.as_ref().map(|file| file.with_extension("skipped"));
    if let Some(ms) = file.and_then(|file| std::fs::read_to_string(file).ok()?.parse().ok()) {
        SKIPPED_MS.fetch_max(ms, Ordering::Relaxed);
    }
    (MACHINE.boot_ms)() + SKIPPED_MS.load(Ordering::Relaxed)
}

fn wall_ms() -> u64 {
    let unshifted_ms = if FILE.is_some() { from_file() } else { (MACHINE.wall_ms)() };
    unshifted_ms.saturating_add_signed(OFFSET_MS.unwrap_or(0))
}

fn from_file() -> u64 {
    let text = FILE.as_ref().and_then(|file| std::fs::read_to_string(file).ok());
    if let Some(ms) = text.and_then(|text| text.trim().parse().ok()) {
        LAST_MS.store(ms, Ordering::Relaxed);
    }
    LAST_MS.load(Ordering::Relaxed)
}
