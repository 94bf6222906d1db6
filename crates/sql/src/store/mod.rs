//! [`SqlTables`], which stores the WAL's rows in any of the four databases.
//!
//! This file only connects the blocking [`Tables`] trait to the asynchronous code in `owner.rs`,
//! `segment.rs` and `schema.rs`. Nothing here repeats a call, because only the caller can find out
//! whether an interrupted write has happened.

mod owner;
mod pool;
mod presence;
mod schema;
mod segment;

use std::ops::RangeInclusive;
use std::time::Duration;

use courant_storage::tables::{Owner, Row, Tables, TablesError};
use tokio::runtime::{Builder, Handle, Runtime};

use self::pool::Pool;
use self::presence::Presence;
pub use self::schema::{SCHEMA_VERSION, schema};
use crate::error::{Error, ErrorKind};
use crate::url::Url;

/// How long a drop waits for the connections to close in an orderly way.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);

/// The tables that hold a broker's write-ahead log.
///
/// Its methods block. It has its own runtime and up to five connections, and it can be created,
/// used and dropped on any thread.
#[derive(derive_more::Debug)]
#[debug("SqlTables {{ url: {:?}, .. }}", pool.url())]
pub struct SqlTables {
    pool: Pool,
    migrate: bool,
    presence: Option<Presence>,
    handle: Handle,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

impl SqlTables {
    /// Creates a client. It connects in [`Tables::prepare`], which creates missing tables only if
    /// `migrate` is true both here and there.
    pub fn open(url: &Url, migrate: bool) -> Result<Self, Error> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("courant-sql").enable_all();
        let runtime = builder.build().map_err(|error| no_thread(&error))?;
        Ok(Self {
            pool: Pool::new(url.clone()),
            migrate,
            presence: url.sqlite_path().map(Presence::new),
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    /// Changes how long a connection can be idle before it is tested. The default is 2 minutes.
    pub fn set_idle_max(&mut self, idle_max: Duration) {
        self.pool.idle_max = idle_max;
    }

    fn block<T: Send>(
        &self,
        future: impl Future<Output = Result<T, Error>> + Send,
    ) -> Result<T, Error> {
        let run = || self.handle.block_on(future);
        if Handle::try_current().is_err() {
            return run();
        }
        // Tokio does not allow `block_on` on a thread that another runtime drives.
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name("courant-sql".to_owned());
            let thread = thread.spawn_scoped(scope, run).map_err(|error| no_thread(&error))?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Runs an operation on tables that `prepare` has seen. The credentials, privileges and
    /// settings have worked before, so a change is an outage, which an administrator can end.
    fn run<T: Send>(
        &self,
        future: impl Future<Output = Result<T, Error>> + Send,
    ) -> Result<T, TablesError> {
        self.block(self.pool.supervise(Box::pin(future))).map_err(|error| match error.kind() {
            ErrorKind::Authentication
            | ErrorKind::Permission
            | ErrorKind::Tls
            | ErrorKind::UnsafeSetting => TablesError::Unavailable(error.to_string()),
            ErrorKind::MissingTable => translate(&error.with_fix(
                "The table or its database was dropped while in use. Restore it from a backup",
            )),
            _ => translate(&error),
        })
    }
}

impl Tables for SqlTables {
    fn name(&self) -> String {
        self.pool.url().to_string()
    }

    fn prepare(&self, migrate: bool) -> Result<(), TablesError> {
        let prepared = self.block(schema::prepare(&self.pool, migrate && self.migrate));
        prepared.map_err(|error| translate(&error))
    }

    fn warnings(&self) -> Vec<String> {
        let limit = self.block(schema::limit_warning(&self.pool));
        [limit, self.block(schema::warning(&self.pool))].into_iter().flatten().flatten().collect()
    }

    fn owner(&self) -> Result<Owner, TablesError> {
        self.run(owner::read(&self.pool))
    }

    fn owner_is_gone(&self) -> bool {
        self.presence.as_ref().is_some_and(Presence::is_vacant)
    }

    fn take(&self, owner: u64, seen: Option<(u64, u64)>) -> Result<Owner, TablesError> {
        if let Some(presence) = &self.presence {
            presence.enter().map_err(|error| translate(&error))?;
        }
        let take = owner::take(&self.pool, owner, seen);
        let taken = match seen {
            // The first write shows whether a file or a token is read-only.
            Some(_) => self.block(take).map_err(|error| translate(&error)),
            None => self.run(take),
        };
        if let (Err(TablesError::Fenced), Some(presence)) = (&taken, &self.presence) {
            presence.leave();
        }
        taken
    }

    fn renew(&self, owner: u64) -> Result<(), TablesError> {
        self.run(owner::renew(&self.pool, owner))
    }

    fn release(&self, owner: u64) -> Result<(), TablesError> {
        let released = self.run(owner::release(&self.pool, owner));
        if let Some(presence) = &self.presence {
            presence.leave();
        }
        released
    }

    fn keep(&self, epoch: u64, version: u32, state: &[u8]) -> Result<(), TablesError> {
        self.run(owner::keep(&self.pool, epoch, version, state))
    }

    fn create(&self, segment: u32) -> Result<(), TablesError> {
        self.run(segment::create(&self.pool, segment))
    }

    fn commit(&self, epoch: u64, segment: u32, rows: &[Row]) -> Result<(), TablesError> {
        self.run(segment::commit(&self.pool, epoch, segment, rows))
    }

    fn read(&self, segment: u32, numbers: RangeInclusive<u32>) -> Result<Vec<Row>, TablesError> {
        self.run(segment::read(&self.pool, segment, numbers, "heads, bodies"))
    }

    fn heads(&self, segment: u32, numbers: RangeInclusive<u32>) -> Result<Vec<Row>, TablesError> {
        self.run(segment::read(&self.pool, segment, numbers, "heads"))
    }

    fn remove(&self, segment: u32) -> Result<(), TablesError> {
        // An outage postpones the removal silently, so a missing privilege must not count as one.
        let removed =
            self.block(self.pool.supervise(Box::pin(segment::remove(&self.pool, segment))));
        removed.map_err(|error| translate(&error))
    }
}

impl Drop for SqlTables {
    fn drop(&mut self) {
        let _ = self.block(async {
            let closed = tokio::time::timeout(CLOSE_WITHIN, self.pool.close()).await;
            closed.map_err(|_| Error::timed_out(CLOSE_WITHIN))
        });
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn no_thread(error: &std::io::Error) -> Error {
    Error::new(ErrorKind::Full, format!("cannot start a thread for the database: {error}"))
}

fn translate(error: &Error) -> TablesError {
    match error.kind() {
        ErrorKind::Guard => TablesError::Fenced,
        _ if error.is_temporary() => TablesError::Unavailable(error.to_string()),
        _ => TablesError::Failed(error.to_string()),
    }
}
