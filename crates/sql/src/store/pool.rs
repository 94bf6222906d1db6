//! The connections of a store: one for each group of calls that must not wait for the others.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard, watch};

use crate::connection::Connection;
use crate::dialect::Dialect;
use crate::error::{Error, ErrorKind};
use crate::options::ConnectOptions;
use crate::url::{Target, Url};

/// The time limit of a statement that transfers little data.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// It is below [`TIMEOUT`], so that the server gives up first and the connection survives.
const LOCK_TIMEOUT: Duration = Duration::from_secs(9);

/// It is below the time limit of a renewal, so that a lock is not mistaken for a silent server.
const LEASE_LOCK_TIMEOUT: Duration = Duration::from_secs(4);

/// Other statements queue behind a `DROP TABLE` that waits for a dump.
const CLEANUP_LOCK_TIMEOUT: Duration = Duration::from_millis(100);

/// A connection that was idle for longer is tested, because firewalls silently drop those.
const IDLE_MAX: Duration = Duration::from_mins(2);
const IDLE_TEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The smallest `max_allowed_packet` of MySQL that fits the largest row and the largest statement.
pub(super) const PACKET_BYTES_MIN: usize = 4 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    Lease,
    Write,
    Read,
    Cleanup,
}

struct Open {
    connection: Connection,
    used: Instant,
    /// The result of [`Pool::generation`] at its last use.
    generation: (u64, usize),
}

type Slot = Mutex<Option<Open>>;

pub(super) type Held<'a> = MappedMutexGuard<'a, Connection>;

pub(super) struct Pool {
    url: Url,
    lease: Slot,
    write: Slot,
    reads: [Slot; 2],
    cleanup: Slot,
    pub(super) idle_max: Duration,
    /// The number of calls that found the server silent, read-only or unsafe.
    faults: AtomicU64,
    /// The index of the URL's host that is the primary.
    primary: watch::Sender<usize>,
    /// The PostgreSQL schema of `courant_owner`, as the server quotes it.
    pub(super) namespace: OnceLock<String>,
}

impl Pool {
    pub(super) fn new(url: Url) -> Self {
        let primary = match url.target() {
            Target::Postgres(server) => server.primary.0.clone(),
            _ => watch::Sender::new(0),
        };
        Self {
            url,
            idle_max: IDLE_MAX,
            faults: AtomicU64::new(0),
            primary,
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

    /// Runs a call. If it finds the server silent, read-only or unsafe, all connections are
    /// replaced. Once another host is the primary, it stops waiting for the old one.
    pub(super) async fn supervise<T>(
        &self,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut primary = self.primary.subscribe();
        let result = tokio::select! {
            biased;
            _ = primary.changed() => Err(Error::new(ErrorKind::Connection, "the primary changed")),
            result = call => result,
        };
        let kind = result.as_ref().err().map(Error::kind);
        if matches!(kind, Some(ErrorKind::Timeout | ErrorKind::ReadOnly | ErrorKind::UnsafeSetting))
        {
            self.faults.fetch_add(1, Ordering::Relaxed);
        }
        result
    }

    fn generation(&self) -> (u64, usize) {
        (self.faults.load(Ordering::Relaxed), *self.primary.borrow())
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
        let mut connection = match self.reuse(slot.take()).await {
            Some(connection) => connection,
            None => self.connect(group, create).await?,
        };
        connection.set_timeout(timeout);
        let open = Open { connection, used: Instant::now(), generation: self.generation() };
        Ok(MutexGuard::map(slot, |slot| &mut slot.insert(open).connection))
    }

    /// Returns the connection if it is still usable.
    async fn reuse(&self, open: Option<Open>) -> Option<Connection> {
        let Open { mut connection, used, generation } = open?;
        // A new SQLite connection would not notice that the file was replaced.
        if self.dialect() != Dialect::Sqlite {
            if generation != self.generation() {
                return None;
            }
            if used.elapsed() > self.idle_max {
                connection.set_timeout(IDLE_TEST_TIMEOUT);
                connection.query("SELECT 1", &[]).await.ok()?;
            }
        }
        (!connection.is_broken()).then_some(connection)
    }

    async fn lock(&self, group: Group) -> MutexGuard<'_, Option<Open>> {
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
            // The client limits each call by its size.
            settings: &[("statement_timeout", "'0'")],
        };
        let mut connection = Connection::connect_with(&self.url, options).await?;
        if group != Group::Read {
            connection.check_sync().await?;
        }
        if self.dialect() == Dialect::MySql {
            check_packet_size(&mut connection).await?;
        }
        Ok(connection)
    }

    pub(super) async fn close(&self) {
        for slot in [&self.reads[0], &self.reads[1], &self.cleanup, &self.lease, &self.write] {
            let open = slot.lock().await.take();
            if let Some(Open { connection, .. }) = open {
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
