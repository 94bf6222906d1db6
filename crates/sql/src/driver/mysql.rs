//! The driver for MySQL and MariaDB.

use futures_util::future::BoxFuture;
use mysql_async::consts::ColumnType;
use mysql_async::prelude::Queryable;
use mysql_async::{
    ClientIdentity, Column, Conn, DriverError, IoError, OptsBuilder, Params, SslOpts,
};
use rustls::CertificateError;

use super::{
    BATCH_IDLE_SECONDS, Driver, KEEPALIVE, Request, STATEMENTS_MAX, checked, decimal, no_arrays,
    text_or_blob, tls,
};
use crate::advice::MORE_CONNECTIONS;
use crate::error::{Error, ErrorKind};
use crate::options::ConnectOptions;
use crate::statement::{Outcome, Statement};
use crate::timestamp;
use crate::url::{Host, Server, Tls, TlsMode};
use crate::value::{Row, Value};

/// The ID of the character set `binary`.
const BINARY: u16 = 63;

/// The server's error for a statement that cannot be prepared.
const NOT_PREPARABLE: u16 = 1295;

pub(super) struct MySql {
    conn: Conn,
}

impl MySql {
    pub(super) async fn connect(server: &Server, options: ConnectOptions) -> Result<Self, Error> {
        let host = server.hosts.first().ok_or_else(|| Error::new(ErrorKind::Url, "no host"))?;
        let base = OptsBuilder::default()
            .user(server.user.clone())
            .pass(server.current_secret()?)
            .db_name(Some(server.database.clone()))
            .prefer_socket(false)
            .client_found_rows(true)
            .tcp_keepalive(Some(KEEPALIVE))
            .stmt_cache_size(STATEMENTS_MAX);
        let conn = if host.is_socket() {
            Conn::new(base.socket(Some(host.name.clone()))).await.map_err(translate_login)?
        } else {
            connect_tcp(base, host, &server.tls).await?
        };
        let mut this = Self { conn };
        let seconds = options.lock_timeout.as_millis().div_ceil(1000).clamp(1, 1 << 20);
        // A server-wide `sql_select_limit` would make rows look lost.
        let session = format!(
            "SET NAMES utf8mb4, autocommit = 1, time_zone = '+00:00', completion_type = 0, \
             sql_select_limit = 18446744073709551615, sql_safe_updates = 0, \
             innodb_lock_wait_timeout = {seconds}, lock_wait_timeout = {seconds}"
        );
        this.script(&session).await?;
        Ok(this)
    }

    async fn script(&mut self, sql: &str) -> Result<Vec<Outcome>, Error> {
        self.conn.query_drop(sql).await.map_err(translate)?;
        Ok(Vec::new())
    }

    async fn one(&mut self, sql: &str, params: &[Value]) -> Result<Outcome, Error> {
        let values = params.iter().map(parameter).collect::<Result<Vec<_>, _>>()?;
        let values = if values.is_empty() { Params::Empty } else { Params::Positional(values) };
        let rows = match self.conn.exec::<mysql_async::Row, _, _>(sql, values).await {
            Err(mysql_async::Error::Server(error))
                if error.code == NOT_PREPARABLE && params.is_empty() =>
            {
                self.conn.query::<mysql_async::Row, _>(sql).await
            }
            result => result,
        };
        let rows = rows.map_err(translate)?.into_iter().map(row).collect();
        Ok(Outcome { rows, affected: self.conn.affected_rows() })
    }

