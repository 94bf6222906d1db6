//! A wall clock that end-to-end tests control. `COURANT_CLOCK` names a file that contains the Unix
//! time in milliseconds. Releases do not include it.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use courant::testing::Clocks;

static FILE: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os("COURANT_CLOCK").map(PathBuf::from));
/// What it said last: the file may just be written.
static LAST_MS: AtomicU64 = AtomicU64::new(0);

/// The clocks of the machine, but for the wall clock; `None` if no file is named.
pub(crate) fn clocks() -> Option<Clocks> {
    FILE.as_ref().map(|_| Clocks { wall_ms, ..Clocks::of_machine() })
}

fn wall_ms() -> u64 {
    let text = FILE.as_ref().and_then(|file| std::fs::read_to_string(file).ok());
    if let Some(ms) = text.and_then(|text| text.trim().parse().ok()) {
        LAST_MS.store(ms, Ordering::Relaxed);
    }
    LAST_MS.load(Ordering::Relaxed)
}
