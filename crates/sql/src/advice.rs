//! The fix that is suggested for each cause of an error.

use crate::dialect::Dialect;
use crate::error::{Error, ErrorKind};

/// How many characters of a statement an error quotes.
const EXCERPT_MAX: usize = 80;

/// The fix for a connection limit.
pub(crate) const MORE_CONNECTIONS: &str = "Raise the connection limit of the user, the database or \
    the server. A broker needs 6 connections for its storage, and more for outboxes";

/// Appends the fix for the error's cause, unless the driver has added a more specific one.
pub(crate) fn with_advice(dialect: Dialect, error: Error) -> Error {
    match advice(dialect, error.kind()) {
        Some(fix) if !error.has_fix() => error.with_fix(fix),
        _ => error,
    }
}

/// Quotes the statement that lacks a privilege, because PostgreSQL names only the object.
pub(crate) fn with_statement(sql: &str, error: Error) -> Error {
    if error.kind() != ErrorKind::Permission {
        return error;
    }
    let mut sql = sql.split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some((end, _)) = sql.char_indices().nth(EXCERPT_MAX) {
        sql.replace_range(end.., "...");
    }
    error.with_fix(format!("GRANT the user the privileges that `{sql}` needs"))
}

fn advice(dialect: Dialect, kind: ErrorKind) -> Option<&'static str> {
    use Dialect::{MySql, Postgres, Sqlite, Turso};
    Some(match (kind, dialect) {
        (ErrorKind::Connection | ErrorKind::Timeout, Sqlite) => {
            "Check the disk, and that no other program keeps a transaction open"
        }
        (ErrorKind::Connection | ErrorKind::Timeout, _) => {
            "Check that the server is running and reachable at the URL's host and port"
        }
        (ErrorKind::Busy, Postgres) => {
            "If this continues, look for a long transaction in pg_stat_activity"
        }
        (ErrorKind::Busy, _) => "If this continues, look for a long transaction in the database",
        (ErrorKind::Full, _) => "Free or add space for the database",
        (ErrorKind::ReadOnly, _) => "Point the URL at the primary server",
        (ErrorKind::Tls, MySql) => {
            "Check ssl-mode, that ssl-ca names the server's CA, and that the certificate lists the \
             host name"
        }
        (ErrorKind::Tls, Postgres) => {
            "Check sslmode, that sslrootcert names the server's CA, and that the certificate lists \
             the host name"
        }
        (ErrorKind::Tls, _) => {
            "For a private CA, add sslrootcert=FILE. For a server without TLS, use http://"
        }
        (ErrorKind::Authentication, Turso) => "Check the URL's authToken, which may have expired",
        (ErrorKind::Authentication, _) => {
            "Check the user and the password in the URL, and percent-encode special characters"
        }
        (ErrorKind::Permission, Sqlite) => {
            "Give this process write access to the file and to its directory. For a relative \
             path, write sqlite:PATH"
        }
        (ErrorKind::Permission, Turso) => "Use a token with write access",
        (ErrorKind::Permission, MySql) => {
            "Check that the database exists, and GRANT the user the privilege that was denied"
        }
        (ErrorKind::Permission, Postgres) => "GRANT the user access to that object",
        (ErrorKind::MissingSchema, _) => {
            "Create the schema with CREATE SCHEMA, and GRANT USAGE on it to the user. A name with \
             uppercase letters or spaces needs quotes, as in search_path=%22My-Schema%22"
        }
        (ErrorKind::MissingDatabase, Sqlite) => {
            "Check the path, or restore the file. For a relative path, write sqlite:PATH"
        }
        (ErrorKind::MissingDatabase, Turso) => "Check the URL, and that the database exists",
        (ErrorKind::MissingDatabase, _) => {
            "Check the name in the URL, or create the database with CREATE DATABASE"
        }
        (ErrorKind::Corrupt, _) => "Check the URL, or restore the database from a backup",
        _ => return None,
    })
}