    /// The short timeouts apply only inside the batch, so an idle connection stays open.
    async fn batch(&mut self, statements: &[Statement]) -> Result<Vec<Outcome>, Error> {
        const RESET: &str = "SET wait_timeout = DEFAULT, net_read_timeout = DEFAULT";
        let idle = BATCH_IDLE_SECONDS;
        let begin = format!("SET wait_timeout = {idle}, net_read_timeout = {idle}; BEGIN");
        self.script(&begin).await?;
        let mut outcomes = Vec::with_capacity(statements.len());
        for statement in statements {
            let result = self.one(&statement.sql, &statement.params).await;
            match result.and_then(|outcome| checked(statement, outcome)) {
                Ok(outcome) => outcomes.push(outcome),
                Err(error) if error.is_connection_lost() => return Err(error),
                Err(error) => {
                    return self.script(&format!("ROLLBACK; {RESET}")).await.and(Err(error));
                }
            }
        }
        // After a failed commit, the state of the session and of the transaction is unknown.
        let committed = self.script(&format!("COMMIT; {RESET}")).await;
        committed.map_err(|error| Error::new(ErrorKind::Connection, error.to_string()))?;
        Ok(outcomes)
    }
}

impl Driver for MySql {
    fn call<'a>(&'a mut self, request: Request<'a>) -> BoxFuture<'a, Result<Vec<Outcome>, Error>> {
        Box::pin(async move {
            match request {
                Request::One(sql, params) => Ok(vec![self.one(sql, params).await?]),
                Request::Script(sql) => self.script(sql).await,
                Request::Batch(statements) => self.batch(statements).await,
                Request::Begin => self.script("BEGIN").await,
                Request::Rollback => self.script("ROLLBACK").await,
            }
        })
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let _ = self.conn.disconnect().await;
        })
    }

    fn is_closed(&self) -> bool {
        self.conn.is_disconnected()
    }
}

async fn connect_tcp(base: OptsBuilder, host: &Host, tls: &Tls) -> Result<Conn, Error> {
    let plain = base.ip_or_hostname(host.name.clone()).tcp_port(host.port);
    if tls.mode == TlsMode::Disable {
        return Conn::new(plain).await.map_err(translate_login);
    }
    let ssl = ssl_options(tls)?;
    let error = match Conn::new(plain.clone().ssl_opts(ssl.clone())).await {
        Ok(conn) => return Ok(conn),
        Err(error) => error,
    };
    // The client library's option to skip the name check has no effect with this version of rustls.
    // The chain is checked first, so another attempt with the certificate's name is equivalent.
    if let (TlsMode::VerifyCa, Some(name)) = (tls.mode, presented_name(&error)) {
        let ssl = ssl.with_danger_tls_hostname_override(Some(name));
        return Conn::new(plain.ssl_opts(ssl)).await.map_err(translate_login);
    }
    // The client library cannot use our verifier, which would accept such a certificate.
    if let Some(cause) = tls_cause(&error).filter(|it| tls::is_ca_certificate(it)) {
        return Err(tls::handshake_failed(cause).with_only_fix(reissue_advice(&host.name)));
    }
    let error = translate_login(error);
    if tls.mode == TlsMode::Prefer && error.kind() == ErrorKind::Tls {
        return Conn::new(plain).await.map_err(translate_login);
    }
    Err(error)
}

fn reissue_advice(host: &str) -> String {
    let kind = if host.parse::<std::net::IpAddr>().is_ok() { "IP" } else { "DNS" };
    format!(
        "Create a certificate for the server's key with `openssl req -x509 -key KEY_FILE -days 365 \
         -subj /CN=database -addext basicConstraints=CA:FALSE -addext subjectAltName={kind}:{host} \
         -out new-cert.pem`. Use it as the server's ssl_cert and as ssl-ca in the URL"
    )
}

fn ssl_options(tls: &Tls) -> Result<SslOpts, Error> {
    // The client library reports an unreadable file without its name, and as a network error.
    if tls.certificate_file.is_some() {
        tls::config(tls)?;
    }
    let identity = tls.certificate_file.clone().zip(tls.key_file.clone());
    let identity = identity.map(|(chain, key)| ClientIdentity::new(chain.into(), key.into()));
    let verifies = matches!(tls.mode, TlsMode::VerifyCa | TlsMode::VerifyFull);
    Ok(SslOpts::default()
        .with_client_identity(identity)
        .with_root_certs(tls::roots(tls)?.iter().map(|root| root.to_vec().into()).collect())
        .with_disable_built_in_roots(verifies)
        .with_danger_accept_invalid_certs(!verifies)
        .with_danger_skip_domain_validation(tls.mode != TlsMode::VerifyFull))
}

