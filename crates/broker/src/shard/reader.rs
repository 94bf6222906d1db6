//! The thread that reads message bodies and queue pages from the WAL's files, so that network
//! threads and holders of the shard's lock never block on the disk.
//!
//! A session is on the work list at most once. Each turn reads at most [`RUN_MAX`] bodies or about
//! 1 MiB for it. Pages and sessions take turns.
//!
//! After an I/O error, a delivery keeps its position in the outbox, and the read is retried.

use crate::delivery::outbox::Outbox;
use crate::log::codec;
use crate::log::snapshot::{fetch, state_lane};
use crate::platform::threads::Condvar;
use crate::shard::Shard;
use crate::stats::Stats;
use courant_engine::{Delivery, Refusal, SessionId};
use courant_storage::{Batch, FrameMeta, OpenBatch, ReadError, Seq};
use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const RUN_MAX: usize = 256;

#[derive(Default)]
struct List {
    outboxes: VecDeque<Arc<Outbox>>,
    pages: VecDeque<u64>,
    /// The same pages, so that each is listed once.
    listed_pages: HashSet<u64>,
    /// Whether the last work was a page.
    was_page: bool,
    /// The pages and the outboxes that wait for [`Reader::retry`].
    failed_pages: Vec<u64>,
    failed_outboxes: Vec<Arc<Outbox>>,
    is_closed: bool,
    /// Whether the thread waits for work.
    is_awaited: bool,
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
            self.wake(&mut list);
        }
        !list.is_closed
    }

    /// Requests a page of a long queue. May be called with the shard's lock held.
    pub(crate) fn want_page(&self, page: u64) {
        let mut list = self.list();
        if !list.is_closed && list.listed_pages.insert(page) {
            list.pages.push_back(page);
            self.wake(&mut list);
        }
    }

    /// Puts the reads that have failed back on the list.
    pub(crate) fn retry(&self) {
        let list = &mut *self.list();
        if !list.failed_pages.is_empty() || !list.failed_outboxes.is_empty() {
            let failed = list.failed_pages.drain(..);
            list.pages.extend(failed.filter(|page| list.listed_pages.insert(*page)));
            list.outboxes.extend(list.failed_outboxes.drain(..));
            self.wake(list);
        }
    }

    /// A notification is a system call, even if no thread waits for it.
    fn wake(&self, list: &mut List) {
        if std::mem::take(&mut list.is_awaited) {
            self.changed.notify_one();
        }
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
                let failed = list.failed_outboxes.pop();
                return failed.or_else(|| list.outboxes.pop_front()).map(Work::Abandon);
            }
            let is_turn_of_pages = !std::mem::take(&mut list.was_page) || list.outboxes.is_empty();
            if is_turn_of_pages && let Some(page) = list.pages.pop_front() {
                list.listed_pages.remove(&page);
                list.was_page = true;
                return Some(Work::Page(page));
            }
            if let Some(outbox) = list.outboxes.pop_front() {
                return Some(Work::Bodies(outbox));
            }
            list.is_awaited = true;
            let waited = self.changed.wait(&self.list, list, Duration::MAX);
            list = waited.unwrap_or_else(PoisonError::into_inner);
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
                    self.supply(shard, outbox, &wanted);
                }
            }
        }
    }

    /// Reads and sends the next deliveries of an outbox, up to the first one that fails.
    fn supply(&self, shard: &Shard, outbox: Arc<Outbox>, wanted: &[Delivery]) {
        let Some(session) = outbox.session() else { return outbox.abandon() };
        let Ok((bodies, count)) = read(shard, session, wanted) else { return outbox.abandon() };
        let (sent, has_failed) = (&wanted[..count], count < wanted.len());
        shard.trace_deliveries((&outbox.client, None), &bodies, sent);
        // A session that ends returns these messages to their queues.
        let is_open = shard.lock_intact().is_ok_and(|mut state| {
            state.end_reads(session, sent, shard.clock.now_ms());
            state.outbox_of(session).is_some()
        });
        let again = is_open && outbox.supply(&bodies, count);
        let _ = shard.update(|state| {
            if state.unread.get(&session).is_some_and(VecDeque::is_empty) {
                state.unread.remove(&session);
            }
        });
        if !is_open || has_failed && outbox.is_closed() {
            outbox.abandon();
        } else if again && has_failed {
            self.list().failed_outboxes.push(outbox);
        } else if again && !self.want(&outbox) {
            outbox.abandon();
        }
    }

    /// Reads a page and passes it to the engine. A corrupt page is rebuilt.
    fn load(&self, shard: &Shard, page: u64) {
        if shard.watch_read(page, || Self::bring(shard, page)).is_err() {
            // Callers that wait for the page are not woken, so that they time out.
            if shard.lock().engine.cold(page).is_some() {
                return self.list().failed_pages.push(page);
            }
            let _ = shard.update(|state| state.engine.page_missed(page));
        } else {
            Stats::add(&shard.stats.pages_loaded, 1);
        }
        shard.loaded.notify_waiters();
        let (has_work, alarm_ms) = {
            let engine = &shard.lock().engine;
            (engine.has_work(), engine.next_alarm_ms())
        };
        if has_work {
            shard.ticks.wake();
        }
        // Messages that have expired leave before their page can be evicted again.
        if alarm_ms.is_some_and(|at_ms| at_ms <= shard.clock.now_ms()) {
            shard.tick();
        }
    }

    fn bring(shard: &Shard, page: u64) -> Result<(), ReadError> {
        let mut bytes = Vec::new();
        let lane = state_lane(shard.number);
        let why = match fetch(&*shard.store, lane, page, &mut bytes) {
            Ok(()) => {
                let installed = shard.update(|state| {
                    state.engine.make_room(shard.index_budget());
                    state.engine.install_page(page, &bytes, &mut state.effects)
                });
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
        cold.map_or(Ok(()), |cold| shard.rebuild(&cold, &why).map(drop))
    }
}

/// Reads each body once into a new batch, until an I/O error occurs. Also returns how many of the
/// first deliveries are complete. A corrupt message is omitted, and removed from its queues.
///
/// If the store has lost its database for good, this ends all sessions and fails.
pub(crate) fn read(
    shard: &Shard,
    session: SessionId,
    wanted: &[Delivery],
) -> Result<(Arc<Batch>, usize), Refusal> {
    let (mut batch, mut body, lane) = (OpenBatch::new(), Vec::new(), shard.lane());
    let mut seqs: Vec<_> = wanted.iter().map(|delivery| delivery.seq).collect();
    seqs.sort_unstable();
    seqs.dedup();
    for seq in seqs {
        body.clear();
        match shard.watch_read(seq, || fetch(&*shard.store, lane, seq, &mut body)) {
            Ok(()) => {
                let (kind, version) = (codec::PUBLISHED, codec::VERSION);
                let meta =
                    FrameMeta { kind, version, critical: true, lane, seq: Seq(seq), term: 0 };
                batch.push(meta, &[], &[&body]);
            }
            Err(_) if shard.store.has_lost_database() => {
                shard.close_sessions(Refusal::LogPoisoned);
                return Err(Refusal::LogPoisoned);
            }
            Err(ReadError::Io { .. }) if shard.lock().is_withdrawn(session, seq) => {}
            Err(ReadError::Io { .. }) => {
                return Ok((batch.seal(), wanted.iter().take_while(|it| it.seq < seq).count()));
            }
            Err(ReadError::Rotten { file, offset }) => {
                shard.park(seq, &format!("{file}, offset {offset}"));
            }
            Err(ReadError::NotFound) => shard.park(seq, "not in the write-ahead log"),
        }
    }
    Ok((batch.seal(), wanted.len()))
}
