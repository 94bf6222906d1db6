//! Version counters that validate a cached route without taking the shard's lock.
//! `courant_engine::exchange::generations` defines which routes depend on which counter.

use courant_engine::exchange::generations::{GENERATIONS, Generations, Slots};
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(smart_default::SmartDefault)]
pub(crate) struct Counters {
    #[default([const { AtomicU64::new(0) }; GENERATIONS])]
    each: [AtomicU64; GENERATIONS],
    changes: AtomicU64,
}

impl Counters {
    /// Returns the version of the routes that depend on these slots.
    pub(crate) fn at(&self, slots: Slots) -> u64 {
        let [a, b, c] = slots.0.map(|slot| self.each[usize::from(slot)].load(Ordering::Acquire));
        a.wrapping_add(b).wrapping_add(c)
    }

    /// Returns a counter that increases with every change.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Invalidates the routes that depend on one slot.
    pub(crate) fn raise(&self, slot: u8) {
        self.each[usize::from(slot)].fetch_add(1, Ordering::AcqRel);
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Invalidates all routes.
    pub(crate) fn raise_all(&self) {
        for each in &self.each {
            each.fetch_add(1, Ordering::AcqRel);
        }
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Copies the engine's counters. Called with the shard's lock held, so there is one writer.
    pub(crate) fn follow(&self, engine: &Generations) {
        if self.changes.load(Ordering::Relaxed) == engine.changes() {
            return;
        }
        for (shown, counted) in self.each.iter().zip(engine.each()) {
            // Store only changed counters, to avoid disturbing the readers of the others.
            if shown.load(Ordering::Relaxed) != *counted {
                shown.store(*counted, Ordering::Release);
            }
        }
        self.changes.store(engine.changes(), Ordering::Release);
    }
}