fn tls_cause(error: &mysql_async::Error) -> Option<&rustls::Error> {
    match error {
        mysql_async::Error::Io(IoError::Io(error)) => tls::cause(error),
        _ => None,
    }
}

/// Returns a name of a certificate that was rejected only for its name. rustls lists the names in
/// the forms `DnsName("*.example.com")` and `IpAddress(10.0.0.1)`.
fn presented_name(error: &mysql_async::Error) -> Option<String> {
    let rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
        presented,
        ..
    }) = tls_cause(error)?
    else {
        return None;
    };
    let listed = presented.iter().find_map(|name| {
        let name = name.strip_prefix("DnsName(").or_else(|| name.strip_prefix("IpAddress("))?;
        Some(name.trim_matches(['"', ')']).replace('*', "any"))
    });
    // A certificate can have no name. The client library skips the name check if the error's text
    // contains this word, and only the error for a wrong name quotes the expected one.
    listed.or_else(|| Some("NotValidForName".to_owned()))
}

fn parameter(value: &Value) -> Result<mysql_async::Value, Error> {
    Ok(match value {
        Value::Null => mysql_async::Value::NULL,
        Value::Int(number) => mysql_async::Value::Int(*number),
        Value::Float(number) => mysql_async::Value::Double(*number),
        Value::Text(text) => mysql_async::Value::Bytes(text.clone().into_bytes()),
        Value::Blob(bytes) => mysql_async::Value::Bytes(bytes.to_vec()),
        Value::Timestamp(micros) => mysql_async::Value::Bytes(timestamp::text(*micros).into()),
        Value::Array(_) => return Err(no_arrays()),
    })
}

fn row(row: mysql_async::Row) -> Row {
    let columns = row.columns();
    let values = row.unwrap_raw().into_iter().zip(columns.iter());
    Row(values.map(|(raw, column)| raw.map_or(Value::Null, |raw| value(raw, column))).collect())
}

fn value(raw: mysql_async::Value, column: &Column) -> Value {
    use mysql_async::Value as Raw;
    let micros = |hours: i64, minutes: u8, seconds: u8, fraction: u32| {
        ((hours * 60 + i64::from(minutes)) * 60 + i64::from(seconds)) * 1_000_000
            + i64::from(fraction)
    };
    match raw {
        Raw::NULL => Value::Null,
        Raw::Int(number) => Value::Int(number),
        Raw::UInt(number) => i64::try_from(number)
            .map_or_else(|_| decimal(&number.to_string()).unwrap_or(Value::Null), Value::Int),
        Raw::Float(number) => Value::Float(number.into()),
        Raw::Double(number) => Value::Float(number),
        Raw::Date(year, month, day, hours, minutes, seconds, fraction) => Value::Timestamp(
            timestamp::midnight(year, month, day)
                + micros(hours.into(), minutes, seconds, fraction),
        ),
        Raw::Time(is_negative, days, hours, minutes, seconds, fraction) => {
            let span = micros(i64::from(days) * 24 + i64::from(hours), minutes, seconds, fraction);
            Value::Int(if is_negative { -span } else { span })
        }
        Raw::Bytes(bytes) => match column.column_type() {
            ColumnType::MYSQL_TYPE_NEWDECIMAL | ColumnType::MYSQL_TYPE_DECIMAL => {
                decimal(&String::from_utf8_lossy(&bytes)).unwrap_or(Value::Null)
            }
            ColumnType::MYSQL_TYPE_JSON => text_or_blob(bytes),
            _ if column.character_set() == BINARY => bytes.into(),
            _ => text_or_blob(bytes),
        },
    }
}

