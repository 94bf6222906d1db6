//! The redrives that are running, and a cache of why messages were dead-lettered.

use crate::jobs::report::WorkerReport;
use crate::message::dead_letter::LastDeath;
use courant_engine::Refusal;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The most deaths that are cached.
const KNOWN_MAX: usize = 20_000;

/// The most redrives that run concurrently.
const TASKS_MAX: usize = 16;

/// The first redrive ID, which is above the IDs of the engine's workers.
const FIRST_ID: u32 = 3 << 30;
/// The number of IDs of each shard.
const IDS_PER_SHARD: u32 = 1 << 24;

/// The last death of each message, by sequence number.
#[derive(Debug, Default)]
pub(crate) struct Deaths(pub(crate) Mutex<HashMap<u64, Arc<LastDeath>>>);

impl Deaths {
    pub(crate) fn remember(&self, found: &[(u64, Arc<LastDeath>)]) {
        let mut known = self.0.lock();
        if known.len() + found.len() > KNOWN_MAX {
            known.clear();
        }
        known.extend(found.iter().take(KNOWN_MAX).cloned());
    }
}

/// The running redrives.
#[derive(Debug, Default)]
pub(crate) struct Redrives(Mutex<Tasks>);

#[derive(Debug, Default)]
struct Tasks {
    begun: u32,
    running: BTreeMap<u32, WorkerReport>,
}

impl Redrives {
    /// Returns the redrives whose IDs follow `after`, in order.
    pub(crate) fn after(&self, after: Option<u32>) -> Vec<WorkerReport> {
        let first = after.map_or(0, |after| after.saturating_add(1));
        self.0.lock().running.range(first..).map(|(_, report)| report.clone()).collect()
    }

    pub(crate) fn begin(
        &self,
        (shard, namespace): (u16, String),
        queue: &str,
        ready: u64,
    ) -> Result<u32, Refusal> {
        let mut tasks = self.0.lock();
        if tasks.running.len() >= TASKS_MAX {
            return Err(Refusal::TooManyRequests);
        }
        let id = FIRST_ID + u32::from(shard) * IDS_PER_SHARD + tasks.begun % IDS_PER_SHARD;
        tasks.begun = tasks.begun.wrapping_add(1);
        let (kind, queue, done) = ("redrive", queue.to_owned(), 0);
        tasks.running.insert(id, WorkerReport { id, kind, namespace, queue, done, ready });
        Ok(id)
    }

    pub(crate) fn end(&self, id: u32) {
        self.0.lock().running.remove(&id);
    }

    pub(crate) fn note(&self, id: u32, moved: u64, left: u64) {
        if let Some(report) = self.0.lock().running.get_mut(&id) {
            report.done += moved;
            report.ready = left;
        }
    }
}
