//! Helpers that start named threads and wake them.

use std::sync::{Mutex, PoisonError};
use std::thread::{JoinHandle, Thread};

/// Starts a named thread.
pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<JoinHandle<T>> {
    // With a box, the code that starts a thread is not compiled again for each closure.
    let run: Box<dyn FnOnce() -> T + Send> = Box::new(run);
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
