//! The parser of database URLs.
//!
//! These URLs are not those of the web: libpq allows several hosts, an empty host, and `#` in a
//! password. A password with an unescaped `/`, `?` or `&` spills into other parts of the URL, so
//! errors quote no part of the text, except for a parameter name that cannot be such a remainder.

use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::other_drivers::{TlsParameters, is_ignored, switch, without_driver};
use super::server::{Host, Server, TlsMode};
use super::{Target, invalid};
use crate::dialect::Dialect;
use crate::error::Error;

const FORMS: &str = "Use sqlite:FILE, postgres://USER:PASSWORD@HOST/DATABASE, \
                     mysql://USER:PASSWORD@HOST/DATABASE or libsql://HOST?authToken=TOKEN";
const ESCAPES: &str = "In a password, write / as %2F, ? as %3F, & as %26, @ as %40 and % as %25";
const CONNECT_TIMEOUT_SECONDS_MAX: u64 = 3600;
/// MySQL's drivers for Java and Node.js use this spelling, and count milliseconds.
const CAMEL_CASE_TIMEOUT: &str = "connectTimeout";

fn dialect_of(scheme: &str) -> Option<Dialect> {
    match without_driver(scheme) {
        "sqlite" | "sqlite3" | "file" => Some(Dialect::Sqlite),
        "postgres" | "postgresql" | "postgis" | "pgsql" => Some(Dialect::Postgres),
        "mysql" | "mariadb" | "mysql2" | "trilogy" => Some(Dialect::MySql),
        "libsql" | "turso" | "https" | "http" => Some(Dialect::Turso),
        _ => None,
    }
}

/// Returns the scheme in lowercase and the text after its colon, if the text is meant as a URL.
pub(super) fn scheme(text: &str) -> Option<(String, &str)> {
    let (scheme, rest) = match text.split_once(':')? {
        (prefix, url) if matches!(&*prefix.to_ascii_lowercase(), "jdbc" | "r2dbc") => {
            url.split_once(':')?
        }
        parts => parts,
    };
    let scheme = scheme.to_ascii_lowercase();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte);
    let has_form = !scheme.is_empty() && scheme.bytes().all(is_plain) && rest.starts_with("//");
    (has_form || dialect_of(&scheme).is_some()).then_some((scheme, rest))
}

/// Returns whether the text has the form of another driver's connection string.
pub(super) fn is_foreign(text: &str) -> bool {
    if ["/", "./", "../"].iter().any(|start| text.starts_with(start)) {
        return false;
    }
    let text = text.to_ascii_lowercase();
    let has_key = |keys: &[&str]| {
        let mut before_values = text.rsplit('=').skip(1).map(str::trim_end);
        before_values.any(|before| keys.iter().any(|key| before.ends_with(key)))
    };
    // A single pair, such as `host=a`, is also a common name for a directory.
    let is_list = text.contains([' ', ';']) && text.matches('=').count() > 1;
    text.starts_with("jdbc:")
        || text.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/'))
        || text.split_once(':').is_some_and(|(_, rest)| rest.contains('@'))
        || text.contains("@tcp(")
        || text.contains("@unix(")
        || has_key(&["password", "passwd", "pwd", "token"])
        || is_list && has_key(&["host", "server", "dbname", "database", "user"])
}

pub(super) fn target(text: &str) -> Result<Target, Error> {
    if text.starts_with(['"', '\'']) {
        return Err(invalid("it starts with a quotation mark. Remove the quotes"));
    }
    let (scheme, rest) = scheme(text).ok_or_else(|| invalid("it has no scheme").with_fix(FORMS))?;
    let Some(dialect) = dialect_of(&scheme) else {
        return Err(invalid(format!("the scheme {scheme:?} is not supported")).with_fix(FORMS));
    };
    if text.contains(char::is_control) {
        return Err(invalid("it contains a control character, such as a line break"));
    }
    let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (has_driver, scheme) = (scheme.contains('+'), without_driver(&scheme).to_owned());
    match dialect {
        // In SQLAlchemy, the path starts after three slashes.
        Dialect::Sqlite if has_driver => {
            sqlite(location.strip_prefix("///").unwrap_or(location), query)
        }
        Dialect::Sqlite if scheme == "file" && location.starts_with("//localhost/") => {
            sqlite(&location["//localhost".len()..], query)
        }
        Dialect::Sqlite => sqlite(location, query),
        Dialect::Postgres => server(dialect, scheme, location, query).map(Target::Postgres),
        Dialect::MySql => server(dialect, scheme, location, query).map(Target::MySql),
        Dialect::Turso => server(dialect, scheme, location, query).map(Target::Turso),
    }
}

