//! An in-memory [`Tables`] with fault injection. Clones share the same database.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::tables::contract::{BLOB_BYTES_MAX, Owner, Row, Tables, TablesError};

/// A violation of the contract, which the suite must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// The commit with this number, counted from 1, succeeds without storing its last row.
    LosesRow(u64),
    /// Commits are accepted with any epoch.
    AcceptsStaleEpoch,
}

/// The moment at which the connection is lost during a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// The write never arrives.
    Before,
    /// The write succeeds, and the response is lost.
    After,
    /// A commit is still in progress, and ends just before the next `take`.
    Running,
    /// A commit is delayed, and arrives just after the next read of heads.
    Late,
}

/// The contents of a database, which tests can save, change and restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// The owner row.
    pub owner: Owner,
    /// The rows of each segment, by number.
    pub segments: BTreeMap<u32, BTreeMap<u32, Row>>,
}

/// The state of the simulated server.
#[derive(Debug, Default)]
pub struct Server {
    /// The data.
    pub contents: Contents,
    /// The injected defect.
    pub defect: Option<Defect>,
    /// The faults of the next calls of `commit` and `keep`. `None` lets a call succeed.
    pub cuts: VecDeque<Option<Cut>>,
    /// Whether a dump prevents the removal of segments.
    pub is_dumping: bool,
    /// The number of calls of `read`.
    pub reads: u64,
    /// The error of every call of `read`.
    pub read_error: Option<TablesError>,
    /// The number of upcoming calls of `read` that reach a replica without any rows.
    pub stale_reads: u32,
    commits: u64,
    pending: Vec<(Cut, u64, u32, Vec<Row>)>,
}

/// A client of an in-memory database.
#[derive(Debug, Clone, Default)]
pub struct MemoryTables {
    server: Arc<Mutex<Server>>,
    /// The error with which all calls of this client fail.
    outage: Arc<Mutex<Option<TablesError>>>,
}

fn lost() -> TablesError {
    TablesError::Unavailable("the connection was lost".to_owned())
}

impl MemoryTables {
    /// Returns another client of the same database, with its own outages.
    #[must_use]
    pub fn client(&self) -> MemoryTables {
        MemoryTables { server: Arc::clone(&self.server), outage: Arc::default() }
    }

    /// Returns the server. All calls wait while the guard exists.
    pub fn server(&self) -> MutexGuard<'_, Server> {
        self.server.lock()
    }

    /// Disconnects this client and its clones from the database, or connects them again.
    pub fn set_down(&self, is_down: bool) {
        *self.outage.lock() = is_down.then(lost);
    }

    fn connect(&self) -> Result<MutexGuard<'_, Server>, TablesError> {
        let outage = self.outage.lock().clone();
        outage.map_or_else(|| Ok(self.server()), Err)
    }
}

impl Server {
    fn commit(&mut self, epoch: u64, segment: u32, rows: &[Row]) -> Result<(), TablesError> {
        if epoch != self.contents.owner.epoch && self.defect != Some(Defect::AcceptsStaleEpoch) {
            return Err(TablesError::Fenced);
        }
        let failed = |why: &str| TablesError::Failed(format!("segment {segment}: {why}"));
        let table = self.contents.segments.get_mut(&segment).ok_or_else(|| failed("no table"))?;
        if rows.iter().any(|row| table.contains_key(&row.number)) {
            return Err(failed("duplicate key"));
        }
        if rows.iter().any(|row| row.heads.len().max(row.bodies.len()) > BLOB_BYTES_MAX) {
            return Err(failed("a blob is too large"));
        }
        self.commits += 1;
        let lost = usize::from(self.defect == Some(Defect::LosesRow(self.commits)));
        table.extend(rows.iter().rev().skip(lost).map(|row| (row.number, row.clone())));
        Ok(())
    }

    /// Completes the commits that were interrupted in this way.
    fn complete(&mut self, cut: Cut) {
        let (due, later) =
            std::mem::take(&mut self.pending).into_iter().partition(|it| it.0 == cut);
        self.pending = later;
        for (_, epoch, segment, rows) in due {
            let _ = self.commit(epoch, segment, &rows);
        }
    }

