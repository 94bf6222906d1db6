//! A file lock that shows whether the owner of a SQLite store is still running.
//!
//! It only lets a restarted broker skip the wait for the lease. The epoch alone guarantees safety.
//! The lock is on `FILE-owner`, because closing another descriptor of the database file would
//! release SQLite's own locks.

use std::fs::{File, OpenOptions, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;

use crate::error::{Error, ErrorKind};

/// Another process holds the lock exclusively only for the moment in which it tests it.
const ATTEMPTS_MAX: u32 = 100;
const PAUSE: Duration = Duration::from_millis(10);

pub(super) struct Presence {
    database: PathBuf,
    held: Mutex<Option<File>>,
}

impl Presence {
    pub(super) fn new(database: &Path) -> Self {
        Self { database: database.to_owned(), held: Mutex::new(None) }
    }

    fn path(&self) -> PathBuf {
        let database = self.database.canonicalize().unwrap_or_else(|_| self.database.clone());
        let mut path = database.into_os_string();
        path.push("-owner");
        path.into()
    }

    /// Takes the shared lock, unless it is already held.
    pub(super) fn enter(&self) -> Result<(), Error> {
        let mut held = self.held.lock();
        if held.is_some() {
            return Ok(());
        }
        let path = self.path();
        let failed = |kind, cause: &dyn std::fmt::Display| {
            Error::new(kind, format!("cannot lock {}: {cause}", path.display()))
        };
        let file = File::open(&path)
            .or_else(|_| OpenOptions::new().create(true).append(true).read(true).open(&path))
            .map_err(|error| failed(ErrorKind::Permission, &error))?;
        for _ in 0..ATTEMPTS_MAX {
            match file.try_lock_shared() {
                Ok(()) => {
                    *held = Some(file);
                    return Ok(());
                }
                Err(TryLockError::WouldBlock) => std::thread::sleep(PAUSE),
                Err(TryLockError::Error(error)) => return Err(failed(ErrorKind::Other, &error)),
            }
        }
        Err(failed(ErrorKind::Busy, &"another process holds the lock"))
    }

    pub(super) fn leave(&self) {
        // A child process that is just starting may share the descriptor, so closing is not enough.
        if let Some(file) = self.held.lock().take() {
            let _ = file.unlock();
        }
    }

    /// Returns whether no process holds the lock. A missing file proves nothing.
    pub(super) fn is_vacant(&self) -> bool {
        File::open(self.path()).is_ok_and(|file| file.try_lock().is_ok() && file.unlock().is_ok())
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.leave();
    }
}
