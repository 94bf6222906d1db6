//! The PostgreSQL driver.
//!
//! A direct connection sets its settings once and prepares each statement once. A pooler can give
//! each transaction another server connection, which it shares with other programs. Behind one, the
//! driver leaves nothing in the session: its settings are local to each transaction, and its
//! statements are unnamed.

mod codec;
mod pooler;

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use futures_util::TryStreamExt;
use futures_util::future::{BoxFuture, join3};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_postgres::config::{ChannelBinding, SslMode, TargetSessionAttrs};
use tokio_postgres::error::{DbError, Severity, SqlState};
use tokio_postgres::types::Type;
use tokio_postgres::{AsyncMessage, Client, Config, RowStream};
use tokio_postgres_rustls::MakeRustlsConnect;

use self::codec::{Column, Param};
use super::{
    BATCH_IDLE_SECONDS, Driver, KEEPALIVE, Request, STATEMENTS_MAX, checked, tls, with_causes,
};
use crate::advice::{MORE_CONNECTIONS, with_statement};
use crate::error::{Error, ErrorKind};
use crate::options::ConnectOptions;
use crate::statement::{Outcome, Statement};
use crate::url::{Host, Server, TlsMode};
use crate::value::{Row, Value};

type Params<'a> = Vec<(Param<'a>, Type)>;
type Executed = Result<Outcome, tokio_postgres::Error>;

pub(super) struct Postgres {
    client: Client,
    /// The statements that configure each transaction. It is empty on a direct connection.
    local_settings: String,
    prepared: HashMap<String, tokio_postgres::Statement>,
    is_in_transaction: bool,
    notifications: Arc<Notify>,
    /// The task that owns the socket. It would otherwise wait forever for a silent server.
    /// Dropping the set aborts it.
    socket: JoinSet<()>,
}

impl Postgres {
    /// Tries each host in turn, starting with the one that worked last.
    pub(super) async fn connect(server: &Server, options: ConnectOptions) -> Result<Self, Error> {
        let limit = server.connect_timeout.unwrap_or(options.connect_timeout);
        let (mut result, first) = (Err(Error::timed_out(limit)), *server.primary.0.borrow());
        let hosts = server.hosts.iter().enumerate().cycle().skip(first);
        for (index, host) in hosts.take(server.hosts.len()) {
            let attempt = tokio::time::timeout(limit, Self::connect_host(server, host)).await;
            match attempt.unwrap_or_else(|_| Err(Error::timed_out(limit))) {
                // The error of a replica must not hide that of the primary.
                Err(error) if index != first && error.kind() == ErrorKind::ReadOnly => {}
                Err(error) if error.is_temporary() => result = Err(error),
                attempt => {
                    result = Ok(attempt?);
                    server.primary.0.send_if_modified(|it| std::mem::replace(it, index) != index);
                    break;
                }
            }
        }
        let mut this = result?;
        if pooler::is_absent(&this.client).await.map_err(|error| translate(&error))? {
            this.script(&settings(server, options, false)).await?;
        } else {
            this.local_settings = settings(server, options, true);
        }
        let sets_path = |options: &String| options.contains("search_path");
        if server.search_path.is_some() || server.options.as_ref().is_some_and(sets_path) {
            this.check_search_path().await?;
        }
        Ok(this)
    }

    /// The server silently skips the schemas of `search_path` that it cannot use.
    async fn check_search_path(&mut self) -> Result<(), Error> {
        let sql = "SELECT current_setting('search_path') WHERE current_schema() IS NULL";
        let Some(row) = self.one(sql, &[]).await?.rows.pop() else { return Ok(()) };
        // After a mistyped separator, the value contains the next parameter and maybe a password.
        let path = row.text(0)?.split('=').next().unwrap_or_default();
        let message = format!("schema {path} in search_path does not exist or is not accessible");
        Err(Error::new(ErrorKind::MissingSchema, message))
    }

    async fn connect_host(server: &Server, host: &Host) -> Result<Self, Error> {
        let mode = match server.tls.mode {
            _ if host.is_socket() => SslMode::Disable,
            TlsMode::Disable => SslMode::Disable,
            TlsMode::Prefer => SslMode::Prefer,
            TlsMode::Require | TlsMode::VerifyCa | TlsMode::VerifyFull => SslMode::Require,
        };
        match Self::log_in(server, host, mode).await {
            Err(error) if mode == SslMode::Prefer && error.kind() == ErrorKind::Tls => {
                Self::log_in(server, host, SslMode::Disable).await
            }
            result => result,
        }
    }

