//! Ends a run in which a task or thread never waits, and names it.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;

use super::{Process, now_ms};
use crate::rules::Rule;
use crate::trace;

/// The real seconds that one turn may take.
const TURN_SECONDS_MAX: u32 = 30;
/// The turns after which virtual time must have advanced.
const TURNS_PER_CHECK: u64 = 500_000;

static TURNS: AtomicU64 = AtomicU64::new(0);
static CHECKED_AT_MS: AtomicU64 = AtomicU64::new(u64::MAX);
static LAST: Mutex<(&str, &str)> = Mutex::new(("", ""));

pub(super) fn turns() -> u64 {
    TURNS.load(Relaxed)
}

pub(super) fn note_turn(process: &'static Process, task: &'static str) {
    *LAST.lock() = (&process.name, task);
    let is_check = TURNS.fetch_add(1, Relaxed).is_multiple_of(TURNS_PER_CHECK);
    if is_check && CHECKED_AT_MS.swap(now_ms(), Relaxed) == now_ms() {
        let name = &process.name;
        trace::fail(
            Rule::Liveness,
            &format!("tasks spin without a pause, such as {task} on {name}"),
        );
    }
}

/// Runs on a real thread until the process exits.
pub(super) fn watch() -> ! {
    let (mut seen, mut seconds) = (0, 0);
    while seconds < TURN_SECONDS_MAX {
        std::thread::sleep(Duration::from_secs(1));
        seconds = if std::mem::replace(&mut seen, turns()) == seen { seconds + 1 } else { 0 };
    }
    let (process, task) = *LAST.lock();
    let cause = "it may want a lock that a waiting thread holds; see `lock_held_across_waits`";
    trace::abort(Rule::Liveness, &format!("{task} on {process} is stuck: {cause}"))
}