    fn rows(&self, segment: u32, numbers: RangeInclusive<u32>) -> impl Iterator<Item = &Row> {
        let table = self.contents.segments.get(&segment);
        table.map(|table| table.range(numbers)).into_iter().flatten().map(|(_, row)| row)
    }
}

impl Tables for MemoryTables {
    fn name(&self) -> String {
        "memory".to_owned()
    }

    fn prepare(&self, _: bool) -> Result<(), TablesError> {
        self.connect().map(drop)
    }

    fn owner(&self) -> Result<Owner, TablesError> {
        Ok(self.connect()?.contents.owner.clone())
    }

    fn take(&self, owner: u64, seen: Option<(u64, u64)>) -> Result<Owner, TablesError> {
        let mut server = self.connect()?;
        server.complete(Cut::Running);
        let row = &mut server.contents.owner;
        if row.owner != owner && seen != Some((row.epoch, row.counter)) {
            return Err(TablesError::Fenced);
        }
        row.owner = owner;
        row.epoch += 1;
        Ok(row.clone())
    }

    fn renew(&self, owner: u64) -> Result<(), TablesError> {
        let mut server = self.connect()?;
        if server.contents.owner.owner != owner {
            return Err(TablesError::Fenced);
        }
        server.contents.owner.counter += 1;
        Ok(())
    }

    fn release(&self, owner: u64) -> Result<(), TablesError> {
        let mut server = self.connect()?;
        let row = &mut server.contents.owner;
        if row.owner == owner {
            row.owner = 0;
            row.epoch += 1;
        }
        Ok(())
    }

    fn keep(&self, epoch: u64, version: u32, state: &[u8]) -> Result<(), TablesError> {
        let mut server = self.connect()?;
        let cut = server.cuts.pop_front().flatten();
        let row = &mut server.contents.owner;
        if row.epoch != epoch {
            return Err(TablesError::Fenced);
        }
        if cut != Some(Cut::Before) {
            (row.version, row.state) = (version, state.to_vec());
        }
        cut.map_or(Ok(()), |_| Err(lost()))
    }

    fn create(&self, segment: u32) -> Result<(), TablesError> {
        self.connect()?.contents.segments.entry(segment).or_default();
        Ok(())
    }

    fn commit(&self, epoch: u64, segment: u32, rows: &[Row]) -> Result<(), TablesError> {
        let mut server = self.connect()?;
        match server.cuts.pop_front().flatten() {
            None => return server.commit(epoch, segment, rows),
            Some(Cut::Before) => {}
            Some(Cut::After) => server.commit(epoch, segment, rows)?,
            Some(cut) => server.pending.push((cut, epoch, segment, rows.to_vec())),
        }
        Err(lost())
    }

    fn read(&self, segment: u32, numbers: RangeInclusive<u32>) -> Result<Vec<Row>, TablesError> {
        let mut server = self.connect()?;
        server.reads += 1;
        server.read_error.clone().map_or(Ok(()), Err)?;
        if server.stale_reads > 0 {
            server.stale_reads -= 1;
            return Ok(Vec::new());
        }
        Ok(server.rows(segment, numbers).cloned().collect())
    }

    fn heads(&self, segment: u32, numbers: RangeInclusive<u32>) -> Result<Vec<Row>, TablesError> {
        let mut server = self.connect()?;
        let heads = |row: &Row| Row { heads: row.heads.clone(), bodies: Vec::new(), ..*row };
        let rows = server.rows(segment, numbers).map(heads).collect();
        server.complete(Cut::Late);
        Ok(rows)
    }

    fn remove(&self, segment: u32) -> Result<(), TablesError> {
        let mut server = self.connect()?;
        if server.is_dumping {
            return Err(TablesError::Unavailable("the table is locked".to_owned()));
        }
        server.contents.segments.remove(&segment);
        Ok(())
    }
}
