//! The four drivers, which translate requests, values and errors. Timeouts and the state of a
//! transaction are the job of [`Connection`](crate::Connection).

mod mysql;
mod postgres;
mod sqlite;
mod tls;
mod turso;

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::Notify;

use crate::error::{Error, ErrorKind};
use crate::options::ConnectOptions;
use crate::statement::{Outcome, Statement};
use crate::url::{Target, Url};
use crate::value::Value;

/// How many prepared statements a connection keeps.
const STATEMENTS_MAX: usize = 128;

/// The server ends a batch whose client has been silent for this many seconds, so that a frozen
/// process does not keep its locks.
const BATCH_IDLE_SECONDS: u64 = 10;

/// The idle time after which TCP probes the server.
const KEEPALIVE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
pub(crate) enum Request<'a> {
    One(&'a str, &'a [Value]),
    Script(&'a str),
    Batch(&'a [Statement]),
    Begin,
    Rollback,
}

/// The futures are boxed because those of the client libraries are large.
pub(crate) trait Driver: Send + Sync {
    /// Returns one outcome for `One`, and one per statement for `Batch`.
    fn call<'a>(&'a mut self, request: Request<'a>) -> BoxFuture<'a, Result<Vec<Outcome>, Error>>;

    fn close(self: Box<Self>) -> BoxFuture<'static, ()>;

    fn is_closed(&self) -> bool {
        false
    }

    fn notifications(&self) -> Option<&Notify> {
        None
    }
}

pub(crate) fn connect(
    url: &Url,
    options: ConnectOptions,
) -> BoxFuture<'_, Result<Box<dyn Driver>, Error>> {
    Box::pin(async move {
        let driver: Box<dyn Driver> = match url.target() {
            Target::Sqlite { path, may_create, secure_delete } => {
                let create = options.create && *may_create;
                let mut file = sqlite::Sqlite::open(path, create, options.lock_timeout).await?;
                if *secure_delete {
                    file.call(Request::One("PRAGMA secure_delete = ON", &[])).await?;
                }
                Box::new(file)
            }
            Target::Postgres(server) => {
                Box::new(postgres::Postgres::connect(server, options).await?)
            }
            Target::MySql(server) => Box::new(mysql::MySql::connect(server, options).await?),
            Target::Turso(server) => Box::new(turso::Turso::connect(server).await?),
        };
        Ok(driver)
    })
}

fn guard_failed() -> Error {
    Error::new(ErrorKind::Guard, "a condition of the transaction was not met")
}

fn no_arrays() -> Error {
    Error::new(ErrorKind::Unsupported, "only PostgreSQL supports array parameters")
}

/// Turns the result of a statement in a batch into its outcome.
fn checked(statement: &Statement, outcome: Outcome) -> Result<Outcome, Error> {
    match (statement.is_guard, outcome.rows.is_empty()) {
        (true, true) => Err(guard_failed()),
        (true, false) => Ok(Outcome::default()),
        (false, _) => Ok(outcome),
    }
}

/// Returns the messages of an error and of all its causes.
fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Parses a decimal number, as an integer if it has no fraction.
fn decimal(text: &str) -> Option<Value> {
    let whole = match text.split_once('.') {
        Some((whole, fraction)) if fraction.bytes().all(|digit| digit == b'0') => whole,
        _ => text,
    };
    whole.parse().map(Value::Int).ok().or_else(|| text.parse().map(Value::Float).ok())
}

/// Returns text if the bytes are valid UTF-8, and binary data otherwise.
fn text_or_blob(bytes: Vec<u8>) -> Value {
    String::from_utf8(bytes).map_or_else(|error| error.into_bytes().into(), Value::Text)
}
