//! Lets a caller observe running workloads and stop them early.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::clock;

/// Shared between a load and whoever shows its progress.
#[derive(Debug, Default)]
pub struct Watch {
    arrived: AtomicU64,
    is_ended: AtomicBool,
    step: Mutex<Option<Step>>,
}

/// A load that runs now.
#[derive(Debug, Clone)]
pub struct Step {
    /// Which.
    pub name: String,
    /// How many there were before it.
    pub number: usize,
    begun: Instant,
    time: Duration,
}

impl Step {
    /// How much of its time is over, from 0 to 1.
    #[must_use]
    pub fn share(&self) -> f64 {
        (clock::since(self.begun).as_secs_f64() / self.time.as_secs_f64().max(0.001)).min(1.0)
    }
}

impl Watch {
    /// The load that runs now.
    pub fn step(&self) -> Option<Step> {
        self.step.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn begin(&self, name: String, number: usize, time: Duration) {
        let step = Step { name, number, begun: clock::now(), time };
        *self.step.lock().unwrap_or_else(PoisonError::into_inner) = Some(step);
    }

    /// Ends the load: what was published is waited for, nothing more is.
    pub fn end(&self) {
        self.is_ended.store(true, Ordering::SeqCst);
    }

    /// Returns true if somebody ended it.
    pub fn is_ended(&self) -> bool {
        self.is_ended.load(Ordering::SeqCst)
    }

    /// Messages that arrived in all loads so far, copies too.
    pub fn arrived(&self) -> u64 {
        self.arrived.load(Ordering::Relaxed)
    }

    pub(crate) fn note_arrived(&self, more: u64) {
        self.arrived.fetch_add(more, Ordering::Relaxed);
    }

    pub(crate) fn span(&self, time: Duration) -> Span<'_> {
        Span { until: clock::now() + time, watch: self }
    }
}

/// The time of a load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span<'a> {
    until: Instant,
    watch: &'a Watch,
}

impl Span<'_> {
    pub(crate) fn goes_on(&self) -> bool {
        clock::now() < self.until && !self.watch.is_ended()
    }
}
