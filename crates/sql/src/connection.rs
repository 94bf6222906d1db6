//! The connection, which adds timeouts, transaction state and error context to a driver.

use std::time::Duration;

use crate::advice::with_advice;
use crate::dialect::Dialect;
use crate::driver::{self, Driver, Request};
use crate::error::{Error, ErrorKind};
use crate::options::ConnectOptions;
use crate::statement::{Outcome, Statement};
use crate::url::Url;
use crate::value::{Row, Value};

/// How often [`Connection::listen`] checks that the connection has its own server process.
const POOLER_PROBES: usize = 8;

/// One connection to a database. It needs a Tokio runtime, and all its futures are `Send`.
///
/// A connection does not reconnect. It is broken after a timeout, after the loss of its socket,
/// and after a future of it was dropped before completion. Every later call then fails with
/// [`ErrorKind::Connection`]. Dropping a connection rolls back its open transaction.
///
/// Statements are prepared once and cached by their text, except on Turso and behind a PostgreSQL
/// pooler.
#[derive(derive_more::Debug)]
#[debug("Connection {{ url: {url:?}, .. }}")]
pub struct Connection {
    url: Url,
    timeout: Duration,
    /// `None` if the connection is broken. A call takes the driver until it has completed.
    driver: Option<Box<dyn Driver>>,
    transaction: Transaction,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transaction {
    None,
    Open,
    /// A statement has failed, and the database may have rolled back the earlier ones.
    Failed,
}

impl Connection {
    /// Connects with the default options.
    pub async fn connect(url: &Url) -> Result<Self, Error> {
        Self::connect_with(url, ConnectOptions::default()).await
    }

    /// Connects and logs in.
    pub async fn connect_with(url: &Url, options: ConnectOptions) -> Result<Self, Error> {
        let limit = url.connect_timeout(options.connect_timeout);
        let result = tokio::time::timeout(limit, driver::connect(url, options)).await;
        let driver = result.unwrap_or_else(|_| Err(Error::timed_out(limit))).map_err(|error| {
            with_advice(url.dialect(), error).context(format!("cannot connect to {url}"))
        })?;
        let (url, timeout) = (url.clone(), options.timeout);
        let mut this = Self { url, timeout, driver: Some(driver), transaction: Transaction::None };
        // A load balancer or a stale DNS record can lead to a replica, which can lag. The
        // PostgreSQL driver skips such hosts itself.
        if this.dialect() == Dialect::MySql {
            this.check_writable().await?;
        }
        Ok(this)
    }

    /// Returns the URL of the database.
    pub fn url(&self) -> &Url {
        &self.url
    }

    /// Returns the dialect of the database.
    pub fn dialect(&self) -> Dialect {
        self.url.dialect()
    }

    /// Returns whether the connection is known to be unusable and must be replaced.
    pub fn is_broken(&self) -> bool {
        self.driver.as_deref().is_none_or(Driver::is_closed)
    }

    /// Changes the time limit of later calls.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Runs one statement, and returns the number of rows that it inserted, updated or deleted.
    pub async fn execute(&mut self, sql: &str, params: &[Value]) -> Result<u64, Error> {
        Ok(self.run(sql, params).await?.affected)
    }

    /// Runs one statement and returns all its rows, so the statement must limit their size.
    pub async fn query(&mut self, sql: &str, params: &[Value]) -> Result<Vec<Row>, Error> {
        Ok(self.run(sql, params).await?.rows)
    }

    /// Runs one statement and returns its first row, if there is one.
    pub async fn query_opt(&mut self, sql: &str, params: &[Value]) -> Result<Option<Row>, Error> {
        Ok(self.query(sql, params).await?.into_iter().next())
    }

    /// Runs one statement and returns its first row, which must exist.
    pub async fn query_one(&mut self, sql: &str, params: &[Value]) -> Result<Row, Error> {
        let row = self.query_opt(sql, params).await?;
        row.ok_or_else(|| Error::new(ErrorKind::Invalid, "the query returned no row"))
    }

    /// Runs statements without parameters that are separated by semicolons, such as a schema. It
    /// stops at the first error, and is not atomic on every database.
    pub async fn script(&mut self, sql: &str) -> Result<(), Error> {
        self.call(Request::Script(sql)).await.map(drop)
    }

    /// Runs the statements in one transaction, and returns one outcome for each. If one fails, the
    /// transaction is rolled back. On Turso, this is a single request. It is not allowed between
    /// [`Connection::begin`] and the end of that transaction. If this process freezes during a
    /// batch, a database server releases the batch's locks after 10 s.
    pub async fn batch(&mut self, statements: &[Statement]) -> Result<Vec<Outcome>, Error> {
        self.require_no_transaction()?;
        self.call(Request::Batch(statements)).await
    }

