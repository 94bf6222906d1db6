//! The signal that stops all background jobs.

use crate::platform::threads::{self, Condvar};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// A flag that is set once, and that jobs can wait for.
#[derive(Debug, Default)]
pub(crate) struct Shutdown {
    is_requested: Mutex<bool>,
    changed: Condvar,
}

impl Shutdown {
    pub(crate) fn request(&self) {
        *self.is_requested.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.changed.notify_all();
    }

    pub(crate) fn is_requested(&self) -> bool {
        *self.is_requested.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the timeout or the shutdown. Returns true if the job must stop.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        let waited = self.changed.wait_while(&self.is_requested, timeout, |it| !*it);
        *waited.unwrap_or_else(PoisonError::into_inner)
    }

    /// Like [`Self::wait`], but a [`Wakeup`](crate::platform::threads::Wakeup) also ends the wait.
    pub(crate) fn park(&self, timeout: Duration) -> bool {
        // The job may have used up the unpark token of the shutdown in another wait.
        if !self.is_requested() {
            threads::park_timeout(timeout);
        }
        self.is_requested()
    }
}
