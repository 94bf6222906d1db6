//! The connections of a store: one for each group of calls that must not wait for the others.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};

use crate::connection::Connection;
use crate::dialect::Dialect;
use crate::error::{Error, ErrorKind};
use crate::options::ConnectOptions;
use crate::url::Url;

/// The time limit of a statement that transfers little data.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// It is below [`TIMEOUT`], so that the server gives up first and the connection survives.
const LOCK_TIMEOUT: Duration = Duration::from_secs(9);

/// It is below the time limit of a renewal, so that a lock is not mistaken for a silent server.
const LEASE_LOCK_TIMEOUT: Duration = Duration::from_secs(4);

/// Other statements queue behind a `DROP TABLE` that waits for a dump.
const CLEANUP_LOCK_TIMEOUT: Duration = Duration::from_millis(100);

/// A connection that was idle for longer is replaced, because firewalls silently drop those.
const IDLE_MAX: Duration = Duration::from_mins(2);

/// The smallest `max_allowed_packet` of MySQL that fits the largest row and the largest statement.
pub(super) const PACKET_BYTES_MIN: usize = 4 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    Lease,
    Write,
    Read,
    Cleanup,
}

/// An open connection, with the time of its last use.
type Slot = Mutex<Option<(Connection, Instant)>>;

pub(super) type Held<'a> = MappedMutexGuard<'a, Connection>;

pub(super) struct Pool {
    url: Url,
    lease: Slot,
    write: Slot,
    reads: [Slot; 2],
    cleanup: Slot,
    /// The PostgreSQL schema of `courant_owner`, as the server quotes it.
    pub(super) namespace: OnceLock<String>,
}

impl Pool {
    pub(super) fn new(url: Url) -> Self {
        Self {
            url,
            lease: Slot::default(),
            write: Slot::default(),
            reads: Default::default(),
            cleanup: Slot::default(),
            namespace: OnceLock::new(),
        }
    }

    pub(super) fn url(&self) -> &Url {
        &self.url
    }

    pub(super) fn dialect(&self) -> Dialect {
        self.url.dialect()
    }

    /// Returns the group's connection, whose statements then have the given time limit.
    pub(super) async fn get(&self, group: Group, timeout: Duration) -> Result<Held<'_>, Error> {
        self.get_or_create(group, timeout, false).await
    }

    /// Works like `get`, but can create a SQLite file. An empty file must never replace one that
    /// has disappeared, so only the first connection may do that.
    pub(super) async fn get_or_create(
        &self,
        group: Group,
        timeout: Duration,
        create: bool,
    ) -> Result<Held<'_>, Error> {
        let mut slot = self.lock(group).await;
        let mut connection = match slot.take() {
            Some((connection, _)) if connection.is_broken() => self.connect(group, create).await?,
            // A new SQLite connection would not notice that the file was replaced.
            Some((idle, used))
                if used.elapsed() > IDLE_MAX && idle.dialect() != Dialect::Sqlite =>
            {
                tokio::spawn(idle.close());
                self.connect(group, create).await?
            }
            Some((connection, _)) => connection,
            None => self.connect(group, create).await?,
        };
        connection.set_timeout(timeout);
        Ok(MutexGuard::map(slot, |slot| &mut slot.insert((connection, Instant::now())).0))
    }

    async fn lock(&self, group: Group) -> MutexGuard<'_, Option<(Connection, Instant)>> {
        let slot = match group {
            Group::Read => match self.reads[0].try_lock() {
                Ok(free) => return free,
                Err(_) => &self.reads[1],
            },
            // SQLite has one writer, and this mutex is fair, which its file lock is not.
            _ if self.dialect() == Dialect::Sqlite => &self.write,
            Group::Lease => &self.lease,
            Group::Write => &self.write,
            Group::Cleanup => &self.cleanup,
        };
        slot.lock().await
    }

    async fn connect(&self, group: Group, create: bool) -> Result<Connection, Error> {
        let lock_timeout = match group {
            // The groups that write share one connection.
            _ if self.dialect() == Dialect::Sqlite => LOCK_TIMEOUT,
            Group::Cleanup => CLEANUP_LOCK_TIMEOUT,
            Group::Lease => LEASE_LOCK_TIMEOUT,
            Group::Write | Group::Read => LOCK_TIMEOUT,
        };
        let options = ConnectOptions {
            connect_timeout: CONNECT_TIMEOUT,
            timeout: TIMEOUT,
            lock_timeout,
            create,
        };
        let mut connection = Connection::connect_with(&self.url, options).await?;
        if group != Group::Read {
            connection.check_sync().await?;
        }
        match self.dialect() {
            // At a stricter level, every renewal of the lease could abort a commit.
            Dialect::Postgres => {
                connection.script("SET default_transaction_isolation = 'read committed'").await?;
            }
            Dialect::MySql => check_packet_size(&mut connection).await?,
            Dialect::Sqlite | Dialect::Turso => {}
        }
        Ok(connection)
    }

    pub(super) async fn close(&self) {
        for slot in [&self.reads[0], &self.reads[1], &self.cleanup, &self.lease, &self.write] {
            let open = slot.lock().await.take();
            if let Some((connection, _)) = open {
                connection.close().await;
            }
        }
    }
}

async fn check_packet_size(connection: &mut Connection) -> Result<(), Error> {
    let bytes = connection.query_one("SELECT @@max_allowed_packet", &[]).await?.int(0)?;
    if usize::try_from(bytes).is_ok_and(|bytes| bytes < PACKET_BYTES_MIN) {
        let message = format!(
            "{} has max_allowed_packet = {bytes}, which is too small. Set it to at least \
             {PACKET_BYTES_MIN} in the server's configuration",
            connection.url()
        );
        return Err(Error::new(ErrorKind::TooLarge, message));
    }
    Ok(())
}

/// Returns the time limit of a statement that sends so many bytes: one more second per MiB.
pub(super) fn timeout_for(bytes: usize) -> Duration {
    TIMEOUT + Duration::from_secs((bytes >> 20) as u64)
}
