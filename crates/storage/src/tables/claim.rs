//! Acquires a database at startup.
//!
//! A database without an owner is taken at once. Otherwise the store watches the owner's counter.
//! If it stays the same for the length of the lease, the owner is replaced. If it changes, the
//! owner is alive, so a standby keeps watching and any other store fails. No clocks are compared.

use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use crate::error::OpenError;
use crate::tables::TableOptions;
use crate::tables::contract::{Owner, Tables, TablesError};
use crate::wal::FORMAT_VERSION;

/// The number of times that the owner row is read between two renewals.
const POLLS_PER_RENEWAL: u32 = 4;

/// The reason why a store has not been opened yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Waiting<'a> {
    /// The database has an owner that has not shown any sign of life yet.
    Lease,
    /// The owner is alive, and this store is its standby.
    Standby,
    /// The database is unavailable for this reason.
    Outage(&'a str),
}

/// Receives the reason for each pause, and can cancel the wait.
pub(super) type Observer<'a> = dyn FnMut(Waiting<'_>) -> ControlFlow<()> + 'a;

/// Returns a random owner ID that is positive as a signed 64-bit integer.
pub(super) fn new_owner_id() -> u64 {
    (RandomState::new().hash_one(std::process::id()) >> 1).max(1)
}

pub(super) fn failed(reason: impl Into<String>) -> OpenError {
    OpenError::Database { reason: reason.into() }
}

/// Rejects a store that a newer version has written.
pub(super) fn check_version(owner: &Owner) -> Result<(), OpenError> {
    if owner.version <= FORMAT_VERSION {
        return Ok(());
    }
    Err(failed(format!(
        "the database has storage format {}, but this version supports formats up to \
         {FORMAT_VERSION}. Use the newer version of Courant that wrote it, or restore a dump from \
         before the upgrade",
        owner.version
    )))
}

/// What is known about the current owner.
#[derive(Default)]
struct Watch {
    /// Its epoch and its counter.
    seen: Option<(u64, u64)>,
    /// For how long they have not changed while the database was responding.
    silence: Duration,
    is_alive: bool,
}

/// Prepares the database, waits until it is free, and makes `id` its owner.
pub(super) fn claim(
    tables: &dyn Tables,
    id: u64,
    options: &TableOptions,
    observer: &mut Observer<'_>,
) -> Result<Owner, OpenError> {
    let mut pause = |waiting: Waiting<'_>| {
        if observer(waiting).is_break() {
            return Err(failed(match waiting {
                Waiting::Outage(why) => why,
                _ => "the wait for the database was canceled",
            }));
        }
        std::thread::sleep(options.renewal() / POLLS_PER_RENEWAL);
        Ok(())
    };
    let started = Instant::now();
    while let Err(error) = tables.prepare(options.migrate) {
        let may_wait = options.standby || started.elapsed() < options.outage_max;
        match error {
            TablesError::Unavailable(why) if may_wait => pause(Waiting::Outage(&why))?,
            error => return Err(failed(error.to_string())),
        }
    }
    let (mut watch, mut polled, mut outage) = (Watch::default(), Instant::now(), None);
    loop {
        // A pause of this process or of the database is no evidence against the owner.
        let passed = polled.elapsed().min(options.renewal());
        polled = Instant::now();
        let attempt = match tables.owner() {
            Ok(owner) => {
                check_version(&owner)?;
                let seen = (owner.epoch, owner.counter);
                let is_expired = watch.note(seen, passed) >= options.lease;
                let is_free = [0, id].contains(&owner.owner) || tables.owner_is_gone();
                (is_free || is_expired).then(|| tables.take(id, Some(seen))).transpose()
            }
            Err(error) => Err(error),
        };
        match attempt {
            Ok(Some(owner)) => return Ok(owner),
            Ok(None) if watch.is_alive && !options.standby => return Err(OpenError::DatabaseInUse),
            Ok(None) | Err(TablesError::Fenced) => {
                outage = None;
                pause(if watch.is_alive { Waiting::Standby } else { Waiting::Lease })?;
            }
            Err(TablesError::Unavailable(why)) => {
                // The owner could not renew either, so it gets a whole lease after the outage.
                watch.silence = Duration::ZERO;
                let lasted = outage.get_or_insert_with(Instant::now).elapsed();
                if !options.standby && lasted > options.outage_max {
                    return Err(failed(why));
                }
                pause(Waiting::Outage(&why))?;
            }
            Err(TablesError::Failed(why)) => return Err(failed(why)),
        }
    }
}

impl Watch {
    /// Records an observation, and returns for how long the owner has been silent.
    fn note(&mut self, seen: (u64, u64), passed: Duration) -> Duration {
        match self.seen.replace(seen) {
            Some(before) if before == seen => self.silence += passed,
            Some(_) => (self.silence, self.is_alive) = (Duration::ZERO, true),
            None => {}
        }
        self.silence
    }
}
