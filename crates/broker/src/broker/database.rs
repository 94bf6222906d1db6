//! Opens a broker whose write-ahead log (WAL) is in a database.

use super::Broker;
use crate::error::OpenError;
use crate::options::Options;
use crate::platform::tasks;
use courant_storage::Store;
use courant_storage::tables::{OUTAGE_MAX, TableOptions, TableStore, Tables, Waiting};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// The options of a broker that stores its data in a database.
#[derive(Debug, Clone, PartialEq, Eq, smart_default::SmartDefault)]
#[non_exhaustive]
pub struct SqlOptions {
    /// Whether missing tables are created. The default is true.
    #[default(true)]
    pub migrate: bool,
    /// Whether to wait until the broker that owns the database stops, instead of failing. The
    /// default is false.
    pub standby: bool,
    /// How long an unavailable database is retried before the broker stops. The default is 30 s.
    #[default(OUTAGE_MAX)]
    pub outage_max: Duration,
}

impl Broker {
    /// Opens a broker on a database: `sqlite:FILE`, `postgres://…`, `mysql://…` or `libsql://…`.
    ///
    /// This works like [`Self::open_tables`] with a built-in driver. Errors never contain the
    /// password or the token of the URL.
    #[cfg(feature = "sql")]
    pub async fn open_url(
        url: &str,
        storage: SqlOptions,
        options: Options,
    ) -> Result<Self, OpenError> {
        Handle::try_current().map_err(|_| OpenError::NoRuntime)?;
        Self::open_tables(driver(url)?, storage, options).await
    }

    /// Opens a broker on any database that implements [`Tables`], and recovers its contents.
    ///
    /// If the previous broker did not close the database, this waits up to 10 s for its lease to
    /// expire. A standby waits for as long as the other broker runs. Dropping the future ends the
    /// wait.
    ///
    /// # Errors
    /// Fails if the database is unreachable for [`SqlOptions::outage_max`], does not sync its
    /// commits, is in use by another broker, was written by a newer version, or is corrupt.
    pub async fn open_tables(
        tables: Arc<dyn Tables>,
        storage: SqlOptions,
        options: Options,
    ) -> Result<Self, OpenError> {
        let runtime = Handle::try_current().map_err(|_| OpenError::NoRuntime)?;
        let caller = Arc::new(());
        let waiting_caller = Arc::downgrade(&caller);
        let open = move || {
            let (database, mut last_wait) = (tables.name(), None);
            let mut observer = |waiting: Waiting<'_>| {
                log_wait(&database, &mut last_wait, waiting);
                match waiting_caller.strong_count() {
                    0 => ControlFlow::Break(()),
                    _ => ControlFlow::Continue(()),
                }
            };
            let table_options = table_options(&storage, &options);
            let (store, recovered) =
                TableStore::open(Arc::clone(&tables), table_options, &mut observer)?;
            for warning in tables.warnings() {
                tracing::warn!("{warning}");
            }
            let store: Arc<dyn Store> = Arc::new(store);
            let _context = runtime.enter();
            Self::begin(&store, None, Some(recovered), None, options).map_err(|error| {
                let error = in_database(&*store, error);
                store.abandon();
                let _ = store.close();
                error
            })
        };
        let opened = tasks::blocking(open).await;
        drop(caller);
        opened
    }

    /// Describes the current outage of the broker's database, or the reason why the broker has lost
    /// it. Returns `None` if the database is available or the broker has none.
    pub fn database_problem(&self) -> Option<String> {
        self.inner.shard.store.problem()
    }
}

/// Returns the built-in driver for a URL. It connects on first use.
#[cfg(feature = "sql")]
pub(super) fn driver(url: &str) -> Result<Arc<dyn Tables>, OpenError> {
    let url = courant_sql::Url::parse(url).map_err(|error| database_error(error.to_string()))?;
    let tables = courant_sql::SqlTables::open(&url, true);
    Ok(Arc::new(tables.map_err(|error| database_error(error.to_string()))?))
}

fn table_options(storage: &SqlOptions, options: &Options) -> TableOptions {
    TableOptions {
        migrate: storage.migrate,
        standby: storage.standby,
        outage_max: storage.outage_max,
        segment_bytes: options.segment_bytes,
        in_flight_bytes_max: options.in_flight_bytes_max,
        cache_bytes_max: options.cache_bytes_max,
        ..TableOptions::default()
    }
}

fn database_error(reason: String) -> OpenError {
    OpenError::Log(courant_storage::OpenError::Database { reason })
}

/// Replaces the errors of recovery whose advice applies only to a data directory.
pub(super) fn in_database(store: &dyn Store, error: OpenError) -> OpenError {
    let restore = "Restore the database from a dump";
    match (store.problem(), error) {
        (Some(problem), OpenError::Begin | OpenError::Snapshot(_)) => database_error(problem),
        (_, OpenError::Snapshot(cause)) => {
            database_error(format!("cannot read the snapshot: {cause}. {restore}"))
        }
        (_, OpenError::Root { .. }) => {
            database_error(format!("the snapshot is corrupt. {restore}"))
        }
        (_, OpenError::Scan(cause @ courant_storage::ScanError::Rotten { .. })) => {
            database_error(format!("{cause}. {restore}"))
        }
        (_, error) => error,
    }
}

/// Logs each new reason for which a database cannot be opened yet.
fn log_wait(database: &str, last: &mut Option<Waiting<'static>>, waiting: Waiting<'_>) {
    let kind = match waiting {
        Waiting::Lease => Waiting::Lease,
        Waiting::Standby => Waiting::Standby,
        Waiting::Outage(_) => Waiting::Outage(""),
    };
    if last.replace(kind) == Some(kind) {
        return;
    }
    match waiting {
        Waiting::Lease => tracing::info!(
            database,
            "the database has an owner; waiting up to 10 s to see if it is still running"
        ),
        Waiting::Standby => {
            tracing::info!(database, "waiting as a standby until the active broker stops");
        }
        Waiting::Outage(cause) => tracing::warn!(database, cause, "waiting for the database"),
    }
}
