//! Limits how many Raft replicas the sharded and busy clusters of one test process run at a time.
//!
//! Each replica uses CPU time and syncs even while it is idle. With too many of them, leaders miss
//! their heartbeats and no cluster becomes ready.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use crate::random::soak_seed;

pub(super) const REPLICAS_PER_CORE: usize = 10;

static IN_USE: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

/// Permission to run some replicas, until it is dropped.
#[derive(Debug)]
pub(super) struct Permit {
    replicas: usize,
}

impl Permit {
    /// Waits until the replicas fit. A cluster that exceeds the limit runs alone.
    pub(super) fn acquire(replicas: usize) -> Self {
        let limit = REPLICAS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
        let in_use = IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
        let is_full = |count: &mut usize| *count > 0 && *count + replicas > limit;
        // This is longer than all tests take, so that only a deadlock reaches it.
        let wait_max = Duration::from_mins(if soak_seed().is_some() { 120 } else { 30 });
        let waited = RELEASED.wait_timeout_while(in_use, wait_max, is_full);
        let (mut in_use, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        assert!(!wait.timed_out(), "other sharded clusters did not end. Does this test start two?");
        *in_use += replicas;
        Self { replicas }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *IN_USE.lock().unwrap_or_else(PoisonError::into_inner) -= self.replicas;
        RELEASED.notify_all();
    }
}