fn decode(text: &str) -> Result<String, Error> {
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) if !decoded.contains('\0') => Ok(decoded.into_owned()),
        _ => Err(invalid("a percent-encoded part is not valid text").with_fix(ESCAPES)),
    }
}

/// Passes each parameter to `set`, which returns whether it knows the name. Names are compared in
/// lowercase and without hyphens and underscores.
fn parameters(
    query: &str,
    supported: &str,
    mut set: impl FnMut(&str, String) -> Result<bool, Error>,
) -> Result<(), Error> {
    let mut may_be_secret = query.contains('@');
    for (index, pair) in query.split('&').filter(|pair| !pair.is_empty()).enumerate() {
        let (name, value) = pair.split_once('=').unwrap_or(("", pair));
        let key = match name {
            CAMEL_CASE_TIMEOUT => name.to_owned(),
            _ => name.to_ascii_lowercase().replace(['-', '_'], ""),
        };
        let is_secret = matches!(key.as_str(), "password" | "authtoken");
        let value = decode(value)?;
        if !is_secret && hides_security_parameter(&key, &value) {
            return Err(wrong_separator());
        }
        if !set(&key, value)? {
            let is_word =
                (1..=32).contains(&key.len()) && key.bytes().all(|b| b.is_ascii_lowercase());
            let error = if is_word && !may_be_secret {
                invalid(format!("the parameter {name:?} is not supported"))
            } else {
                invalid(format!("parameter {} is not supported", index + 1)).with_fix(ESCAPES)
            };
            return Err(error.with_fix(format!("The supported parameters are {supported}")));
        }
        may_be_secret |= is_secret;
    }
    Ok(())
}

fn wrong_separator() -> Error {
    invalid("the value of a parameter contains another parameter. Separate them with &")
}

/// Returns true if a value has a wrong separator, followed by a parameter that must not be lost.
fn hides_security_parameter(key: &str, value: &str) -> bool {
    const WORDS: [&str; 7] = ["ssl", "tls", "verify", "binding", "gss", "auth", "cert"];
    let value = value.to_ascii_lowercase();
    // Spaces separate the server's settings in `options`, whose names can have these words.
    let is_separator = |it| "?;,&#".contains(it) || it == ' ' && key != "options";
    let pairs = value.split(is_separator).skip(1);
    let names = pairs.filter_map(|it| Some(it.split_once('=')?.0));
    let mut names = names.filter(|name| !name.contains(" -") && !name.contains("+-"));
    value.contains("sslmode=") || names.any(|name| WORDS.iter().any(|word| name.contains(word)))
}

fn sqlite(location: &str, query: &str) -> Result<Target, Error> {
    let path = location.strip_prefix("//").unwrap_or(location);
    if !path.starts_with(['/', '.']) && path.contains(':') && format!("{path}{query}").contains('@')
    {
        return Err(invalid("SQLite has no user or host. Use sqlite:FILE"));
    }
    let encrypted =
        || invalid("encrypted SQLite files are not supported. Encrypt the disk instead");
    if [";password=", ";pwd=", ";key="].iter().any(|it| path.to_ascii_lowercase().contains(it)) {
        return Err(encrypted());
    }
    let is_one_of = |pragma: &str, names: &[&str]| {
        let pragma = pragma.to_ascii_lowercase();
        let pragma = pragma.trim_start().trim_start_matches("main.");
        names.iter().any(|name| pragma.starts_with(name))
    };
    let path = decode(path)?;
    let in_memory =
        || invalid("an in-memory SQLite database would lose all data at exit. Use sqlite:FILE");
    if path.is_empty() || path.ends_with('/') {
        return Err(invalid("it names no file. Use sqlite:FILE, for example sqlite:courant.db"));
    }
    if path.trim_start_matches('/') == ":memory:" {
        return Err(in_memory());
    }
    let (mut may_create, mut secure_delete) = (true, false);
    parameters(query, "mode=rw and mode=rwc", |key, value| match (key, value.as_str()) {
        ("mode", "rw" | "rwc") => {
            may_create = value == "rwc";
            Ok(true)
        }
        ("pragma", it) if is_one_of(it, &["key", "rekey", "hexkey", "textkey", "cipher"]) => {
            Err(encrypted())
        }
        ("pragma", it) if is_one_of(it, &["secure_delete"]) => {
            let value = it.split(['(', ')', '=']).nth(1).unwrap_or_default().trim();
            secure_delete |= switch(key, value).unwrap_or(true);
            Ok(true)
        }
        ("mode", "memory") => Err(in_memory()),
        ("mode", _) => Err(invalid("mode must be rw or rwc")),
        _ => Ok(is_ignored(Dialect::Sqlite, key)),
    })?;
    Ok(Target::Sqlite { path: PathBuf::from(path), may_create, secure_delete })
}

