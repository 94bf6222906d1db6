//! The owner's access to its database: renewal of the lease, retries, and fencing.
//!
//! Invariants:
//! - After a write with an unknown result, the epoch is incremented before anything else is
//!   written or concluded. The earlier write has then either happened or never will.
//! - After a lost connection, the store continues only if the database still has its last write.
//! - A failure is permanent: no call reaches the database afterward, except to release it.
//! - While the lease may have expired, no body is served, so deliveries stop at about the time
//!   when a standby can take over.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::error::Poison;
use crate::tables::TableOptions;
use crate::tables::contract::{Row, Tables, TablesError};
use crate::tables::state::State;

const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// How long a failed call is retried while the store is closing.
const CLOSING_OUTAGE_MAX: Duration = Duration::from_secs(2);
/// An outage is reported once it has lasted this long. A reconnect is not an outage.
const REPORTED_AFTER: Duration = Duration::from_millis(500);
/// The database counts as unresponsive after this many missed renewals.
const MISSED_RENEWALS_MAX: u32 = 3;
const NOTHING_LOST: &str = "Messages that were confirmed as durable are safe";

/// The calls whose outages are tracked together.
#[derive(Debug, Clone, Copy)]
enum Group {
    Lease,
    Write,
    Read,
}

/// The columns that a read fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Columns {
    Heads,
    All,
}

/// What this store has written. Its lock is held during each write.
#[derive(Debug, Default)]
struct Written {
    epoch: u64,
    /// The generation of the last state that was certainly stored, and of the last attempt.
    generation: u64,
    attempted: u64,
    /// The segment and the number of the last row, if it was committed after that state.
    last_row: Option<(u32, u32)>,
}

#[derive(smart_default::SmartDefault)]
struct Health {
    /// When the last successful renewal was sent.
    #[default(Instant::now())]
    renewed: Instant,
    /// The start and the latest cause of each group's outage.
    outages: [Option<(Instant, String)>; 3],
    failure: Option<Poison>,
    is_closing: bool,
    is_closed: bool,
}

pub(super) struct Link {
    pub(super) tables: Arc<dyn Tables>,
    pub(super) name: String,
    pub(super) options: TableOptions,
    id: u64,
    written: Mutex<Written>,
    /// Whether a call has failed since the epoch was last incremented.
    is_suspect: AtomicBool,
    /// Whether the lease may have expired.
    is_stale: AtomicBool,
    health: Mutex<Health>,
    changed: Condvar,
}

