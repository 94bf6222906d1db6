//! The threads and condition variables of the operating system.

use std::io;
use std::sync::{Arc, LazyLock, LockResult, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

#[cfg_attr(feature = "testing", expect(unreachable_pub, reason = "`hosted.rs` wraps them"))]
pub use std::thread::{JoinHandle, Thread, current, park_timeout};

/// The stack of the threads from `spawn`, except that of the log. A cluster node has more than 20
/// of them, and `ulimit -d` counts their whole stacks.
pub const STACK_BYTES: usize = 512 << 10;

/// The thread that applies records. It keeps the default stack, because compiling the pattern of a
/// policy can take more than 1 MiB.
pub(crate) const LOG_THREAD: &str = "log";

/// Each running thread with a small stack holds a clone.
static RUNNING: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

/// Returns the number of running threads whose stack has [`STACK_BYTES`].
pub fn thread_count() -> usize {
    Arc::strong_count(&RUNNING) - 1
}

/// Starts a named thread.
#[cfg_attr(feature = "testing", expect(unreachable_pub, reason = "`hosted.rs` wraps it"))]
pub fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    // With a box, the code that starts a thread is not compiled again for each closure.
    let run: Box<dyn FnOnce() -> T + Send> = Box::new(run);
    let builder = std::thread::Builder::new().name(name.to_owned());
    if name == LOG_THREAD {
        return builder.spawn(run);
    }
    let running = Arc::clone(&RUNNING);
    builder.stack_size(STACK_BYTES).spawn(move || {
        let result = run();
        drop(running);
        result
    })
}

/// A condition variable.
#[derive(Debug, Default)]
#[cfg_attr(feature = "testing", expect(unreachable_pub, reason = "`hosted.rs` wraps it"))]
pub struct Condvar(std::sync::Condvar);

#[cfg_attr(feature = "testing", expect(unreachable_pub, reason = "`hosted.rs` wraps it"))]
impl Condvar {
    /// Releases the guard of a mutex until a notification or the timeout. It can return earlier.
    pub fn wait<'a, T>(
        &self,
        _mutex: &'a Mutex<T>,
        guard: MutexGuard<'a, T>,
        timeout: Duration,
    ) -> LockResult<MutexGuard<'a, T>> {
        match self.0.wait_timeout(guard, timeout) {
            Ok((guard, _)) => Ok(guard),
            Err(poisoned) => Err(PoisonError::new(poisoned.into_inner().0)),
        }
    }

    /// Wakes at least one waiting thread.
    #[inline]
    pub fn notify_one(&self) {
        self.0.notify_one();
    }

    /// Wakes all waiting threads.
    #[inline]
    pub fn notify_all(&self) {
        self.0.notify_all();
    }
}
