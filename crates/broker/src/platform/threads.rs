//! Starts, blocks and wakes threads, which a simulator can run in turns.

use std::sync::{Mutex, PoisonError};

pub(crate) use courant_storage::platform::{
    Condvar, JoinHandle, Thread, current, park_timeout, sleep, spawn,
};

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
