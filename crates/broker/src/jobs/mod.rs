//! Background work. One [`Jobs`] value starts all of it and stops all of it.
//!
//! | Thread | Work |
//! | --- | --- |
//! | `courant-reader` | Reads bodies and pages from disk (`shard/reader.rs`) |
//! | `courant-upkeep` | Writes snapshots, reclaims space and scrubs (`compaction.rs`) |
//! | `courant-alarms` | Checks memory and disk space (`alarm_watch.rs`) |
//! | `courant-folder` | Checks that the store is still there, and retries failed reads |
//! | `courant-sampler` | Samples all queues for the dashboard (`sample/`) |
//! | `courant-ticks` | Checks deadlines and purges queues (`ticks.rs`) |
//! | `courant-mover` | Moves dead letters (`mover.rs`), also to other shards (`sharding/`) |
//! | `courant-schedules` | Publishes scheduled messages (`schedule/`, through [`Jobs::spawn`]) |

pub(crate) mod alarm_watch;
pub(crate) mod compaction;
pub(crate) mod forward;
pub(crate) mod history;
pub(crate) mod mover;
pub(crate) mod redrive;
pub(crate) mod report;
pub(crate) mod sample;
pub(crate) mod sharding;
pub(crate) mod shutdown;
mod ticks;
pub(crate) mod waiting;

use crate::log::recovery::Replayed;
use crate::memory::budget::Budget;
use crate::options::Options;
use crate::platform::threads::{self, JoinHandle, Thread};
use crate::shard::Shard;
use alarm_watch::Watch;
use compaction::Upkeep;
use courant_engine::Route;
use parking_lot::Mutex;
use redrive::{Deaths, Redrives};
use sample::{Sampler, Samples};
use shutdown::Shutdown;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The interval between checks that the data directory still exists.
const DIRECTORY_CHECK: Duration = Duration::from_millis(250);

/// The background jobs of one shard.
///
/// The broker and every session hold a reference. Dropping the last one stops the jobs without
/// waiting for them, and the write-ahead log is closed once they have all ended.
pub(crate) struct Jobs {
    shard: Arc<Shard>,
    shutdown: Arc<Shutdown>,
    /// Every thread except the reader, which joins these before it closes the log.
    threads: Arc<Mutex<Vec<JoinHandle<()>>>>,
    reader: Mutex<Option<JoinHandle<()>>>,
    pub(crate) compaction: Arc<Mutex<Upkeep>>,
    pub(crate) alarms: Arc<Mutex<Watch>>,
    pub(crate) sampler: Arc<Mutex<Sampler>>,
    /// The results of the sampler.
    pub(crate) samples: Arc<Samples>,
    pub(crate) redrives: Redrives,
    pub(crate) deaths: Deaths,
    /// For each queue of receipts, the token of the outbox relay that may write to it and the route
    /// to it. Only a cluster with several shards uses this.
    pub(crate) relays: tokio::sync::Mutex<HashMap<String, (u64, Route)>>,
}