impl Link {
    pub(super) fn new(tables: Arc<dyn Tables>, options: TableOptions, id: u64, epoch: u64) -> Link {
        Link {
            name: tables.name(),
            tables,
            options,
            id,
            written: Mutex::new(Written { epoch, ..Written::default() }),
            is_suspect: AtomicBool::new(false),
            is_stale: AtomicBool::new(false),
            health: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    /// Sets the generation of the state that was found at startup.
    pub(super) fn resume(&self, generation: u64) {
        let mut written = self.written.lock();
        (written.generation, written.attempted) = (generation, generation);
    }

    /// Commits rows exactly once.
    pub(super) fn commit(&self, segment: u32, rows: &[Row]) -> Result<(), Poison> {
        let Some(last) = rows.last().map(|row| row.number) else { return Ok(()) };
        let mut was_sent = false;
        self.write(|written| {
            if !(std::mem::replace(&mut was_sent, true) && self.has_row(segment, last)?) {
                self.tables.commit(written.epoch, segment, rows)?;
            }
            written.last_row = Some((segment, last));
            Ok(())
        })
    }

    /// Stores the state.
    pub(super) fn keep(&self, state: &State) -> Result<(), Poison> {
        self.write(|written| {
            written.attempted += 1;
            self.tables.keep(written.epoch, state.version, &state.encode(written.attempted))?;
            (written.generation, written.last_row) = (written.attempted, None);
            Ok(())
        })
    }

    /// Creates a segment that the state already lists.
    pub(super) fn create(&self, segment: u32) -> Result<(), Poison> {
        self.write(|_| self.tables.create(segment))
    }

    /// Tries once to remove a segment that the state lists as garbage.
    pub(super) fn remove(&self, segment: u32) -> Result<(), TablesError> {
        self.written.lock().last_row.take_if(|(of, _)| *of == segment);
        self.tables.remove(segment)
    }

    /// Fetches rows. An error that is not an outage fails only this read.
    pub(super) fn fetch(
        &self,
        segment: u32,
        numbers: &RangeInclusive<u32>,
        columns: Columns,
    ) -> Result<Vec<Row>, String> {
        let fetched = self.retry(Group::Read, || {
            let rows = match columns {
                Columns::Heads => self.tables.heads(segment, numbers.clone()),
                Columns::All => self.tables.read(segment, numbers.clone()),
            };
            match rows {
                Err(error @ TablesError::Unavailable(_)) => Err(error),
                rows => Ok(rows.map_err(|error| error.to_string())),
            }
        });
        fetched.map_err(|cause| cause.to_string())?
    }

    /// Fails unless this store still owns the database, and the database has its last write.
    pub(super) fn verify(&self) -> Result<(), Poison> {
        self.is_suspect.store(true, Ordering::Release);
        self.write(|_| Ok(()))
    }

    fn has_row(&self, segment: u32, number: u32) -> Result<bool, TablesError> {
        Ok(!self.tables.heads(segment, number..=number)?.is_empty())
    }

    fn write(
        &self,
        mut call: impl FnMut(&mut Written) -> Result<(), TablesError>,
    ) -> Result<(), Poison> {
        let mut written = self.written.lock();
        self.retry(Group::Write, || {
            if self.is_suspect.swap(false, Ordering::AcqRel) {
                self.retake(&mut written)?;
            }
            // A delayed `take` of this store also changes the epoch. The next `take` finds out.
            call(&mut written).map_err(|error| match error {
                TablesError::Fenced => TablesError::Unavailable("the epoch has changed".to_owned()),
                other => other,
            })
        })
    }

    /// Increments the epoch, and verifies that the database has not gone back in time.
    fn retake(&self, written: &mut Written) -> Result<(), TablesError> {
        let owner = self.tables.take(self.id, None)?;
        written.epoch = owner.epoch;
        let stored = State::decode(owner.version, &owner.state).map(|(generation, _)| generation);
        let has_last_row = match written.last_row {
            Some((segment, number)) => self.has_row(segment, number)?,
            None => true,
        };
        if has_last_row && stored >= Some(written.generation) {
            return Ok(());
        }
        Err(TablesError::Failed(
            "it has lost committed data, for example in a failover to an asynchronous replica or \
             a restore. Restart the broker to continue with the data that remains"
                .to_owned(),
        ))
    }

    /// Repeats a call until it succeeds, fails for good, or the outage has lasted too long. The
    /// outage starts with the first call that fails. That call is always repeated, because its
    /// timeout may have concerned only one connection.
    fn retry<T>(
        &self,
        group: Group,
        mut call: impl FnMut() -> Result<T, TablesError>,
    ) -> Result<T, Poison> {
        let (mut since, mut pause) = (None::<Instant>, PAUSE_MIN);
        loop {
            self.failure().map_or(Ok(()), Err)?;
            let sent = Instant::now();
            let why = match call() {
                Ok(done) => {
                    if since.is_some() {
                        self.health.lock().set_outage(group, None);
                    }
                    return Ok(done);
                }
                Err(TablesError::Unavailable(why)) => why,
                Err(TablesError::Fenced) => {
                    let how =
                        if self.options.standby { "" } else { " with storage.standby = true" };
                    return Err(self.fail(&format!(
                        "another broker has taken it over. {NOTHING_LOST}. To let this broker wait \
                         for its turn, restart it{how}"
                    )));
                }
                Err(TablesError::Failed(why)) => return Err(self.fail(&why)),
            };
            self.is_suspect.store(true, Ordering::Release);
            let (max, lasted) = (self.options.outage_max, since.map(|since| since.elapsed()));
            if lasted >= Some(max) {
                return Err(self.fail(&format!(
                    "it was unavailable for longer than storage.outage_max ({max:?}): {why}. \
                     {NOTHING_LOST}"
                )));
            }
            if lasted >= Some(CLOSING_OUTAGE_MAX) && self.is_closing() {
                return Err(self.fail(&format!("it was unavailable during the shutdown: {why}")));
            }
            let mut health = self.health.lock();
            health.set_outage(group, Some((*since.get_or_insert(sent), why)));
            self.changed.wait_for(&mut health, pause);
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    /// Stops the store, and returns the first cause.
    fn fail(&self, reason: &str) -> Poison {
        let cause = Poison::Database { name: self.name.as_str().into(), reason: reason.into() };
        let cause = self.health.lock().failure.get_or_insert(cause).clone();
        self.changed.notify_all();
        cause
    }

    pub(super) fn failure(&self) -> Option<Poison> {
        self.health.lock().failure.clone()
    }

    /// Renews the lease until the store is closed or fails.
    pub(super) fn renew_until_closed(&self) -> Result<(), Poison> {
        loop {
            let is_open = |health: &mut Health| !health.is_closed && health.failure.is_none();
            let mut health = self.health.lock();
            self.changed.wait_while_for(&mut health, is_open, self.options.renewal());
            if health.is_closed {
                return Ok(());
            }
            drop(health);
            self.retry(Group::Lease, || {
                self.check_lease();
                let sent = Instant::now();
                self.tables.renew(self.id)?;
                self.health.lock().renewed = sent;
                Ok(())
            })?;
            self.check_lease();
        }
    }

    /// Notes whether the lease may have expired.
    pub(super) fn check_lease(&self) {
        let health = self.health.lock();
        let is_stale = health.renewed.elapsed() >= self.options.lease;
        if self.is_stale.swap(is_stale, Ordering::AcqRel) && !is_stale {
            self.changed.notify_all();
        }
    }

    /// Returns the result of the last [`Link::check_lease`].
    pub(super) fn is_stale(&self) -> bool {
        self.is_stale.load(Ordering::Acquire)
    }

    /// Waits while the lease may have expired.
    pub(super) fn await_lease(&self) -> Result<(), String> {
        if !self.is_stale() {
            return Ok(());
        }
        let waits = |it: &mut Health| self.is_stale() && it.failure.is_none() && !it.is_closing;
        self.changed.wait_while(&mut self.health.lock(), waits);
        if !self.is_stale() {
            return Ok(());
        }
        Err(self.problem().unwrap_or_else(|| "the lease has expired".to_owned()))
    }

    /// Describes the failure or the current outage.
    pub(super) fn problem(&self) -> Option<String> {
        let (health, name) = (self.health.lock(), &self.name);
        if let Some(cause) = &health.failure {
            return Some(cause.to_string());
        }
        let mut outages = health.outages.iter().flatten();
        if let Some((since, why)) = outages.find(|(since, _)| since.elapsed() >= REPORTED_AFTER) {
            let seconds = since.elapsed().as_secs().max(1);
            return Some(format!(
                "the database {name} has been unavailable for {seconds} s: {why}"
            ));
        }
        let silence = health.renewed.elapsed();
        let is_silent = silence > self.options.renewal() * (MISSED_RENEWALS_MAX + 1);
        (is_silent && !health.is_closed)
            .then(|| format!("the database {name} has not responded for {} s", silence.as_secs()))
    }

    /// Shortens the retries, because the store is about to be closed.
    pub(super) fn begin_close(&self) {
        self.health.lock().is_closing = true;
        self.changed.notify_all();
    }

    pub(super) fn is_closing(&self) -> bool {
        self.health.lock().is_closing
    }

    /// Ends [`Link::renew_until_closed`].
    pub(super) fn stop_renewing(&self) {
        self.health.lock().is_closed = true;
        self.changed.notify_all();
    }

    /// Gives up the database. If that fails, the next owner waits for the lease to expire.
    pub(super) fn release(&self) {
        let is_down =
            matches!(self.health.lock().outages.get(Group::Lease as usize), Some(Some(_)));
        // The first attempt may only discover that its connection is gone.
        if !is_down && self.tables.release(self.id).is_err() {
            let _ = self.tables.release(self.id);
        }
    }
}

impl Health {
    fn set_outage(&mut self, group: Group, outage: Option<(Instant, String)>) {
        if let Some(slot) = self.outages.get_mut(group as usize) {
            *slot = outage;
        }
    }
}
