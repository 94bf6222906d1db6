//! The memory budget that the route caches of all sessions share.
//!
//! Each session evicts only its own routes. One that has more than an equal share does so once
//! three quarters of the budget are used, which leaves the rest to sessions with few routes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Debug, Default)]
pub(crate) struct RouteBudget {
    bytes_max: AtomicUsize,
    held: AtomicUsize,
    /// The number of sessions that have cached a route.
    caches: AtomicUsize,
}

impl RouteBudget {
    pub(crate) fn set_limit(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    pub(crate) fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }
}

/// One session's part of the budget.
#[derive(Debug)]
pub(crate) struct RouteShare {
    budget: Arc<RouteBudget>,
    counted: usize,
}

impl RouteShare {
    pub(crate) fn new(budget: Arc<RouteBudget>) -> Self {
        Self { budget, counted: 0 }
    }

    /// Updates the size of the session's cache, and returns the bytes that it has to free.
    pub(crate) fn count(&mut self, bytes: usize) -> usize {
        let RouteBudget { bytes_max, held, caches } = &*self.budget;
        let before = std::mem::replace(&mut self.counted, bytes);
        if before != bytes {
            held.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
        if (before == 0) != (bytes == 0) {
            caches.fetch_add(if bytes == 0 { usize::MAX } else { 1 }, Ordering::Relaxed);
        }
        let (bytes_max, held) = (bytes_max.load(Ordering::Relaxed), held.load(Ordering::Relaxed));
        let most = bytes_max / 4 * 3;
        if held <= most {
            return 0;
        }
        let above_share = bytes.saturating_sub(most / caches.load(Ordering::Relaxed).max(1));
        above_share.min(held - most).max(held.saturating_sub(bytes_max))
    }
}

impl Drop for RouteShare {
    fn drop(&mut self) {
        self.count(0);
    }
}