impl Jobs {
    /// Starts the jobs of a shard that has been recovered.
    pub(crate) fn start(
        shard: &Arc<Shard>,
        budget: &Arc<Budget>,
        replayed: &Replayed,
        options: &Options,
    ) -> io::Result<Arc<Self>> {
        let shutdown = Arc::<Shutdown>::default();
        let samples = Arc::<Samples>::default();
        let compaction = Upkeep::new(Arc::clone(shard), Arc::clone(&shutdown), options, replayed);
        let sampler = Sampler::new(Arc::clone(shard), Arc::clone(&samples));
        // If a thread cannot be started, dropping this value stops the earlier ones.
        let jobs = Arc::new(Self {
            shard: Arc::clone(shard),
            shutdown,
            threads: Arc::default(),
            reader: Mutex::default(),
            compaction: Arc::new(Mutex::new(compaction)),
            alarms: Arc::new(Mutex::new(Watch::new(Arc::clone(shard), Arc::clone(budget)))),
            sampler: Arc::new(Mutex::new(sampler)),
            samples,
            redrives: Redrives::default(),
            deaths: Deaths::default(),
            relays: tokio::sync::Mutex::default(),
        });
        jobs.start_reader()?;
        let compaction = Arc::clone(&jobs.compaction);
        jobs.repeat("courant-upkeep", compaction::PASS, move |_| compaction.lock().pass())?;
        let alarms = Arc::clone(&jobs.alarms);
        alarms.lock().look();
        jobs.repeat("courant-alarms", alarm_watch::LOOK, move |_| alarms.lock().look())?;
        let mut is_down = false;
        jobs.repeat("courant-folder", DIRECTORY_CHECK, move |shard| {
            shard.reader.retry();
            check_store(shard, &mut is_down);
        })?;
        let sampler = Arc::clone(&jobs.sampler);
        jobs.spawn("courant-sampler", move |_, shutdown| {
            sampler.lock().round();
            while !shutdown.wait(sample::PAUSE) {
                sampler.lock().round();
            }
        })?;
        shard.ticks.register(jobs.spawn("courant-ticks", ticks::run)?);
        shard.mover.register(jobs.spawn("courant-mover", mover::run)?);
        Ok(jobs)
    }

    fn start_reader(&self) -> io::Result<()> {
        let (shard, others) = (Arc::clone(&self.shard), Arc::clone(&self.threads));
        let reader = threads::spawn("courant-reader", move || {
            shard.reader.run(&shard);
            let others = std::mem::take(&mut *others.lock());
            for thread in others {
                let _ = thread.join();
            }
            // The log's own thread cannot do this, because closing waits for that thread.
            let _ = shard.store.close();
        })?;
        *self.reader.lock() = Some(reader);
        Ok(())
    }

    /// Starts a job on its own thread. The job must return soon after the shutdown is requested.
    pub(crate) fn spawn(
        &self,
        name: &str,
        job: impl FnOnce(&Shard, &Shutdown) + Send + 'static,
    ) -> io::Result<Thread> {
        let (shard, shutdown) = (Arc::clone(&self.shard), Arc::clone(&self.shutdown));
        let handle = threads::spawn(name, move || job(&shard, &shutdown))?;
        let thread = handle.thread().clone();
        self.threads.lock().push(handle);
        Ok(thread)
    }

    /// Starts a job that runs after every `pause`.
    fn repeat(
        &self,
        name: &str,
        pause: Duration,
        mut job: impl FnMut(&Shard) + Send + 'static,
    ) -> io::Result<Thread> {
        self.spawn(name, move |shard, shutdown| {
            while !shutdown.wait(pause) {
                job(shard);
            }
        })
    }

    /// Stops all jobs and waits until they have ended. Blocks the calling thread.
    pub(crate) fn stop(&self) {
        self.request_stop();
        let reader = self.reader.lock().take();
        if let Some(reader) = reader {
            let _ = reader.join();
        }
    }

    fn request_stop(&self) {
        self.shutdown.request();
        self.shard.store.begin_close();
        for handle in self.threads.lock().iter() {
            handle.thread().unpark();
        }
        self.shard.reader.close();
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        self.request_stop();
    }
}

/// Stops the broker if its store is lost, and logs the start and the end of a database outage.
fn check_store(shard: &Shard, is_down: &mut bool) {
    shard.store.look_for_loss();
    if shard.is_poisoned.load(std::sync::atomic::Ordering::Acquire) {
        return;
    }
    let problem = shard.store.problem();
    match (std::mem::replace(is_down, problem.is_some()), problem) {
        (false, Some(cause)) => {
            tracing::warn!(cause, "cannot use the database, so no messages are confirmed");
        }
        (true, None) => tracing::info!("the database is available again"),
        _ => {}
    }
}
