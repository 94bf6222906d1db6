//! Everything that runs in the background is started here, under a name.

use crate::clock::Stopwatch;
use crate::jobs::compaction::Shutdown;
use crate::jobs::sample::{self, Sampler};
use crate::shard::Shard;
use courant_engine::Progress;
use courant_storage::Store;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

/// How often deadlines are looked at.
const TICK_MS: u64 = 50;
/// How often it is looked whether the data folder is there.
const FOLDER_PAUSE: Duration = Duration::from_millis(250);

/// Starts a thread of its own for work that waits for disks.
pub(crate) fn thread(
    name: &str,
    run: impl FnOnce() + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(name.to_owned()).spawn(run)
}

/// Starts the thread that ends the log when the data folder is not there any more.
pub(crate) fn start_folder_watch(
    store: Arc<dyn Store>,
    shutdown: Arc<Shutdown>,
) -> std::io::Result<JoinHandle<()>> {
    thread("courant-folder", move || {
        while !shutdown.wait(FOLDER_PAUSE) {
            store.look_for_loss();
        }
    })
}

/// Starts the thread that goes through all queues, first at once.
pub(crate) fn start_sampler(
    sampler: Arc<Mutex<Sampler>>,
    shutdown: Arc<Shutdown>,
) -> std::io::Result<JoinHandle<()>> {
    thread("courant-sampler", move || {
        loop {
            sampler.lock().unwrap_or_else(PoisonError::into_inner).round();
            if shutdown.wait(sample::PAUSE) {
                return;
            }
        }
    })
}

/// Starts the thread that looks at deadlines and does long work, a step at a time; it ends with the
/// shard.
///
/// Not tasks of the runtime that serves connections: whatever wakes one of its idle threads makes
/// it take over the sockets of the others, and the messages of the next moments are late.
pub(crate) fn start_ticks(shard: &Arc<Shard>) -> std::io::Result<()> {
    let weak: Weak<Shard> = Arc::downgrade(shard);
    let ticks = thread("courant-ticks", move || {
        let (mut since_tick, mut has_more) = (Stopwatch::start(), false);
        loop {
            let left_ms = TICK_MS.saturating_sub(since_tick.passed_ms());
            if !has_more && left_ms > 0 {
                std::thread::park_timeout(Duration::from_millis(left_ms));
            }
            let Some(shard) = weak.upgrade() else { return };
            if since_tick.passed_ms() >= TICK_MS {
                since_tick = Stopwatch::start();
                shard.tick();
            }
            has_more = shard.work_step();
        }
    })?;
    // Nobody else sets it.
    let _ = shard.ticks.set(ticks.thread().clone());
    Ok(())
}

/// Starts a task that sends dead letters back; within a tokio runtime.
pub(crate) fn start_redrive(redrive: impl Future<Output = ()> + Send + 'static) {
    drop(tokio::spawn(redrive));
}

/// Work that is done in steps, and how far it has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerReport {
    /// Its number.
    pub id: u32,
    /// What it does: `purge` or `redrive`.
    pub kind: &'static str,
    /// In which namespace.
    pub namespace: String,
    /// With which queue.
    pub queue: String,
    /// Messages it has dealt with since the opening.
    pub done: u64,
    /// Messages that are ready in the queue now; those that are still to be sent back.
    pub ready: u64,
}

impl From<Progress> for WorkerReport {
    fn from(worker: Progress) -> Self {
        Self {
            id: worker.id.0,
            kind: worker.kind.word(),
            namespace: worker.namespace.to_string(),
            queue: worker.queue.to_string(),
            done: worker.done,
            ready: worker.ready,
        }
    }
}

/// Starts what waits for a disk on a thread of the runtime that may, and waits for its end. A panic
/// there goes on here.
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
