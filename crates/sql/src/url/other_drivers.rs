//! The schemes and parameters of frameworks and of other database drivers.
//!
//! A parameter is ignored only if it cannot ask for more security. If several parameters select a
//! TLS mode, the strictest one applies.

use super::invalid;
use super::server::TlsMode;
use crate::dialect::Dialect;
use crate::error::Error;

/// The drivers that `SQLAlchemy` names after a plus sign. Other suffixes, such as `+ssl`, have a
/// meaning.
const DRIVERS: &str = "aiomysql aiopg aiosqlite asyncmy asyncpg cymysql mariadbconnector \
    mysqlconnector mysqldb pg8000 psycopg psycopg2 psycopg2cffi psycopg_async pymysql pysqlite";

/// Pool sizes, timeouts, statement caches and character sets, which Courant chooses itself.
const IGNORED: &str = "charset checkouttimeout connectionlimit encoding idletimeout logintimeout \
    maxconnectionlifetime maxidleconnectionlifetime pool poolhealthcheckperiod poolmaxconnidletime \
    poolmaxconnlifetime poolmaxconns poolminconns poolsize pooltimeout preparedstatements \
    reapingfrequency reconnect serverversion sockettimeout statementcachecapacity \
    statementcachesize tcpkeepalive timeout timezone advisorylocks connmaxage xmigrationstable";
const IGNORED_BY_POSTGRES: &str = "binaryparameters clientencoding defaultqueryexecmode \
    fallbackapplicationname keepalives keepalivescount keepalivesidle keepalivesinterval \
    loadbalancehosts pgbouncer prepare preparedstatementcachesize preparethreshold \
    rewritebatchedinserts sslcompression statementtimeout stringtype supa tcpusertimeout \
    uselibpqcompat workaround";
const IGNORED_BY_MYSQL: &str = "allowmultiqueries autocommit autoreconnect cacheprepstmts \
    characterencoding collation connectiontimezone createdatabaseifnotexist datestrings \
    interpolateparams loc maxallowedpacket multiplestatements multistatements parsetime \
    prepstmtcachesize prepstmtcachesqllimit readtimeout rewritebatchedstatements schema \
    servertimezone uselegacydatetimecode useserverprepstmts useunicode writetimeout \
    zerodatetimebehavior sqlmode";
const IGNORED_BY_SQLITE: &str = "busytimeout cache checksamethread fk foreignkeys journal \
    journalmode pragma sync synchronous txlock";

fn is_listed(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|it| it == word)
}

/// Returns the scheme without the name of a driver.
pub(super) fn without_driver(scheme: &str) -> &str {
    match scheme.split_once('+') {
        Some((database, driver)) if is_listed(DRIVERS, driver) => database,
        _ => scheme,
    }
}

pub(super) fn is_ignored(dialect: Dialect, key: &str) -> bool {
    let own = match dialect {
        Dialect::Postgres => IGNORED_BY_POSTGRES,
        Dialect::MySql => IGNORED_BY_MYSQL,
        Dialect::Sqlite => IGNORED_BY_SQLITE,
        Dialect::Turso => "",
    };
    is_listed(IGNORED, key) || is_listed(own, key)
}

/// Parses the value of a parameter that is on or off.
pub(super) fn switch(key: &str, value: &str) -> Result<bool, Error> {
    match value.to_ascii_lowercase().as_str() {
        "1" | "true" | "yes" | "on" => Ok(true),
        "0" | "false" | "no" | "off" => Ok(false),
        _ => Err(invalid(format!("{key} must be true or false"))),
    }
}

/// The TLS parameters other than `sslmode`.
#[derive(Default)]
pub(super) struct TlsParameters {
    /// The strictest mode that a parameter has selected.
    mode: Option<TlsMode>,
    /// `ssl=true` verifies the server, unless another parameter specifies how much to verify.
    verifies_by_default: bool,
    skips_verification: bool,
}

impl TlsParameters {
    /// Returns false if the parameter is not one of them.
    pub(super) fn set(&mut self, scheme: &str, key: &str, value: &str) -> Result<bool, Error> {
        use TlsMode::{Disable, Require, VerifyCa, VerifyFull};
        let value = value.to_ascii_lowercase().replace([' ', '+'], "");
        let is_on = || switch(key, &value);
        let mode = match (key, value.as_str()) {
            ("ssl", r#"{"rejectunauthorized":true}"# | "{}") | ("sslaccept", "strict") => {
                Some(VerifyFull)
            }
            // Courant negotiates TLS in the usual way, which every server accepts.
            ("ssl", r#"{"rejectunauthorized":false}"#) | ("sslnegotiation", "direct") => {
                Some(Require)
            }
            ("ssl" | "tls" | "usessl", _) => match is_on() {
                Ok(true) => {
                    // Only MySQL's JDBC driver does not verify by default.
                    self.verifies_by_default |= key != "usessl" || scheme == "mariadb";
                    Some(Require)
                }
                Ok(false) => Some(Disable),
                Err(error) => Some(TlsMode::parse(&value).ok_or_else(|| {
                    error.with_fix("For a private CA, also add sslrootcert=FILE")
                })?),
            },
            ("sslaccept", "accept_invalid_certs") => {
                self.skips_verification = true;
                Some(Require)
            }
            ("sslfactory", "org.postgresql.ssl.nonvalidatingfactory")
            | ("verifyservercertificate", "false")
            | ("trustservercertificate", "true") => {
                self.skips_verification = true;
                None
            }
            ("verifyservercertificate" | "sslverifycert", _) => is_on()?.then_some(VerifyCa),
            ("sslverifyidentity" | "sslcheckhostname" | "sslverify", _) => {
                is_on()?.then_some(VerifyFull)
            }
            ("requiressl", _) => is_on()?.then_some(Require),
            // The server's public key is needed only without TLS.
            ("allowpublickeyretrieval", _) => (!is_on()?).then_some(Require),
            ("gssencmode", "disable" | "prefer")
            | ("sslnegotiation", "postgres")
            | ("sslminprotocolversion", "tlsv1" | "tlsv1.1" | "tlsv1.2") => None,
            ("enabledtlsprotocols" | "tlsversions", list) if list.contains("tlsv1.2") => None,
            (
                "enabledtlsprotocols"
                | "tlsversions"
                | "gssencmode"
                | "sslaccept"
                | "sslfactory"
                | "sslminprotocolversion",
                _,
            ) => {
                let name = key.replace("sslminprotocolversion", "ssl_min_protocol_version");
                return Err(invalid(format!(
                    "this value of {name} is not supported. For TLS 1.2 or later with a verified \
                     server, replace the parameter with sslmode=verify-full"
                )));
            }
            _ => return Ok(false),
        };
        self.mode = self.mode.max(mode);
        Ok(true)
    }

    /// Combines these parameters with `sslmode`.
    pub(super) fn mode(&self, sslmode: Option<TlsMode>, has_ca_file: bool) -> Option<TlsMode> {
        let is_specified = self.skips_verification || sslmode >= Some(TlsMode::Require);
        // With the system's CAs, the chain alone proves nothing.
        let needs_name = self.mode == Some(TlsMode::VerifyCa) && !has_ca_file;
        if needs_name || self.verifies_by_default && !is_specified {
            return Some(TlsMode::VerifyFull);
        }
        self.mode.max(sslmode)
    }
}
