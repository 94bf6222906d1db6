//! The address, credentials and options of a database server.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::watch;

use super::passfile;
use crate::error::{Error, ErrorKind};

/// A host name, an IP address without brackets, or the absolute path of a Unix socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) port: u16,
}

impl Host {
    pub(crate) fn is_socket(&self) -> bool {
        self.name.starts_with('/')
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, port } = self;
        if self.is_socket() {
            write!(f, "{}:{port}", name.replace('/', "%2F"))
        } else if name.contains(':') {
            write!(f, "[{name}]:{port}")
        } else {
            write!(f, "{name}:{port}")
        }
    }
}

/// Whether TLS is used, and what is verified. A stricter mode is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum TlsMode {
    Disable,
    /// Uses TLS if the server offers it, and verifies nothing.
    #[default]
    Prefer,
    /// Requires TLS, and verifies nothing.
    Require,
    /// Verifies the certificate chain.
    VerifyCa,
    /// Verifies the certificate chain and the host name.
    VerifyFull,
}

impl TlsMode {
    /// Parses the name of a mode in any driver.
    pub(super) fn parse(name: &str) -> Option<Self> {
        Some(match name.to_ascii_lowercase().replace('_', "-").as_str() {
            "disable" | "disabled" => Self::Disable,
            "allow" | "prefer" | "preferred" => Self::Prefer,
            "require" | "required" | "no-verify" | "skip-verify" | "trust" => Self::Require,
            "verify-ca" => Self::VerifyCa,
            "verify-full" | "verify-identity" => Self::VerifyFull,
            _ => return None,
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Tls {
    pub(crate) mode: TlsMode,
    /// The trusted CAs. `None` selects those of the system.
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) certificate_file: Option<PathBuf>,
    pub(crate) key_file: Option<PathBuf>,
    /// Whether the handshake leaves out the host name (SNI).
    pub(crate) omits_name: bool,
}

/// The index of the host that last accepted a connection. Comparisons of URLs ignore it.
#[derive(Default)]
pub(crate) struct Primary(pub(crate) watch::Sender<usize>);

impl PartialEq for Primary {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Primary {}

/// It has no `Debug`, because it holds a secret.
#[derive(PartialEq, Eq, Default)]
pub(crate) struct Server {
    pub(crate) scheme: String,
    /// At least one. Only PostgreSQL has several.
    pub(crate) hosts: Vec<Host>,
    pub(crate) user: Option<String>,
    /// The password or the token.
    pub(crate) secret: Option<String>,
    pub(crate) secret_file: Option<PathBuf>,
    /// For Turso, the path before `/v2/pipeline`, still percent-encoded.
    pub(crate) database: String,
    pub(crate) tls: Tls,
    pub(crate) connect_timeout: Option<Duration>,
    // The remaining fields apply only to PostgreSQL.
    pub(crate) passfile: Option<PathBuf>,
    pub(crate) application_name: Option<String>,
    pub(crate) options: Option<String>,
    pub(crate) search_path: Option<String>,
    pub(crate) primary: Primary,
    /// `None` uses channel binding if the server offers it.
    pub(crate) channel_binding: Option<bool>,
}

impl Server {
    /// Returns the current password or token. A file takes precedence over the URL.
    pub(crate) fn current_secret(&self) -> Result<Option<String>, Error> {
        let Some(path) = &self.secret_file else { return Ok(self.secret.clone()) };
        Ok(Some(read("password_file", path)?.trim_end_matches(['\r', '\n']).to_owned()))
    }

    /// Like [`Self::current_secret`], but looks in `passfile` if there is no other password.
    pub(crate) fn password_for(&self, host: &Host) -> Result<Option<String>, Error> {
        let secret = self.current_secret()?;
        let (None, Some(path)) = (&secret, &self.passfile) else { return Ok(secret) };
        let name = if host.is_socket() { "localhost" } else { &host.name };
        let user = self.user.as_deref().unwrap_or_default();
        let database = if self.database.is_empty() { user } else { &self.database };
        Ok(passfile::find(&read("passfile", path)?, [name, &host.port.to_string(), database, user]))
    }

    pub(super) fn has_same_tables(&self, other: &Self) -> bool {
        (&self.hosts, &self.database) == (&other.hosts, &other.database)
            && (&self.options, &self.search_path) == (&other.options, &other.search_path)
    }
}

fn read(parameter: &str, path: &Path) -> Result<String, Error> {
    std::fs::read_to_string(path).map_err(|error| {
        let is_encoding = error.kind() == std::io::ErrorKind::InvalidData;
        let fix =
            if is_encoding { "Save it as UTF-8" } else { "Check its path and its permissions" };
        Error::new(ErrorKind::Authentication, format!("cannot read {parameter}: {error}"))
            .with_fix(fix)
    })
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", self.scheme)?;
        if let Some(user) = &self.user {
            write!(f, "{}@", user.escape_debug())?;
        }
        for (index, host) in self.hosts.iter().enumerate() {
            write!(f, "{}{host}", if index == 0 { "" } else { "," })?;
        }
        if !self.database.is_empty() {
            write!(f, "/{}", self.database.escape_debug())?;
        }
        Ok(())
    }
}