    async fn log_in(server: &Server, host: &Host, mode: SslMode) -> Result<Self, Error> {
        let mut tls = tls::config(&server.tls)?;
        tls.enable_sni = !server.tls.omits_name;
        let connector = MakeRustlsConnect::new(tls);
        let mut config = config(server, host, mode);
        if let Some(password) = server.password_for(host)? {
            config.password(password);
        }
        let (client, mut connection) =
            config.connect(connector).await.map_err(|error| translate_login(&error))?;
        let notifications = Arc::new(Notify::new());
        let signal = Arc::clone(&notifications);
        let mut socket = JoinSet::new();
        socket.spawn(async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                if matches!(message, AsyncMessage::Notification(_)) {
                    signal.notify_one();
                }
            }
            drop(connection);
            signal.notify_one();
        });
        Ok(Self {
            client,
            local_settings: String::new(),
            prepared: HashMap::new(),
            is_in_transaction: false,
            notifications,
            socket,
        })
    }

    async fn script(&self, sql: &str) -> Result<Vec<Outcome>, Error> {
        self.script_with("", sql).await
    }

    /// The statements of one script form a transaction, so local settings apply to all of them.
    async fn script_with(&self, settings: &str, sql: &str) -> Result<Vec<Outcome>, Error> {
        let result = self.client.batch_execute(&format!("{settings}; {sql}")).await;
        result.map_err(|error| with_statement(sql, translate(&error)))?;
        Ok(Vec::new())
    }

    /// Starts a transaction that the server ends if this process freezes.
    async fn begin_short(&self) -> Result<Vec<Outcome>, Error> {
        let limit = format!("idle_in_transaction_session_timeout = '{BATCH_IDLE_SECONDS}s'");
        self.script(&format!("BEGIN; SET LOCAL {limit}; {}", self.local_settings)).await
    }

    async fn end(&mut self, sql: &str) -> Result<Vec<Outcome>, Error> {
        self.is_in_transaction = false;
        self.script(sql).await
    }

    async fn one(&mut self, sql: &str, params: &[Value]) -> Result<Outcome, Error> {
        let params = params.iter().map(|it| (Param(it), Param(it).declared_type())).collect();
        let result = if self.local_settings.is_empty() {
            self.run_prepared(sql, params).await
        } else if self.is_in_transaction {
            self.run_unnamed(sql, params).await
        } else {
            // This takes one round trip, because each future sends its request when it is first
            // polled. After an error, `COMMIT` rolls back.
            let statement = self.run_unnamed(sql, params);
            let (begun, result, committed) =
                join3(self.begin_short(), statement, self.script("COMMIT")).await;
            begun?;
            if result.is_ok() {
                committed?;
            }
            result
        };
        result.map_err(|error| {
            // A prepared statement keeps failing after the type of one of its columns has changed.
            self.prepared.remove(sql);
            with_statement(sql, translate(&error))
        })
    }

    async fn run_prepared(&mut self, sql: &str, params: Params<'_>) -> Executed {
        let (params, types): (Vec<_>, Vec<_>) = params.into_iter().unzip();
        if !self.prepared.contains_key(sql) {
            if self.prepared.len() >= STATEMENTS_MAX {
                self.prepared.clear();
            }
            self.prepared.insert(sql.to_owned(), self.client.prepare_typed(sql, &types).await?);
        }
        outcome(self.client.query_raw(&self.prepared[sql], params).await?).await
    }

    async fn run_unnamed(&self, sql: &str, params: Params<'_>) -> Executed {
        outcome(self.client.query_typed_raw(sql, params).await?).await
    }

    async fn batch(&mut self, statements: &[Statement]) -> Result<Vec<Outcome>, Error> {
        if let Err(error) = self.begin_short().await {
            return self.end("ROLLBACK").await.and(Err(error));
        }
        self.is_in_transaction = true;
        let mut outcomes = Vec::with_capacity(statements.len());
        for statement in statements {
            let result = self.one(&statement.sql, &statement.params).await;
            match result.and_then(|outcome| checked(statement, outcome)) {
                Ok(outcome) => outcomes.push(outcome),
                Err(error) if error.is_connection_lost() => return Err(error),
                Err(error) => return self.end("ROLLBACK").await.and(Err(error)),
            }
        }
        self.end("COMMIT").await?;
        Ok(outcomes)
    }
}

impl Driver for Postgres {
    fn call<'a>(&'a mut self, request: Request<'a>) -> BoxFuture<'a, Result<Vec<Outcome>, Error>> {
        Box::pin(async move {
            match request {
                Request::One(sql, params) => Ok(vec![self.one(sql, params).await?]),
                // The settings would fail in an aborted transaction, which must still end.
                Request::Script("COMMIT") => self.end("COMMIT").await,
                Request::Script(sql) => self.script_with(&self.local_settings, sql).await,
                Request::Batch(statements) => self.batch(statements).await,
                Request::Begin => {
                    let begun = self.script_with(&self.local_settings, "BEGIN").await;
                    self.is_in_transaction = begun.is_ok();
                    begun
                }
                Request::Rollback => self.end("ROLLBACK").await,
            }
        })
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        let Self { client, mut socket, .. } = *self;
        drop(client);
        Box::pin(async move {
            socket.join_next().await;
        })
    }

    fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    fn notifications(&self) -> Option<&Notify> {
        Some(&self.notifications)
    }
}

