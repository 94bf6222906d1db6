//! The thread that reads message bodies and queue pages from the WAL's files, so that network
//! threads and holders of the shard's lock never block on the disk.
//!
//! A session is on the work list at most once. Each turn reads at most [`RUN_MAX`] bodies or about
//! 1 MiB for it. A queue requests one page at a time.

use crate::delivery::outbox::Outbox;
use crate::log::codec;
use crate::log::snapshot::{fetch, state_lane};
use crate::shard::Shard;
use crate::stats::Stats;
use courant_engine::Delivery;
use courant_storage::{Batch, FrameMeta, LaneId, OpenBatch, ReadError, Seq, Store};
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const RUN_MAX: usize = 256;
/// The number of attempts after an I/O error, which may be temporary, and the pause between them.
const TRIES: u32 = 3;
const TRY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
struct List {
    outboxes: VecDeque<Arc<Outbox>>,
    pages: VecDeque<u64>,
    /// Pages that could not be read; they are asked for again later.
    missed: Vec<u64>,
    is_closed: bool,
}

enum Work {
    Page(u64),
    Bodies(Arc<Outbox>),
    /// An outbox whose reads are abandoned because the reader has stopped.
    Abandon(Arc<Outbox>),
}

/// The work list of the reader thread.
#[derive(Default)]
pub(crate) struct Reader {
    list: Mutex<List>,
    changed: Condvar,
}

impl Reader {
    fn list(&self) -> MutexGuard<'_, List> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a session to the list, or returns false if the reader has stopped. The caller must not
    /// add it twice.
    pub(crate) fn want(&self, outbox: &Arc<Outbox>) -> bool {
        let mut list = self.list();
        if !list.is_closed {
            list.outboxes.push_back(Arc::clone(outbox));
            self.changed.notify_one();
        }
        !list.is_closed
    }

    /// Requests a page of a long queue. May be called with the shard's lock held.
    pub(crate) fn want_page(&self, page: u64) {
        let mut list = self.list();
        if !list.is_closed && !list.pages.contains(&page) {
            list.pages.push_back(page);
            self.changed.notify_one();
        }
    }

    /// Takes the pages that could not be read.
    pub(crate) fn take_missed(&self) -> Vec<u64> {
        std::mem::take(&mut self.list().missed)
    }

    /// Ends the thread.
    pub(crate) fn close(&self) {
        let mut list = self.list();
        list.is_closed = true;
        self.changed.notify_all();
    }

    fn next(&self) -> Option<Work> {
        let mut list = self.list();
        loop {
            if list.is_closed {
                return list.outboxes.pop_front().map(Work::Abandon);
            }
            // Pages have priority, because whole queues wait for them.
            if let Some(page) = list.pages.pop_front() {
                return Some(Work::Page(page));
            }
            if let Some(outbox) = list.outboxes.pop_front() {
                return Some(Work::Bodies(outbox));
            }
            list = self.changed.wait(list).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Reads until [`Self::close`] is called.
    pub(crate) fn run(&self, shard: &Shard) {
        let mut wanted = Vec::new();
        while let Some(work) = self.next() {
            match work {
                Work::Page(page) => self.load(shard, page),
                Work::Abandon(outbox) => outbox.abandon(),
                Work::Bodies(outbox) => {
                    outbox.wanted(RUN_MAX, &mut wanted);
                    let (bodies, failed) = read(&*shard.store, shard.number, &wanted);
                    let again = if shard.stop_if_database_lost(&failed).is_ok() {
                        shard.trace_deliveries((&outbox.client, None), &bodies, &wanted);
                        outbox.supply(&bodies, wanted.len())
                    } else {
                        outbox.abandon();
                        false
                    };
                    shard.unreadable(outbox.session(), &failed);
                    if again && !self.want(&outbox) {
                        outbox.abandon();
                    }
                }
            }
        }
    }

    /// Reads a page and passes it to the engine. A corrupt page is rebuilt.
    fn load(&self, shard: &Shard, page: u64) {
        match Self::bring(shard, page) {
            Ok(()) => Stats::add(&shard.stats.pages_loaded, 1),
            Err(error) => {
                tracing::error!(
                    page,
                    %error,
                    "cannot read a queue page, so deliveries from that queue are stalled"
                );
                self.list().missed.push(page);
            }
        }
        shard.loaded.notify_waiters();
        shard.ticks.wake();
    }

    fn bring(shard: &Shard, page: u64) -> Result<(), ReadError> {
        let mut bytes = Vec::new();
        let lane = state_lane(shard.number);
        let why = match patiently(|| fetch(&*shard.store, lane, page, &mut bytes)) {
            Ok(()) => {
                let installed = shard
                    .update(|state| state.engine.install_page(page, &bytes, &mut state.effects));
                let Ok(installed) = installed else { return Ok(()) };
                match installed {
                    Ok(()) => return Ok(()),
                    Err(error) => error.to_string(),
                }
            }
            Err(error @ ReadError::Io { .. }) => return Err(error),
            Err(error) => error.to_string(),
        };
        let cold = shard.lock().engine.cold(page);
        cold.map_or(Ok(()), |cold| patiently(|| shard.rebuild(&cold, &why).map(drop)))
    }
}

/// Retries a read after I/O errors.
fn patiently(mut read: impl FnMut() -> Result<(), ReadError>) -> Result<(), ReadError> {
    let mut tried = 1;
    loop {
        match read() {
            Err(ReadError::Io { .. }) if tried < TRIES => std::thread::sleep(TRY_PAUSE),
            done => return done,
        }
        tried += 1;
    }
}

/// Deliveries of one message that could not be read, and why.
pub(crate) type Failed = (Vec<Delivery>, ReadError);

/// Reads each body once into a new batch. Unreadable bodies are omitted, and their deliveries are
/// returned with the error, so corrupt data is never delivered.
pub(crate) fn read(
    store: &dyn Store,
    shard: u16,
    wanted: &[Delivery],
) -> (Arc<Batch>, Vec<Failed>) {
    let mut batch = OpenBatch::new();
    let mut failed = Vec::new();
    let mut body = Vec::new();
    let mut sorted = wanted.to_vec();
    sorted.sort_unstable_by_key(|delivery| delivery.seq);
    for same in sorted.chunk_by(|one, other| one.seq == other.seq) {
        let Some(Delivery { seq, .. }) = same.first().copied() else { continue };
        let lane = LaneId(shard);
        body.clear();
        match patiently(|| fetch(store, lane, seq, &mut body)) {
            Ok(()) => {
                let (kind, version) = (codec::PUBLISHED, codec::VERSION);
                let meta =
                    FrameMeta { kind, version, critical: true, lane, seq: Seq(seq), term: 0 };
                batch.push(meta, &[], &[&body]);
            }
            Err(error) => failed.push((same.to_vec(), error)),
        }
    }
    (batch.seal(), failed)
}
