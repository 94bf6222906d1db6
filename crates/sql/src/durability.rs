//! Verifies that a database syncs a commit to disk before it reports success, and that it
//! is still the primary.

use crate::advice::with_advice;
use crate::connection::Connection;
use crate::dialect::Dialect;
use crate::error::{Error, ErrorKind};

/// The expression for a value of PostgreSQL's `synchronous_commit` that syncs the commit.
pub const SYNCHRONOUS_COMMIT: &str =
    "COALESCE(NULLIF(current_setting('synchronous_commit'), 'off'), 'on')";

impl Connection {
    /// Fails with [`ErrorKind::ReadOnly`] if a PostgreSQL or MySQL server is read-only. A primary
    /// can become a replica without closing its connections.
    pub async fn check_writable(&mut self) -> Result<(), Error> {
        let sql = match self.dialect() {
            Dialect::Postgres => "SELECT 1 WHERE current_setting('transaction_read_only') = 'on'",
            Dialect::MySql => {
                "SELECT 1 FROM DUAL WHERE CONCAT(@@read_only) NOT IN ('0', 'OFF') \
                 OR @@innodb_read_only"
            }
            Dialect::Sqlite | Dialect::Turso => return Ok(()),
        };
        let Some(_) = self.query_opt(sql, &[]).await? else { return Ok(()) };
        let error = Error::new(ErrorKind::ReadOnly, format!("{} is read-only", self.url()));
        Err(with_advice(self.dialect(), error))
    }

    /// Fails with [`ErrorKind::UnsafeSetting`] unless the database syncs the commits of this
    /// connection to disk. A Turso server fails only if it reports `synchronous = OFF`, because a
    /// hosted service has its own means of durability, which a client cannot see.
    pub async fn check_sync(&mut self) -> Result<(), Error> {
        let problem = match self.dialect() {
            Dialect::Postgres => self.postgres_problem().await?,
            Dialect::MySql => self.mysql_problem().await?,
            Dialect::Sqlite => self.synchronous_problem(2).await?,
            Dialect::Turso => match self.synchronous_problem(1).await {
                Err(error) if !error.is_connection_lost() => None,
                result => result?,
            },
        };
        let Some((setting, fix)) = problem else { return Ok(()) };
        let url = self.url();
        let message = format!("{url} has {setting}, so a crash could lose committed data. {fix}");
        Err(Error::new(ErrorKind::UnsafeSetting, message))
    }

    /// Describes a setting that [`Self::check_sync`] accepts, but that is safe only if a hosted
    /// service makes commits durable by other means.
    pub async fn sync_warning(&mut self) -> Option<String> {
        if self.dialect() != Dialect::Turso {
            return None;
        }
        self.synchronous_problem(2).await.ok()??;
        Some(format!(
            "{} has synchronous = NORMAL, so a power failure could lose committed data. On sqld, \
             set the namespace's durability_mode to strong",
            self.url()
        ))
    }

    async fn postgres_problem(&mut self) -> Result<Problem, Error> {
        let sql = "SELECT current_setting('fsync'), current_setting('synchronous_commit')";
        let row = self.query_one(sql, &[]).await?;
        Ok(if row.text(0)? == "off" {
            let fix = "Set fsync = on in the server's configuration";
            Some(("fsync = off".to_owned(), fix))
        } else if row.text(1)? == "off" {
            // The URL's options override the settings of the role.
            let sql = "SELECT source FROM pg_settings WHERE name = 'synchronous_commit'";
            let fix = if self.query_one(sql, &[]).await?.text(0)? == "client" {
                "Remove that setting from the URL's options parameter"
            } else {
                "Turn it on for this user: ALTER ROLE CURRENT_USER SET synchronous_commit = on"
            };
            Some(("synchronous_commit = off".to_owned(), fix))
        } else {
            None
        })
    }

    async fn mysql_problem(&mut self) -> Result<Problem, Error> {
        let sql = "SELECT @@innodb_flush_log_at_trx_commit, @@log_bin + 0, @@sync_binlog";
        let row = self.query_one(sql, &[]).await?;
        let (flush, has_binlog, sync_binlog) = (row.int(0)?, row.int(1)? != 0, row.int(2)?);
        // MariaDB also has the value 3, which syncs more often than 1.
        Ok(if !matches!(flush, 1 | 3) {
            let fix = "Set innodb_flush_log_at_trx_commit = 1 in the server's configuration";
            Some((format!("innodb_flush_log_at_trx_commit = {flush}"), fix))
        } else if has_binlog && sync_binlog != 1 {
            let fix = "Set sync_binlog = 1 in the server's configuration";
            Some((format!("sync_binlog = {sync_binlog}"), fix))
        } else {
            None
        })
    }

    async fn synchronous_problem(&mut self, level_min: i64) -> Result<Problem, Error> {
        let level = self.query_one("PRAGMA synchronous", &[]).await?.int(0)?;
        let fix = "Set PRAGMA synchronous = FULL, or on sqld the durability_mode strong";
        Ok((level < level_min).then(|| (format!("synchronous = {level}"), fix)))
    }
}

/// An unsafe setting with its value, and the fix.
type Problem = Option<(String, &'static str)>;
