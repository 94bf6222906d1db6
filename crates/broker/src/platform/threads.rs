//! Helpers that start named threads, wake them, and run blocking work off the async runtime.

use std::sync::{Mutex, PoisonError};
use std::thread::{JoinHandle, Thread};

/// Starts a named thread.
pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<JoinHandle<T>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(run)
}

/// Wakes a background job when there is work for it. Does nothing until a job is registered.
#[derive(Debug, Default)]
pub(crate) struct Wakeup(Mutex<Option<Thread>>);

impl Wakeup {
    pub(crate) fn register(&self, thread: Thread) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(thread);
    }

    pub(crate) fn wake(&self) {
        if let Some(thread) = &*self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            thread.unpark();
        }
    }
}

/// Runs blocking work on the runtime's blocking pool and waits for it. A panic propagates.
pub(crate) fn blocking<T: Send + 'static>(
    run: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> {
    let running = tokio::task::spawn_blocking(run);
    async {
        match running.await {
            Ok(done) => done,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}
