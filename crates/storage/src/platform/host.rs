//! The interface through which a simulator replaces the operating system.

use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use super::Thread;

/// Runs several simulated processes, whose threads and tasks take turns. Each method refers to the
/// process whose turn it is.
pub trait Host: Send + Sync {
    /// Reads the monotonic clock.
    fn now(&self) -> Instant;

    /// Returns the time since 1970.
    fn wall_time(&self) -> Duration;

    /// Returns the time since the machine has booted.
    fn boot_time(&self) -> Duration;

    /// Identifies the machine's current boot.
    fn boot_id(&self) -> u128;

    /// Identifies the process.
    fn process_id(&self) -> u64;

    /// Returns the memory that the process may use.
    fn available_bytes(&self) -> u64;

    /// Returns the memory that the process uses.
    fn resident_bytes(&self) -> u64;

    /// Starts a thread.
    fn spawn(&self, name: &str, thread: Thread, run: Box<dyn FnOnce() + Send>);

    /// Returns the value that the current thread was started with.
    fn current_thread(&self) -> Thread;

    /// Ends the current thread's turn until the timeout, or until `is_done` returns true. That is
    /// called again whenever its waker has been woken.
    fn wait(&self, timeout: Duration, is_done: &mut dyn FnMut(&Waker) -> bool);

    /// Adds an async task, for which `name` is the type of its future.
    fn add_task(&self, name: &'static str) -> Box<dyn Task>;
}

/// An async task of a simulated process.
pub trait Task: Send {
    /// Calls `poll` now, or wakes the task when its turn comes.
    fn take_turn(&mut self, context: &mut Context<'_>, poll: &mut dyn FnMut(&mut Context<'_>));
}

/// Returns the simulator, if one runs this process.
#[inline]
pub fn host() -> Option<&'static dyn Host> {
    #[cfg(feature = "testing")]
    return super::hosted::HOST.get().copied();
    #[cfg(not(feature = "testing"))]
    None
}