    /// Starts a transaction. On SQLite, it takes the write lock at once. On Turso, it fails with
    /// [`ErrorKind::Unsupported`], and only [`Connection::batch`] is atomic.
    pub async fn begin(&mut self) -> Result<(), Error> {
        self.require_no_transaction()?;
        self.call(Request::Begin).await?;
        self.transaction = Transaction::Open;
        Ok(())
    }

    /// Commits the transaction. If one of its statements has failed, it rolls back and fails.
    pub async fn commit(&mut self) -> Result<(), Error> {
        let result = match self.transaction {
            Transaction::Failed if !self.is_broken() => {
                let message = "the transaction was rolled back because a statement failed";
                Err(Error::new(ErrorKind::Other, message))
            }
            _ => self.script("COMMIT").await,
        };
        if result.is_err() {
            let _ = self.rollback().await;
        }
        self.transaction = Transaction::None;
        result
    }

    /// Rolls back the transaction, if one is open.
    pub async fn rollback(&mut self) -> Result<(), Error> {
        if std::mem::replace(&mut self.transaction, Transaction::None) == Transaction::None {
            return Ok(());
        }
        self.call(Request::Rollback).await.map(drop)
    }

    /// Subscribes to a PostgreSQL notification channel. The name must be a plain identifier. Other
    /// databases fail with [`ErrorKind::Unsupported`], and so does a pooler in transaction mode.
    pub async fn listen(&mut self, channel: &str) -> Result<(), Error> {
        let dialect = self.dialect();
        if dialect != Dialect::Postgres {
            let message = format!("{dialect} does not support LISTEN, which needs PostgreSQL");
            return Err(Error::new(ErrorKind::Unsupported, message));
        }
        // Such a pooler gives two clients the same server process, or one client several.
        let (sql, mut other) = ("SELECT pg_backend_pid()", Self::connect(&self.url).await?);
        let own = self.query_one(sql, &[]).await?;
        for _ in 0..POOLER_PROBES {
            if other.query_one(sql, &[]).await? == own || self.query_one(sql, &[]).await? != own {
                let message = "a pooler in transaction mode does not support LISTEN";
                return Err(Error::new(ErrorKind::Unsupported, message));
            }
        }
        other.close().await;
        self.script(&format!("LISTEN {}", dialect.quote(channel)?)).await
    }

    /// Waits up to `wait` for a notification on any channel, and returns whether one has arrived
    /// since the last call. It also returns `true` when the connection closes. Without
    /// [`Connection::listen`], it only waits. Dropping this future does not break the connection.
    pub async fn notified(&mut self, wait: Duration) -> bool {
        let signal = self.driver.as_deref().and_then(Driver::notifications);
        let Some(signal) = signal else {
            tokio::time::sleep(wait).await;
            return false;
        };
        tokio::time::timeout(wait, signal.notified()).await.is_ok()
    }

    /// Closes the connection in an orderly way, which keeps warnings out of the server's log.
    pub async fn close(mut self) {
        if let Some(driver) = self.driver.take() {
            let _ = tokio::time::timeout(self.timeout, driver.close()).await;
        }
    }

    async fn run(&mut self, sql: &str, params: &[Value]) -> Result<Outcome, Error> {
        Ok(self.call(Request::One(sql, params)).await?.pop().unwrap_or_default())
    }

    async fn call(&mut self, request: Request<'_>) -> Result<Vec<Outcome>, Error> {
        let Some(mut driver) = self.driver.take() else {
            return Err(self.explain(Error::new(ErrorKind::Connection, "it is closed")));
        };
        let result = tokio::time::timeout(self.timeout, driver.call(request)).await;
        let result = result.unwrap_or_else(|_| Err(Error::timed_out(self.timeout)));
        // After a failover, only a new connection reaches the new primary. Only a new one reads the
        // password file again.
        let is_final = |e: &Error| {
            e.is_connection_lost()
                || matches!(e.kind(), ErrorKind::ReadOnly | ErrorKind::Authentication)
        };
        if !result.as_ref().is_err_and(is_final) {
            self.driver = Some(driver);
        }
        if result.is_err() && self.transaction == Transaction::Open {
            self.transaction = Transaction::Failed;
        }
        result.map_err(|error| self.explain(error))
    }

    fn explain(&self, error: Error) -> Error {
        let error = with_advice(self.dialect(), error);
        if error.is_connection_lost() {
            return error.context(format!("lost the connection to {}", self.url));
        }
        error
    }

    fn require_no_transaction(&self) -> Result<(), Error> {
        if self.transaction != Transaction::None && !self.is_broken() {
            return Err(Error::new(ErrorKind::Invalid, "a transaction is already open"));
        }
        Ok(())
    }
}