/// A server whose parameters are still being read.
#[derive(Default)]
struct Draft {
    server: Server,
    hosts: Vec<(String, Option<u16>)>,
    /// One port for all hosts, or one for each.
    ports: Vec<u16>,
    tls_mode: Option<TlsMode>,
    other_tls: TlsParameters,
    trusts_system: bool,
}

fn server(dialect: Dialect, scheme: String, location: &str, query: &str) -> Result<Server, Error> {
    let Some(location) = location.strip_prefix("//") else {
        return Err(invalid("the scheme must be followed by ://").with_fix(FORMS));
    };
    let (authority, path) = location.split_once('/').unwrap_or((location, ""));
    if path.contains('@') {
        return Err(invalid("it has an @ after the host").with_fix(ESCAPES));
    }
    let mut draft = Draft::default();
    draft.server.scheme = scheme;
    let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    if dialect == Dialect::Turso {
        if !login.is_empty() {
            return Err(invalid("Turso has no user or password. Use ?authToken=TOKEN"));
        }
        let path = path.trim_end_matches('/');
        let path = path.strip_suffix("v2/pipeline").unwrap_or(path);
        path.trim_end_matches('/').clone_into(&mut draft.server.database);
    } else {
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        draft.server.user = Some(decode(user)?).filter(|user| !user.is_empty());
        draft.server.secret = Some(decode(password)?).filter(|password| !password.is_empty());
        draft.server.database = decode(path)?;
    }
    draft.hosts = hosts.split(',').map(host).collect::<Result<_, _>>()?;
    let supported = match dialect {
        Dialect::Postgres => {
            "host, port, user, password, password_file, dbname, sslmode, sslrootcert, sslcert, \
             sslkey, channel_binding, connect_timeout, application_name, options, search_path, \
             passfile, sslsni and target_session_attrs"
        }
        Dialect::MySql => {
            "socket, user, password, password_file, ssl-mode, ssl-ca, ssl-cert, ssl-key and \
             connect_timeout"
        }
        Dialect::Sqlite | Dialect::Turso => {
            "authToken, password_file, tls, sslrootcert and connect_timeout"
        }
    };
    parameters(query, supported, |key, value| draft.set(dialect, key, value))?;
    draft.finish(dialect)
}

fn host(text: &str) -> Result<(String, Option<u16>), Error> {
    let (name, number) = match text.strip_prefix('[').map(|rest| rest.split_once(']')) {
        Some(Some((name, rest))) if name.parse::<Ipv6Addr>().is_ok() => {
            (name, rest.strip_prefix(':').unwrap_or(rest))
        }
        Some(_) => return Err(invalid("the host is not a valid IPv6 address in brackets")),
        None => text.split_once(':').unwrap_or((text, "")),
    };
    Ok((decode(name)?, (!number.is_empty()).then(|| port(number)).transpose()?))
}

fn port(text: &str) -> Result<u16, Error> {
    text.parse().map_err(|_| invalid("the port is not a number up to 65535").with_fix(ESCAPES))
}

fn tls_mode(dialect: Dialect, value: &str) -> Result<TlsMode, Error> {
    TlsMode::parse(value).ok_or_else(|| {
        invalid(if dialect == Dialect::MySql {
            "ssl-mode must be DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY"
        } else {
            "sslmode must be disable, prefer, require, verify-ca or verify-full"
        })
    })
}