fn translate_login(error: mysql_async::Error) -> Error {
    if let Some(cause) = tls_cause(&error) {
        return tls::handshake_failed(cause);
    }
    match error {
        mysql_async::Error::Io(IoError::Tls(error)) => {
            Error::new(ErrorKind::Tls, error.to_string())
        }
        mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer) => {
            tls::not_offered("ssl-mode=DISABLED")
        }
        mysql_async::Error::Driver(
            error @ (DriverError::UnknownAuthPlugin { .. }
            | DriverError::CleartextPluginDisabled
            | DriverError::MysqlOldPasswordDisabled),
        ) => Error::new(ErrorKind::Unsupported, error.to_string())
            .with_fix("Use caching_sha2_password or mysql_native_password for this user"),
        other => translate(other),
    }
}

fn translate(error: mysql_async::Error) -> Error {
    const PACKET: &str = "a statement or row is larger than max_allowed_packet. Raise that setting";
    match error {
        mysql_async::Error::Server(error) => {
            let translated = Error::new(kind_of(error.code), error.message);
            match error.code {
                1040 | 1203 | 1226 => translated.with_fix(MORE_CONNECTIONS),
                1665 => translated.with_fix("Set the server's binlog_format to ROW or MIXED"),
                _ => translated,
            }
        }
        mysql_async::Error::Driver(DriverError::PacketTooLarge) => {
            Error::new(ErrorKind::TooLarge, PACKET)
        }
        mysql_async::Error::Io(IoError::Io(error)) if error.to_string().contains("too large") => {
            Error::new(ErrorKind::TooLarge, PACKET)
        }
        mysql_async::Error::Driver(
            error @ (DriverError::StmtParamsMismatch { .. }
            | DriverError::StmtParamsNumberExceedsLimit { .. }
            | DriverError::MixedParams
            | DriverError::Params(_)),
        ) => Error::new(ErrorKind::Invalid, error.to_string()),
        mysql_async::Error::Driver(error) => Error::new(ErrorKind::Connection, error.to_string()),
        mysql_async::Error::Io(IoError::Io(error)) => {
            Error::new(ErrorKind::Connection, error.to_string())
        }
        other => Error::new(ErrorKind::Connection, other.to_string()),
    }
}

fn kind_of(code: u16) -> ErrorKind {
    match code {
        // Access denied, host not allowed, and expired or locked accounts.
        1045 | 1130 | 1698 | 1820 | 1862 | 3118 | 4151 => ErrorKind::Authentication,
        1044 | 1142 | 1143 | 1227 => ErrorKind::Permission,
        1046 | 1049 => ErrorKind::MissingDatabase,
        1051 | 1146 => ErrorKind::MissingTable,
        1054 => ErrorKind::MissingColumn,
        1048 | 1050 | 1062 | 1451 | 1452 | 3819 | 4025 => ErrorKind::Constraint,
        // A changed row or table, a lock timeout, a deadlock, or an interrupted query.
        1020 | 1205 | 1213 | 1317 | 1412 | 1615 | 1969 | 3024 => ErrorKind::Busy,
        1021 | 1037 | 1038 | 1041 | 1114 => ErrorKind::Full,
        1036 | 1290 | 1792 | 1836 | 1874 => ErrorKind::ReadOnly,
        // The server requires TLS.
        3159 => ErrorKind::Tls,
        1153 | 1301 | 1406 => ErrorKind::TooLarge,
        1034 | 1194 | 1195 | 1712 => ErrorKind::Corrupt,
        1264 | 1292 | 1366 | 3140 => ErrorKind::Invalid,
        // Too many connections, a shutdown, a network error, a failed commit or a killed session.
        1040
        | 1043
        | 1047
        | 1053
        | 1129
        | 1152
        | 1154..=1161
        | 1180
        | 1184
        | 1203
        | 1226
        | 1927
        | 3169
        | 4031
        // A proxy has lost its server, or the server has left its replication group.
        | 2002..=2013
        | 3100
        | 3101
        | 9001..=9006 => ErrorKind::Connection,
        _ => ErrorKind::Other,
    }
}
