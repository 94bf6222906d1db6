//! [`TableStore`], the [`Store`] that keeps its frames in a database.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

use crate::batch::{Batch, OpenBatch};
use crate::clock_file::ClockReading;
use crate::error::{
    AppendError, CloseError, KeepError, OpenError, Poison, ReadError, ScanError, StartError,
};
use crate::frame::{Frame, LaneId, Offset, Seq, raise};
use crate::limits::SYNC_DELAY_MS;
use crate::pipeline::{Pipeline, PipelineOptions};
use crate::store::{Listener, Living, Purpose, Reclaimed, Store, Ticket, Urgency, Usage};
use crate::tables::catalog::Catalog;
use crate::tables::claim::{Waiting, check_version, claim, failed, new_owner_id};
use crate::tables::contract::Tables;
use crate::tables::link::Link;
use crate::tables::reader::Reader;
use crate::tables::state::State;
use crate::tables::writer::Writer;
use crate::tables::{TableOptions, reclaim};
use crate::wal::Recovered;

/// The idle time after which the state records the end of the active segment.
const SEAL_DELAY: Duration = Duration::from_secs(1);

/// A write-ahead log in a database, which it owns from [`TableStore::open`] until it is closed or
/// dropped.
pub struct TableStore {
    catalog: Arc<Catalog>,
    reader: Reader,
    pipeline: Arc<Pipeline>,
    /// Whether [`Store::start`] may still be called.
    is_startable: Mutex<bool>,
    /// The thread that renews the lease, or `None` once the store is closed. The lock is held
    /// during compaction, so that closing waits for it.
    renewer: Mutex<Option<JoinHandle<()>>>,
}