/// Quotes the name of a schema, unless PostgreSQL reads it unchanged without quotes.
fn exact_schema(name: String) -> String {
    let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
    if is_plain { name } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

/// Reads milliseconds. A number below 1,000 is more likely meant as seconds.
fn timeout_in_ms(value: &str) -> Result<Option<Duration>, Error> {
    match value.parse() {
        Ok(ms @ 1000..) if ms / 1000 <= CONNECT_TIMEOUT_SECONDS_MAX => {
            Ok(Some(Duration::from_millis(ms)))
        }
        _ => timeout(value),
    }
}

fn timeout(value: &str) -> Result<Option<Duration>, Error> {
    match value.parse() {
        Ok(0) => Ok(None),
        Ok(seconds @ 1..=CONNECT_TIMEOUT_SECONDS_MAX) => Ok(Some(Duration::from_secs(seconds))),
        _ => Err(invalid(format!(
            "connect_timeout must be a number of seconds up to {CONNECT_TIMEOUT_SECONDS_MAX}"
        ))),
    }
}

/// Every connection requires a writable server, because a replica can lag.
fn check_writable(target: &str) -> Result<(), Error> {
    match target {
        "any" | "read-write" | "primary" => Ok(()),
        _ => Err(invalid("target_session_attrs must be any, read-write or primary")),
    }
}

impl Draft {
    fn set(&mut self, dialect: Dialect, key: &str, value: String) -> Result<bool, Error> {
        use Dialect::{MySql, Postgres, Turso};
        let server = &mut self.server;
        match (dialect, key) {
            (MySql, CAMEL_CASE_TIMEOUT) => server.connect_timeout = timeout_in_ms(&value)?,
            (_, "connecttimeout" | CAMEL_CASE_TIMEOUT) => server.connect_timeout = timeout(&value)?,
            (_, "passwordfile") => server.secret_file = Some(value.into()),
            (_, "sslrootcert" | "sslca") if value == "system" => self.trusts_system = true,
            (_, "sslrootcert" | "sslca") => server.tls.ca_file = Some(value.into()),
            (Postgres | MySql, "sslcert") => server.tls.certificate_file = Some(value.into()),
            (Postgres | MySql, "sslkey") => server.tls.key_file = Some(value.into()),
            (Postgres | MySql, "sslmode") => {
                self.tls_mode = self.tls_mode.max(Some(tls_mode(dialect, &value)?));
            }
            (Postgres | MySql, "user") => server.user = Some(value),
            (Postgres | MySql, "password") | (Turso, "authtoken") => {
                server.secret = Some(value).filter(|secret| !secret.is_empty());
            }
            (Postgres, "host") => {
                if self.ports.is_empty() {
                    self.ports.extend(self.hosts.first().and_then(|host| host.1));
                }
                self.hosts = value.split(',').map(|name| (name.to_owned(), None)).collect();
            }
            (Postgres, "port") => {
                self.ports = value.split(',').map(port).collect::<Result<_, _>>()?;
                for host in &mut self.hosts {
                    host.1 = None;
                }
            }
            (Postgres, "passfile") => server.passfile = Some(value.into()),
            (Postgres, "sslsni") => server.tls.omits_name = !switch(key, &value)?,
            (Postgres, "schema") => server.search_path = Some(exact_schema(value)),
            (Postgres, "dbname") => server.database = value,
            (Postgres, "applicationname") => server.application_name = Some(value),
            // SQLAlchemy and JDBC write a space as a plus sign.
            (Postgres, "options") => {
                server.options = Some(value.replace("+-c", " -c").replace("-c+", "-c "));
            }
            (Postgres, "searchpath" | "currentschema" | "schemasearchpath") => {
                server.search_path = Some(value);
            }
            (Postgres, "targetsessionattrs" | "targetservertype") => check_writable(&value)?,
            (Postgres, "channelbinding") => match value.as_str() {
                "prefer" | "disable" if server.channel_binding == Some(true) => {}
                "prefer" => server.channel_binding = None,
                "disable" | "require" => server.channel_binding = Some(value == "require"),
                _ => return Err(invalid("channel_binding must be disable, prefer or require")),
            },
            (MySql, "socket" | "unixsocket" | "socketpath") if value.starts_with('/') => {
                self.hosts = vec![(value, None)];
            }
            (MySql, "socket" | "unixsocket" | "socketpath") => {
                return Err(invalid("socket must be an absolute path"));
            }
            (Turso, "tls") => match value.as_str() {
                "0" | "false" => self.tls_mode = self.tls_mode.or(Some(TlsMode::Disable)),
                "1" | "true" => self.tls_mode = Some(TlsMode::VerifyFull),
                _ => return Err(invalid("tls must be 0 or 1")),
            },
            _ if is_ignored(dialect, key) && value.contains('=') => return Err(wrong_separator()),
            _ if is_ignored(dialect, key) => {}
            (Postgres | MySql, _) => return self.other_tls.set(&server.scheme, key, &value),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn finish(mut self, dialect: Dialect) -> Result<Server, Error> {
        self.server.tls.mode = self.effective_tls_mode(dialect)?;
        let mut server = self.server;
        if server.tls.certificate_file.is_some() != server.tls.key_file.is_some() {
            return Err(invalid("a client certificate needs both sslcert and sslkey")
                .with_fix("To name the server's CA, use sslrootcert=FILE"));
        }
        if server.passfile.is_some() && server.user.is_none() {
            return Err(invalid("passfile needs a user. Use postgres://USER@HOST/DATABASE"));
        }
        let default_port = self.ports.first().copied().unwrap_or(match dialect {
            Dialect::Postgres => 5432,
            Dialect::MySql => 3306,
            _ if server.tls.mode == TlsMode::Disable => 80,
            _ => 443,
        });
        if self.ports.len() > 1 && self.ports.len() != self.hosts.len() {
            return Err(invalid("port must have one number, or one for each host"));
        }
        for (index, (name, port)) in self.hosts.into_iter().enumerate() {
            let port = port.or(self.ports.get(index).copied());
            server.hosts.push(checked_host(dialect, &name, port.unwrap_or(default_port))?);
        }
        if server.hosts.len() > 1 && dialect != Dialect::Postgres {
            return Err(invalid(format!("a {dialect} URL has only one host")));
        }
        if dialect == Dialect::MySql && server.database.is_empty() {
            return Err(invalid("it names no database. Use mysql://USER:PASSWORD@HOST/DATABASE"));
        }
        // Without a question mark, the parameters and their secrets would end up in the name.
        if server.database.contains(['=', '&', ';']) {
            return Err(invalid("the parameters must start with a question mark"));
        }
        let is_header = |token: &String| token.bytes().all(|byte| byte.is_ascii_graphic());
        if dialect == Dialect::Turso && !server.secret.as_ref().is_none_or(is_header) {
            return Err(invalid("authToken contains a space or a character that is not ASCII"));
        }
        Ok(server)
    }

    fn effective_tls_mode(&self, dialect: Dialect) -> Result<TlsMode, Error> {
        let has_ca_file = self.server.tls.ca_file.is_some();
        if dialect == Dialect::Turso {
            return match (self.server.scheme.as_str(), self.tls_mode) {
                ("http", Some(TlsMode::VerifyFull)) | ("https", Some(TlsMode::Disable)) => {
                    Err(invalid("the parameter tls contradicts the scheme. Remove it"))
                }
                ("http", _) if has_ca_file || self.trusts_system => {
                    Err(invalid("sslrootcert needs TLS. Use https://, or remove the parameter"))
                }
                ("http", _) => Ok(TlsMode::Disable),
                (_, mode) => Ok(mode.unwrap_or(TlsMode::VerifyFull)),
            };
        }
        match self.other_tls.mode(self.tls_mode, has_ca_file) {
            None | Some(TlsMode::VerifyFull) if self.trusts_system => Ok(TlsMode::VerifyFull),
            // Anybody can get a certificate from a public CA, so the chain alone proves nothing.
            Some(_) if self.trusts_system => {
                Err(invalid("the system's CAs require sslmode=verify-full"))
            }
            None | Some(TlsMode::Prefer | TlsMode::Require) if has_ca_file => Ok(TlsMode::VerifyCa),
            None | Some(TlsMode::Prefer) if self.server.tls.certificate_file.is_some() => {
                Ok(TlsMode::Require)
            }
            Some(TlsMode::VerifyCa) if !has_ca_file => Err(invalid(if dialect == Dialect::MySql {
                "VERIFY_CA needs ssl-ca=FILE. To trust the system's CAs, use VERIFY_IDENTITY"
            } else {
                "verify-ca needs sslrootcert=FILE. To trust the system's CAs, use verify-full"
            })),
            mode => Ok(mode.unwrap_or_default()),
        }
    }
}

fn checked_host(dialect: Dialect, name: &str, port: u16) -> Result<Host, Error> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let name = match name {
        "" if dialect == Dialect::Postgres => "/var/run/postgresql".to_owned(),
        "" => return Err(invalid("it names no host").with_fix(FORMS)),
        _ if name.starts_with('/') && dialect != Dialect::Turso => name.to_owned(),
        _ if name.bytes().all(is_plain) || name.parse::<Ipv6Addr>().is_ok() => {
            name.to_ascii_lowercase()
        }
        _ => return Err(invalid("the host is not a valid name or IP address").with_fix(ESCAPES)),
    };
    Ok(Host { name, port })
}