async fn outcome(stream: RowStream) -> Executed {
    let (mut stream, mut rows) = (pin!(stream), Vec::new());
    while let Some(row) = stream.try_next().await? {
        let values = (0..row.len()).map(|index| row.try_get(index).map(|Column(value)| value));
        rows.push(Row(values.collect::<Result<_, _>>()?));
    }
    Ok(Outcome { rows, affected: stream.rows_affected().unwrap_or(0) })
}

/// Returns the statements that configure the session, or with `is_local` only its transaction.
fn settings(server: &Server, options: ConnectOptions, is_local: bool) -> String {
    let set = |name: &str, value: &str| format!("set_config('{name}', {value}, {is_local})");
    let mut calls: Vec<_> = options.settings.iter().map(|(name, value)| set(name, value)).collect();
    let milliseconds = options.lock_timeout.as_millis().clamp(1, 1 << 30);
    calls.push(set("lock_timeout", &format!("'{milliseconds}'")));
    if let Some(path) = &server.search_path {
        let path = path.replace('\\', "\\\\").replace('\'', "''");
        calls.push(set("search_path", &format!("E'{path}'")));
    }
    // At a stricter level, every renewal of the lease could abort a commit.
    let scope = if is_local { "" } else { "SESSION CHARACTERISTICS AS" };
    format!("SET {scope} TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT {}", calls.join(", "))
}

fn config(server: &Server, host: &Host, mode: SslMode) -> Config {
    let mut config = Config::new();
    config.host(&host.name).port(host.port).ssl_mode(mode).keepalives_idle(KEEPALIVE);
    config.application_name(server.application_name.as_deref().unwrap_or("courant"));
    if let Some(user) = &server.user {
        config.user(user);
    }
    if !server.database.is_empty() {
        config.dbname(&server.database);
    }
    if let Some(options) = &server.options {
        config.options(options);
    }
    config.target_session_attrs(TargetSessionAttrs::ReadWrite);
    config.channel_binding(match server.channel_binding {
        None => ChannelBinding::Prefer,
        Some(true) => ChannelBinding::Require,
        Some(false) => ChannelBinding::Disable,
    });
    config
}

/// The client library exposes the type of its own errors only in their text.
fn translate_login(error: &tokio_postgres::Error) -> Error {
    let message = with_causes(error);
    let kind = if error.as_db_error().is_some() {
        return translate(error);
    } else if let Some(cause) = tls::cause(error) {
        return tls::handshake_failed(cause);
    } else if message.contains("does not support TLS") {
        return tls::not_offered("sslmode=disable");
    } else if message.contains("password missing") {
        let message = "the server requires a password, but the URL has none, nor does a passfile";
        return Error::new(ErrorKind::Authentication, message);
    } else if message.contains("did not use channel binding") {
        return Error::new(ErrorKind::Authentication, message)
            .with_fix("Enable TLS in the URL and on the server, and log in with scram-sha-256");
    } else if message.starts_with("authentication error") {
        ErrorKind::Authentication
    } else if message.contains("does not allow writes") {
        ErrorKind::ReadOnly
    } else {
        ErrorKind::Connection
    };
    Error::new(kind, message.trim_start_matches("error connecting to server: "))
}

fn translate(error: &tokio_postgres::Error) -> Error {
    // The detail of a server error is left out, because it can quote a whole row.
    if let Some(error) = error.as_db_error() {
        let translated = Error::new(kind_of(error), error.message());
        let is_at_limit = *error.code() == SqlState::TOO_MANY_CONNECTIONS;
        return if is_at_limit { translated.with_fix(MORE_CONNECTIONS) } else { translated };
    }
    let message = with_causes(error);
    let is_value = ["error serializing", "error deserializing", "error encoding", "expected "]
        .iter()
        .any(|start| message.starts_with(start));
    Error::new(if is_value { ErrorKind::Invalid } else { ErrorKind::Connection }, message)
}

fn kind_of(error: &DbError) -> ErrorKind {
    let code = error.code().code();
    let ends_session = matches!(error.parsed_severity(), Some(Severity::Fatal | Severity::Panic));
    match (code.get(..2).unwrap_or_default(), code) {
        ("28", _) => ErrorKind::Authentication,
        (_, "3D000") => ErrorKind::MissingDatabase,
        (_, "3F000") => ErrorKind::MissingSchema,
        (_, "42501") => ErrorKind::Permission,
        (_, "42P01") => ErrorKind::MissingTable,
        (_, "42703") => ErrorKind::MissingColumn,
        ("23", _) | (_, "42P07" | "42710") => ErrorKind::Constraint,
        ("22" | "42", _) if ends_session => ErrorKind::Url,
        ("08" | "58", _) => ErrorKind::Connection,
        _ if ends_session => ErrorKind::Connection,
        ("40", _) | (_, "55P03" | "57014") => ErrorKind::Busy,
        ("53", _) => ErrorKind::Full,
        (_, "25006") => ErrorKind::ReadOnly,
        ("54", _) => ErrorKind::TooLarge,
        (_, "XX001" | "XX002") => ErrorKind::Corrupt,
        ("22", _) => ErrorKind::Invalid,
        _ => ErrorKind::Other,
    }
}
