//! Database URLs, and their forms without secrets.

mod other_drivers;
mod parse;
mod passfile;
mod server;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use server::{Host, Server, Tls, TlsMode};

use crate::dialect::Dialect;
use crate::error::{Error, ErrorKind};

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Url, message)
}

/// The location of a database, with its credentials and options.
///
/// `Display` and `Debug` show only the scheme, the user, the host and the database.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Url({self})")]
pub struct Url(Arc<Target>);

/// The parts of a URL. It has no `Debug`, because it holds secrets.
#[derive(PartialEq, Eq)]
pub(crate) enum Target {
    Sqlite { path: PathBuf, may_create: bool, secure_delete: bool },
    Postgres(Server),
    MySql(Server),
    Turso(Server),
}

impl Url {
    /// Parses a URL. The error does not quote the text, which may contain a password.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let target = parse::target(text.trim()).map_err(|e| e.context("invalid database URL"))?;
        Ok(Self(Arc::new(target)))
    }

    /// Returns whether the text is meant as a URL and not as a path, even if it is not valid.
    pub fn is_url(text: &str) -> bool {
        parse::scheme(text.trim()).is_some()
    }

    /// Returns whether the text is a URL or another driver's connection string, such as
    /// `jdbc:oracle:thin:@HOST`, `host=HOST password=SECRET` or `USER:SECRET@tcp(HOST)/NAME`.
    /// Text that starts with `/`, `./` or `../` is always a path.
    pub fn is_connection_string(text: &str) -> bool {
        Self::is_url(text) || parse::is_foreign(text.trim())
    }

    /// Returns the text without secrets. Of a URL that is not valid, only the scheme remains.
    pub fn redact(text: &str) -> String {
        match (Self::parse(text), parse::scheme(text.trim())) {
            (Ok(url), _) => url.to_string(),
            (Err(_), Some((scheme, _))) => format!("{scheme}://***"),
            (Err(_), None) if text.contains([':', '=', '@']) => "***".to_owned(),
            (Err(_), None) => text.to_owned(),
        }
    }

    /// Returns the dialect of the database.
    pub fn dialect(&self) -> Dialect {
        match self.target() {
            Target::Sqlite { .. } => Dialect::Sqlite,
            Target::Postgres(_) => Dialect::Postgres,
            Target::MySql(_) => Dialect::MySql,
            Target::Turso(_) => Dialect::Turso,
        }
    }

    /// Returns the file of a SQLite database.
    pub fn sqlite_path(&self) -> Option<&Path> {
        match self.target() {
            Target::Sqlite { path, .. } => Some(path),
            _ => None,
        }
    }

    /// Returns whether both URLs name the same tables, whatever their credentials. It resolves
    /// symbolic links, but not host names.
    pub fn is_same_database(&self, other: &Self) -> bool {
        let resolve = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
        match (self.target(), other.target()) {
            (Target::Sqlite { path: left, .. }, Target::Sqlite { path: right, .. }) => {
                resolve(left) == resolve(right)
            }
            (Target::Postgres(left), Target::Postgres(right))
            | (Target::MySql(left), Target::MySql(right))
            | (Target::Turso(left), Target::Turso(right)) => left.has_same_tables(right),
            _ => false,
        }
    }

    pub(crate) fn target(&self) -> &Target {
        &self.0
    }

    /// Returns the user that the URL names.
    pub(crate) fn user(&self) -> Option<&str> {
        match self.target() {
            Target::Sqlite { .. } => None,
            Target::Postgres(it) | Target::MySql(it) | Target::Turso(it) => it.user.as_deref(),
        }
    }

    /// Returns the time that `connect_timeout` allows for all hosts together.
    pub(crate) fn connect_timeout(&self, default: Duration) -> Duration {
        match self.target() {
            Target::Sqlite { .. } => default,
            Target::Postgres(server) | Target::MySql(server) | Target::Turso(server) => {
                let hosts = u32::try_from(server.hosts.len()).unwrap_or(1);
                server.connect_timeout.unwrap_or(default).saturating_mul(hosts)
            }
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.target() {
            Target::Sqlite { path, .. } => write!(f, "sqlite:{}", path.display()),
            Target::Postgres(server) | Target::MySql(server) | Target::Turso(server) => {
                write!(f, "{server}")
            }
        }
    }
}
