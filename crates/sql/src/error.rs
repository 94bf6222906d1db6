//! The error type of all drivers.

use std::fmt;
use std::time::Duration;

/// The cause of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The URL is not valid.
    Url,
    /// The server is unreachable, starting or stopping, or the connection was lost. A commit that
    /// was in progress may or may not have succeeded.
    Connection,
    /// The server did not respond in time. A commit that was in progress may still succeed.
    Timeout,
    /// The statement had no effect because of a lock timeout, a deadlock or a serialization
    /// failure.
    Busy,
    /// The database is out of disk space or memory.
    Full,
    /// The database is read-only, for example because it is a replica.
    ReadOnly,
    /// TLS could not be established, for example because the certificate is not trusted.
    Tls,
    /// The server rejected the user name, password or token.
    Authentication,
    /// The user lacks a privilege.
    Permission,
    /// The database does not exist, or no longer exists.
    MissingDatabase,
    /// A PostgreSQL schema does not exist, or the user may not use it.
    MissingSchema,
    /// A table does not exist.
    MissingTable,
    /// A column does not exist.
    MissingColumn,
    /// A constraint, such as a primary key, was violated.
    Constraint,
    /// The query of a [`Statement::guard`](crate::Statement::guard) found no row, so the batch
    /// was rolled back.
    Guard,
    /// The database does not sync its commits to disk.
    UnsafeSetting,
    /// The tables were created by a newer version of Courant.
    NewerSchema,
    /// A statement or a value exceeds a limit of the database.
    TooLarge,
    /// The database reports corrupt data, or the file is not a database.
    Corrupt,
    /// The database does not support the operation.
    Unsupported,
    /// An identifier, a parameter or a column value is not valid.
    Invalid,
    /// Any other error that the database reported.
    Other,
}

/// A failed database operation. The message names the cause and, if one is known, a fix. It never
/// contains a password or a token, and it does not end with a period.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    /// The length of the fixes at the end of the message.
    fix_bytes: usize,
}

impl Error {
    /// Creates an error.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), fix_bytes: 0 }
    }

    pub(crate) fn timed_out(limit: Duration) -> Self {
        let seconds = limit.as_secs_f64();
        Self::new(ErrorKind::Timeout, format!("the database did not respond within {seconds} s"))
    }

    /// Returns the cause.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns whether a retry can succeed without a change of configuration. Check
    /// [`Connection::is_broken`](crate::Connection::is_broken) to see if it needs a new connection.
    pub fn is_temporary(&self) -> bool {
        self.is_connection_lost()
            || matches!(self.kind, ErrorKind::Busy | ErrorKind::Full | ErrorKind::ReadOnly)
    }

    /// Returns whether the connection was lost or timed out, so that the result is unknown.
    pub fn is_connection_lost(&self) -> bool {
        matches!(self.kind, ErrorKind::Connection | ErrorKind::Timeout)
    }

    /// Returns whether the statement named a table that does not exist.
    pub fn is_missing_table(&self) -> bool {
        self.kind == ErrorKind::MissingTable
    }

    /// Puts a description of the failed operation before the message.
    #[must_use]
    pub fn context(self, operation: impl fmt::Display) -> Self {
        Self { message: format!("{operation}: {}", self.message), ..self }
    }

    /// Appends a sentence that describes how to fix the error.
    #[must_use]
    pub fn with_fix(self, fix: impl fmt::Display) -> Self {
        let cause = self.message.trim_end_matches(['.', ' ', '\n']);
        let message = format!("{cause}. {fix}");
        let cause_bytes = cause.len().min(self.message.len() - self.fix_bytes);
        Self { kind: self.kind, fix_bytes: message.len() - cause_bytes, message }
    }

    pub(crate) fn has_fix(&self) -> bool {
        self.fix_bytes > 0
    }

    /// Replaces the fixes with a more specific one.
    pub(crate) fn with_only_fix(mut self, fix: impl fmt::Display) -> Self {
        self.message.truncate(self.message.len() - self.fix_bytes);
        Self::new(self.kind, self.message).with_fix(fix)
    }
}