impl TableStore {
    /// Becomes the owner of a database, and reads its list of segments.
    ///
    /// `observer` is called several times a second while the store waits, and can cancel the wait.
    /// Of the report, only [`Recovered::clean`] is set.
    pub fn open(
        tables: Arc<dyn Tables>,
        options: TableOptions,
        observer: &mut dyn FnMut(Waiting<'_>) -> ControlFlow<()>,
    ) -> Result<(TableStore, Recovered), OpenError> {
        let (store, state) = TableStore::acquire(tables, options, observer)?;
        if state.is_incomplete {
            return Err(failed(
                "the database contains an incomplete copy. Run the `courant copy` command again",
            ));
        }
        let recovered = Recovered { clean: !state.is_running, ..Recovered::default() };
        store.catalog.load(state)?;
        Ok((store, recovered))
    }

    /// Opens an empty database as the target of a copy, and discards any incomplete copy in it.
    /// [`TableStore::open`] rejects the database until [`TableStore::finish_copy`] has succeeded.
    pub fn open_for_copy(
        tables: Arc<dyn Tables>,
        options: TableOptions,
        observer: &mut dyn FnMut(Waiting<'_>) -> ControlFlow<()>,
    ) -> Result<TableStore, OpenError> {
        let (store, mut state) = TableStore::acquire(tables, options, observer)?;
        if !state.is_incomplete && !state.segments.is_empty() {
            return Err(failed(
                "the database is not empty: it already contains a Courant store. Choose another \
                 database",
            ));
        }
        let segments = std::mem::take(&mut state.segments);
        state.garbage.extend(segments.iter().map(|entry| entry.id));
        let state = State { is_incomplete: true, origins: Vec::new(), clock: None, ..state };
        let catalog = &store.catalog;
        catalog.change(|stored| *stored = state).map_err(|cause| failed(cause.to_string()))?;
        reclaim::sweep(catalog).map_err(|error| failed(error.to_string()))?;
        Ok(store)
    }

    /// Commits what is in flight, marks the copy as complete, and closes the store. `is_clean` is
    /// whether the source was closed cleanly.
    pub fn finish_copy(&self, is_clean: bool) -> Result<(), CloseError> {
        self.pipeline.close()?;
        let finished = self.catalog.change(|state| {
            state.is_incomplete = false;
            state.is_running = !is_clean;
        });
        finished.map_err(CloseError::Poisoned)?;
        self.close()
    }

    /// Shows every frame that is stored, with its verified body, in append order.
    pub fn export(
        &self,
        visit: &mut dyn FnMut(Frame<'_>) -> ControlFlow<()>,
    ) -> Result<(), ScanError> {
        self.reader.export(visit)
    }

    /// Returns the storage format that is needed to read the frames.
    pub fn version(&self) -> u32 {
        self.catalog.state.lock().version
    }

    /// Takes the lease and starts to renew it. Dropping the store releases it again.
    fn acquire(
        tables: Arc<dyn Tables>,
        options: TableOptions,
        observer: &mut dyn FnMut(Waiting<'_>) -> ControlFlow<()>,
    ) -> Result<(TableStore, State), OpenError> {
        let id = new_owner_id();
        let owner = claim(&*tables, id, &options, observer)?;
        let pipeline = Arc::new(Pipeline::unbounded(PipelineOptions {
            in_flight_bytes_max: options.in_flight_bytes_max,
            cache_bytes_max: options.cache_bytes_max,
            // A write is also a sync, so it can wait as long as a sync does on a disk.
            write_delay: Duration::from_millis(SYNC_DELAY_MS),
            sync_delay: Duration::ZERO,
            seal_delay: SEAL_DELAY,
        }));
        let catalog = Arc::new(Catalog::new(Link::new(tables, options, id, owner.epoch)));
        let (renewed, stopped) = (Arc::clone(&catalog), Arc::clone(&pipeline));
        let renewer = Builder::new().name("courant-lease".into()).spawn(move || {
            if let Err(cause) = renewed.link.renew_until_closed() {
                stopped.fail(&cause);
            }
        });
        let renewer = renewer.map_err(|error| failed(format!("cannot start a thread: {error}")))?;
        let store = TableStore {
            reader: Reader::new(Arc::clone(&catalog)),
            catalog,
            pipeline,
            is_startable: Mutex::new(true),
            renewer: Mutex::new(Some(renewer)),
        };
        check_version(&owner)?;
        let (generation, state) = State::decode(owner.version, &owner.state).ok_or_else(|| {
            failed(
                "the state in the table courant_owner is corrupt. Restore the database from a dump",
            )
        })?;
        store.catalog.link.resume(generation);
        Ok((store, state))
    }

    /// Runs a step of compaction unless the store is closed.
    fn compact<T>(&self, step: impl FnOnce() -> Result<T, KeepError>) -> Result<T, KeepError> {
        let renewer = self.renewer.lock();
        if renewer.is_none() {
            return Err(KeepError::Closed);
        }
        step()
    }
}

impl Store for TableStore {
    fn append(
        &self,
        urgency: Urgency,
        purpose: Purpose,
        fill: &mut dyn FnMut(&mut OpenBatch),
    ) -> Result<Ticket, AppendError> {
        self.pipeline.append(urgency, purpose, fill)
    }

    fn committed(&self) -> Ticket {
        self.pipeline.committed()
    }

    fn in_flight_bytes(&self) -> usize {
        self.pipeline.in_flight_bytes()
    }

    fn cache_bytes(&self) -> usize {
        self.pipeline.cache_bytes()
    }

    fn free_cache(&self) {
        self.pipeline.free_cache();
    }

    fn cached(&self, lane: LaneId, seq: Seq) -> Option<(Arc<Batch>, Offset)> {
        // The caller then uses `read`, which waits for the lease.
        if self.catalog.link.is_stale() { None } else { self.pipeline.cached(lane, seq) }
    }

    fn read(&self, lane: LaneId, seq: Seq, into: &mut Vec<u8>) -> Result<(), ReadError> {
        self.reader.read(lane, seq, into)
    }

    fn heads(
        &self,
        lane: LaneId,
        seqs: (Seq, Seq),
        visit: &mut dyn FnMut(Frame<'_>),
    ) -> Result<(), ReadError> {
        self.reader.heads(lane, seqs, visit)
    }

    fn scan(&self, visit: &mut dyn FnMut(Frame<'_>) -> ControlFlow<()>) -> Result<(), ScanError> {
        self.reader.scan(visit)
    }

    fn start(&self, listener: Arc<dyn Listener>) -> Result<(), StartError> {
        let mut is_startable = self.is_startable.lock();
        if !std::mem::take(&mut *is_startable) {
            return Err(StartError::Started);
        }
        let writer = Writer::begin(Arc::clone(&self.catalog)).map_err(StartError::Poisoned)?;
        self.pipeline.start(writer, listener)
    }

    fn close(&self) -> Result<(), CloseError> {
        let link = &self.catalog.link;
        link.begin_close();
        *self.is_startable.lock() = false;
        self.look_for_loss();
        let closed = self.pipeline.close();
        let mut renewer = self.renewer.lock();
        if let Some(thread) = renewer.take() {
            link.stop_renewing();
            let _ = thread.join();
            link.release();
        }
        closed
    }

    fn begin_close(&self) {
        self.catalog.link.begin_close();
    }

    fn abandon(&self) {
        self.pipeline.fail(&Poison::Panicked);
    }

    fn origins(&self) -> Vec<(LaneId, Seq)> {
        self.catalog.state.lock().origins.clone()
    }

    fn raise_origins(&self, origins: &[(LaneId, Seq)]) -> Result<(), KeepError> {
        let raise_all = |state: &mut State| {
            for &(lane, origin) in origins {
                raise(&mut state.origins, lane, origin);
            }
        };
        self.compact(|| self.catalog.change(raise_all).map_err(KeepError::Poisoned))
    }

    fn reclaim(&self, living: &mut Living<'_>) -> Result<Reclaimed, KeepError> {
        self.compact(|| reclaim::reclaim(&self.catalog, living))
    }

    fn usage(&self) -> Usage {
        let segments = self.catalog.segments.read();
        Usage {
            files: segments.all.len() as u64,
            disk_bytes: segments.bytes,
            appended_bytes: self.pipeline.committed_bytes(),
            segment_bytes: self.catalog.segment_bytes(&segments),
            ..Usage::default()
        }
    }

    fn look_for_loss(&self) {
        self.catalog.link.check_lease();
        if let Some(cause) = self.catalog.link.failure() {
            self.pipeline.fail(&cause);
        }
    }

    fn database(&self) -> Option<&str> {
        Some(&self.catalog.link.name)
    }

    fn problem(&self) -> Option<String> {
        self.catalog.link.problem()
    }

    fn has_lost_database(&self) -> bool {
        self.catalog.link.failure().is_some()
    }

    fn clock(&self) -> Option<ClockReading> {
        self.catalog.state.lock().clock
    }

    fn keep_clock(&self, reading: &ClockReading) -> Result<(), KeepError> {
        let keep = |state: &mut State| state.clock = Some(*reading);
        self.compact(|| self.catalog.change(keep).map_err(KeepError::Poisoned))
    }
}

impl Drop for TableStore {
    fn drop(&mut self) {
        let _ = self.close();
    }
}
